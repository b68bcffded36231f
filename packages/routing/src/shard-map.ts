/**
 * Maps slots to shards. A shard is a set of slot ranges with its own log; every slot belongs to exactly one shard. A
 * map is immutable: a change of the assignment gives a new map with a higher epoch.
 *
 * A shard is split in two steps (docs/design/sharding.md#splits). First the split is announced, which fixes the new
 * shard's number and slots. When the shard has applied the split, the map is updated ({@link ShardMap.divide}). Each
 * node updates its own map when its own clients switch over, so a node may know of splits that its map does not show
 * yet. Merges are announced and then shown ({@link ShardMap.join}) in the same way.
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
  /** Set if the planner has asked for the split, and not an operator. */
  readonly isPlanned?: true;
}

/** A merge, which gives all slots of `source` to `target`, and ends the source. The slots are those before it. */
export interface ShardMerge {
  /** Counts the announced merges of the cluster, from 1. */
  readonly id: number;
  readonly source: number;
  /** The epoch that the source has once it is frozen. */
  readonly sourceEpoch: number;
  readonly sourceSlots: SlotSet;
  readonly target: number;
  /** The epoch that the target has after the merge. */
  readonly targetEpoch: number;
  readonly targetSlots: SlotSet;
  /** The log of the target first jumps to this position, which is above all that either log reaches otherwise. */
  readonly base: number;
}

/** A merge in progress. While it is "copying", it may be cancelled. Once it is "certain", it is always completed. */
export interface AnnouncedMerge extends ShardMerge {
  readonly phase: "copying" | "certain" | "cancelled";
  /** Why it was cancelled, for the operator. The node that knows it is seldom the one that was asked. */
  readonly reason?: string;
  /** The shards that were split from the source, each with a node that has a checkpoint of it. */
  readonly storedChildren?: readonly (readonly [child: number, node: number])[] | undefined;
}

/** The parts of a map besides its ranges: epochs, splits and merges. */
export interface ShardHistory {
  /** By shard, the epoch since which it has had its slots. A shard without an entry has had them since bootstrap. */
  readonly epochs: ReadonlyMap<number, number>;
  /** The number of the next shard. Numbers are never reused. */
  readonly nextShard: number;
  /** The announced splits that the ranges do not show yet, in order. */
  readonly splits: readonly ShardSplit[];
  /** The splits that the ranges already show, except those that made forgotten shards. */
  readonly past: readonly ShardSplit[];
  /** The announced merges that the ranges do not show yet, in order. */
  readonly merges: readonly AnnouncedMerge[];
  /** The latest merges that the ranges already show. */
  readonly merged: readonly ShardMerge[];
  /** The id of the latest announced merge; 0 if there never was one. */
  readonly lastMergeId: number;
  /** The number of merges that were dropped from `merged`, and a number above those of all their sources. */
  readonly forgotten: { readonly merges: number; readonly below: number };
}

/** The most shards at one time. Each costs a log, and a table entry on every node; a node can hold a few hundred. */
export const shardsMax = 1_024;
/** The highest number of a shard. A split every second would reach it after 68 years. */
export const shardNumberMax: number = 2 ** 31 - 1;

/** The epoch of a new cluster, and of its shards. */
export const firstEpoch = 1;

export class ShardMap implements ShardHistory {
  /** The epoch of the map. It increases with every change of the ranges. */
  readonly epoch: number;
  /** Ordered by slot; together they cover every slot once. */
  readonly ranges: readonly SlotRange[];
  /** Shard numbers, ascending. There may be gaps, because numbers are never reused. Only shard 0 may have no slots. */
  readonly shards: readonly number[];
  readonly epochs: ReadonlyMap<number, number>;
  readonly nextShard: number;
  readonly splits: readonly ShardSplit[];
  readonly past: readonly ShardSplit[];
  readonly merges: readonly AnnouncedMerge[];
  readonly merged: readonly ShardMerge[];
  readonly lastMergeId: number;
  readonly forgotten: ShardHistory["forgotten"];
  readonly #shardOfSlot = new Int32Array(slotCount);
  #remembered: ReadonlySet<number> | undefined;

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
      invariant(shard >= 0 && shard <= shardNumberMax, `not a shard: ${shard}`);
      this.#shardOfSlot.fill(shard, first, last + 1);
      next = last + 1;
    }
    invariant(next === slotCount, `no shard has the slots from ${next} on`);
    this.shards = [...new Set([0, ...ranges.map(({ shard }) => shard)])].sort((left, right) => left - right);
    const highest = this.shards.at(-1) as number;
    this.epochs = history.epochs ?? new Map();
    this.nextShard = history.nextShard ?? highest + 1;
    this.splits = history.splits ?? [];
    this.past = history.past ?? [];
    this.merges = history.merges ?? [];
    this.merged = history.merged ?? [];
    this.lastMergeId = history.lastMergeId ?? 0;
    this.forgotten = history.forgotten ?? { merges: 0, below: 0 };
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

  /**
   * True if one shard has had all slots from the start, so that it needs no router and no coordinator. A shard that is
   * left after merges needs both: it may have holds in parts, and transactions to recover.
   */
  get isUndivided(): boolean {
    return this.shards.length === 1 && this.epochOf(0) === firstEpoch;
  }

  /** Returns the epoch since which the shard has had its slots. */
  epochOf(shard: number): number {
    return this.epochs.get(shard) ?? firstEpoch;
  }

  /** The next announced split of the shard, if there is one. */
  splitOf(shard: number): ShardSplit | undefined {
    return this.splits.find((split) => split.shard === shard && split.epoch === this.epochOf(shard) + 1);
  }

  /** The announced merge that is the next change of the shard, as its source or its target. */
  mergeOf(shard: number): AnnouncedMerge | undefined {
    const next = this.epochOf(shard) + 1;
    return this.merges.find(
      ({ source, sourceEpoch, target, targetEpoch }) =>
        (source === shard && sourceEpoch === next) || (target === shard && targetEpoch === next),
    );
  }

  /** The merge that has ended the shard, if the ranges show one and it is not forgotten. */
  endOf(shard: number): ShardMerge | undefined {
    return this.merged.find(({ source }) => source === shard);
  }

  /** True if a merge has ended the shard, however long ago. */
  hasEnded(shard: number): boolean {
    return this.endOf(shard) !== undefined || this.isForgotten(shard);
  }

  /** True if the shard has ended so long ago that the map has nothing about it. */
  isForgotten(shard: number): boolean {
    return shard < this.forgotten.below && !this.remembered.has(shard);
  }

  /** Deletes the forgotten shards from notes by shard, which would otherwise grow with every merge. */
  prune(...notes: readonly (Map<number, unknown> | Set<number>)[]): void {
    for (const each of notes) for (const shard of each.keys()) if (this.isForgotten(shard)) each.delete(shard);
  }

  /** The shards that exist, are announced, or have ended and are not forgotten. */
  get remembered(): ReadonlySet<number> {
    return (this.#remembered ??= new Set([
      ...this.shards,
      ...this.splits.map(({ child }) => child),
      ...this.merged.map(({ source }) => source),
    ]));
  }

  /** The number of all merges that the ranges show. */
  get mergeCount(): number {
    return this.forgotten.merges + this.merged.length;
  }

  /** Returns the map without the history of a shard that has ended. Returns this map if it has no such shard. */
  forget(shard: number): ShardMap {
    if (this.endOf(shard) === undefined) return this;
    return this.with({
      epochs: new Map([...this.epochs].filter(([each]) => each !== shard)),
      past: this.past.filter(({ child }) => child !== shard),
      merged: this.merged.filter(({ source }) => source !== shard),
      forgotten: { merges: this.forgotten.merges + 1, below: Math.max(this.forgotten.below, shard + 1) },
    });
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
    const refusal = this.#refusalOfChange(shard);
    if (refusal !== undefined) return refusal;
    if (this.shards.length + this.splits.length >= shardsMax)
      return `a cluster can have at most ${shardsMax} shards at a time`;
    const slots = this.slotsOf(shard);
    const [missing] = leaving.without(slots).ranges;
    if (missing !== undefined) {
      return `shard ${shard} does not have slot ${missing[0]}, which belongs to shard ${this.shardOf(missing[0])}`;
    }
    // Shard 0 still has the system database then.
    if (shard === 0 && leaving.size > 0) return undefined;
    if (slots.size === 1) return `shard ${shard} has only one slot, so it cannot be split`;
    if (leaving.size === 0 || leaving.size === slots.size)
      return `the split must move some, but not all, of the slots of shard ${shard}`;
    return undefined;
  }

  #refusalOfChange(shard: number): string | undefined {
    const end = this.endOf(shard);
    if (end !== undefined) return `shard ${shard} was merged into shard ${end.target}`;
    if (!this.shards.includes(shard)) return `there is no shard ${shard}`;
    if (this.splitOf(shard) !== undefined) return `shard ${shard} is already being split`;
    return this.mergeOf(shard) === undefined ? undefined : `shard ${shard} is already being merged`;
  }

  /** Returns the reason why `source` cannot be merged into `target` now, or undefined if it can. */
  refusalOfMerge(source: number, target: number): string | undefined {
    if (source === target) return `shard ${source} cannot be merged into itself`;
    if (source === 0)
      return `shard 0 stores the system database and cannot be removed: merge shard ${target} into it instead`;
    return this.#refusalOfChange(source) ?? this.#refusalOfChange(target);
  }

  /** Returns the map with a newly announced merge. {@link ShardMap.refusalOfMerge} must allow it. */
  announceMerge(source: number, target: number, base: number): ShardMap {
    const refusal = this.refusalOfMerge(source, target);
    invariant(refusal === undefined, `a merge that is not possible was announced: ${refusal}`);
    const merge: AnnouncedMerge = {
      id: this.lastMergeId + 1,
      source,
      sourceEpoch: this.epochOf(source) + 1,
      sourceSlots: this.slotsOf(source),
      target,
      targetEpoch: this.epochOf(target) + 1,
      targetSlots: this.slotsOf(target),
      base,
      phase: "copying",
    };
    return this.with({ merges: [...this.merges, merge], lastMergeId: merge.id });
  }

  /** Returns the map in which a merge that is copying has become certain or cancelled; otherwise this map. */
  decideMerge(id: number, phase: "certain" | "cancelled", reason?: string): ShardMap {
    if (!this.merges.some((merge) => merge.id === id && merge.phase === "copying")) return this;
    const decision = { phase, ...(reason !== undefined && { reason }) };
    return this.with({ merges: this.merges.map((merge) => (merge.id === id ? { ...merge, ...decision } : merge)) });
  }

  /** Returns a map with the same ranges and another history. */
  with(changes: Partial<ShardHistory>): ShardMap {
    return this.#changed(this.epoch, this.ranges, changes);
  }

  #changed(epoch: number, ranges: readonly SlotRange[], changes: Partial<ShardHistory>): ShardMap {
    const { epochs, nextShard, splits, past, merges, merged, lastMergeId, forgotten } = this;
    const history = { epochs, nextShard, splits, past, merges, merged, lastMergeId, forgotten };
    return new ShardMap(epoch, ranges, { ...history, ...changes });
  }

  /** Returns the map with a newly announced split. {@link ShardMap.refusalOfSplit} must allow the split. */
  announce(shard: number, leaving: SlotSet, isPlanned: boolean = false): ShardMap {
    const refusal = this.refusalOfSplit(shard, leaving);
    invariant(refusal === undefined, `a split that is not possible was announced: ${refusal}`);
    return this.#knowing([
      { shard, child: this.nextShard, epoch: this.epochOf(shard) + 1, leaving, ...(isPlanned && { isPlanned }) },
    ]);
  }

  /**
   * Returns a map that has, as announced splits, all splits of `other` that this map does not know. Returns this map if
   * there are none.
   */
  learn(other: Pick<ShardMap, "past" | "splits">): ShardMap {
    const news = [...other.past, ...other.splits].filter(({ child }) => this.originOf(child) === undefined);
    return news.length === 0 ? this : this.#knowing(news);
  }

  /** Returns a map that has these merges, which are certain, as announced ones unless it knows them already. */
  learnMerges(certain: readonly ShardMerge[]): ShardMap {
    const known = new Set([...this.merged, ...this.merges].map(({ id }) => id));
    const news = certain.filter(({ id }) => !known.has(id)).map((merge) => ({ ...merge, phase: "certain" as const }));
    if (news.length === 0) return this;
    const lastMergeId = Math.max(this.lastMergeId, ...news.map(({ id }) => id));
    return this.with({ merges: [...this.merges, ...news], lastMergeId });
  }

  /** Returns the map after an announced merge. Returns this map if no merge with this id is pending. */
  join(id: number): ShardMap {
    const announced = this.merges.find((merge) => merge.id === id);
    if (announced === undefined) return this;
    const { phase, ...merge } = announced;
    delete merge.storedChildren;
    const { source, target } = merge;
    invariant(phase === "certain", `merge ${id} is completed, although it is ${phase}`);
    const joined = this.slotsOf(source).with(this.slotsOf(target));
    const ranges = [
      ...this.ranges.filter(({ shard }) => shard !== source && shard !== target),
      ...joined.ranges.map(([first, last]) => ({ shard: target, first, last })),
    ].sort((left, right) => left.first - right.first);
    return this.#changed(this.epoch + 1, ranges, {
      epochs: new Map(this.epochs).set(source, merge.sourceEpoch).set(target, merge.targetEpoch),
      merges: this.merges.filter((each) => each !== announced),
      merged: [...this.merged, merge],
    });
  }

  #knowing(news: readonly ShardSplit[]): ShardMap {
    const nextShard = Math.max(this.nextShard, ...news.map(({ child }) => child + 1));
    return this.with({ nextShard, splits: [...this.splits, ...news] });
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
    return this.#changed(this.epoch + 1, ranges, { epochs, splits, past: [...this.past, split] });
  }
}
