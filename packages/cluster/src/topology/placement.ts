/**
 * The placement of a shard: the nodes that have a replica, and the progress of a move. Pure; {@link Topology} stores
 * it. A move has these steps:
 *
 *   1. `place` names the new nodes, and marks the old ones as `leaving`
 *   2. the new nodes copy the data (`isCopied`)
 *   3. the leaving nodes finish their clients' requests (`drained`)
 *   4. the log's group removes the drained nodes (`settled`)
 *   5. these nodes delete their replicas
 *
 * Every shard has a placement. A new cluster begins with {@link everywhere}, and shard 0 keeps that, because every node
 * needs its system database.
 */
import { type Configuration, membersOf, nodeNumberMax, nodeOf } from "@quipu/consensus";
import { QuipuError } from "@quipu/core";
import { z } from "zod";
import type { RegisterFormat } from "../metadata/shared-register.ts";

/** The nodes of a shard's replicas, and the progress of its last move. */
export interface Placement {
  /**
   * True if every node of the cluster has a replica, also one that joins later. `nodes` is then computed from the
   * current members. At most five of them vote.
   */
  readonly isEverywhere: boolean;
  /** The numbers of the nodes that should have a replica. The first healthy one leads. */
  readonly nodes: readonly number[];
  /** The nodes that must give up their replica. They serve their clients until `isCopied`. */
  readonly leaving: readonly number[];
  /** The nodes that must give up their replica and have stopped using it. They are still members of the log's group. */
  readonly drained: readonly number[];
  /** True when all of `nodes` have the data and serve. */
  readonly isCopied: boolean;
  /**
   * The log must continue in a group with a higher number than this. A node that should have a replica has deleted its
   * state of the groups up to this one, and must not rejoin them.
   */
  readonly highestUnusableGroup: number;
  /**
   * The number of the new shard while this one is being split, otherwise 0. It must not move meanwhile, because its
   * replicas create those of the new shard.
   */
  readonly pinnedFor: number;
  /** The first configuration of the log's group without the old replicas. */
  readonly settled: SettledAt;
  /** The reason for the last change, for operators. */
  readonly reason: string;
  /** The time of the last change of `nodes`, in ms since the Unix epoch. */
  readonly sinceMs: number;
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
const reasonLengthMax = 120;

/** The placement on all nodes, before {@link withMembers} has listed them. */
export const everywhere: Placement = {
  isEverywhere: true,
  nodes: [],
  leaving: [],
  drained: [],
  isCopied: true,
  pinnedFor: 0,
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

export interface PlaceRequest {
  readonly nodes: readonly number[];
  readonly reason: string;
  readonly nowMs: number;
}

/**
 * Returns the placement that starts a move to the requested nodes, or `present` if it names them already. Throws
 * INVALID_ARGUMENT for an invalid list, and OVERLOADED while the shard is being split.
 */
export function place(present: Placement, { nodes, reason, nowMs }: PlaceRequest): Placement {
  const isValid = nodes.length >= 1 && nodes.length <= replicasMax && new Set(nodes).size === nodes.length;
  if (!isValid) {
    const what = `a shard has 1 to ${replicasMax} replicas, each on another node`;
    throw new QuipuError("INVALID_ARGUMENT", `${what}; asked for nodes ${nodes.join(", ")}`);
  }
  if (!present.isEverywhere && present.nodes.join() === nodes.join()) return present;
  if (present.pinnedFor > 0) {
    throw new QuipuError(
      "OVERLOADED",
      "the shard is being split, and cannot move before that is done; retry in a moment",
    );
  }
  const before = [...present.nodes, ...present.leaving];
  return {
    ...present,
    isEverywhere: false,
    nodes: [...nodes],
    leaving: ascending(before.filter((node) => !nodes.includes(node))),
    drained: present.drained.filter((node) => !nodes.includes(node)),
    isCopied: false,
    reason: reason.slice(0, reasonLengthMax),
    sinceMs: Math.max(0, Math.floor(nowMs)),
  };
}

/** Returns every node that has a replica or is about to get one. */
export function replicaNodes({ nodes, leaving, drained }: Placement): readonly number[] {
  return [...nodes, ...leaving, ...drained];
}

/** True if the node should have a replica once the shard has finished moving. */
export function staysOn({ isEverywhere, nodes }: Placement, node: number): boolean {
  return isEverywhere || nodes.includes(node);
}

/** True if the node has a replica or is about to get one. */
export function hasReplicaOn(placement: Placement, node: number): boolean {
  return placement.isEverywhere || replicaNodes(placement).includes(node);
}

/** True if the replica of a starting node is certain to have the data and is not about to be removed. */
export function servesFromStart(placement: Placement, node: number): boolean {
  return placement.isCopied ? staysOn(placement, node) : placement.leaving.includes(node);
}

/** True if some node still has to copy the data or to give up its replica. */
export function isMoving({ leaving, drained, isCopied }: Placement): boolean {
  return !isCopied || leaving.length > 0 || drained.length > 0;
}

/**
 * Moves `nodes` from `leaving` to `drained`, because they have answered all their clients' commands or are gone. Has no
 * effect before `isCopied`.
 */
export function markDrained(placement: Placement, nodes: readonly number[]): Placement {
  const gone = placement.leaving.filter((node) => nodes.includes(node));
  if (gone.length === 0 || !placement.isCopied) return placement;
  return {
    ...placement,
    leaving: placement.leaving.filter((node) => !gone.includes(node)),
    drained: ascending([...placement.drained, ...gone]),
  };
}

const count = z.number().int().min(0);
const nodeList = z.array(count.min(1).max(nodeNumberMax));
const storedSchema = z.object({
  isEverywhere: z.boolean().default(false),
  nodes: nodeList,
  leaving: nodeList.default([]),
  drained: nodeList.default([]),
  isCopied: z.boolean().default(false),
  pinnedFor: count.default(0),
  highestUnusableGroup: count.default(0),
  reason: z.string(),
  sinceMs: count,
  settled: z.tuple([count, count]).default([0, 0]),
});

/** The stored form of a placement. It leaves out fields that have their default value. */
export const placementFormat: Required<RegisterFormat<Placement>> = {
  parse(json) {
    const { settled, ...rest } = storedSchema.parse(json);
    return { ...rest, settled: { group: settled[0], index: settled[1] } };
  },
  toJson: ({ isEverywhere, leaving, drained, isCopied, pinnedFor, highestUnusableGroup, settled, ...always }) => ({
    ...always,
    ...(isEverywhere && { isEverywhere, nodes: [] }),
    ...(leaving.length > 0 && { leaving }),
    ...(drained.length > 0 && { drained }),
    ...(isCopied && { isCopied }),
    ...(pinnedFor > 0 && { pinnedFor }),
    ...(highestUnusableGroup > 0 && { highestUnusableGroup }),
    ...(settled.group > 0 && { settled: [settled.group, settled.index] }),
  }),
};

export function ascending<Id extends number>(ids: readonly Id[]): readonly Id[] {
  return ids.toSorted((left, right) => left - right);
}

interface DrainRequest {
  readonly node: number;
  /** The placements that name their nodes, by shard. */
  readonly placements: ReadonlyMap<number, Placement>;
  /** The nodes that may take a replica: the other running nodes that are not being drained. */
  readonly targets: readonly number[];
  /** The number of replicas that a shard should have. */
  readonly replicas: number;
  readonly nameOf: (node: number) => string;
}

/**
 * Returns the new nodes of each shard that has a replica on a node that is being drained. Each replica goes to the node
 * with the fewest; a surplus replica is dropped. Throws INVALID_ARGUMENT if there are too few nodes.
 */
export function drainPlan(request: DrainRequest): ReadonlyMap<number, readonly number[]> {
  const { node, placements, targets, nameOf } = request;
  const replicas = new Map(targets.map((target) => [target, 0]));
  for (const { nodes } of placements.values()) {
    for (const each of nodes) if (replicas.has(each)) replicas.set(each, (replicas.get(each) ?? 0) + 1);
  }
  const plan = new Map<number, readonly number[]>();
  for (const [shard, { nodes }] of placements) {
    if (!nodes.includes(node)) continue;
    const staying = nodes.filter((each) => each !== node);
    const [target] = targets
      .filter((each) => !staying.includes(each))
      .toSorted((left, right) => (replicas.get(left) ?? 0) - (replicas.get(right) ?? 0) || left - right);
    if (staying.length >= request.replicas) {
      plan.set(shard, staying);
      continue;
    }
    if (target === undefined) {
      const needed = nodes.length === 1 ? "1 replica" : `${nodes.length} replicas`;
      const others = targets.length === 1 ? "1 other node" : `${targets.length} other nodes`;
      const what = `shard ${shard} has ${needed}, and only ${others} than ${nameOf(node)} can have one`;
      throw new QuipuError(
        "INVALID_ARGUMENT",
        `${what}. Start or add another node first, or lower the number: quipu cluster replicas`,
      );
    }
    replicas.set(target, (replicas.get(target) ?? 0) + 1);
    // The new node goes last, because the first node is the preferred leader.
    plan.set(shard, [...staying, target]);
  }
  return plan;
}
