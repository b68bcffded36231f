/**
 * The temporary connections of a node that is joining a cluster: to the seed addresses that it was given, and from the
 * seeds back to it.
 */
import type { JoiningLink } from "@quipu/cluster";
import { type Clock, formatAddress, newJoiningName, type PeerAddress, type Random } from "@quipu/core";
import { PeerTransport } from "@quipu/platform/peers/peer-transport";
import type { Log } from "@quipu/platform/process/log";
import type { LinkSettings } from "../config/cluster-settings.ts";
import { ControlChannel } from "./control-channel.ts";

export interface JoiningLinkOptions {
  readonly settings: LinkSettings;
  readonly seeds: readonly PeerAddress[];
  readonly clock: Clock;
  readonly random: Random;
  readonly log: Log;
}

/** Opens the peer port and connects to the seeds. Rejects with PORT_IN_USE or INVALID_CONFIGURATION. */
export async function openJoiningLink(
  options: JoiningLinkOptions,
): Promise<{ readonly link: JoiningLink; close(): Promise<void> }> {
  const { settings, seeds, clock, random, log } = options;
  const { secret, listen, tls } = settings;
  // The cluster assigns the node's name, so until then the node connects under a unique temporary one.
  const name = newJoiningName(random);
  const control = new ControlChannel(name, { clock, random });
  const transport = await PeerTransport.start({
    self: { name, cluster: 0, node: 0 },
    secret,
    listen,
    peers: new Map(seeds.map((seed) => [formatAddress(seed), seed])),
    ...(tls === undefined ? {} : { tls }),
    clock,
    random,
    log,
    onControl: (from, message) => control.receive(from, message),
    admit: () => undefined,
    acceptsAnyName: true,
  });
  control.attach(transport);
  const link: JoiningLink = {
    seeds: [...new Set(seeds.map(formatAddress))],
    send: (seed, message) => control.sendBootstrap(seed, message),
    onMessage: (handler) => {
      control.onBootstrap = handler;
    },
    problemOf: (seed) => {
      const problem = transport.peers().find((peer) => peer.name === seed)?.problem;
      if (problem === undefined) return undefined;
      const text = problem.replaceAll(name, "this node");
      return {
        text,
        isRefusal: /^refused: |^wrong cluster secret|^no common version|^the other node uses TLS/.test(text),
      };
    },
  };
  const close = async (): Promise<void> => {
    control.close();
    await transport.close();
  };
  return { link, close };
}
