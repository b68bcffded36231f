/** Limits and intervals of the datastore driver, each with its reason. */

export interface ExternalEngineSettings {
  /** Maximum records in a batch that combines several appends. */
  readonly batchRecordsMax: number;
  /** The maximum number of appends without an outcome. */
  readonly appendsMax: number;
  /** A request that appends to several logs is full at this many. */
  readonly requestLogsMax: number;
  /** After an answer to several callers of a log, the next request waits for them at most this long. */
  readonly lingerMsMax: number;
  /** While the service is unreachable, an append, tail or seal fails after this time. */
  readonly deadlineMs: number;
  /** While the service is nearly full, an append fails instead of waiting longer than this. */
  readonly throttledMsMax: number;
  /** The interval at which the driver reads the head when no hint arrives. */
  readonly pollMs: number;
  /** A service that has been unreachable for this long is reported as a problem. */
  readonly awayMs: number;
  /** The size of the cache of the newest records, for readers that are almost up to date. */
  readonly windowBytesMax: number;
  /** Number of batches whose first position is remembered. */
  readonly indexMax: number;
}

export const externalEngineSettings: ExternalEngineSettings = {
  // A reader decodes all their lengths at once; larger batches would not be faster.
  batchRecordsMax: 1024,
  // As in the raft engine: a replica has a few records in flight, and several shards may share a service.
  appendsMax: 4096,
  // Such a request takes a small part of its timeout.
  requestLogsMax: 2_000,
  // Enough for clients in the same region to send again.
  lingerMsMax: 5,
  // Longer than an election of etcd or ZooKeeper, and well below the 10 s that a replica gives a request, so that
  // callers get a definite error for what was not done.
  deadlineMs: 6_000,
  // Well below the time after which another node stops waiting for the one that writes for it.
  throttledMsMax: 2_000,
  // Five requests per second are no load for a service; a reader that got no hint is at most this late.
  pollMs: 200,
  // An election of etcd or ZooKeeper is over by then and need not be reported.
  awayMs: 3000,
  // Several times what a service accepts during one read.
  windowBytesMax: 4 * 1024 * 1024,
  // Half a megabyte; covers minutes of a busy log.
  indexMax: 65_536,
};
