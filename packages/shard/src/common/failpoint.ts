/**
 * Deliberate bugs behind a test-only switch: the simulator must catch every one of them (docs/testing.md). No
 * configuration reaches these; only a test that builds a replica by hand can set them.
 */
export type ReplicaFailpoint =
  | "resubmit-with-new-number"
  | "read-ignores-tail"
  /** Log time follows every jump of the wall clock forward, at once. */
  | "wall-clock-believed"
  /** The log is read one position too late. Set by {@link ClusterFailpoint} of that name, after an installed snapshot. */
  | "snapshot-position-off-by-one";

/** Of a node that works for nodes without a replica of a shard. */
export type ForwardingFailpoint =
  /** Replicas remember the outcomes of the last record of each guest, whatever its number. */
  | "forwarded-outcomes-without-number"
  /** A request that the network repeats is handled again. */
  | "forwarded-request-handled-twice"
  /** Reads of guests see the replica's present state, which may be old. */
  | "service-reads-without-tail";

/** Of a node without a replica of a shard. */
export type RemoteShardFailpoint =
  /** A new host gets only the newest of the records in progress. */
  | "new-service-gets-newest-record"
  /** Forgotten outcomes are taken for a refusal. */
  | "forgotten-means-refused";

export type CheckpointerFailpoint =
  | "position-not-atomic-with-state"
  | "trim-before-store-sync"
  /** A checkpoint is written without the hash of its state. */
  | "no-state-hash";

/** Of one shard on a node of a cluster. */
export type ShardFailpoint =
  /** The log restarts after a snapshot before the snapshot is durable. */
  | "install-before-store-sync"
  /** Chunks are counted as they come, also those that came before; checksums and the state hash are ignored. */
  | "snapshot-chunk-unchecked"
  /** The first record above an installed snapshot is passed over. */
  | "snapshot-position-off-by-one";

export type ClusterFailpoint =
  | ShardFailpoint
  /** A node whose disk was lost or is damaged comes back as the member that it was, with an empty log. */
  | "rejoin-under-old-identity"
  /** A node continues as the same member although its disk was set back. */
  | "set-back-disk-believed"
  /** Node 1 loses the bounds of a key where it is set; the simulator's own look at the state is switched off. */
  | "state-drifts-on-one-node"
  /** A node forgets its part in a log as soon as its clients do without it, while the group still counts on it. */
  | "forgets-while-it-votes"
  /** A node takes part again in a group of which it has forgotten everything. */
  | "comes-back-without-memory"
  /** A move counts as complete although the old replicas are still in the group. */
  | "settles-too-early"
  /** Replicas are let go although those that come in their place have no data yet. */
  | "moves-before-copied"
  /** Segments of a log are dropped before the nodes that are to have the shard have what is in them. */
  | "drops-what-is-not-copied"
  /** A node counts as empty although shards have replicas on it. */
  | "leaves-with-its-shards"
  /** A node may be switched off although a log still counts on it. */
  | "leaves-while-a-log-needs-it"
  /** After a split, the old shard is stored without the slots that have left, before the new one is in any store. */
  | "old-half-stored-first"
  /** Each life of a node writes under the incarnation of the one before. */
  | "incarnation-not-raised";

/** Of backups, and of what is restored from them. */
export type BackupFailpoint =
  /** What finishes a transaction after the cut is not looked for. */
  | "restore-forgets-late-finishes"
  /** Each shard is restored as its state was stored, without the log up to the cut. */
  | "restore-without-logs"
  /** A standby cluster takes the latest log time of a shard for one that all shards have passed. */
  | "replica-complete-too-early"
  /** A standby cluster that is behind takes over at the moment of its own latest record, although it could have everything. */
  | "replica-finishes-behind";

/** Of the archive. */
export type ArchiveFailpoint =
  /** A replica that does not lead stores nothing, also if the leader lacks records, or before it goes. */
  | "only-leaders-archive"
  /** A sealed segment of a log is deleted as soon as all replicas have the state above it. */
  | "segment-dropped-before-archived";

export type BootstrapFailpoint =
  /** The coordinator commits when it has itself accepted: the others may never have heard of the cluster. */
  | "commit-before-all-accepted"
  /** A node says that it has accepted without having written it. */
  | "accept-not-durable"
  /** A node that is told of a cluster takes the place of an initial member in it, though its disk knows nothing of it. */
  | "empty-disk-bootstraps";

/** Of events. */
export type EventFailpoint =
  /** A reader that was away is not told what it has missed. */
  | "missed-changes-not-told"
  /** A reader that has got a part of a record goes on after the record. */
  | "position-inside-record";
