/** The engines that can store a log, by the names that users type. */

export type EngineName = "local" | "raft" | "multi-paxos" | "etcd" | "zookeeper" | "postgresql";

export const engineNames: readonly EngineName[] = ["local", "raft", "multi-paxos", "etcd", "zookeeper", "postgresql"];

/** External services that store the log instead of Quipu nodes. */
export type ServiceEngineName = "etcd" | "zookeeper" | "postgresql";

export const serviceEngineNames: readonly ServiceEngineName[] = ["etcd", "zookeeper", "postgresql"];

export function isServiceEngine(engine: string): engine is ServiceEngineName {
  return (serviceEngineNames as readonly string[]).includes(engine);
}

/** The descriptions that `quipu engine list` prints. */
export const engineDescriptions: Readonly<Record<EngineName, string>> = {
  local: "one node; a change is acknowledged when it is on that node's disk",
  raft: "a majority of the cluster's nodes; members are added and removed one by one",
  "multi-paxos": "a majority of the cluster's nodes; keeps working in some partial partitions that stop raft",
  etcd: "an etcd cluster that you run (3.4 and later)",
  zookeeper: "a ZooKeeper ensemble that you run (3.6 and later)",
  postgresql: "a table in a PostgreSQL database that you run (13 and later)",
};
