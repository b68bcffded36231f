/**
 * Hands the state of a split child from the parent's replica, which creates it, to the child's replica
 * (docs/design/sharding.md#splits).
 *
 * The parent writes no checkpoint that includes the split until the child's state is in the store. So after a crash, the
 * parent's replica applies the split again and produces the same state.
 */
import type { ShardSplit } from "@quipu/routing";
import type { CounterMachine } from "@quipu/state";

export interface SplitChildrenOptions {
  /** Returns the split that creates a shard. Undefined if the shard has existed since bootstrap. */
  readonly originOf: (shard: number) => ShardSplit | undefined;
  /** True if this node has a replica of the shard. */
  readonly hasReplica: (shard: number) => boolean;
  /** True if the store has a state of the new shard, or this node needs none. */
  readonly isStored: (child: number) => boolean;
}

interface SplitChild {
  readonly parent: number;
  /**
   * The child's state. Undefined until it is split from the parent's, and again after the child's replica has taken it.
   */
  state: CounterMachine | undefined;
  isDivided: boolean;
}

export class SplitChildren {
  readonly #options: SplitChildrenOptions;
  /** The split children that are not safely stored yet, by shard. */
  readonly #splitChildren = new Map<number, SplitChild>();
  /** The epoch of each local replica, by shard: the version of its set of slots, which each split raises. */
  readonly #epochs = new Map<number, number>();
  readonly #waiting = new Map<number, (state: CounterMachine | undefined) => void>();

  constructor(options: SplitChildrenOptions) {
    this.#options = options;
  }

  /**
   * Resolves to the initial state of a shard that has none in the store. Undefined if no local replica will produce it,
   * so that it must be fetched from another node.
   */
  initialStateOf(child: number): Promise<CounterMachine | undefined> {
    const { originOf, hasReplica } = this.#options;
    const origin = originOf(child);
    if (origin === undefined || !hasReplica(origin.shard)) return Promise.resolve(undefined);
    const splitChild = this.#splitChildren.get(child);
    if (splitChild?.isDivided === true) return Promise.resolve(take(splitChild));
    const isPast = (this.#epochs.get(origin.shard) ?? 0) >= origin.epoch;
    if (splitChild === undefined && isPast) return Promise.resolve(undefined);
    return new Promise((resolve) => this.#waiting.set(child, resolve));
  }

  /** Registers a split that the parent's replica is carrying out. Resolves when the child's state is ready. */
  async divide(
    { shard: parent, child, epoch }: ShardSplit,
    dividing: Promise<CounterMachine | undefined>,
  ): Promise<void> {
    const splitChild: SplitChild = { parent, state: undefined, isDivided: false };
    this.#splitChildren.set(child, splitChild);
    const state = await dividing;
    // The replica was stopped meanwhile. Its next incarnation splits the state again.
    if (state === undefined) return void this.#splitChildren.delete(child);
    this.#epochs.set(parent, epoch);
    splitChild.state = state;
    splitChild.isDivided = true;
    this.#resolveWaiter(child, () => take(splitChild));
  }

  /**
   * Notes that the parent's replica has a state of this epoch, so it will not produce the children of earlier splits.
   */
  reached(parent: number, epoch: number): void {
    this.#epochs.set(parent, epoch);
    for (const child of [...this.#waiting.keys()]) {
      const origin = this.#options.originOf(child);
      const isPast = origin?.shard === parent && origin.epoch <= epoch && !this.#splitChildren.has(child);
      if (isPast) this.#resolveWaiter(child, () => undefined);
    }
  }

  /** Ends all waits, because the node stops. Children that are not stored still block the last checkpoint of their parent. */
  stop(): void {
    for (const child of [...this.#waiting.keys()]) this.#resolveWaiter(child, () => undefined);
  }

  /** Forgets a replica that is gone or about to go, and ends all waits that depend on it. */
  closed(shard: number): void {
    this.#epochs.delete(shard);
    this.#splitChildren.delete(shard);
    this.#resolveWaiter(shard, () => undefined);
    this.releaseChildren(shard);
  }

  /** Lets the children that wait for this replica fetch their states from other nodes. */
  releaseChildren(shard: number): void {
    for (const child of [...this.#waiting.keys()]) {
      if (this.#options.originOf(child)?.shard === shard) this.#resolveWaiter(child, () => undefined);
    }
  }

  /** True if a child of this shard is not in the store yet. The parent must then write no checkpoint. */
  blocksCheckpoint(parent: number): boolean {
    for (const [child, splitChild] of this.#splitChildren) {
      if (splitChild.parent !== parent) continue;
      if (!splitChild.isDivided || !this.#options.isStored(child)) return true;
      this.#splitChildren.delete(child);
    }
    return false;
  }

  #resolveWaiter(child: number, state: () => CounterMachine | undefined): void {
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
