/**
 * Where this node connects to the others. Three sources may differ: the node registry, on which the cluster has agreed; what this process knew at its
 * start (--cluster-peers, or its data directory); and what the other node says itself. Machines get other addresses while they are down, and
 * only a cluster that runs can change its node registry. So a node that does not answer at one address is tried at the next.
 */
import type { Clock } from "@quipu/core";
import type { PeerAddress } from "@quipu/platform/peers/peer-transport";
import type { RegisteredNode } from "../api/node-registry.ts";
import { formatAddress } from "../config/cluster-settings.ts";

/** Some attempts to connect. */
const timeoutMs = 2_000;

interface Choice {
  readonly candidates: readonly PeerAddress[];
  at: number;
  sinceMs: number;
}

/** A node and where it should be. */
export type Whereabouts = Pick<RegisteredNode, "name" | "address">;

export class PeerAddresses {
  readonly #own: string;
  readonly #listed: ReadonlyMap<string, PeerAddress>;
  readonly #clock: Pick<Clock, "monotonicMs">;
  readonly #choices: Map<string, Choice> = new Map();
  readonly #told: Map<string, PeerAddress> = new Map();

  constructor(own: string, listed: ReadonlyMap<string, PeerAddress>, clock: Pick<Clock, "monotonicMs">) {
    this.#own = own;
    this.#listed = listed;
    this.#clock = clock;
  }

  /** As this process was started with. */
  get listed(): readonly Whereabouts[] {
    return [...this.#listed].map(([name, address]) => ({ name, address }));
  }

  /** A node says where it is. */
  tell(name: string, address: PeerAddress): void {
    this.#told.set(name, address);
  }

  /** By name, of all others among `nodes`. Call it now and then. */
  choose(nodes: readonly Whereabouts[], isReachable: (name: string) => boolean): ReadonlyMap<string, PeerAddress> {
    const chosen = new Map<string, PeerAddress>();
    for (const { name, address } of nodes) {
      if (name !== this.#own) chosen.set(name, this.#choose(name, address, isReachable(name)));
    }
    return chosen;
  }

  #choose(name: string, agreed: PeerAddress, isReachable: boolean): PeerAddress {
    const nowMs = this.#clock.monotonicMs();
    const candidates = [agreed];
    for (const other of [this.#listed.get(name), this.#told.get(name)]) {
      const isNew = other !== undefined && !candidates.some((each) => isSameAddress(each, other));
      if (isNew) candidates.push(other);
    }
    let choice = this.#choices.get(name);
    if (choice === undefined || !isSameList(choice.candidates, candidates)) {
      // What is in use goes on being used, if it is still one of them.
      const before = choice?.candidates[choice.at];
      const at = before === undefined ? -1 : candidates.findIndex((each) => isSameAddress(each, before));
      choice = { candidates, at: Math.max(0, at), sinceMs: nowMs };
      this.#choices.set(name, choice);
    }
    if (isReachable) choice.sinceMs = nowMs;
    else if (nowMs - choice.sinceMs >= timeoutMs) {
      choice.at = (choice.at + 1) % candidates.length;
      choice.sinceMs = nowMs;
    }
    return candidates[choice.at] as PeerAddress;
  }
}

export function isSameAddress(left: PeerAddress, right: PeerAddress): boolean {
  return left.host === right.host && left.port === right.port;
}

function isSameList(left: readonly PeerAddress[], right: readonly PeerAddress[]): boolean {
  return left.map(formatAddress).join() === right.map(formatAddress).join();
}
