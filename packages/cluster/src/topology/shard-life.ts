/**
 * The life of a shard in its cluster: its moves, splits and merges, and the changes that make up each. Pure. The
 * double line in each diagram is the point of no return.
 *
 * A move, in {@link Placement.phase}. `moveShard` may begin a new one in any phase, so that a lost node cannot block it.
 *
 *     everywhere ──┐ moveShard             ║ finishCopy               settleMove
 *                  ├───────────► copying ──╫───────────► releasing ─────────────► placed
 *     placed ──────┘ ◄──────────           ║             markDrained
 *                     cancelMove
 *
 * A split, first in {@link Placement.split} and then in the shard map. It excludes moves and merges of the shard.
 *
 *          requestSplit               ║ announceSplit               finishSplit
 *     ● ───────────────► preparing ───╫──────────────► announced ──────────────► the new shard has its slots
 *       ◄───────────────              ║                the new shard has the parent's placement
 *          cancelSplit
 *
 * A merge, in the shard map. Both shards may move meanwhile, since a certain merge needs their majorities to end.
 *
 *          announceMerge              ║ commitMerge             finishMerge            forgetShard
 *     ● ────────────────► copying ────╫────────────► certain ──────────────► ended ──────────────► ●
 *       ▲                    │        ║
 *       └──── cancelled ◄────┘
 *     dropMerge         cancelMerge
 *
 * Operators and the planner request the first change of each diagram, and operators the cancellations. The leader of
 * the shard's log takes the other steps: see shard-steps.ts for a move, and the controllers of splits and merges.
 */
import { unreachable } from "@quipu/core";
import type { Chain } from "@quipu/log";
import type { ShardMap } from "@quipu/routing";
import { groupsOf } from "../metadata/group-numbers.ts";
import { toStoredMap } from "../metadata/stored-map.ts";
import { newestBaseOf } from "./chain-changes.ts";
import { isDeparting, isDraining } from "./node-registry.ts";
import {
  ascending,
  everywhere,
  isMoving,
  type Placement,
  replicasMax,
  type SettledAt,
  type SplitRequest,
} from "./placement.ts";
import { requireUntied, tie } from "./publishing.ts";
import { requireNoRecovery } from "./shard-recovery.ts";
import { busy, noWrites, refuse, type TopologyState, type TopologyWrites } from "./state.ts";

export interface MoveShard {
  readonly type: "moveShard";
  readonly shard: number;
  readonly nodes: readonly number[];
  /**
   * For a move that a controller has chosen: the nodes from which it has planned, or none for all nodes. The change has
   * no effect if the shard has other nodes by now.
   */
  readonly expected?: readonly number[];
  readonly reason: string;
  readonly nowMs: number;
}

/** What the leader of a shard's log has observed. It has no effect once the placement or the chain has changed. */
export type ShardStep = { readonly shard: number; readonly revision: number; readonly chainVersion: number } & (
  | { readonly type: "finishCopy" }
  | { readonly type: "settleMove"; readonly at: SettledAt }
  /** A log on all nodes no longer needs this draining or departing node. */
  | { readonly type: "releaseNode"; readonly node: number }
);

export type ShardChange =
  | MoveShard
  | ShardStep
  /** These nodes have answered all their clients' commands, or are gone. */
  | { readonly type: "markDrained"; readonly shard: number; readonly nodes: readonly number[] }
  | { readonly type: "cancelMove"; readonly shard: number; readonly nowMs: number }
  | ({ readonly type: "requestSplit"; readonly shard: number } & SplitRequest)
  /** The shard has applied the split that creates `child`. */
  | { readonly type: "finishSplit"; readonly shard: number; readonly child: number }
  | { readonly type: "cancelSplit" | "announceSplit" | "forgetShard"; readonly shard: number };

export type MergeChange =
  /** `base` was computed when the latest merge of the cluster was `lastMergeId`. */
  | {
      readonly type: "announceMerge";
      readonly source: number;
      readonly target: number;
      readonly base: number;
      readonly lastMergeId: number;
    }
  /** The node has a checkpoint of these shards, which were split from the merge's source. */
  | {
      readonly type: "confirmChildren";
      readonly id: number;
      readonly node: number;
      readonly children: readonly number[];
    }
  | { readonly type: "cancelMerge"; readonly id: number; readonly reason: string }
  | { readonly type: "commitMerge" | "finishMerge" | "dropMerge"; readonly id: number };

/** The reason in a placement whose last move was cancelled. */
export const cancelledMove = "an operator canceled its move";
const reasonLengthMax = 120;
/** No split or merge begins in a larger map, so that it cannot fill the metadata. The planner uses half of it. */
const mapBytesMax = 512 * 1024;

/** Returns the writes of a step of a move or a split. Throws as {@link writesOf} describes. */
export function changeShard(state: TopologyState, map: ShardMap, change: ShardChange): TopologyWrites {
  const { shard } = change;
  const placement = state.placementOf(shard);
  if (change.type !== "forgetShard") requireNoRecovery(state, shard);
  switch (change.type) {
    case "moveShard":
      return move(state, map, change);
    case "cancelMove":
      return cancelMove(state, map, shard, change.nowMs);
    case "markDrained": {
      const gone = placement.leaving.filter((node) => change.nodes.includes(node));
      if (gone.length === 0 || placement.phase !== "releasing" || map.hasEnded(shard)) return noWrites;
      const leaving = placement.leaving.filter((node) => !gone.includes(node));
      return placed(shard, { ...placement, leaving, drained: ascending([...placement.drained, ...gone]) });
    }
    case "finishCopy":
    case "settleMove":
    case "releaseNode":
      return map.hasEnded(shard) ? noWrites : takeStep(state, change);
    case "requestSplit":
      return requestSplit(state, map, shard, { leaving: change.leaving, isPlanned: change.isPlanned });
    case "cancelSplit":
      if (map.splitOf(shard) !== undefined) throw refuse(`it is too late to cancel the split of shard ${shard}`);
      return placement.split === undefined ? noWrites : placed(shard, { ...placement, split: undefined });
    case "announceSplit":
      return announceSplit(state, map, shard);
    case "forgetShard":
      return { map: map.forget(shard) };
    case "finishSplit":
      return { map: map.divide(change.child) };
    default:
      return unreachable(change);
  }
}

function placed(shard: number, placement: Placement): TopologyWrites {
  return { placements: new Map([[shard, placement]]) };
}

// Moves

function move(state: TopologyState, map: ShardMap, change: MoveShard): TopologyWrites {
  const { shard, nodes, expected, reason, nowMs } = change;
  if (!map.shards.includes(shard)) throw refuse(`the cluster has no shard ${shard}; quipu shards lists them`);
  if (shard === 0) throw refuse("shard 0 stores the system database, so it has a replica on every node");
  if (nodes.length < 1 || nodes.length > replicasMax || new Set(nodes).size < nodes.length)
    throw refuse(
      `a shard must have 1 to ${replicasMax} replicas, each on a different node; requested nodes: ${nodes.join(", ")}`,
    );
  const present = state.placementOf(shard);
  if (expected !== undefined && expected.join() !== present.nodes.join()) return noWrites;
  // A controller may leave a replica on a draining node, until that has its turn.
  requireTargets(
    state,
    nodes.filter((node) => expected?.includes(node) !== true),
  );
  if (present.nodes.join() === nodes.join()) return noWrites;
  const replaced = state.registry?.nodes.find(({ replacedAt }) => replacedAt !== undefined);
  if (replaced !== undefined && nodes.every((node) => node === replaced.node))
    throw busy(`${replaced.name} is being replaced and would lose the only copy of shard ${shard}; retry afterward`);
  if (present.split !== undefined || map.splitOf(shard) !== undefined)
    throw busy(`shard ${shard} is being split and cannot move until that is done; retry in a moment`);
  requireUntied(state, shard);
  // A node that is registered may be about to join the log of a shard on all nodes, even if it is no member yet.
  const before = present.phase === "everywhere" ? state.nodes : [...present.nodes, ...present.leaving];
  return placed(shard, {
    ...present,
    phase: "copying",
    revision: present.revision + 1,
    nodes,
    leaving: ascending(before.filter((node) => !nodes.includes(node))),
    drained: present.drained.filter((node) => !nodes.includes(node)),
    origin: present.phase === "copying" ? present.origin : present.nodes,
    reason: reason.slice(0, reasonLengthMax),
    sinceMs: Math.max(0, Math.floor(nowMs)),
  });
}

function requireTargets({ registry, nodes: all }: TopologyState, nodes: readonly number[]): void {
  const unknown = registry === undefined ? undefined : nodes.find((node) => !all.includes(node));
  if (unknown !== undefined) throw refuse(`node ${unknown} is not in the cluster`);
  const draining = (registry?.nodes ?? []).filter((each) => nodes.includes(each.node) && isDraining(each));
  if (draining.length === 0) return;
  const what = `${draining.map(({ name }) => name).join(" and ")} ${draining.length === 1 ? "is" : "are"} being drained`;
  throw refuse(`${what}. Choose other nodes, or first run: quipu cluster drain NAME --cancel`);
}

/** No replica is given up before the copy is complete, so the old nodes still have the shard. */
function cancelMove(state: TopologyState, map: ShardMap, shard: number, nowMs: number): TopologyWrites {
  const { phase, origin, revision, highestUnusableGroup, settled } = state.placementOf(shard);
  if (phase === "releasing") throw refuse(`it is too late to cancel the move of shard ${shard}; move it back instead`);
  if (phase !== "copying") return noWrites;
  const reason = cancelledMove;
  if (origin.length > 0) {
    const back = move(state, map, { type: "moveShard", shard, nodes: origin, reason, nowMs }).placements?.get(shard);
    return placed(shard, copied(back ?? state.placementOf(shard)));
  }
  // The log was not asked to release any node while it was moving.
  const asked = (state.registry?.nodes ?? []).filter((node) => isDraining(node) || isDeparting(node));
  const leaving = asked.map(({ node }) => node);
  return placed(shard, { ...everywhere, revision: revision + 1, leaving, highestUnusableGroup, settled, reason });
}

/** Returns the placement once all its nodes have the data. */
export function copied(placement: Placement): Placement {
  const { leaving, drained } = placement;
  return { ...placement, phase: leaving.length + drained.length > 0 ? "releasing" : "placed", origin: [] };
}

/** True if the log has an earlier segment that only the old replicas of a move may have. */
export function needsOldReplicas({ datastore }: TopologyState, { segments }: Chain): boolean {
  return segments.length > 1 && datastore === undefined;
}

function takeStep(state: TopologyState, step: ShardStep): TopologyWrites {
  const { shard } = step;
  const [placement, chain] = [state.placementOf(shard), state.chainOf(shard)];
  if (placement.revision !== step.revision || chain?.version !== step.chainVersion) return noWrites;
  const { phase, leaving, drained } = placement;
  if (step.type === "finishCopy") return phase === "copying" ? placed(shard, copied(placement)) : noWrites;
  if (chain.next !== undefined) return noWrites;
  if (step.type === "releaseNode") {
    const settled = { group: Math.max(placement.settled.group, ...groupsOf(chain)), index: 0 };
    const others = leaving.filter((node) => node !== step.node);
    return phase === "everywhere" ? placed(shard, { ...placement, leaving: others, settled }) : noWrites;
  }
  if (phase === "everywhere" || phase === "copying" || leaving.length > 0 || needsOldReplicas(state, chain))
    return noWrites;
  const writes = placed(shard, { ...placement, phase: "placed", drained: [], settled: step.at });
  if (drained.length === 0) return writes;
  // The old nodes now delete all groups below the reserved ones. A group that was prepared with them must not be used.
  const { to } = state.groupsOf(shard);
  return { ...writes, groups: new Map([[shard, { from: to + 1, to }]]) };
}

// Splits

function requestSplit(state: TopologyState, map: ShardMap, shard: number, split: SplitRequest): TopologyWrites {
  const placement = state.placementOf(shard);
  if ((placement.split ?? map.splitOf(shard))?.leaving.equals(split.leaving) === true) return noWrites;
  if (isMoving(placement)) throw busy(`shard ${shard} is being moved; you can split it afterward`);
  const refusal = map.refusalOfSplit(shard, split.leaving) ?? refusalWhileSplitting(shard, placement);
  if (refusal !== undefined) throw refuse(refusal);
  requireUntied(state, shard);
  requireRoom(map.announce(shard, split.leaving));
  return placed(shard, { ...placement, split });
}

function announceSplit(state: TopologyState, map: ShardMap, shard: number): TopologyWrites {
  const placement = state.placementOf(shard);
  const { split, phase, nodes, leaving, sinceMs } = placement;
  if (split === undefined) return noWrites;
  const placements = new Map<number, Placement>([[shard, { ...placement, split: undefined }]]);
  // Other splits may have reached the limit on shards first. This one is then cancelled.
  if (map.refusalOfSplit(shard, split.leaving) !== undefined) return { placements };
  const reason = `it was split from shard ${shard}`;
  placements.set(map.nextShard, { ...everywhere, phase, nodes, leaving, sinceMs, reason });
  const tied = tie(state, shard, map.nextShard, map.epochOf(shard) + 1);
  return { map: map.announce(shard, split.leaving, split.isPlanned), placements, ...tied };
}

function refusalWhileSplitting(shard: number, { split }: Placement): string | undefined {
  return split && `shard ${shard} is already being split`;
}

function requireRoom(map: ShardMap): ShardMap {
  if (JSON.stringify(toStoredMap(map)).length <= mapBytesMax) return map;
  throw refuse("the shard map and its history have too many slot ranges, so shards can no longer be split or merged");
}

// Merges

/** Returns the shard map after a step of a merge. Throws as {@link writesOf} describes. */
export function changeMerge(state: TopologyState, map: ShardMap, change: MergeChange): ShardMap {
  if (change.type === "announceMerge") {
    const { source, target, base } = change;
    if (map.merges.some((merge) => merge.source === source && merge.target === target && merge.base === base))
      return map;
    const splitting = [source, target].flatMap((shard) => refusalWhileSplitting(shard, state.placementOf(shard)) ?? []);
    const refusal = map.refusalOfMerge(source, target) ?? splitting[0];
    if (refusal !== undefined) throw refuse(refusal);
    for (const shard of [source, target]) {
      requireUntied(state, shard);
      requireNoRecovery(state, shard);
    }
    // Another merge may have let one of the logs jump since `base` was computed.
    if (map.lastMergeId !== change.lastMergeId || newestBaseOf(state.chainOf(source)) >= base)
      throw busy("another merge has just started; retry");
    return requireRoom(map.announceMerge(source, target, base));
  }
  const merge = map.merges.find(({ id }) => id === change.id);
  if (merge === undefined) return map;
  const { phase, storedChildren = [] } = merge;
  switch (change.type) {
    case "confirmChildren": {
      const others = storedChildren.filter(([, node]) => node !== change.node);
      const own = change.children.map((child) => [child, change.node] as const);
      const confirmed = { ...merge, storedChildren: [...others, ...own] };
      return phase === "copying"
        ? map.with({ merges: map.merges.map((each) => (each === merge ? confirmed : each)) })
        : map;
    }
    case "cancelMerge":
      return map.decideMerge(merge.id, "cancelled", change.reason);
    case "commitMerge":
      return map.decideMerge(merge.id, "certain");
    case "finishMerge":
      return phase === "certain" ? map.join(merge.id) : map;
    case "dropMerge":
      return phase === "cancelled" ? map.with({ merges: map.merges.filter((each) => each !== merge) }) : map;
    default:
      return unreachable(change);
  }
}
