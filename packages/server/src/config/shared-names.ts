/** The names of the settings that all nodes of a cluster share, as `--change-settings` accepts them. */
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
