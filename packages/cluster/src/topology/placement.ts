/**
 * The placement of a shard: the nodes that have a replica, and the work that is in progress on it. shard-life.ts has
 * the phases and their transitions.
 */
import { type Configuration, type MemberId, membersOf, nodeOf } from "@quipu/consensus";
import { nodeNumberMax } from "@quipu/core";
import { slotCount, SlotSet } from "@quipu/routing";
import type { Skip } from "@quipu/state";
import { z } from "zod";

const phases = ["everywhere", "copying", "releasing", "placed"] as const;

/** The nodes of a shard's replicas, and the progress of its last move. */
export interface Placement {
  /**
   * - `everywhere`: every node of the cluster has a replica, also one that joins later. At most five of them vote.
   * - `copying`: a move has begun, and some of `nodes` may lack the data.
   * - `releasing`: all of `nodes` serve, and the old replicas are taken out.
   * - `placed`: the replicas are on `nodes` and nowhere else.
   */
  readonly phase: (typeof phases)[number];
  /** Counts the requests that have changed the placement. A step that was chosen under an earlier one has no effect. */
  readonly revision: number;
  /**
   * The numbers of the nodes that should have a replica. The first healthy one leads. In the phase `everywhere`, the
   * stored list is empty, and each node computes it from the current members.
   */
  readonly nodes: readonly number[];
  /**
   * The nodes that must give up their replica. They serve their clients while the phase is `copying`. In the phase
   * `everywhere`: the draining or departing nodes that the shard's log may still need.
   */
  readonly leaving: readonly number[];
  /** The nodes that must give up their replica and have stopped using it. They are still members of the log's group. */
  readonly drained: readonly number[];
  /** While `copying`: the nodes to which the shard returns if the move is cancelled. Empty if it was on all nodes. */
  readonly origin: readonly number[];
  /** The split that was requested and is not announced yet. The replicas copy its data in advance. */
  readonly split?: SplitRequest | undefined;
  /** Set while the shard is being recovered from one copy. No node runs a replica meanwhile, and nothing else changes. */
  readonly recovery?: RecoveryRequest | undefined;
  /** The position of the state that the last recovery has made. Earlier states belong to a history that was given up. */
  readonly recoveredAt?: number | undefined;
  /**
   * The log must continue in a group with a higher number than this. A node that should have a replica has deleted its
   * state of the groups up to this one, and must not rejoin them.
   */
  readonly highestUnusableGroup: number;
  /** The first configuration of the log's group without the old replicas. */
  readonly settled: SettledAt;
  /** The reason for the last change, for operators. */
  readonly reason: string;
  /** The time of the last change of `nodes`, in ms since the Unix epoch. */
  readonly sinceMs: number;
}

export interface SplitRequest {
  /** The slots that get a new shard. */
  readonly leaving: SlotSet;
  /** True if the planner has asked for the split, and not an operator. */
  readonly isPlanned: boolean;
}

export interface RecoveryRequest {
  /** The member whose copy is used. */
  readonly survivor: MemberId;
  /** The new state is at this position or a later one, which no earlier state of the shard has. */
  readonly jumpsTo: number;
  /** How far ONLYUP counters jump ahead. Amounts by prefix need feature level 3. */
  readonly skip: Skip;
}

/** Identifies a configuration of a group, by the group's number and the log index of the configuration. */
export interface SettledAt {
  readonly group: number;
  readonly index: number;
}

/**
 * The maximum number of replicas of a shard. More do not help against failures that come one at a time, and each one
 * slows down appends.
 */
export const replicasMax = 7;

/** The placement on all nodes, before {@link withMembers} has listed them. */
export const everywhere: Placement = {
  phase: "everywhere",
  revision: 0,
  nodes: [],
  leaving: [],
  drained: [],
  origin: [],
  highestUnusableGroup: 0,
  settled: { group: 0, index: 0 },
  reason: "",
  sinceMs: 0,
};

/**
 * Lists the cluster's members in a placement on all nodes, the voters first. Over all shards, each voter is equally often
 * in each position. That spreads the leaders evenly, also over the remaining nodes when one is down.
 */
export function withMembers(placement: Placement, shard: number, cluster: Configuration): Placement {
  const rest = [...ascending(cluster.voters.map(nodeOf))];
  const voters: number[] = [];
  // The number of the shard selects a permutation.
  for (let number = shard; rest.length > 0;) {
    const at = number % rest.length;
    number = Math.floor(number / rest.length);
    voters.push(...rest.splice(at, 1));
  }
  return { ...placement, nodes: [...new Set([...voters, ...membersOf(cluster).map(nodeOf)])] };
}

/** Returns every node that has a replica or is about to get one. */
export function replicaNodes({ nodes, leaving, drained }: Placement): readonly number[] {
  return [...nodes, ...leaving, ...drained];
}

/** True if the node should have a replica once the shard has finished moving. */
export function staysOn({ phase, nodes }: Placement, node: number): boolean {
  return phase === "everywhere" || nodes.includes(node);
}

/** True if the node has a replica or is about to get one. */
export function hasReplicaOn(placement: Placement, node: number): boolean {
  return placement.phase === "everywhere" || replicaNodes(placement).includes(node);
}

/** True if the replica of a starting node is certain to have the data and is not about to be removed. */
export function servesFromStart(placement: Placement, node: number): boolean {
  return placement.phase === "copying" ? placement.leaving.includes(node) : staysOn(placement, node);
}

/** True if some node still has to copy the data or to give up its replica. */
export function isMoving({ phase }: Placement): boolean {
  return phase === "copying" || phase === "releasing";
}

/** True if the shard's next step depends on how much of its state each replica has stored. */
export function awaitsReplicas(placement: Placement): boolean {
  return isMoving(placement) || placement.leaving.length > 0;
}

const count = z.number().int().min(0);
/** The most prefixes in a skip: one for each rule. */
const skipPrefixesMax = 1_000;
export const skipSchema: z.ZodType<Skip, Skip> = z.union([
  count,
  z.record(z.string(), count).refine((amounts) => Object.keys(amounts).length <= skipPrefixesMax),
]);
const nodeList = z.array(count.min(1).max(nodeNumberMax)).default([]);
const slot = count.max(slotCount - 1);
const storedSchema = z.object({
  phase: z.enum(phases),
  revision: count,
  nodes: nodeList,
  leaving: nodeList,
  drained: nodeList,
  origin: nodeList,
  split: z.object({ leaving: z.array(z.tuple([slot, slot])), isPlanned: z.boolean() }).optional(),
  recovery: z
    .object({ survivor: count.transform((member) => member as MemberId), jumpsTo: count, skip: skipSchema })
    .optional(),
  recoveredAt: count.optional(),
  highestUnusableGroup: count.default(0),
  reason: z.string(),
  sinceMs: count,
  settled: z.tuple([count, count]).default([0, 0]),
});

/** Converts the stored form to a placement. Throws if it is invalid. */
export function fromStoredPlacement(json: unknown): Placement {
  const { settled, split, ...rest } = storedSchema.parse(json);
  return {
    ...rest,
    settled: { group: settled[0], index: settled[1] },
    ...(split !== undefined && { split: { ...split, leaving: SlotSet.of(split.leaving) } }),
  };
}

/** Returns the stored form of a placement. It leaves out fields that have their default value. */
export function toStoredPlacement(placement: Placement): unknown {
  const { leaving, drained, origin, split, highestUnusableGroup, settled, ...always } = placement;
  const lists = Object.entries({ leaving, drained, origin }).filter(([, nodes]) => nodes.length > 0);
  return {
    ...always,
    ...Object.fromEntries(lists),
    ...(split !== undefined && { split: { ...split, leaving: split.leaving.ranges } }),
    ...(highestUnusableGroup > 0 && { highestUnusableGroup }),
    ...(settled.group > 0 && { settled: [settled.group, settled.index] }),
  };
}

export function ascending<Id extends number>(ids: readonly Id[]): readonly Id[] {
  return ids.toSorted((left, right) => left - right);
}
