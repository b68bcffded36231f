/** Engines to which the log of a cluster can move. */
export const clusterEngines = ["raft", "multi-paxos", "etcd", "zookeeper", "postgresql"] as const;

/** Those in which the nodes of a cluster keep the log themselves. */
export const enginesOfNodes: ReadonlySet<string> = new Set(["raft", "multi-paxos"]);
