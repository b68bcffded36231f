/**
 * Splits restored shards into more shards, in the same way as a running cluster does (docs/design/sharding.md#splits).
 */
import { type Clock, lsn, QuipuError } from "@quipu/core";
import { ShardMap, type ShardSplit, type Slots, SlotSet } from "@quipu/routing";
import { splitState } from "@quipu/shard";
import type { CounterMachine } from "@quipu/state";
import { RestoreWriter } from "./restore-writer.ts";

export interface MoreShards {
  readonly map: ShardMap;
  /** The splits, in the order in which they are made. */
  readonly splits: readonly ShardSplit[];
}

/**
 * Plans splits that give `count` shards with about equal numbers of slots. Throws INVALID_CONFIGURATION if there are
 * more shards already.
 */
export function splitsFor(before: ShardMap, count: number): MoreShards {
  const { shards } = before;
  if (count < shards.length) {
    const text = `the backup has ${shards.length} shards, and shards are never merged: leave out --shards, or set a higher number`;
    throw new QuipuError("INVALID_CONFIGURATION", text);
  }
  // The number of parts of each shard. Each extra part goes to the shard whose parts are largest.
  const parts = new Map(shards.map((shard) => [shard, 1]));
  const partSize = (shard: number): number => before.slotsOf(shard).size / (parts.get(shard) as number);
  for (let left = count - shards.length; left > 0; left--) {
    const [largest = 0] = shards.toSorted((left_, right) => partSize(right) - partSize(left_));
    parts.set(largest, (parts.get(largest) as number) + 1);
  }
  let map = before;
  const splits: ShardSplit[] = [];
  const divide = (shard: number, into: number): void => {
    if (into === 1) return;
    const leaves = Math.floor(into / 2);
    const slots = map.slotsOf(shard);
    const announced = map.announce(shard, lastOf(slots, Math.round((slots.size * leaves) / into)));
    const split = announced.splitOf(shard) as ShardSplit;
    splits.push(split);
    map = announced.divide(split.child);
    divide(shard, into - leaves);
    divide(split.child, leaves);
  };
  for (const [shard, into] of parts) divide(shard, into);
  return { map, splits };
}

/**
 * Returns the map after a split that the cluster made since the backup. Throws CONFLICT if the restore has also planned
 * splits.
 */
export function withSplit(map: ShardMap, split: ShardSplit, { splits: planned }: MoreShards): ShardMap {
  if (planned.length > 0) {
    const text = "the cluster has split shards since the backup: restore without --shards, and split them when it runs";
    throw new QuipuError("CONFLICT", text);
  }
  const { epoch, ranges, epochs } = map;
  const nextShard = Math.max(map.nextShard, split.child + 1);
  return new ShardMap(epoch, ranges, { epochs, nextShard, splits: [split] }).divide(split.child);
}

/** Returns the last `count` slots. */
function lastOf(slots: SlotSet, count: number): SlotSet {
  const ranges: Slots[] = [];
  let left = count;
  for (const [first, last] of slots.ranges.toReversed()) {
    if (left === 0) break;
    const from = Math.max(first, last - left + 1);
    ranges.push([from, last]);
    left -= last - from + 1;
  }
  return SlotSet.of(ranges);
}

/**
 * Splits the shard as planned. Each resulting shard is passed to `done` as soon as it needs no more splits, so only a
 * few are in memory at a time. Rejects with CONFLICT if a transaction on a hold is open.
 */
export async function divideShard(
  shard: number,
  machine: CounterMachine,
  writer: RestoreWriter,
  options: {
    readonly plan: MoreShards;
    readonly initialMember: number;
    readonly clock: Pick<Clock, "endOfTurn">;
    readonly done: (shard: number, machine: CounterMachine) => Promise<void>;
  },
): Promise<void> {
  const { plan, initialMember, clock, done } = options;
  for (const { child, epoch, leaving } of plan.splits.filter((split) => split.shard === shard)) {
    const staying = (machine.slots ?? everySlotOf(plan, shard)).without(leaving);
    const base = lsn(machine.appliedLsn + 2); // After the split record.
    writer.write([{ type: "split", child, epoch, base, leaving, staying }]);
    if (machine.stateSplit === undefined) {
      const text = `shard ${shard} cannot be split: a transaction on a hold was open at that moment; restore without --shards`;
      throw new QuipuError("CONFLICT", text);
    }
    const divided = (await splitState(machine, clock, () => false)) as CounterMachine;
    const childWriter = new RestoreWriter(divided, initialMember, machine.logTimeMs);
    await divideShard(child, divided, childWriter, options);
  }
  await done(shard, machine);
}

/**
 * Returns all slots of a shard that was never split before: those that it and its descendants have in the final map.
 */
function everySlotOf({ map, splits }: MoreShards, shard: number): SlotSet {
  return splits
    .filter((split) => split.shard === shard)
    .reduce((slots, { child }) => slots.with(everySlotOf({ map, splits }, child)), map.slotsOf(shard));
}
