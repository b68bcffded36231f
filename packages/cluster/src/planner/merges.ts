/**
 * Chooses the next two shards to merge. A record costs far more than a command in it, so a cluster should have no more
 * shards than keep its nodes evenly busy, and only one if every node has all data anyway.
 *
 * The planner ends only shards that it has made. Those of `--shards` and `quipu shards split` are the operator's choice.
 */
import { type Draft, type DraftShard, isSettled, smallest } from "./draft.ts";
import { isNearlyFull } from "./memory.ts";
import { type PlannerInput, systemShard } from "./planner-input.ts";
import { hasRoomFor } from "./replicas.ts";
import { enoughShards, sharesOf } from "./splits.ts";

/** The largest share of a merged shard: see {@link sharesOf}. It is well below the one at which a shard is split. */
const mergedShareMax = 1.2;

/** Plans at most one merge, and only in a cluster that is at rest. */
export function planMerge(draft: Draft, { calmMs = 0, isInDatastore }: PlannerInput): void {
  const { nodes, shards, replicas, settings } = draft;
  const isSmall = nodes.length <= replicas;
  if (calmMs < settings.mergeCalmMs || nodes.some(({ availability }) => availability !== "healthy")) return;
  if (shards.some((shard) => shard.hasStepOrIsBusy || !isSettled(draft, shard))) return;
  // In a small cluster, the split may be for a node that is about to join.
  if (shards.some(({ isJustSplit }) => isJustSplit === true)) return;
  if (!isSmall && shards.length <= enoughShards(draft)) return;
  // Nodes that are nearly full need their small shards to even out the memory.
  if (nodes.some(({ node }) => isNearlyFull(draft, node))) return;
  const shareOf = sharesOf(draft);
  const source = smallest(
    shards.filter(({ origin }) => origin === "planner"),
    (shard) => [shareOf(shard)],
  );
  if (source === undefined) return;
  // With keys in shard 0, the next busy moment would empty it again: see admission.ts.
  const staysPrepared =
    isInDatastore === true &&
    draft.hasJustEnoughNodes &&
    shards.some(({ shard, slots }) => shard === systemShard && slots.length === 0);
  const isTarget = (shard: DraftShard): boolean => {
    if (staysPrepared) return shard !== source && shard.shard !== systemShard && shard.origin !== "operator";
    // In a small cluster, each key then moves only once.
    if (isSmall) return shard.origin === "bootstrap";
    if (shard === source || shard.shard === systemShard || shard.origin === "operator") return false;
    return (
      shareOf(source) + shareOf(shard) <= mergedShareMax && source.bytes + shard.bytes <= settings.shardBytesMax / 2
    );
  };
  const target = smallest(shards.filter(isTarget), (shard) => [shareOf(shard)]);
  if (target === undefined) return;
  const lack = lackOfRoomToMerge(draft, source, target);
  // A small cluster may have split its keys because it was nearly full. It needs no more memory to undo that.
  const isExpected = isSmall && lackOfRoomToMerge(draft, { ...source, bytes: 0 }, target) === undefined;
  if (lack !== undefined) return isExpected ? undefined : void draft.remarks.push(lack);
  const why = isSmall
    ? "every node has all keys, and one log is faster than several"
    : `${nodes.length} nodes need fewer than ${shards.length} shards`;
  draft.add(source, {
    type: "merge",
    shard: source.shard,
    into: target.shard,
    reason: `${why}; shard ${target.shard} gets its slots`,
  });
}

/** Says which node has no room for a merge, if any. Until the source is deleted, a node with both has its keys twice. */
export function lackOfRoomToMerge(draft: Draft, source: DraftShard, target: DraftShard): string | undefined {
  const full = draft.nodes.find(
    (node) =>
      node.isAlive && target.nodes.includes(node.node) && !hasRoomFor(node, source, draft.settings.memoryShareMax),
  );
  if (full === undefined) return undefined;
  const why = `${full.name} has no room for a copy: give that node more memory or disk space`;
  return `shard ${source.shard} cannot be merged into shard ${target.shard} because ${why}`;
}
