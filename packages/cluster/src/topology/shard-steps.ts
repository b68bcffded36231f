/**
 * Chooses the steps with which shards follow the wishes in the topology: the next step of a move, and the moves that
 * empty a draining node. Pure; the controllers observe the logs and submit the steps.
 */
import { isDraining, nameIn, nodeNumbered } from "./node-registry.ts";
import type { Placement, SettledAt } from "./placement.ts";
import { type MoveShard, needsOldReplicas, type ShardChange } from "./shard-life.ts";
import { refuse, type TopologyState } from "./state.ts";

/** A shard's log, as its leader sees it. All lists have node numbers. */
export interface ObservedLog {
  readonly shard: number;
  readonly leader: number;
  /** The version of the chain to which the rest belongs. */
  readonly chainVersion: number;
  /** Identifies the current group and its configuration. */
  readonly at: SettledAt;
  /** The committed members of the current segment. Undefined while they are being changed. */
  readonly group: { readonly voters: readonly number[]; readonly members: readonly number[] } | undefined;
  /** The members of the cluster to which the leader has a link, and the leader itself. */
  readonly running: readonly number[];
  /** The replicas that have stored the state from before the current segment. */
  readonly stored: readonly number[];
  /** Those of `stored` that are members of the current segment, and serve clients. */
  readonly serving: readonly number[];
  /** The nodes that can have no client commands in flight: they have been silent for long, or are no members. */
  readonly gone: readonly number[];
  /** True if the leader's own replica has applied all earlier segments. */
  readonly hasApplied: boolean;
}

/** Returns the next step for a shard, or undefined if none is possible now. */
export function nextShardStep(state: TopologyState, log: ObservedLog): ShardChange | undefined {
  const { shard, chainVersion, at, group } = log;
  const [placement, chain] = [state.placementOf(shard), state.chainOf(shard)];
  const { phase, revision, nodes, leaving, settled } = placement;
  const step = { shard, revision, chainVersion };
  if (chain?.version !== chainVersion) return undefined;
  if (phase === "everywhere") {
    const node = chain.next === undefined ? leaving.find((each) => mayRelease(state, log, each)) : undefined;
    return node === undefined ? undefined : { type: "releaseNode", ...step, node };
  }
  // This is needed to settle too, because the log may have switched to a new segment since the copy.
  const isCopied = nodes.every((node) => log.serving.includes(node));
  if (phase === "copying") return isCopied ? { type: "finishCopy", ...step } : undefined;
  const gone = leaving.filter((node) => log.gone.includes(node));
  if (gone.length > 0) return { type: "markDrained", shard, nodes: gone };
  if (leaving.length > 0 || !isCopied || needsOldReplicas(state, chain) || chain.next !== undefined) return undefined;
  if (group?.members.every((node) => nodes.includes(node)) !== true) return undefined;
  // A leader that did not know the placement yet may have added an old node again, which then waits for a later record.
  const isRecorded = phase === "placed" && settled.group === at.group && settled.index === at.index;
  return isRecorded ? undefined : { type: "settleMove", ...step, at };
}

/** True if a log on all nodes can do without a node, as far as the state of that node requires. */
function mayRelease({ registry }: TopologyState, log: ObservedLog, node: number): boolean {
  const { group, running } = log;
  const { state } = nodeNumbered(registry, node) ?? {};
  if (group === undefined || (state === "draining" && log.leader === node)) return false;
  const mayVote = (other: number): boolean =>
    other !== node && registry?.nodes.some((each) => each.node === other && isDraining(each)) !== true;
  const hasSuccessor = running.some((other) => !group.voters.includes(other) && mayVote(other));
  const isReplaced = nodeNumbered(registry, node)?.replacedAt !== undefined;
  if (state === "leaving" ? group.members.includes(node) : group.voters.includes(node) && hasSuccessor && !isReplaced)
    return false;
  const remaining = group.voters.filter((voter) => voter !== node);
  const haveMajority = (able: readonly number[]): boolean =>
    2 * remaining.filter((voter) => running.includes(voter) && able.includes(voter)).length > remaining.length;
  // After an engine switch, members may vote before they have copied the data from the earlier ones.
  if (haveMajority(log.stored)) return true;
  // Nothing more can be copied from a node that is down. But it may return with data that no other node has.
  return !running.includes(node) && (state === "leaving" || (haveMajority(running) && log.hasApplied));
}

export interface DrainRequest {
  readonly node: number;
  /** The members of the cluster that run. */
  readonly running: readonly number[];
  /** The number of replicas that a shard should have. */
  readonly replicas: number;
  readonly nowMs: number;
}

/**
 * Returns the moves that take all replicas off a node. Each replica goes to the node with the fewest; a surplus replica
 * is dropped. Throws INVALID_ARGUMENT if there are too few nodes.
 */
export function drainMoves(state: TopologyState, request: DrainRequest): readonly MoveShard[] {
  const { node, running, nowMs } = request;
  const name = nameIn(state.registry, node);
  const draining = state.registry?.nodes.filter(isDraining).map((each) => each.node) ?? [];
  const targets = running.filter((each) => each !== node && !draining.includes(each));
  const placements = (state.map?.shards ?? []).map((shard): [number, Placement] => [shard, state.placementOf(shard)]);
  const replicas = new Map(targets.map((target) => [target, 0]));
  const count = (target: number): void => void replicas.set(target, (replicas.get(target) ?? 0) + 1);
  for (const [, { nodes }] of placements) nodes.forEach(count);
  return placements.flatMap(([shard, { nodes }]) => {
    if (!nodes.includes(node)) return [];
    const staying = nodes.filter((each) => each !== node);
    const move = { type: "moveShard", shard, expected: nodes, reason: `${name} is draining`, nowMs } as const;
    if (staying.length >= request.replicas) return { ...move, nodes: staying };
    const [target] = targets
      .filter((each) => !staying.includes(each))
      .toSorted((left, right) => (replicas.get(left) ?? 0) - (replicas.get(right) ?? 0) || left - right);
    if (target === undefined) {
      const needed = nodes.length === 1 ? "1 replica" : `${nodes.length} replicas`;
      const others = targets.length === 1 ? "1 other node" : `${targets.length} other nodes`;
      const what = `shard ${shard} has ${needed}, and only ${others} besides ${name} can have one`;
      throw refuse(`${what}. Start or add another node first, or lower the replica count: quipu cluster replicas`);
    }
    count(target);
    // The new node goes last, because the first node is the preferred leader.
    return { ...move, nodes: [...staying, target] };
  });
}
