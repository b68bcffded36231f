/** What the log of a cell's node gets of the node's own options. */
import type { CellLogOptions } from "../backends/node-log.ts";
import type { CellMember, CellNodeOptions } from "./cell-node-options.ts";

export function cellLogOptions(options: CellNodeOptions & CellMember, isStopped: () => boolean): CellLogOptions {
  const { disk, network, clock, random, cell, node, bootstrap, settings, onFatal, mutations } = options;
  const { observeGroup, onTornTail, onWaiting, initialEngine, engines, serviceOf, shards, replicas } = options;
  return {
    disk,
    network,
    clock,
    random,
    cell,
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
    ...(mutations === undefined ? {} : { mutations }),
  };
}
