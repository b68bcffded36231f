/** The limits of remote shards and forwarding services, each with its reason. They keep queues and memory bounded. */
import { defaultReplicaLimits, type ReplicaLimits } from "../common/limits.ts";

/**
 * The maximum number of records of a remote shard that have no outcome yet. A record with the number n implies that its
 * writer has the outcomes of all records up to n - forwarderRecordsMax, so replicas forget those.
 */
export const forwarderRecordsMax = 4;

/**
 * The limits of a remote shard. It has two records in flight: one travels to the service while the other is in the log.
 * More would make smaller records, and each record costs every replica a sync.
 */
export const forwarderReplicaLimits: ReplicaLimits = { ...defaultReplicaLimits, recordsInFlightMax: 2 };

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

export interface RemoteShardLimits {
  /** A service that owes a reply and has sent nothing for this long is replaced by another. */
  readonly serviceSilentMsMax: number;
  /** A service that owes a reply and has sent nothing for this long gets a ping. */
  readonly pingMs: number;
  /** A request whose reply is lost is repeated after this time, if the service still answers others. */
  readonly replyMsMax: number;
  /** Requests are refused if no service has accepted them for this long. */
  readonly unservedMsMax: number;
  /** The age at which the cached figures of the shard are refreshed on their next use. */
  readonly figuresMsMax: number;
  /** A service that failed is not chosen again for this time, if there is another. */
  readonly avoidMs: number;
  /** The maximum number of reads in one request. `readRequestsMax` limits the number of such requests in flight. */
  readonly readsOfRequestMax: number;
  readonly readRequestsMax: number;
  /** The maximum number of unanswered reads. Beyond it, clients get OVERLOADED. */
  readonly readsMax: number;
}

export const defaultRemoteShardLimits: RemoteShardLimits = {
  // A service answers within milliseconds; a garbage collection or a slow disk does not take this long.
  serviceSilentMsMax: 1_000,
  pingMs: 250,
  replyMsMax: 2_000,
  // Longer than an election or a restart, shorter than callers wait.
  unservedMsMax: 5_000,
  figuresMsMax: 1_000,
  avoidMs: 2_000,
  readsOfRequestMax: 4_096,
  readRequestsMax: 16,
  readsMax: 100_000,
};
