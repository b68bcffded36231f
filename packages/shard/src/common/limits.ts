/** The limits of a replica, each with its reason. They keep its queues and memory bounded. */

/**
 * After this many steps of records or reads (some ten milliseconds), the replica yields to timers and messages of other
 * nodes.
 */
export const stepsPerTurn = 200_000;

export interface ReplicaLimits {
  /**
   * A record larger than this is closed at once. Large enough to fold well, small enough for one 1 MiB engine entry.
   */
  readonly recordBytesTarget: number;
  /**
   * The maximum encoded size of a command. A larger one is refused on its own, because it would make its whole record
   * fail. All records in flight, each of this size plus `recordBytesTarget`, fit in one frame of the write-ahead log (8
   * MiB).
   */
  readonly commandBytesMax: number;
  /**
   * The size of the records that the log still takes while it sheds longer ones with OVERLOADED, as a nearly full datastore
   * does. The short commands of a longer record are then written again.
   */
  readonly shortRecordBytesMax: number;
  /**
   * The maximum size of the commands that wait or are in flight; beyond it, the replica refuses. A second or two of a
   * fast disk's work.
   */
  readonly queuedBytesMax: number;
  /**
   * The maximum number of waiting requests; beyond it, the replica refuses. Bounds the memory of the items themselves.
   */
  readonly queuedItemsMax: number;
  /**
   * The maximum number of records appended and not yet applied. More would only move the waiting from our queue into
   * the engine's.
   */
  readonly recordsInFlightMax: number;
  /**
   * The maximum number of changed entries that are not yet in the state store. Beyond it, writes are refused until a
   * checkpoint catches up.
   */
  readonly dirtyEntriesMax: number;
  /** The first delay before a failed append is retried. It doubles with every failure, up to `retryDelayMsMax`. */
  readonly retryDelayMs: number;
  /** Longest wait before a failed append is tried again: a leader may be back at any time. */
  readonly retryDelayMsMax: number;
  /**
   * The timeout of a request. A command that is not applied by then fails with INDOUBT, or with NOQUORUM or OVERLOADED
   * if it was never appended. A read fails with NOQUORUM or OVERLOADED. Longer than any election, and shorter than the
   * timeouts of clients.
   */
  readonly requestDeadlineMs: number;
  /**
   * The time for which a wall clock that is far ahead of log time must run evenly after a start before it is trusted. 0
   * trusts it at once.
   */
  readonly clockProbationMs: number;
  /** Unless 0, a wall clock that is ahead of log time by no more than this at the start needs no probation. */
  readonly clockTrustedAheadMs: number;
}

export const defaultReplicaLimits: ReplicaLimits = {
  recordBytesTarget: 512 * 1024,
  commandBytesMax: 3 * 1024 * 1024,
  shortRecordBytesMax: Number.MAX_SAFE_INTEGER, // The status shows the limits, and JSON has no Infinity.
  queuedBytesMax: 64 * 1024 * 1024,
  queuedItemsMax: 1_000_000,
  recordsInFlightMax: 2,
  dirtyEntriesMax: 8_000_000,
  retryDelayMs: 10,
  retryDelayMsMax: 200,
  requestDeadlineMs: 10_000,
  clockProbationMs: 60_000, // Time servers answer within seconds of boot; expiry waits no longer than this.
  clockTrustedAheadMs: 0,
};

/**
 * The limits for a log that other nodes write too. While one record is in flight, more commands gather for the next.
 * Each record costs every node a sync, messages and a turn, and with only one in flight, a closed loop of clients sends
 * half as many records. A node still moves a whole `recordBytesTarget` in each round trip.
 */
export const sharedReplicaLimits: ReplicaLimits = { ...defaultReplicaLimits, recordsInFlightMax: 1 };
