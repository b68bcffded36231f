/**
 * Chooses the address at which this node connects to each peer. There are three sources, which may differ: the node
 * registry, on which the cluster has agreed; the addresses that this process knew at its start (--cluster-peers, or its
 * data directory); and the peer's own report. Machines may get new addresses while they are down, and only a running
 * cluster can change its node registry. So if a peer does not answer at one address, the next one is tried.
 */
import { type Clock, formatAddress, isSameAddress, type PeerAddress } from "@quipu/core";

/** The time after which the next address is tried. It allows for several connection attempts. */
const timeoutMs = 2_000;

interface Choice {
  readonly candidates: readonly PeerAddress[];
  at: number;
  sinceMs: number;
}

/** The name of a node and its expected address. */
export interface NamedAddress {
  readonly name: string;
  readonly address: PeerAddress;
}

export class PeerAddresses {
  readonly #own: string;
  readonly #listed: ReadonlyMap<string, PeerAddress>;
  readonly #clock: Pick<Clock, "monotonicMs">;
  readonly #choices: Map<string, Choice> = new Map();
  readonly #reported: Map<string, PeerAddress> = new Map();

  constructor(own: string, listed: ReadonlyMap<string, PeerAddress>, clock: Pick<Clock, "monotonicMs">) {
    this.#own = own;
    this.#listed = listed;
    this.#clock = clock;
  }

  /** The nodes and addresses that this process was started with. */
  get listed(): readonly NamedAddress[] {
    return [...this.#listed].map(([name, address]) => ({ name, address }));
  }

  /** Records the address that a node has reported for itself. */
  setReported(name: string, address: PeerAddress): void {
    this.#reported.set(name, address);
  }

  /** Returns the address to use for each of `nodes` except this node, by name. Call it periodically. */
  choose(nodes: readonly NamedAddress[], isReachable: (name: string) => boolean): ReadonlyMap<string, PeerAddress> {
    const chosen = new Map<string, PeerAddress>();
    for (const { name, address } of nodes) {
      if (name !== this.#own) chosen.set(name, this.#choose(name, address, isReachable(name)));
    }
    for (const name of this.#choices.keys()) if (!chosen.has(name)) this.#choices.delete(name);
    return chosen;
  }

  #choose(name: string, agreed: PeerAddress, isReachable: boolean): PeerAddress {
    const nowMs = this.#clock.monotonicMs();
    const candidates = [agreed];
    for (const other of [this.#listed.get(name), this.#reported.get(name)]) {
      const isNew = other !== undefined && !candidates.some((each) => isSameAddress(each, other));
      if (isNew) candidates.push(other);
    }
    let choice = this.#choices.get(name);
    if (choice === undefined || !isSameList(choice.candidates, candidates)) {
      // Keep the address in use if it is still a candidate.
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

function isSameList(left: readonly PeerAddress[], right: readonly PeerAddress[]): boolean {
  return left.map(formatAddress).join() === right.map(formatAddress).join();
}
