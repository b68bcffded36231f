/** The engines that can store an own log, and the kinds of datastores, by the names that users type. */

export type EngineName = "local" | "raft" | "multi-paxos";

export const engineNames: readonly EngineName[] = ["local", "raft", "multi-paxos"];

/** The descriptions that `quipu engine list` prints. */
export const engineDescriptions: Readonly<Record<EngineName, string>> = {
  local: "one node; a write is acknowledged once it is on that node's disk",
  raft: "a majority of the cluster's nodes; members are added and removed one at a time",
  "multi-paxos": "a majority of the cluster's nodes; keeps working in some partial partitions that stop raft",
};

export type DatastoreKind = "etcd" | "zookeeper" | "postgresql";

/** The name of the controller that fails while a datastore refuses writes. */
export const writeWatchName = "datastore writes";

/** Returns the reason why `name` is not an engine. Whoever names a datastore is told how to get there. */
export function notAnEngine(name: unknown): string {
  const scheme = /^(etcd|zookeeper|postgres)(?:ql)?$/.exec(String(name))?.[1];
  if (scheme === undefined) return `the engines are ${engineNames.join(", ")}`;
  return (
    `${String(name)} is a datastore, not an engine: start a new cluster with --datastore ${scheme}://HOST. ` +
    "To move data there, switch over to a standby that has --datastore, or run quipu restore --datastore " +
    "(docs/operate/standby-clusters.md)"
  );
}
