/**
 * Maps slots to shards. A shard is a set of slot ranges with its own log; every slot belongs to exactly one shard. A
 * map is immutable: a change of the assignment gives a new map with a higher epoch.
 *
 * A shard is split in two steps (docs/design/sharding.md#splits). First the split is announced, which fixes the new
 * shard's number and slots. When the shard has applied the split, the map is updated ({@link ShardMap.divide}). Each
 * node updates its own map when its own clients switch over, so a node may know of splits that its map does not show
 * yet.
 */
import { invariant } from "@quipu/core";
import { slotCount } from "./slot.ts";
import { SlotSet } from "./slot-set.ts";

/** Slots `first` to `last`, inclusive, belong to `shard`. */
export interface SlotRange {
  readonly shard: number;
  readonly first: number;
  readonly last: number;
}

/** A split, which moves some slots of `shard` to a new shard, `child`. */
export interface ShardSplit {
  readonly shard: number;
  readonly child: number;
  /** The epoch that both shards have after the split. */
  readonly epoch: number;
  readonly leaving: SlotSet;
}

/** The parts of a map besides its ranges: epochs and splits. */
export interface ShardHistory {
  /** By shard, the epoch since which it has had its slots. A shard without an entry has had them since bootstrap. */
  readonly epochs: ReadonlyMap<number, number>;
  /** The number of the next shard. Numbers are never reused. */
  readonly nextShard: number;
  /** The announced splits that the ranges do not show yet, in order. */
  readonly splits: readonly ShardSplit[];
  /** The splits that the ranges already show. */
  readonly past: readonly ShardSplit[];
}

/** The maximum number of shards. Each costs a log, and a table entry on every node; a node can hold a few hundred. */
export const shardsMax = 1_024;

/** The epoch of a new cluster, and of its shards. */
export const firstEpoch = 1;

export class ShardMap implements ShardHistory {
  /** The epoch of the map. It increases with every change of the ranges. */
  readonly epoch: number;
  /** Ordered by slot; together they cover every slot once. */
  readonly ranges: readonly SlotRange[];
  /** Shard numbers, ascending. There may be gaps, because numbers are never reused. */
  readonly shards: readonly number[];
  readonly epochs: ReadonlyMap<number, number>;
  readonly nextShard: number;
  readonly splits: readonly ShardSplit[];
  readonly past: readonly ShardSplit[];
  readonly #shardOfSlot = new Uint16Array(slotCount);

  /** Throws unless the ranges cover every slot exactly once, in order. */
  constructor(epoch: number, ranges: readonly SlotRange[], history: Partial<ShardHistory> = {}) {
    this.epoch = epoch;
    this.ranges = ranges;
    let next = 0;
    for (const { shard, first, last } of ranges) {
      invariant(
        first === next && last >= first && last < slotCount,
        `slots ${first}-${last} follow where slot ${next} is expected`,
      );
      invariant(shard >= 0 && shard < shardsMax, `not a shard: ${shard}`);
      this.#shardOfSlot.fill(shard, first, last + 1);
      next = last + 1;
    }
    invariant(next === slotCount, `no shard has the slots from ${next} on`);
    this.shards = [...new Set(ranges.map(({ shard }) => shard))].sort((left, right) => left - right);
    const highest = this.shards.at(-1) as number;
    this.epochs = history.epochs ?? new Map();
    this.nextShard = history.nextShard ?? highest + 1;
    this.splits = history.splits ?? [];
    this.past = history.past ?? [];
    const numbers = [highest, ...this.splits.map(({ child }) => child)];
    invariant(this.nextShard > Math.max(...numbers), `shard ${this.nextShard} is not the next after ${numbers.join()}`);
  }

  /** Returns the first map of a cluster: shards 0 to `count` - 1, whose sizes differ by at most one slot. */
  static even(count: number): ShardMap {
    invariant(Number.isInteger(count) && count >= 1 && count <= shardsMax, `not a number of shards: ${count}`);
    const firstOf = (shard: number): number => Math.ceil((shard * slotCount) / count);
    const ranges = Array.from({ length: count }, (_, shard) => ({
      shard,
      first: firstOf(shard),
      last: firstOf(shard + 1) - 1,
    }));
    return new ShardMap(firstEpoch, ranges);
  }

  /** Returns an equal map as a new object, for callers that detect changes by object identity. */
  copy(): ShardMap {
    return new ShardMap(this.epoch, this.ranges, this);
  }

  shardOf(slot: number): number {
    return this.#shardOfSlot[slot] as number;
  }

  rangesOf(shard: number): readonly SlotRange[] {
    return this.ranges.filter((range) => range.shard === shard);
  }

  slotsOf(shard: number): SlotSet {
    return SlotSet.of(this.rangesOf(shard).map(({ first, last }) => [first, last]));
  }

  /** Returns the epoch since which the shard has had its slots. */
  epochOf(shard: number): number {
    return this.epochs.get(shard) ?? firstEpoch;
  }

  /** The next announced split of the shard, if there is one. */
  splitOf(shard: number): ShardSplit | undefined {
    return this.splits.find((split) => split.shard === shard);
  }

  /**
   * Returns the split that has created or will create the shard. Undefined if the shard has existed since bootstrap.
   */
  originOf(shard: number): ShardSplit | undefined {
    const isBirth = ({ child }: ShardSplit): boolean => child === shard;
    return this.past.find(isBirth) ?? this.splits.find(isBirth);
  }

  /** Returns the reason why these slots cannot be split off the shard now, or undefined if they can. */
  refusalOfSplit(shard: number, leaving: SlotSet): string | undefined {
    if (!this.shards.includes(shard)) return `there is no shard ${shard}`;
    if (this.splitOf(shard) !== undefined) return `shard ${shard} is being split already`;
    if (this.nextShard >= shardsMax) return `a cluster has at most ${shardsMax} shards`;
    const slots = this.slotsOf(shard);
    const [missing] = leaving.without(slots).ranges;
    if (missing !== undefined) {
      return `shard ${shard} does not have slot ${missing[0]}, which belongs to shard ${this.shardOf(missing[0])}`;
    }
    if (slots.size === 1) return `shard ${shard} has only one slot, so it cannot be split`;
    if (leaving.size === 0 || leaving.size === slots.size) return `shard ${shard} would have no slots, or lose none`;
    return undefined;
  }

  /** Returns the map with a newly announced split. {@link ShardMap.refusalOfSplit} must allow the split. */
  announce(shard: number, leaving: SlotSet): ShardMap {
    const refusal = this.refusalOfSplit(shard, leaving);
    invariant(refusal === undefined, `a split that is not possible was announced: ${refusal}`);
    return this.#knowing([{ shard, child: this.nextShard, epoch: this.epochOf(shard) + 1, leaving }]);
  }

  /**
   * Returns a map that has, as announced splits, all splits of `other` that this map does not know. Returns this map if
   * there are none.
   */
  learn(other: Pick<ShardMap, "past" | "splits">): ShardMap {
    const news = [...other.past, ...other.splits].filter(({ child }) => this.originOf(child) === undefined);
    return news.length === 0 ? this : this.#knowing(news);
  }

  #knowing(news: readonly ShardSplit[]): ShardMap {
    const { epoch, ranges, epochs, past } = this;
    const nextShard = Math.max(this.nextShard, ...news.map(({ child }) => child + 1));
    return new ShardMap(epoch, ranges, { epochs, nextShard, splits: [...this.splits, ...news], past });
  }

  /** Returns the map after the announced split that creates `child`. Returns this map if no such split is pending. */
  divide(child: number): ShardMap {
    const split = this.splits.find((each) => each.child === child);
    if (split === undefined) return this;
    const { shard, epoch, leaving } = split;
    const epochs = new Map(this.epochs).set(shard, epoch).set(child, epoch);
    const splits = this.splits.filter((each) => each !== split);
    const owners = this.ranges.flatMap((range): SlotRange[] => {
      if (range.shard !== shard) return [range];
      const own = SlotSet.of([[range.first, range.last]]);
      const stays = own.without(leaving);
      const parts = (slots: SlotSet, of: number): SlotRange[] =>
        slots.ranges.map(([first, last]) => ({ shard: of, first, last }));
      return [...parts(stays, shard), ...parts(own.without(stays), child)];
    });
    const ranges = owners.sort((left, right) => left.first - right.first);
    return new ShardMap(this.epoch + 1, ranges, {
      epochs,
      nextShard: this.nextShard,
      splits,
      past: [...this.past, split],
    });
  }
}
