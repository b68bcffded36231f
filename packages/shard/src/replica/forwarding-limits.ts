/** The limits of remote shards and forwarding services, each with its reason. They keep queues and memory bounded. */

/**
 * The maximum number of records of a remote shard that have no outcome yet: one, or two on a node of version 1.0. A
 * record with the number n implies that its writer has the outcomes of all records up to n - forwarderRecordsMax, so
 * replicas forget those.
 */
export const forwarderRecordsMax = 2;

export interface ForwardingLimits {
  /**
   * The size of the outcomes of one record, or of the reads of a moment, after which long outcomes become errors. A
   * replica encodes them without a pause.
   */
  readonly replyBytesMax: number;
  /**
   * The maximum size of the outcomes of forwarded records that a replica remembers for one shard: those of a few
   * hundred records.
   */
  readonly rememberedBytesMax: number;
  /** The maximum number of forwarded records whose outcomes a replica remembers. */
  readonly rememberedMax: number;
  /** The log time for which a replica remembers outcomes: far longer than callers wait for a reply. */
  readonly rememberedMsMax: number;
  /**
   * The maximum number of forwarding nodes that a service knows. Beyond it, the one that has been silent longest must
   * ask for a new ticket.
   */
  readonly forwardersMax: number;
  /** The maximum size of the forwarded records that a service is appending. Beyond it, requests get OVERLOADED. */
  readonly appendingBytesMax: number;
  /** The maximum number of forwarded reads in progress at a service. Beyond it, requests get OVERLOADED. */
  readonly readsMax: number;
}

const mebibyte = 1024 * 1024;

export const defaultForwardingLimits: ForwardingLimits = {
  replyBytesMax: 24 * mebibyte,
  rememberedBytesMax: 16 * mebibyte,
  rememberedMax: 65_536,
  rememberedMsMax: 60_000,
  forwardersMax: 1024,
  appendingBytesMax: 64 * mebibyte,
  readsMax: 100_000,
};
