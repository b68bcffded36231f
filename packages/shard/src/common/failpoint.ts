/**
 * Deliberate bugs behind a test-only switch: the simulator must catch every one of them (docs/testing.md). No
 * configuration reaches these; only a test that builds a replica by hand can set them.
 */
export type ReplicaFailpoint =
  /** A replica applies records with the shortages that its own node measures, too. */
  | "own-shortage-decides"
  /** Log time follows every jump of the wall clock forward, at once. */
  | "wall-clock-believed";

/** Failpoints of the forwarding service, which serves nodes without a replica of a shard. */
export type ForwardingFailpoint =
  /** Replicas remember the outcomes of the last record of each forwarding node, whatever its number. */
  | "forwarded-outcomes-without-number"
  /** Forwarded reads see the replica's present state, which may be stale. */
  | "service-reads-without-tail";

/** Failpoints of a node without a replica of a shard. */
export type RemoteShardFailpoint =
  /** A newly chosen forwarding service gets only the newest of the records in flight. */
  "new-service-gets-newest-record";

export type CheckpointerFailpoint = "trim-before-store-sync";

/** Failpoints of one shard on a node of a cluster. */
export type ShardFailpoint =
  /** The log restarts after a snapshot before the snapshot is durable. */
  | "install-before-store-sync"
  /** A snapshot is installed without its files of retained entries. */
  | "snapshot-without-retained-files";

export type ClusterFailpoint =
  | ShardFailpoint
  /** A node continues as the same member although its disk was rolled back. */
  | "rolled-back-disk-trusted"
  /** Node 1 loses the bounds of a key when the key is set; the simulator's own check of the state is switched off. */
  | "state-drifts-on-one-node"
  /** A node rejoins a group after it has deleted all its data of that group. */
  | "comes-back-without-memory"
  /** A move counts as complete although the old replicas are still in the group. */
  | "settles-too-early"
  /** Replicas are removed although their replacements have no data yet. */
  | "moves-before-copied"
  /** Segments of a log are dropped before the shard's new nodes have their content. */
  | "drops-what-is-not-copied"
  /** A node may be switched off although a log still counts on it. */
  | "leaves-while-a-log-needs-it"
  /** The log of a merge's target keeps its positions, which may be below those of the source. */
  | "merge-without-jump"
  /** The cursor of a SCAN names a shard, and the scan ends if that shard is gone. */
  | "scan-ends-at-merge"
  /** Each start of a node writes under the incarnation of the previous one. */
  | "incarnation-not-raised";

/** Failpoints of the archive. */
export type ArchiveFailpoint =
  /**
   * A replica that does not lead archives nothing, even if the leader lacks records or the replica is about to be
   * removed.
   */
  | "only-leaders-archive"
  /** A sealed segment of a log is deleted as soon as all replicas have the state above it. */
  | "segment-dropped-before-archived";

export type BootstrapFailpoint =
  /**
   * The coordinator commits as soon as it has accepted itself, although the others may never have heard of the cluster.
   */
  | "commit-before-all-accepted"
  /** A node reports that it has accepted without making that durable. */
  | "accept-not-durable";

/** Failpoints of events. */
export type EventFailpoint =
  /** A reader that resumes is not told the changes that it has missed. */
  | "missed-changes-not-told"
  /** A replica that takes over a reader from another one reports only later changes. */
  | "new-source-skips-recent-events"
  /** A subscription begins where the local replica is, however far that is behind. */
  | "subscriber-begins-behind";
