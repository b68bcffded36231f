/**
 * Plans what a cluster does before it admits its first spare node (docs/design/sharding.md#growth). A new node copies
 * and applies every shard that is on all nodes, only to drop most of them later. Full nodes and busy clients cannot
 * afford that, so the shards are placed on their present nodes first.
 *
 * The planner cannot do this afterwards, because it waits for a starting node. With built-in replication it must not do it
 * earlier, or three nodes could not become two. In a datastore any node can leave, and none asks first, so every plan does it.
 */
import { type Draft, isSettled, sum } from "./draft.ts";
import { expectsNodes } from "./memory.ts";
import { systemShard } from "./planner-input.ts";
import { place } from "./replicas.ts";
import { emptyFirstShard } from "./splits.ts";

/** Adds the next steps to the draft. Returns true if there are none, and none is to come. */
export function planAdmission(draft: Draft): boolean {
  const isFull = expectsNodes(draft);
  if (!isFull && !isBusyWithAllData(draft)) return true;
  const reason = `its nodes are ${isFull ? "nearly full" : "busy"}, and a new node would copy its keys`;
  const onAllNodes = draft.shards.filter(({ placement }) => placement === undefined);
  for (const shard of onAllNodes) {
    if (shard.hasStepOrIsBusy || !isSettled(draft, shard)) continue;
    if (shard.shard === systemShard) emptyFirstShard(draft, shard, reason);
    else place(draft, shard, shard.nodes, reason);
  }
  return onAllNodes.every(({ shard, hasStepOrIsBusy }) => shard === systemShard && !hasStepOrIsBusy);
}

function isBusyWithAllData({ hasJustEnoughNodes, nodes, shards, settings }: Draft): boolean {
  if (!hasJustEnoughNodes || nodes.some(({ availability }) => availability !== "healthy")) return false;
  return sum(shards, ({ commandsPerSecond }) => commandsPerSecond) >= settings.splitCommandsMin;
}
