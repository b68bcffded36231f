/**
 * The datastore port: the operations that a log needs from a service that the user already runs (etcd,
 * ZooKeeper, PostgreSQL, a simulated one). The driver in this folder turns it into a {@link Loglet}, once for all
 * services: it batches, retries, resolves appends that got no answer, delivers and trims.
 *
 * A log is a sequence of batches, numbered from 1 without gaps, and a head that says how many there are. The service
 * writes a batch and the new head in one transaction, on the condition that the head is still the one that the writer
 * saw and that the log is not sealed. The content of a batch is opaque to the service.
 *
 * Every promise settles within a few seconds, and rejects with a QuipuError that names the service and the cause:
 * - `NOQUORUM` (definite): the service is unreachable or has no leader, and nothing was done.
 * - `LOG_APPEND_UNKNOWN` (unknown): no answer came; the write may be done, or may still happen. Only for writes.
 * - `LOG_CORRUPT`: the log's keys were removed, or hold data that the driver did not write. Nothing was overwritten.
 * - `LOG_FULL`: the service refuses more data (etcd's quota). Near its limit, a service still accepts what frees room:
 *   appends to the log of the metadata, blobs, registers, trims and removals.
 * - `INVALID_CONFIGURATION`: the service refuses the user, password, certificate or prefix.
 *
 * A write may have been done despite the last two. Only the error's `outcome` tells.
 */
import type { Lsn } from "@quipu/core";
import type { MetadataStore } from "../../loglet.ts";

/** True for the log of a cluster's metadata. It is never held back, because a checkpoint is published in it. */
export function isMetadataLog(log: string): boolean {
  return log.startsWith("metadata-");
}

/** One cluster of one service, with one key prefix. */
export interface ExternalService {
  /** The name of the engine: "etcd", "zookeeper" or "postgresql". */
  readonly engine: string;
  /** Readable text: the endpoints and the prefix. */
  readonly description: string;
  /** Maximum size of a batch, a blob or a register. */
  readonly valueBytesMax: number;
  /** Can hold the chains of virtual logs. Registers are linearizable. */
  readonly registers: MetadataStore;
  /** Holds state snapshots, in pieces. */
  readonly blobs: BlobStore;
  /**
   * The service's wall clock minus this node's monotonic clock, as of a recent request. Undefined if the service does
   * not tell the time, or has not done so for some seconds.
   */
  readonly clockOffsetMs?: number | undefined;
  /**
   * How full the service was when it was last measured. The data should stop growing well before `bytesMax`, where
   * appends may fail. Undefined before the first measurement, and for a service without a known limit.
   */
  readonly room?: { readonly usedBytes: number; readonly bytesMax: number } | undefined;
  /** Brings {@link ExternalService.room} up to date. Absent if the service has no known limit. */
  measureRoom?(): Promise<void>;
  /** Describes a known way in which this service loses data, and what to do, unless the operator has accepted that. */
  risk?(): Promise<string | undefined>;
  /** Rejects with INVALID_CONFIGURATION if the operator has to decide something before a cluster is founded here. */
  checkFounding?(): Promise<void>;
  /**
   * Identifies this instance of the data. It stays the same across restarts, failovers and upgrades, and differs in a
   * logical copy, such as a restored dump. A copy of the servers' files has the fingerprint of the original.
   */
  fingerprint(): Promise<string>;
  /** Draws a fingerprint if the data was copied without one. Absent if that cannot happen. */
  restoreFingerprint?(): Promise<void>;
  /** Tells a copy of the servers' files from the original. */
  site(): Promise<ServiceSite>;
  /** True if its logs reject with `LogRewound` when a batch that they have seen is lost. Otherwise the driver checks that. */
  readonly hasChains?: boolean | undefined;
  /** True if a server has a synchronous standby. Undefined if that is not known, and for services that use consensus. */
  readonly isReplicated?: boolean | undefined;
  /** The names of all logs, ascending. */
  listLogs(): Promise<readonly string[]>;
  /** Creates an empty log. Idempotent; rejects with LOG_CORRUPT if foreign keys are in its place. */
  createLog(log: string): Promise<void>;
  /** Rejects with LOG_CORRUPT if the log does not exist. */
  openLog(log: string): Promise<ExternalLog>;
  /**
   * Like {@link ExternalLog.append} for several logs, in one request. A failed condition affects no other append, and an
   * error applies to all. The driver has one such request in flight. The service calls {@link ExternalLog.learn} for each
   * new head.
   */
  readonly appendAll?: ((appends: readonly LogAppend[]) => Promise<readonly (LogHead | undefined)[]>) | undefined;
  /** Removes every key of the log. Idempotent. */
  removeLog(log: string): Promise<void>;
  close(): Promise<void>;
}

/** The arguments of {@link ExternalLog.append}, with the handle and the name of its log. */
export interface LogAppend {
  readonly log: ExternalLog;
  readonly name: string;
  readonly at: LogHead;
  readonly batch: Uint8Array;
  readonly tail: Lsn;
}

export interface ServiceSite {
  /** `host:port` of each server that this client knows, followed by the database if there are several on a server. */
  readonly addresses: readonly string[];
  /** Identifies the running server and its database, at whichever address. */
  readonly serverProcess?: string | undefined;
  /** Differs in a logical copy too. It outlasts the maintenance that changes the first fingerprint, and vice versa. */
  readonly secondFingerprint?: string | undefined;
  /** Changes if the data is loaded again in place, which keeps both fingerprints. Two datastores may have the same. */
  readonly loadId?: string | undefined;
}

/** The state of a log at one moment. */
export interface LogHead {
  /** Number of the next batch: the log holds batches `firstBatch .. nextBatch - 1`. */
  readonly nextBatch: number;
  /** First unwritten position. */
  readonly tail: Lsn;
  /** Batches below this number are removed, or may be at any time. */
  readonly firstBatch: number;
  /** The last position in a batch below `firstBatch`, or 0 if nothing was trimmed. */
  readonly trimmedUpTo: number;
  /** True if the log is sealed. Never becomes false again. */
  readonly sealed: boolean;
  /** The next append is conditional on this revision or version of the head. Opaque above the service. */
  readonly token: string;
  /**
   * True if the log approaches a limit of the service (an int32 version), and should soon continue in another segment.
   */
  readonly needsRollover: boolean;
}

/** One handle on a log. Calls may overlap, except `append`. */
export interface ExternalLog {
  /** Reads the head linearizably: it covers every append acknowledged, by any client, before the call. */
  head(): Promise<LogHead>;
  /**
   * Reads a head that may be older, at lower cost (from any server, without a quorum). It is never older than the hints
   * and refused appends of this handle imply. Absent if {@link ExternalLog.head} is cheap enough.
   */
  recent?(): Promise<LogHead>;
  /**
   * Writes `batch` as number `at.nextBatch` and the head with the new `tail`, if the head is still `at` and the log is
   * not sealed. Returns the new head, or undefined if another writer came first or the log is sealed; then nothing was
   * written.
   */
  append(at: LogHead, batch: Uint8Array, tail: Lsn): Promise<LogHead | undefined>;
  /**
   * Returns consecutive batches from number `from` on, about `bytesMax` bytes, and at least one unless `from` is not
   * written yet or is trimmed. Covers every head that this handle has returned, and never returns uncommitted data; so
   * a batch missing below such a head, and not trimmed, is damage. The service does not change the returned bytes.
   */
  read(from: number, bytesMax: number): Promise<readonly Uint8Array[]>;
  /**
   * Seals the log. Idempotent, and safe to run concurrently with appends and other seals. Once it resolves, no append
   * succeeds.
   */
  seal(): Promise<void>;
  /**
   * Allows the service to remove batches below `firstBatch`; `trimmedUpTo` is the last position in them. Monotone and
   * idempotent; a concurrent trim may win.
   */
  trim(firstBatch: number, trimmedUpTo: Lsn): Promise<void>;
  /** Notes a head after `batch` that was confirmed to a peer or to `appendAll`, so that this handle notices its loss. */
  learn?(head: LogHead, batch: Uint8Array): void;
  /**
   * Calls `onHint` when the head may have changed, with its `nextBatch` if the service reports it. Hints may be missed,
   * late or wrong: the driver also polls. Absent if the service cannot notify its clients.
   */
  watch?(onHint: (nextBatch?: number) => void): { readonly close: () => void };
}

/** Small named values, written atomically. Names are ASCII letters, digits, `-` and `/`. */
export interface BlobStore {
  put(name: string, bytes: Uint8Array): Promise<void>;
  get(name: string): Promise<Uint8Array | undefined>;
  /** Removes a blob. Idempotent. */
  remove(name: string): Promise<void>;
  /** Names that begin with `prefix`, ascending. */
  list(prefix: string): Promise<readonly string[]>;
}
