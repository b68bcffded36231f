/** Derives the options of a cluster node's log backend from the node's options. */
import type { ClusterLogOptions } from "../backends/node-log.ts";
import type { ClusterMember, ClusterNodeOptions } from "./cluster-node-options.ts";

export function clusterLogOptions(
  options: ClusterNodeOptions & ClusterMember,
  isStopped: () => boolean,
): ClusterLogOptions {
  const { disk, network, clock, random, cluster, node, bootstrap, settings, onFatal, failpoints } = options;
  const { observeGroup, onTornTail, onWaiting, initialEngine, engines, serviceOf, shards, replicas } = options;
  return {
    disk,
    network,
    clock,
    random,
    cluster,
    node,
    bootstrap,
    onFatal,
    isStopped,
    ...(onTornTail === undefined ? {} : { onTornTail }),
    ...(onWaiting === undefined ? {} : { onWaiting }),
    ...(settings?.wal === undefined ? {} : { wal: settings.wal }),
    ...(settings?.raft === undefined ? {} : { settings: settings.raft }),
    ...(initialEngine === undefined ? {} : { initialEngine }),
    ...(shards === undefined ? {} : { shards }),
    ...(replicas === undefined ? {} : { replicas }),
    ...(engines === undefined ? {} : { engines }),
    ...(serviceOf === undefined ? {} : { serviceOf }),
    ...(observeGroup === undefined ? {} : { observeGroup }),
    ...(failpoints === undefined ? {} : { failpoints }),
  };
}
