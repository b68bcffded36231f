/** What each shard of a node gets of the node's own options. */
import type { ClusterMutation, ShardMutation, ShardOptions } from "@quipu/shard";
import { serviceReplicaLimits } from "../backends/service-backend.ts";
import type { ClusterNodeOptions } from "./cluster-node-options.ts";

export function shardExtras(options: ClusterNodeOptions): Partial<ShardOptions> {
  const { settings, mutations, featureLevelMax, onDivergence, recovered, isStoreMissing, onGivenUp, writeTimes, gate } =
    options;
  const isInCluster = options.backend === undefined;
  const cluster = mutations?.cluster;
  const isShards = cluster !== undefined && !isNodes(cluster);
  const drifts = cluster === "state-drifts-on-one-node" && isInCluster && options.node === 1;
  const counters = drifts ? "bounds-lost-on-set" : mutations?.counters;
  return {
    machine: {
      ...settings?.machine,
      ...(counters === undefined ? {} : { mutation: counters }),
      ...(featureLevelMax === undefined ? {} : { featureLevelMax }),
    },
    onApplyFailure: options.onApplyFailure ?? ((_, failure): void => options.onFatal(failure)),
    ...(onDivergence === undefined ? {} : { onDivergence }),
    ...(recovered === undefined ? {} : { recovered }),
    ...(isStoreMissing === undefined ? {} : { isStoreMissing }),
    ...(onGivenUp === undefined ? {} : { onGivenUp }),
    ...(writeTimes === undefined ? {} : { writeTimes }),
    ...(gate === undefined ? {} : { gate }),
    replica: { ...(isInCluster ? {} : serviceReplicaLimits), ...settings?.replica },
    ...(settings?.checkpoints === undefined ? {} : { checkpoints: settings.checkpoints }),
    ...(settings?.snapshots === undefined ? {} : { snapshots: settings.snapshots }),
    ...(isShards ? { mutation: cluster } : {}),
    ...(mutations?.replica === undefined ? {} : { replicaMutation: mutations.replica }),
    ...(mutations?.checkpointer === undefined ? {} : { checkpointerMutation: mutations.checkpointer }),
  };
}

function isNodes(mutation: ClusterMutation): mutation is Exclude<ClusterMutation, ShardMutation> {
  return (
    mutation === "rejoin-under-old-identity" ||
    mutation === "set-back-disk-believed" ||
    mutation === "incarnation-not-raised" ||
    mutation === "forgets-while-it-votes" ||
    mutation === "comes-back-without-memory" ||
    mutation === "settles-too-early" ||
    mutation === "moves-before-copied" ||
    mutation === "drops-what-is-not-copied" ||
    mutation === "old-half-stored-first" ||
    mutation === "state-drifts-on-one-node"
  );
}
