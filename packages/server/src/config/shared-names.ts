/** The names of the settings that belong to a cluster, and not to one of its nodes, as `--change-settings` takes them. */
export const sharedNames = [
  "login",
  "tls",
  "archive",
  "webhook",
  "allow-flush",
  "allowed-hosts",
  "max-clients",
  "client-memory-mebibytes",
  "etcd-quota-mebibytes",
  "etcd-history-seconds",
] as const;

export type SharedName = (typeof sharedNames)[number];
