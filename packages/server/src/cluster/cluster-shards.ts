/** Builds the status of the cluster's shards as one node sees them: their slots, leaders, replicas and load. */
import { type ClusterNode, isMoving, moveText, type NodeReport, type Placement, replicaNodes } from "@quipu/cluster";
import { type MemberId, nodeOf } from "@quipu/consensus";
import type { ShardMap } from "@quipu/routing";
import type { ClusterNodeStatus, ClusterShardStatus, ShardMoveStatus } from "../status/node-status.ts";

export interface ClusterShardsParts {
  /** Undefined until the node's logs are open. */
  readonly node: ClusterNode | undefined;
  readonly nodes: readonly ClusterNodeStatus[];
  /** The reports of this node and of all reachable nodes. */
  readonly reports: readonly NodeReport[];
}

export function clusterShards({ node, nodes, reports }: ClusterShardsParts): readonly ClusterShardStatus[] {
  const shards = node?.openShards;
  if (node === undefined || shards === undefined) return [];
  const names = new Map(nodes.map(({ node: number, name }) => [number, name]));
  const nameOf = (member: MemberId): string => names.get(nodeOf(member)) ?? `node ${nodeOf(member)}`;
  const loads = new Map<number, number>();
  for (const { loads: ofNode = [] } of reports) {
    for (const [shard, perSecond] of ofNode) loads.set(shard, (loads.get(shard) ?? 0) + perSecond);
  }
  const voters = node.view?.configuration.voters ?? [];
  const nameOfNode = (number: number): string => names.get(number) ?? `node ${number}`;
  const running = new Set(nodes.filter(({ isReachable }) => isReachable).map(({ node: number }) => number));
  return shards.map.shards.map((shard) => {
    const { leader, term } = leadershipOf(node, shard, reports);
    const placement = node.placements?.of(shard);
    const replicas =
      placement === undefined
        ? (node.logOf(shard).members ?? voters).map(nameOf)
        : replicaNodes(placement).map(nameOfNode);
    const agreement = shards.find(shard)?.status.agreement;
    return {
      shard,
      slots: shards.map.rangesOf(shard).map(({ first, last }) => ({ first, last })),
      leader: leader === undefined ? null : nameOf(leader),
      term,
      replicas: replicas.sort((left, right) => left.localeCompare(right)),
      move: placement === undefined || !isMoving(placement) ? null : moveOf(placement, nameOfNode, running),
      split: splitOf(shards.map, shard),
      commandsPerSecond: loads.get(shard) ?? 0,
      followers: followersOf(node, shard).map(({ member, lag }) => ({ name: nameOf(member), lag })),
      divergences: agreement?.divergences ?? 0,
      disputed: agreement?.undecided !== undefined,
    };
  });
}

function splitOf(map: ShardMap, shard: number): ClusterShardStatus["split"] {
  const split = map.splitOf(shard);
  if (split === undefined) return null;
  return { shard: split.child, slots: split.leaving.ranges.map(([first, last]) => ({ first, last })) };
}

/** Returns the leader of a shard's log. If all replicas are on other nodes, it relies on their latest reports. */
export function leadershipOf(
  node: ClusterNode,
  shard: number,
  reports: Iterable<NodeReport>,
): Pick<ReturnType<ClusterNode["leadershipOf"]>, "leader" | "term"> {
  const known = node.leadershipOf(shard);
  if (known.leader !== undefined || node.placements?.of(shard) === undefined) return known;
  let newest = known as Pick<typeof known, "leader" | "term">;
  for (const { member, leads = [] } of reports) {
    const led = leads.find(([number]) => number === shard);
    if (led !== undefined && led[1] > newest.term)
      newest = { leader: member as MemberId, term: led[1] as typeof known.term };
  }
  return newest;
}

function moveOf(
  placement: Placement,
  nameOf: (node: number) => string,
  running: ReadonlySet<number | null>,
): ShardMoveStatus {
  const { nodes, leaving, drained, reason, sinceMs } = placement;
  const state = moveText(placement, nameOf, (node) => running.has(node));
  return { to: nodes.map(nameOf), from: [...leaving, ...drained].map(nameOf), state, reason, sinceMs };
}

/**
 * Returns the lag of each follower of a shard. The list is empty unless this node leads the shard, since only the
 * leader knows.
 */
function followersOf(node: ClusterNode, shard: number): readonly { readonly member: MemberId; readonly lag: number }[] {
  const { group } = node.logOf(shard);
  if (group?.leadership.role !== "leader") return [];
  const { last, progress } = group.inspect();
  return progress.map(({ member, match }) => ({ member, lag: last - match }));
}
