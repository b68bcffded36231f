/**
 * Derives a shard map from copies of shards that were replayed one by one: in a restore, on a standby, or in a recovery.
 * A frozen source does not know whether its merge was completed, and a copy may even end before the freeze.
 */
import { invariant } from "@quipu/core";
import { ShardMap, type ShardSplit, slotCount, SlotSet } from "@quipu/routing";

/** The slots that a copy has by its own account. */
export interface SlotClaim {
  readonly shard: number;
  readonly slots: SlotSet;
  /** The epoch since which it has had them. */
  readonly epoch: number;
  readonly position: number;
  /** The split that has made the shard, if the replay has passed it. */
  readonly origin: ShardSplit | undefined;
}

/**
 * Returns the map of the copies that no other one has replaced, with no announced merge. Slots only ever go to a log
 * with higher positions, so the highest claim is the latest. Undefined if some slots are left without a shard, or shard 0 is outdated.
 * `known` is any map of the same cluster.
 */
export function mapOfCopies(known: ShardMap, claims: readonly SlotClaim[]): ShardMap | undefined {
  const owners: SlotClaim[] = [];
  let taken = SlotSet.of([]);
  for (const claim of claims.toSorted((left, right) => right.position - left.position)) {
    if (!claim.slots.without(taken).equals(claim.slots)) continue;
    owners.push(claim);
    taken = taken.with(claim.slots);
  }
  if (taken.size < slotCount || !owners.some(({ shard }) => shard === 0)) return undefined;
  const ranges = owners.flatMap(({ shard, slots }) => slots.ranges.map(([first, last]) => ({ shard, first, last })));
  ranges.sort((left, right) => left.first - right.first);
  const epochs = new Map(owners.map(({ shard, epoch }) => [shard, epoch]));
  invariant(epochs.size === owners.length, `B3: of ${owners.length} owners of slots, only ${epochs.size} differ`);
  const isChanged = owners.some(({ shard, epoch }) => epoch !== known.epochOf(shard));
  const past = known.past.filter(({ child }) => epochs.has(child));
  const origins = owners.flatMap(({ origin }) => origin ?? []);
  return new ShardMap(known.epoch + Number(isChanged), ranges, {
    epochs,
    nextShard: Math.max(known.nextShard, ...claims.map(({ shard }) => shard + 1)),
    splits: known.splits.filter(({ shard, epoch }) => epochs.get(shard) === epoch - 1),
    past: [...past, ...origins.filter(({ child }) => !past.some((split) => split.child === child))],
    merged: known.merged.filter(({ source }) => !epochs.has(source)),
    forgotten: known.forgotten,
    lastMergeId: known.lastMergeId,
  });
}
