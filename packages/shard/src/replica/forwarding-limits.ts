/** Every bound of guests and hosts (promise P9), each with its reason. */
import { defaultReplicaLimits, type ReplicaLimits } from "../common/limits.ts";

/**
 * Records that a guest has written and that have no outcome yet. A record with the number n says that the guest has the outcomes of all up to
 * n - forwarderRecordsMax, so that replicas forget them.
 */
export const forwarderRecordsMax = 4;

/**
 * Two at a time: one is on its way to the host while the other is in the log. More would make smaller records, and each record costs every
 * replica a sync.
 */
export const forwarderReplicaLimits: ReplicaLimits = { ...defaultReplicaLimits, recordsInFlightMax: 2 };

export interface ForwardingLimits {
  /** Outcomes of guests' records that a replica remembers for one shard, in bytes: those of a few hundred records. */
  readonly rememberedBytesMax: number;
  /** The same, by number. */
  readonly rememberedMax: number;
  /** The same, by log time: far longer than callers wait for a reply. */
  readonly rememberedMsMax: number;
  /** Guests that a host knows. The one that has been silent for the longest time has to introduce itself again. */
  readonly forwardersMax: number;
  /** Bytes of guests' records that a host is appending; above it, guests get OVERLOADED. */
  readonly appendingBytesMax: number;
  /** Reads of guests in progress at a host; above it, guests get OVERLOADED. */
  readonly readsMax: number;
}

const mebibyte = 1024 * 1024;

export const defaultForwardingLimits: ForwardingLimits = {
  rememberedBytesMax: 16 * mebibyte,
  rememberedMax: 65_536,
  rememberedMsMax: 60_000,
  forwardersMax: 1024,
  appendingBytesMax: 64 * mebibyte,
  readsMax: 100_000,
};

export interface RemoteShardLimits {
  /** A host that has sent nothing for this long, though it was asked, is replaced by another. */
  readonly serviceSilentMsMax: number;
  /** A host that has to reply and has sent nothing for this long gets a short question. */
  readonly pingMs: number;
  /** A request whose reply is lost is repeated after this time, if the host still sends others. */
  readonly replyMsMax: number;
  /** Requests are refused if no host has accepted them for this long. */
  readonly unservedMsMax: number;
  /** Age of the shard's figures from which they are asked for again, when they are used. */
  readonly figuresMsMax: number;
  /** A host that failed is not chosen again for this time, if there is another. */
  readonly avoidMs: number;
  /** Reads in one request, and requests for reads in progress. */
  readonly readsOfRequestMax: number;
  readonly readRequestsMax: number;
  /** Reads that wait; above it, clients get OVERLOADED. */
  readonly readsMax: number;
}

export const defaultRemoteShardLimits: RemoteShardLimits = {
  // A host answers within milliseconds; a garbage collection or a slow disk does not take that long.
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
