/** Types of a backup, and the interfaces of its source and its store (decision 0045). */
import type { StoredMap } from "@quipu/cluster";

/** A state, and the log above it up to a moment after the cut. */
export interface BackupShard {
  readonly shard: number;
  /** Of the state. */
  readonly position: number;
  /** Of the state, as {@link CounterMachine.stateHash} has it. */
  readonly stateHash: string;
  /** About so many keys it has: operators tell clusters apart by that. */
  readonly keys?: number | undefined;
}

export interface BackupDescription {
  /** Id of the cluster, or of the log that nodes in front of a service share. */
  readonly cluster: string;
  /** The clusters from which it was restored, the oldest first. Absent: none. */
  readonly ancestors?: readonly string[] | undefined;
  /** The moment that a restore goes back to, in log time. */
  readonly cutMs: number;
  readonly map: StoredMap;
  readonly shards: readonly BackupShard[];
}

/** Chunks with whole items: see `content.ts`. */
export type Chunks = AsyncIterable<Uint8Array>;

export interface OpenedState extends Omit<BackupShard, "shard"> {
  /** Log time when the state was opened: not earlier than that of the state. */
  readonly logTimeMs: number;
  /** About so many entries are in the chunks, for progress bars. Absent: the node does not say it. */
  readonly entries?: number;
  /** To be read to the end, or to be closed. */
  readonly chunks: AsyncIterableIterator<Uint8Array>;
}

/** The cluster, while clients write. */
export interface BackupSource {
  cluster(): Promise<Pick<BackupDescription, "cluster" | "ancestors" | "map">>;
  /** A state that has everything acknowledged before the call. */
  openState(shard: number): Promise<OpenedState>;
  /**
   * Records above position `after`: up to where the log time of the shard has passed `pastMs`, and everything acknowledged before the
   * call. Rejects with OVERLOADED if the log was trimmed there.
   */
  readLog(shard: number, after: number, pastMs: number): Chunks;
}

/** The same, for a standby cluster that follows it. */
export interface FollowedCluster extends BackupSource {
  /**
   * Records above position `after` that a node has applied. It asks no other node, so the latest ones may be missing. Rejects with NOT_FOUND if the
   * log begins later: then only a new state helps.
   */
  readApplied(shard: number, after: number): Chunks;
}

/** Where a backup goes. */
export interface BackupSink {
  /** Stores chunks under a name that is new. */
  write(name: string, chunks: Chunks): Promise<void>;
  /** The backup is complete. Until then it does not count. */
  finish(description: BackupDescription): Promise<void>;
}

export interface StoredFile {
  readonly name: string;
  /** Absent: not known before it is read. */
  readonly bytes?: number;
}

/** A complete backup. */
export interface StoredBackup {
  readonly description: BackupDescription;
  /** The files that have its chunks, for progress bars. */
  readonly files?: readonly StoredFile[];
  /** The chunks that were stored under this name. */
  read(name: string): Chunks;
  /** Of a shard that was split from another one since: the archive has its log from above this position on. */
  beginsAfter?(shard: number): number | undefined;
  /**
   * Of such a shard, whose last known record has the log time `timeMs`. Throws BACKUP_CORRUPT if nothing of it is archived, although the cut is
   * later: only the replay of its parent shows that it exists.
   */
  requireArchived?(shard: number, timeMs: number): void;
}

/** The last state of a cluster. A restore reads only which numbers and fencing tokens it has given out. */
export interface LaterBackup extends StoredBackup {
  /** Its cluster may belong to another application. So its counters count only where the restored state has a rule ONLYUP. */
  readonly isUnrelated?: boolean;
  /** The restore fails with this error, because it cannot read this backup. */
  onFailure?(error: unknown): void;
}

export function stateName(shard: number): string {
  return `shard-${shard}/state`;
}

export function logName(shard: number, piece: number): string {
  return `shard-${shard}/log-${piece}`;
}

/** Pieces of the log of each shard: up to the cut, and what came until all shards had passed it. */
export const logPieces = 2;
