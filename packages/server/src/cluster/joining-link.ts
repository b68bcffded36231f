/** The connections of a node that has no cluster yet: to the addresses that it was given, and from there back to it. */
import type { JoiningLink } from "@quipu/cluster";
import type { Clock, Random } from "@quipu/core";
import type { PeerAddress } from "@quipu/platform/peers/peer-status";
import { PeerTransport } from "@quipu/platform/peers/peer-transport";
import type { Log } from "@quipu/platform/process/log";
import { formatAddress, type LinkSettings, newJoiningName } from "../config/cluster-settings.ts";
import { ControlChannel } from "./control-channel.ts";

export interface JoiningLinkOptions {
  readonly settings: LinkSettings;
  readonly seeds: readonly PeerAddress[];
  readonly clock: Clock;
  readonly random: Random;
  readonly log: Log;
}

/** Rejects with PORT_IN_USE or INVALID_CONFIGURATION. */
export async function openJoiningLink(
  options: JoiningLinkOptions,
): Promise<{ readonly link: JoiningLink; close(): Promise<void> }> {
  const { settings, seeds, clock, random, log } = options;
  const { secret, listen, tls } = settings;
  // The cluster gives the node its name, so it connects under one that no other node has.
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
