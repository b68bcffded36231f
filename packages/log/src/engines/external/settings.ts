/** Limits and intervals of the datastore driver, each with its reason. */

export interface ExternalEngineSettings {
  /** Maximum records in a batch that combines several appends. */
  readonly batchRecordsMax: number;
  /** The maximum number of appends without an outcome; `appendsBytesMax` limits the size of those that wait. */
  readonly appendsMax: number;
  readonly appendsBytesMax: number;
  /** A request that appends to several logs is full at this many, or at `requestBytesMax`. */
  readonly requestLogsMax: number;
  readonly requestBytesMax: number;
  /** After an answer to several callers of a log, the next request waits for this share of a request's duration. */
  readonly lingerShare: number;
  readonly lingerMsMax: number;
  /** The maximum number of unanswered calls of `tail()`. */
  readonly tailsMax: number;
  /** While the service is unreachable, an append, tail or seal fails after this time. */
  readonly deadlineMs: number;
  /** While the service is nearly full, an append fails instead of waiting longer than this. */
  readonly throttledMsMax: number;
  /** The interval at which the driver reads the head when no hint arrives. */
  readonly pollMs: number;
  /** Pause between attempts while the service is unreachable. */
  readonly retryMs: number;
  readonly retryMsMax: number;
  /** A service that has been unreachable for this long is reported as a problem. */
  readonly awayMs: number;
  /** The length of one node's turn if several nodes append, as a multiple of the duration of an append. */
  readonly turnFactor: number;
  /** The maximum length of one node's turn. */
  readonly turnMsMax: number;
  /** The size of the cache of the newest records, for readers that are almost up to date. */
  readonly windowBytesMax: number;
  /** Size of one read by a reader that is behind. */
  readonly readBytesMax: number;
  /** Number of batches whose first position is remembered. */
  readonly indexMax: number;
}

const mebibyte = 1024 * 1024;

export const externalEngineSettings: ExternalEngineSettings = {
  // A reader decodes all their lengths at once; larger batches would not be faster.
  batchRecordsMax: 1024,
  // As in the raft engine: a replica has a few records in flight, and several shards may share a service.
  appendsMax: 4096,
  appendsBytesMax: 64 * mebibyte,
  // Such a request takes a small part of its timeout.
  requestLogsMax: 2_000,
  requestBytesMax: 8 * mebibyte,
  // Timers are exact to a millisecond, so a service that answers within 4 ms gets no wait.
  lingerShare: 0.25,
  // Enough for clients in the same region to send again.
  lingerMsMax: 5,
  tailsMax: 16_384,
  // Longer than an election of etcd or ZooKeeper, and well below the 10 s that a replica gives a request, so that
  // callers get a definite error for what was not done.
  deadlineMs: 6_000,
  // Well below the time after which another node stops waiting for the one that writes for it.
  throttledMsMax: 2_000,
  // Five requests per second are no load for a service; a reader that got no hint is at most this late.
  pollMs: 200,
  retryMs: 50,
  // The driver notices within this time that the service is back.
  retryMsMax: 2000,
  // An election of etcd or ZooKeeper is over by then and need not be reported.
  awayMs: 3000,
  turnFactor: 1,
  turnMsMax: 100,
  // Several times what a service accepts during one read.
  windowBytesMax: 4 * mebibyte,
  readBytesMax: 2 * mebibyte,
  // Half a megabyte; covers minutes of a busy log.
  indexMax: 65_536,
};
