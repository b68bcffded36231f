/** Engines to which the log of a cluster with several nodes can move. */
export const clusterEngines: readonly string[] = ["raft", "multi-paxos"];
