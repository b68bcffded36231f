/**
 * The changes of a shard's chain of log segments, as far as they concern the rest of the topology. Pure. A new group
 * gets a number (`reserveGroup`), is prepared on its members, and then enters the chain (`storeChain`), unless its
 * members have changed or its number was given up meanwhile (`abandonGroups`).
 */
import { nodeOf } from "@quipu/consensus";
import { QuipuError, unreachable } from "@quipu/core";
import type { Chain } from "@quipu/log";
import { firstGroupOf, groupsOf, initialMembersIn, lastGroupOf } from "../metadata/group-numbers.ts";
import { nodeNumbered } from "./node-registry.ts";
import { hasReplicaOn } from "./placement.ts";
import { noWrites, type ReservedGroups, type TopologyState, type TopologyWrites } from "./state.ts";

export type ChainChange = { readonly shard: number } & (
  | { readonly type: "reserveGroup" }
  /** No group up to this one may enter the chain any more. */
  | { readonly type: "abandonGroups"; readonly upTo: number }
  /** The log must leave the groups up to this one, because a node that should have a replica has deleted them. */
  | { readonly type: "retireGroups"; readonly upTo: number }
  /** Stores the next version of the chain. `revision` is that of the placement under which it was computed. */
  | { readonly type: "storeChain"; readonly chain: Chain; readonly revision: number }
);

/** Returns the reserved groups of a shard that has never asked for one. Its first group needs no reservation. */
export function noGroupsOf(shard: number): ReservedGroups {
  return { from: firstGroupOf(shard) + 1, to: firstGroupOf(shard) };
}

/** Returns the position at which the newest segment of a chain begins, including one that is only announced. */
export function newestBaseOf(chain: Chain | undefined): number {
  const last = chain?.segments.at(-1);
  return Math.max(last?.base ?? 0, last?.jumpsTo ?? 0, chain?.next?.jumpsTo ?? 0);
}

/** Returns the writes of a change of a shard's chain. Throws ABORTED if the chain has to be computed again. */
export function changeChain(state: TopologyState, change: ChainChange): TopologyWrites {
  const { shard } = change;
  if (state.map?.isForgotten(shard) === true) throw conflict(shard, "the shard no longer exists");
  const { from, to } = state.groupsOf(shard);
  const reserve = (groups: ReservedGroups): TopologyWrites => ({ groups: new Map([[shard, groups]]) });
  switch (change.type) {
    case "reserveGroup":
      if (to < lastGroupOf(shard)) return reserve({ from, to: to + 1 });
      throw new QuipuError("LOG_CORRUPT", `shard ${shard} has run out of group numbers for its log`);
    case "abandonGroups":
      return change.upTo < from ? noWrites : reserve({ from: Math.min(change.upTo, to) + 1, to });
    case "retireGroups": {
      const placement = state.placementOf(shard);
      if (placement.highestUnusableGroup >= change.upTo) return noWrites;
      return { placements: new Map([[shard, { ...placement, highestUnusableGroup: change.upTo }]]) };
    }
    case "storeChain": {
      const group = enteringGroup(state, change);
      const chains = new Map([[shard, change.chain]]);
      return group === undefined ? { chains } : { chains, ...reserve({ from: group + 1, to }) };
    }
    default:
      return unreachable(change);
  }
}

/** Checks a new version of a chain, and returns the reserved group that it adds, if any. */
function enteringGroup(
  state: TopologyState,
  { shard, chain, revision }: Extract<ChainChange, { type: "storeChain" }>,
): number | undefined {
  const [present, placement] = [state.chainOf(shard), state.placementOf(shard)];
  if (chain.version !== (present?.version ?? 0) + 1) throw conflict(shard, "another node has changed it");
  if (placement.recovery !== undefined) throw conflict(shard, "the shard is being recovered");
  // A segment is dropped when the nodes of the placement have its content.
  if (chain.segments.length < (present?.segments.length ?? 0) && revision !== placement.revision)
    throw conflict(shard, "the shard is now on other nodes");
  // A late jump for a cancelled merge would overtake the target of a later merge of this shard.
  const jumpsTo = present?.next === undefined ? chain.next?.jumpsTo : undefined;
  if (
    jumpsTo !== undefined &&
    state.map?.merges.some(({ target, base }) => target === shard && base === jumpsTo) !== true
  )
    throw conflict(shard, "the merge for which it should jump is over");
  const known = [firstGroupOf(shard), ...(present === undefined ? [] : groupsOf(present))];
  const group = groupsOf(chain).find((each) => !known.includes(each));
  if (group === undefined) return undefined;
  const { from, to } = state.groupsOf(shard);
  if (group < from || group > to) throw conflict(shard, `group ${group} was abandoned`);
  const mayVote = (node: number): boolean =>
    hasReplicaOn(placement, node) &&
    (state.registry === undefined || (nodeNumbered(state.registry, node)?.state ?? "leaving") !== "leaving");
  if (initialMembersIn(chain, group).map(nodeOf).every(mayVote)) return group;
  throw conflict(shard, `a member of group ${group} has left`);
}

function conflict(shard: number, why: string): QuipuError {
  return new QuipuError("ABORTED", `the log of shard ${shard} was not changed: ${why}`);
}
