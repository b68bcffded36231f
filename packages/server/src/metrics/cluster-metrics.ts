/**
 * Metrics of a cluster: leaders, unreachable nodes, lag of followers, replicas whose state differs. Each node reports
 * only what it knows itself, so query all nodes for the whole picture. Labels contain only shards and node names, whose
 * numbers are limited.
 */
import type { ClusterNodeStatus, ClusterShardStatus, ClusterStatus } from "../status/node-status.ts";
import { type Family, type Sample, single } from "./families.ts";

type Type = Family<ClusterStatus>["type"];

function ofShards(
  type: Type,
  name: string,
  help: string,
  value: (shard: ClusterShardStatus, cluster: ClusterStatus) => number,
): Family<ClusterStatus> {
  const samples = (cluster: ClusterStatus): readonly Sample[] =>
    cluster.shards.map((shard) => [{ shard: String(shard.shard) }, value(shard, cluster)]);
  return { type, name, help, labelNames: ["shard"], samples };
}

/** Defines a metric with a sample for each other node. `value` returns null if there is no value at present. */
function ofPeers(
  type: Type,
  name: string,
  help: string,
  value: (node: ClusterNodeStatus) => number | null,
): Family<ClusterStatus> {
  const samples = (cluster: ClusterStatus): readonly Sample[] =>
    cluster.nodes.flatMap((node) => {
      const now = node.name === cluster.name ? null : value(node);
      return now === null ? [] : [[{ node: node.name }, now] as const];
    });
  return { type, name, help, labelNames: ["node"], samples };
}

const votersOf = ({ nodes }: ClusterStatus): readonly ClusterNodeStatus[] =>
  nodes.filter(({ standing }) => standing === "voter");

export const clusterMetrics: readonly Family<ClusterStatus>[] = [
  ofShards(
    "gauge",
    "quipu_shard_has_leader",
    "1 while this node knows the leader of the shard's log. Without a leader, changes wait.",
    ({ leader }) => Number(leader !== null),
  ),
  ofShards("gauge", "quipu_shard_is_leader", "1 while this node leads the log of the shard.", ({ leader }, { name }) =>
    Number(leader === name),
  ),
  ofShards("gauge", "quipu_shard_term", "Term of the shard's log. Each election raises it.", ({ term }) => term),
  {
    type: "gauge",
    name: "quipu_follower_lag_records",
    help: "Log records of the shard that the node has not confirmed yet, reported only by the shard's leader.",
    labelNames: ["shard", "node"],
    samples: ({ shards }) =>
      shards.flatMap(({ shard, followers }) =>
        followers.map(({ name, lag }): Sample => [{ shard: String(shard), node: name }, lag]),
      ),
  },
  single("gauge", "quipu_voters", "Nodes that vote.", (cluster) => votersOf(cluster).length),
  single(
    "gauge",
    "quipu_voters_reachable",
    "Nodes that vote and that this node reaches, itself included. Changes need more than half of them.",
    (cluster) => votersOf(cluster).filter(({ isReachable }) => isReachable).length,
  ),
  {
    type: "gauge",
    name: "quipu_nodes_wanted",
    help: "Nodes that the cluster should have, if quipu cluster autoscale was used. All nodes of the cluster report the same number.",
    labelNames: [],
    samples: ({ planning: { autoscale } }) =>
      autoscale === null || autoscale.wanted === null ? [] : [[{}, autoscale.wanted]],
  },
  single("gauge", "quipu_planner_paused", "1 while the planner is paused: no shard moves by itself.", ({ planning }) =>
    Number(planning.isPaused),
  ),
  single(
    "gauge",
    "quipu_planner_remarks",
    "Things that the planner cannot do, or not as well as asked for. quipu shards shows them.",
    ({ planning }) => planning.remarks.length,
  ),
  ofPeers("gauge", "quipu_peer_reachable", "1 while this node can reach the other node.", ({ isReachable }) =>
    Number(isReachable),
  ),
  ofPeers(
    "gauge",
    "quipu_peer_relayed",
    "1 while a third node relays between this node and the other one, because their connection is broken.",
    ({ through }) => Number(through !== null),
  ),
  ofPeers(
    "gauge",
    "quipu_peer_round_trip_seconds",
    "Time that the other node took to answer a heartbeat.",
    ({ roundTripMs }) => (roundTripMs === null ? null : roundTripMs / 1000),
  ),
  ofShards(
    "counter",
    "quipu_state_divergences_total",
    "Times that this node's state of the shard was found to differ from that of a majority.",
    ({ divergences }) => divergences,
  ),
  ofShards(
    "gauge",
    "quipu_state_disputed",
    "1 while the states of two replicas of the shard differ and no majority decides which one is correct.",
    ({ disputed }) => Number(disputed),
  ),
];
