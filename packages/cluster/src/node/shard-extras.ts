/** Derives the options that all shards of a node share from the node's options. */
import type { ClusterFailpoint, ShardFailpoint, ShardOptions } from "@quipu/shard";
import { serviceReplicaLimits } from "../backends/service-backend.ts";
import type { ClusterNodeOptions } from "./cluster-node-options.ts";

export function shardExtras(options: ClusterNodeOptions): Partial<ShardOptions> {
  const {
    settings,
    failpoints,
    featureLevelMax,
    onDivergence,
    recovered,
    isStoreMissing,
    onGivenUp,
    writeTimes,
    gate,
  } = options;
  const isInCluster = options.backend === undefined;
  const cluster = failpoints?.cluster;
  const isShards = cluster !== undefined && !isNodes(cluster);
  const drifts = cluster === "state-drifts-on-one-node" && isInCluster && options.node === 1;
  const counters = drifts ? "bounds-lost-on-set" : failpoints?.counters;
  return {
    machine: {
      ...settings?.machine,
      ...(counters === undefined ? {} : { failpoint: counters }),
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
    ...(isShards ? { failpoint: cluster } : {}),
    ...(failpoints?.replica === undefined ? {} : { replicaFailpoint: failpoints.replica }),
    ...(failpoints?.checkpointer === undefined ? {} : { checkpointerFailpoint: failpoints.checkpointer }),
  };
}

function isNodes(failpoint: ClusterFailpoint): failpoint is Exclude<ClusterFailpoint, ShardFailpoint> {
  return (
    failpoint === "rejoin-under-old-identity" ||
    failpoint === "rolled-back-disk-trusted" ||
    failpoint === "incarnation-not-raised" ||
    failpoint === "forgets-while-it-votes" ||
    failpoint === "comes-back-without-memory" ||
    failpoint === "settles-too-early" ||
    failpoint === "moves-before-copied" ||
    failpoint === "drops-what-is-not-copied" ||
    failpoint === "old-half-stored-first" ||
    failpoint === "state-drifts-on-one-node"
  );
}
