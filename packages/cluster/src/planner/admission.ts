/**
 * Plans what a cluster does before it admits its first spare node (docs/design/sharding.md#growth). A new node copies
 * and applies every shard that is on all nodes, only to drop most of them later. Full nodes and busy clients cannot
 * afford that, so the shards are placed on their present nodes first.
 *
 * The planner cannot do this afterwards, because it waits for a starting node. And if it did it earlier, three nodes
 * could no longer become two.
 */
import { type Draft, isSettled, sum } from "./draft.ts";
import { expectsNodes } from "./memory.ts";
import { systemShard } from "./planner-input.ts";
import { emptyFirstShard } from "./splits.ts";

/** Adds the next steps to the draft. Returns true if there are none, and none is to come. */
export function planAdmission(draft: Draft): boolean {
  const isFull = expectsNodes(draft);
  if (!isFull && !isBusyWithAllData(draft)) return true;
  const why = isFull ? "its nodes are nearly full" : "its nodes are busy";
  const onAllNodes = draft.shards.filter(({ placement }) => placement === undefined);
  for (const shard of onAllNodes) {
    if (shard.hasStepOrIsBusy || !isSettled(draft, shard)) continue;
    if (shard.shard === systemShard) emptyFirstShard(draft, shard, "a new node is joining, and would copy its keys");
    else
      draft.add(shard, {
        type: "place",
        shard: shard.shard,
        nodes: shard.nodes,
        expectedNodes: undefined,
        isForBalance: false,
        reason: `${why}, and a new node is joining`,
      });
  }
  return onAllNodes.every(({ shard, hasStepOrIsBusy }) => shard === systemShard && !hasStepOrIsBusy);
}

function isBusyWithAllData({ hasJustEnoughNodes, nodes, shards, settings }: Draft): boolean {
  if (!hasJustEnoughNodes || nodes.some(({ availability }) => availability !== "healthy")) return false;
  return sum(shards, ({ commandsPerSecond }) => commandsPerSecond) >= settings.splitCommandsMin;
}
