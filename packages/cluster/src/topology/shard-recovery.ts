/**
 * The recovery of shards that have lost their majority (docs/design/shard-recovery.md). Pure.
 *
 *        ║ recoverShards                  finishRecovery
 *     ● ─╫──────────────► recovering ──────────────────────► placed on the survivor, with a new log
 *        ║                  │    ▲
 *                           └────┘ recoverShards, from another copy
 *
 * An operator requests the first change, and the survivor makes the second when it has stored the new states.
 */
import { type MemberId, nodeOf } from "@quipu/consensus";
import { lsn } from "@quipu/core";
import { type Chain, encodeGroupParameters } from "@quipu/log";
import type { ShardMap } from "@quipu/routing";
import type { Skip } from "@quipu/state";
import { newestBaseOf } from "./chain-changes.ts";
import { firstPositionAbove } from "./log-beginning.ts";
import { isDeparting, nodeNumbered } from "./node-registry.ts";
import { everywhere, hasReplicaOn, type Placement } from "./placement.ts";
import { busy, noWrites, refuse, type ReservedGroups, type TopologyState, type TopologyWrites } from "./state.ts";

export interface RecoverShards {
  readonly type: "recoverShards";
  /** A shard, and the shards whose states are still a part of the survivor's copy of it, because of splits. */
  readonly shards: readonly number[];
  /** The revision of the first shard's placement under which the survivor was chosen. */
  readonly revision: number;
  readonly survivor: MemberId;
  /** The last position of the survivor's copy. */
  readonly position: number;
  readonly skip: Skip;
}

export interface FinishRecovery {
  readonly type: "finishRecovery";
  readonly survivor: MemberId;
  /** The states that the survivor has stored. */
  readonly states: readonly { readonly shard: number; readonly position: number }[];
  readonly nowMs: number;
}

export type RecoveryChange = RecoverShards | FinishRecovery;

/** Throws OVERLOADED if the shard is being recovered. */
export function requireNoRecovery(state: TopologyState, shard: number): void {
  if (state.placementOf(shard).recovery !== undefined)
    throw busy(`shard ${shard} is being recovered; retry when that is done`);
}

/** Returns the writes of a step of a recovery. Throws as {@link writesOf} describes. */
export function changeRecovery(state: TopologyState, map: ShardMap, change: RecoveryChange): TopologyWrites {
  const node = nodeNumbered(state.registry, nodeOf(change.survivor));
  if (node === undefined) throw refuse(`node ${nodeOf(change.survivor)} is not in the cluster`);
  if (isDeparting(node)) {
    const cancel = `quipu cluster drain ${node.name} --cancel`;
    throw refuse(`${node.name} has the copy of the shard, but is being removed from the cluster. First run: ${cancel}`);
  }
  return change.type === "recoverShards" ? begin(state, map, change) : finish(state, map, change);
}

function begin(state: TopologyState, before: ShardMap, change: RecoverShards): TopologyWrites {
  const { shards, revision, survivor, position, skip } = change;
  const [first = 0] = shards;
  if (first === 0 || !before.shards.includes(first)) throw refuse(`shard ${first} cannot be recovered`);
  const hasAll = shards.every((shard) => {
    const child = before.splitOf(shard)?.child ?? shard;
    const isHere = hasReplicaOn(state.placementOf(shard), nodeOf(survivor));
    return isHere && shards.includes(child) && !before.hasEnded(shard);
  });
  if (!hasAll || state.placementOf(first).revision !== revision)
    throw busy(`shard ${first} changed in the meantime; run the command again`);
  let map = before;
  const placements = new Map<number, Placement>();
  for (const shard of shards) {
    const [placement, merge] = [state.placementOf(shard), map.mergeOf(shard)];
    if (merge?.phase === "copying") map = map.decideMerge(merge.id, "cancelled", `shard ${shard} is being recovered`);
    const recovery = { survivor, jumpsTo: jumpOf(state, map, shard, position), skip };
    placements.set(shard, { ...placement, revision: placement.revision + 1, split: undefined, recovery });
  }
  return { map, placements };
}

/** Returns a position far above all that a lost replica or an earlier survivor may have reached. */
function jumpOf(state: TopologyState, map: ShardMap, shard: number, position: number): number {
  const earlier = state.placementOf(shard).recovery?.jumpsTo ?? 0;
  const reached = Math.max(position, newestBaseOf(state.chainOf(shard)), earlier);
  const merge = map.mergeOf(shard);
  if (merge?.phase !== "certain") return firstPositionAbove(reached);
  // The source of a merge stays below its target (M8).
  if (merge.source === shard) return Math.floor((reached + merge.base) / 2);
  return firstPositionAbove(Math.max(reached, merge.base));
}

function finish(state: TopologyState, before: ShardMap, { survivor, states, nowMs }: FinishRecovery): TopologyWrites {
  const isWanted = ({ shard, position }: FinishRecovery["states"][number]): boolean => {
    const { recovery } = state.placementOf(shard);
    const child = before.splitOf(shard)?.child ?? shard;
    const hasChild = states.some((each) => each.shard === child);
    return recovery?.survivor === survivor && position >= recovery.jumpsTo && hasChild && !before.hasEnded(shard);
  };
  if (states.length === 0 || !states.every(isWanted)) return noWrites;
  let map = before;
  const [placements, chains] = [new Map<number, Placement>(), new Map<number, Chain>()];
  const groups = new Map<number, ReservedGroups>();
  for (const { shard, position } of states) {
    const [{ revision }, chain, group] = [state.placementOf(shard), state.chainOf(shard), state.groupsOf(shard).to + 1];
    const engine = chain?.segments.at(-1)?.engine === "multi-paxos" ? "multi-paxos" : "raft";
    const parameters = encodeGroupParameters({ group, members: [survivor] });
    // A group of one member needs no preparation. The chain names no earlier group, so every node deletes them.
    chains.set(shard, {
      version: (chain?.version ?? 0) + 1,
      segments: [{ base: lsn(position + 1), engine, parameters }],
    });
    groups.set(shard, { from: group + 1, to: group });
    placements.set(shard, {
      ...everywhere,
      ...{ phase: "placed", revision: revision + 1, nodes: [nodeOf(survivor)], settled: { group, index: 0 } },
      ...{ recoveredAt: position, reason: "an operator recovered it", sinceMs: Math.max(0, Math.floor(nowMs)) },
    });
    map = map.divide(shard);
  }
  return { map, placements, chains, groups };
}
