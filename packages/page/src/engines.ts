/** Engines to which the log of a cluster can move. */
export const clusterEngines = ["raft", "multi-paxos", "etcd", "zookeeper", "postgresql"] as const;

/** The engines with which the nodes of a cluster store the log themselves. */
export const enginesOfNodes: ReadonlySet<string> = new Set(["raft", "multi-paxos"]);
