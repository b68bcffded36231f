/**
 * The states of new shards, between the replica that has made them in a split and the replicas that go on with them (decision 0041).
 *
 * The old shard writes no checkpoint above the split before the new one is in the store. So after a crash its replica splits the shard again,
 * and makes the same state.
 */
import type { CounterMachine } from "@quipu/state";
import type { ShardSplit } from "@quipu/routing";

export interface SplitChildrenOptions {
  /** The split that creates a shard; undefined: the cluster was bootstrapped with it. */
  readonly birthOf: (shard: number) => ShardSplit | undefined;
  /** This node has a replica of the shard. */
  readonly hasReplica: (shard: number) => boolean;
  /** The store has a state of the new shard, or this node needs none. */
  readonly isSafe: (child: number) => boolean;
}

interface SplitChild {
  readonly parent: number;
  /** Undefined until it is divided from the old shard's, and when the new replica has it. */
  state: CounterMachine | undefined;
  isDivided: boolean;
}

export class SplitChildren {
  readonly #options: SplitChildrenOptions;
  /** By the number of the new shard. */
  readonly #splitChildren = new Map<number, SplitChild>();
  /** Of the replicas on this node: up to which epoch their states are. */
  readonly #epochs = new Map<number, number>();
  readonly #waiting = new Map<number, (state: CounterMachine | undefined) => void>();

  constructor(options: SplitChildrenOptions) {
    this.#options = options;
  }

  /** The state with which a shard without one in the store begins. Undefined: no replica of this node makes it, so it is fetched. */
  of(child: number): Promise<CounterMachine | undefined> {
    const { birthOf, hasReplica } = this.#options;
    const birth = birthOf(child);
    if (birth === undefined || !hasReplica(birth.shard)) return Promise.resolve(undefined);
    const splitChild = this.#splitChildren.get(child);
    if (splitChild?.isDivided === true) return Promise.resolve(take(splitChild));
    const isPast = (this.#epochs.get(birth.shard) ?? 0) >= birth.epoch;
    if (splitChild === undefined && isPast) return Promise.resolve(undefined);
    return new Promise((resolve) => this.#waiting.set(child, resolve));
  }

  /** The replica of the old shard divides its state. Resolves when it has. */
  async divide(
    { shard: parent, child, epoch }: ShardSplit,
    dividing: Promise<CounterMachine | undefined>,
  ): Promise<void> {
    const splitChild: SplitChild = { parent, state: undefined, isDivided: false };
    this.#splitChildren.set(child, splitChild);
    const state = await dividing;
    // The replica was stopped in between. Its successor divides the state again.
    if (state === undefined) return void this.#splitChildren.delete(child);
    this.#epochs.set(parent, epoch);
    splitChild.state = state;
    splitChild.isDivided = true;
    this.#hand(child, () => take(splitChild));
  }

  /** The replica of a shard has a state of this epoch, so it does not make the shards that were created before. */
  reached(parent: number, epoch: number): void {
    this.#epochs.set(parent, epoch);
    for (const child of [...this.#waiting.keys()]) {
      const birth = this.#options.birthOf(child);
      const isPast = birth?.shard === parent && birth.epoch <= epoch && !this.#splitChildren.has(child);
      if (isPast) this.#hand(child, () => undefined);
    }
  }

  /** The replica is gone, or is about to go. */
  closed(shard: number): void {
    this.#epochs.delete(shard);
    this.#splitChildren.delete(shard);
    this.#hand(shard, () => undefined);
    for (const child of [...this.#waiting.keys()]) {
      if (this.#options.birthOf(child)?.shard === shard) this.#hand(child, () => undefined);
    }
  }

  /** Whether a shard that was created from this one is in no store yet. */
  isHeld(parent: number): boolean {
    for (const [child, splitChild] of this.#splitChildren) {
      if (splitChild.parent !== parent) continue;
      if (!splitChild.isDivided || !this.#options.isSafe(child)) return true;
      this.#splitChildren.delete(child);
    }
    return false;
  }

  #hand(child: number, state: () => CounterMachine | undefined): void {
    const resolve = this.#waiting.get(child);
    if (!this.#waiting.delete(child)) return;
    resolve?.(state());
  }
}

function take(splitChild: SplitChild): CounterMachine | undefined {
  const { state } = splitChild;
  splitChild.state = undefined;
  return state;
}
