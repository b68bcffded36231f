/**
 * Handles the join requests that this node receives (`quipu start --join`). It first connects to the new node, as all
 * other nodes will have to, so that a wrong address or a closed port shows at once. Then it asks the leader to add the
 * node to the node registry.
 */
import {
  type Clock,
  formatAddress,
  isLoopback,
  type PeerAddress,
  type PeerLinks,
  type PeerStatus,
  QuipuError,
  waitUntil,
} from "@quipu/core";
import type { AdmitRequest } from "../admin/admit-node.ts";
import type { ClusterAnswer } from "../admin/answer.ts";
import { type JoinReply, type JoinRequest, versionCodes } from "../metadata/bootstrap-messages.ts";
import type { SharedSettingsPort } from "../peers/node-context.ts";
import type { NodeRegistryController } from "./node-registry-controller.ts";

export interface AdmissionsOptions {
  readonly cluster: number;
  readonly nodeRegistry: NodeRegistryController;
  readonly transport: PeerLinks;
  readonly clock: Pick<Clock, "setTimer" | "monotonicMs">;
  readonly settings?: SharedSettingsPort | undefined;
  /** Sends the request to the leader. */
  readonly ask: (request: AdmitRequest) => Promise<ClusterAnswer>;
}

/**
 * The time limit for reaching the new node. It is longer than a connection attempt that gets no answer (`handshakeMs`);
 * after any other failure, the next attempt follows within a second.
 */
const reachMsMax = 4_000;
const pollMs = 25;

export class Admissions {
  readonly #options: AdmissionsOptions;

  constructor(options: AdmissionsOptions) {
    this.#options = options;
  }

  /** Answers a join request. `from` is the temporary name under which the new node has connected. Never rejects. */
  async join(from: string, request: JoinRequest): Promise<JoinReply> {
    const { cluster, ask, nodeRegistry, settings } = this.#options;
    try {
      if (request.settings !== undefined) settings?.requireFitting(request.settings);
      nodeRegistry.wasReachedAt(request.dialled);
      const address = this.#addressOf(from, request);
      const peer = await this.#probe(from, address);
      if (peer?.reachable !== true) {
        const problem = (peer?.problem ?? "no response").replaceAll(from, "this node");
        const advice =
          "Open that port, or start the node with --advertise HOST:PORT, using an address that the other nodes can reach";
        const isFinal = peer?.problemKind === "absent";
        const verb = isFinal ? "cannot" : "to";
        const text = `${nodeRegistry.name} ${verb} reach this node at ${formatAddress(address)}: ${problem}. ${advice}`;
        return { type: "notJoined", text, isFinal };
      }
      const { name, labels, featureLevelMin, featureLevelMax, shards } = request;
      const { admitted } = await ask({
        type: "admit",
        name,
        address,
        labels,
        featureLevelMin,
        featureLevelMax,
        shards,
      });
      if (admitted === undefined)
        throw new QuipuError("OVERLOADED", "the leader's response does not name an admitted node");
      return { type: "joined", cluster, ...admitted };
    } catch (error) {
      const code = error instanceof QuipuError ? error.code : undefined;
      const version = versionCodes.find((each) => each === code);
      const isFinal = code === "INVALID_ARGUMENT" || version !== undefined;
      const text = error instanceof Error ? error.message : String(error);
      return {
        type: "notJoined",
        text: isFinal ? text : `the cluster to admit this node: ${text}`,
        isFinal,
        ...(version && { version }),
      };
    }
  }

  /**
   * Returns the address of the new node. A node on this machine connects from 127.0.0.1, but others reach it at this
   * node's host.
   */
  #addressOf(from: string, { host, port }: JoinRequest): PeerAddress {
    const { nodeRegistry, transport } = this.#options;
    const seen = host ?? transport.hostOf(from);
    if (seen === undefined) throw new QuipuError("OVERLOADED", "the connection to the new node was lost");
    return { host: host === null && isLoopback(seen) ? nodeRegistry.address.host : seen, port };
  }

  /** Tries to connect to the new node. Resolves to the last status of that link. */
  async #probe(name: string, address: PeerAddress): Promise<PeerStatus | undefined> {
    const { nodeRegistry, transport, clock } = this.#options;
    const peer = (): PeerStatus | undefined => transport.peers().find((each) => each.name === name);
    nodeRegistry.probe(name, address, transport);
    try {
      await waitUntil(clock, { timeoutMs: reachMsMax, pollMs }, () => peer()?.reachable === true);
      return peer();
    } finally {
      nodeRegistry.probe(name, undefined, transport);
    }
  }
}
