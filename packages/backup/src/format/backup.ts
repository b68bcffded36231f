/** Types of a backup, and the interfaces of its source and its store (docs/design/backup.md#backups). */
import type { StoredMap } from "@quipu/cluster";
import { ByteReader, ByteWriter, DecodeError, type Lineage, lsn, type Lsn, QuipuError } from "@quipu/core";
import { type Command, type CounterMachine, type EndHash, systemDatabase, withEndHash } from "@quipu/state";
import type { Checkpoint, StateFile } from "@quipu/store";

/**
 * One shard of a backup: a state, and the log above it up to a moment after the cut ({@link BackupDescription.cutMs}).
 */
export interface BackupShard extends Checkpoint {
  readonly shard: number;
  /** The approximate number of keys. It helps operators to tell clusters apart. */
  readonly keys?: number | undefined;
  /** True if the shard had an ONLYUP rule. It only decides the order in which a restore does its work. */
  readonly hasOnlyUp?: boolean | undefined;
}

/** The manifest of a backup: its cluster, its cut, and its shards. */
export interface BackupDescription {
  /** The id of the cluster. */
  readonly cluster: string;
  /** The clusters from which this cluster was restored, oldest first. Absent if there are none. */
  readonly ancestors?: readonly string[] | undefined;
  /** The cut: the moment that a restore goes back to, in log time. */
  readonly cutMs: number;
  readonly map: StoredMap;
  readonly shards: readonly BackupShard[];
}

/** A stream of chunks: pieces of a state file, or whole records of a log (docs/design/backup-format.md). */
export type Chunks = AsyncIterable<Uint8Array>;

/** A consistent snapshot of a shard's state, ready to be read for a backup. */
export interface OpenedState extends Omit<BackupShard, "shard"> {
  /** The shard's log time when the state was opened. It is never earlier than the log time of the state itself. */
  readonly logTimeMs: number;
  /** The shard's epoch when the state was opened. Each split or merge of the shard increases it. */
  readonly epoch: number;
  /** The files that are sent: those of the state that the caller does not have. */
  readonly sent: readonly StateFile[];
  /** The bytes of these files. No chunk has bytes of two. The caller must read to the end or close the iterator. */
  readonly chunks: AsyncIterableIterator<Uint8Array>;
  /**
   * Tells the node that the log above the state has been read. Otherwise it keeps that log until 30 s after the last
   * chunk. Further calls have no effect.
   */
  readonly releaseLog: () => void;
}

/**
 * A running cluster from which a backup is read while clients write. Each read rejects with NOT_FOUND if its shard was
 * merged into another.
 */
export interface BackupSource {
  cluster(): Promise<Pick<BackupDescription, "cluster" | "ancestors" | "map">>;
  /**
   * Opens a state of the shard that has everything acknowledged before the call. `known` are the names of files that the
   * caller has.
   */
  openState(shard: number, known: readonly string[]): Promise<OpenedState>;
  /**
   * Reads the records above position `after`, until the shard's log time has passed `pastMs` and everything
   * acknowledged before the call is included. Rejects with OVERLOADED if these records were trimmed.
   */
  readLog(shard: number, after: number, pastMs: number): Chunks;
}

/** The primary cluster, as a standby cluster reads it. */
export interface FollowedCluster extends BackupSource {
  /**
   * Reads the records above position `after` that one node has applied. That node asks no others, so the latest records
   * may be missing. Also rejects with NOT_FOUND if the log begins later: the standby then needs a new copy of the state.
   */
  readApplied(shard: number, after: number): Chunks;
}

/** The destination of a backup. */
export interface BackupSink {
  /**
   * Returns the names of state files of a shard that earlier backups have, and that were just found to be intact. The
   * new backup may name them without writing them.
   */
  reusable(cluster: string, shard: number): Promise<readonly string[]>;
  /** Stores chunks under a new name. */
  write(name: string, chunks: Chunks): Promise<void>;
  /** Marks the backup as complete. An unfinished backup is ignored. */
  finish(description: BackupDescription): Promise<void>;
}

export interface StoredFile {
  readonly name: string;
  /** The size of the file. Absent if it is not known before the file is read. */
  readonly bytes?: number;
}

/** A complete backup. */
export interface StoredBackup {
  readonly description: BackupDescription;
  /** The files that contain the backup's chunks, for progress bars. */
  readonly files?: readonly StoredFile[];
  /** True for the copy of a standby, which has compared the hashes of its logs as they came. */
  readonly isChecked?: boolean;
  /** Reads the chunks that were stored under this name. */
  read(name: string): Chunks;
  /** For a shard that was split off after the backup, returns the position above which the archive has its log. */
  beginsAfter?(shard: number): number | undefined;
  /**
   * For a shard that was split off after the backup, throws BACKUP_CORRUPT if none of its log is archived although the
   * cut is later than `timeMs`, the log time of its last known record. Only the replay of its parent shows that such a
   * shard exists.
   */
  requireArchived?(shard: number, timeMs: number): void;
}

/** The last known state of a cluster. A restore reads from it only the numbers and fencing tokens that were issued. */
export interface LaterBackup extends StoredBackup {
  /**
   * True if the cluster may belong to another application. Its counters then matter only where the restored state has
   * an ONLYUP rule.
   */
  readonly isUnrelated?: boolean;
  /** Called with the error if the restore fails because it cannot read this backup. */
  onFailure?(error: unknown): void;
}

export function stateName({ name }: Pick<StateFile, "name">): string {
  return `state/${name}`;
}

export function logName(shard: number, piece: number): string {
  return `shard-${shard}/log-${piece}`;
}

/**
 * The number of log pieces for each shard: one up to the cut, and one with what was written until all shards had passed
 * the cut.
 */
export const logPieces = 2;

/** Reads all pieces of a shard's log. They may overlap. */
export async function* logIn(backup: StoredBackup, shard: number): Chunks {
  for (let piece = 0; piece < logPieces; piece++) yield* backup.read(logName(shard, piece));
}

// The list of clusters from which a cluster was restored, stored as a key of the system database. Backups include it,
// so that related clusters can be told from unrelated ones.

const name = { database: systemDatabase, key: new TextEncoder().encode("ancestors") };
/**
 * The maximum length of the list. The first and the latest ancestors are kept: backups of those between are long gone.
 */
const ancestorsMax = 64;

/** Follows the id of an ancestor of which this cluster has every change. */
const completeMark = "=";

function storedAncestors(machine: CounterMachine): readonly string[] {
  const found = machine.read({ type: "get", ...name });
  return found.type === "bytes" ? new TextDecoder().decode(found.value).split(",").slice(1) : [];
}

/** Returns the ids of the ancestors, oldest first. `machine` is the state of the first shard. */
export function ancestorsOf(machine: CounterMachine): readonly string[] {
  return storedAncestors(machine).map((each) => each.replace(completeMark, ""));
}

/** Divides the ancestors into those of which this cluster has every change, and the others. */
export function predecessorsOf(machine: CounterMachine): Pick<Lineage, "complete" | "partial"> {
  const all = storedAncestors(machine);
  return {
    complete: all.filter((each) => each.endsWith(completeMark)).map((each) => each.slice(0, -1)),
    partial: all.filter((each) => !each.endsWith(completeMark)),
  };
}

/** Returns the command that adds the cluster `parent` as the latest ancestor. */
export function addAncestor(machine: CounterMachine, parent: string, isComplete: boolean): Command {
  const all = isComplete ? [...storedAncestors(machine), parent + completeMark] : [...ancestorsOf(machine), parent];
  const kept = all.length > ancestorsMax ? all.toSpliced(1, 1) : all;
  // The leading comma keeps an id of digits from being stored as a number.
  const value = new TextEncoder().encode(`,${kept.join()}`);
  return { type: "set", ...name, value, condition: "always", returnPrevious: false, expiry: { type: "clear" } };
}

// The format of the chunks of a log (docs/design/backup-format.md): whole records, each as position and bytes.

/** A chunk is complete when it has this size. The last item may make it larger. */
const chunkBytes = 256 * 1024;

/** Collects items into chunks. */
export class ChunkBuilder {
  readonly #writer = new ByteWriter(chunkBytes + 4096);

  get isFull(): boolean {
    return this.#writer.length >= chunkBytes;
  }

  get isEmpty(): boolean {
    return this.#writer.length === 0;
  }

  /** Adds a record, with `endHash` if that is the hash at its position. */
  record(position: Lsn, record: Uint8Array, endHash?: EndHash): void {
    this.#writer.varint(position);
    this.#writer.bytesWithLength(endHash?.position === position ? withEndHash(record, endHash) : record);
  }

  /** Returns the current chunk and begins the next one. */
  take(): Uint8Array {
    const chunk = this.#writer.copy();
    this.#writer.reset();
    return chunk;
  }
}

/** Yields the log records of a chunk, as views into it. Throws BACKUP_CORRUPT. */
export function* recordsOf(chunk: Uint8Array): Generator<readonly [position: Lsn, record: Uint8Array], void> {
  const reader = new ByteReader(chunk);
  while (reader.remaining > 0) yield nextRecord(reader);
}

/** Decodes one record. It avoids a closure, because a history search reads millions of records. */
function nextRecord(reader: ByteReader): readonly [position: Lsn, record: Uint8Array] {
  try {
    return [lsn(reader.varint()), reader.bytes()];
  } catch (cause) {
    throw undecodable(cause);
  }
}

/** Returns the position of the last record in a chunk. Throws BACKUP_CORRUPT. */
export function lastPositionOf(chunk: Uint8Array): number {
  let last = 0;
  for (const [position] of recordsOf(chunk)) last = position;
  return last;
}

function undecodable(cause: unknown): unknown {
  if (!(cause instanceof DecodeError)) return cause;
  return new QuipuError("BACKUP_CORRUPT", `the backup cannot be decoded: ${cause.message}`, { cause });
}
