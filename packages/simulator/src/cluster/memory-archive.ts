/** Backups and archives in memory. */
import type {
  ArchivedPiece,
  ArchiveReach,
  ArchiveSink,
  BackupDescription,
  BackupSink,
  Chunks,
  StoredBackup,
} from "@quipu/backup";

export class MemoryBackup implements BackupSink, StoredBackup {
  readonly #parts = new Map<string, readonly Uint8Array[]>();
  #description: BackupDescription | undefined;

  async write(name: string, chunks: Chunks): Promise<void> {
    const part: Uint8Array[] = [];
    for await (const chunk of chunks) part.push(chunk);
    this.#parts.set(name, part);
  }

  finish(description: BackupDescription): Promise<void> {
    this.#description = description;
    return Promise.resolve();
  }

  get description(): BackupDescription {
    if (this.#description === undefined) throw new Error("the backup is not complete");
    return this.#description;
  }

  async *read(name: string): Chunks {
    yield* this.#parts.get(name) ?? [];
  }
}

/** A backup and the log records after it, as a standby cluster has them on its disk. */
export class MemoryArchive implements ArchiveSink, StoredBackup {
  readonly #backup: StoredBackup;
  readonly #pieces: (ArchivedPiece & { readonly shard: number; readonly chunks: readonly Uint8Array[] })[] = [];
  #untilMs = 0;

  constructor(backup: StoredBackup) {
    this.#backup = backup;
  }

  write(shard: number, piece: ArchivedPiece, chunks: readonly Uint8Array[]): Promise<void> {
    this.#pieces.push({ shard, ...piece, chunks });
    return Promise.resolve();
  }

  reaches(reaches: readonly ArchiveReach[]): Promise<void> {
    this.#untilMs = Math.min(...reaches.map(({ untilMs }) => untilMs));
    return Promise.resolve();
  }

  get description(): BackupDescription {
    const { description } = this.#backup;
    return { ...description, cutMs: Math.max(description.cutMs, this.#untilMs) };
  }

  async *read(name: string): Chunks {
    yield* this.#backup.read(name);
    for (const { shard, chunks } of this.#pieces) if (name === `shard-${shard}/log-1`) yield* chunks;
  }

  beginsAfter(shard: number): number | undefined {
    return this.#pieces.find((piece) => piece.shard === shard)?.after;
  }
}
