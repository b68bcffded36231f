/**
 * What a replica cell has on its disk: a backup of the other cell, and the logs since, like an archive. It can take over from that alone.
 *
 *     replica/backups, replica/parts, replica/log   see backup/
 *     replica/taking-over                           this cell takes over, or was interrupted when it did
 *     took-over                                     it has taken over, and is a cell of its own since
 */
import { existsSync, readdirSync, rmSync } from "node:fs";
import { readFile, rename, rm } from "node:fs/promises";
import path from "node:path";
import {
  type ArchiveSink,
  type BackupSource,
  createBackup,
  lastPositionOf,
  logName,
  logPieces,
  type StoredBackup,
} from "@quipu/cluster";
import { QuipuError } from "@quipu/core";
import { ArchiveFiles } from "../backup/archive-files.ts";
import { BackupFiles } from "../backup/backup-files.ts";
import { DirectoryStore } from "../backup/directory-store.ts";
import { metadataDirectory } from "../data-directory.ts";
import { version } from "../version.ts";

const replicaDirectory = "replica";
const markFile = "taking-over";
const tookOverFile = "took-over";

export class ReplicaFiles {
  /** The data directory, as an absolute path. */
  readonly data: string;
  readonly #root: string;
  readonly #place: { readonly blobs: DirectoryStore; readonly key: undefined };
  readonly #files: BackupFiles;

  /** `data`: the data directory. */
  constructor(data: string) {
    this.data = path.resolve(data);
    this.#root = path.join(this.data, replicaDirectory);
    this.#place = { blobs: new DirectoryStore(this.#root), key: undefined };
    this.#files = new BackupFiles(this.#place);
  }

  /** Whose the data directory is. `own`: of a cell that has never followed another one. */
  get owner(): "none" | "replica" | "tookOver" | "own" {
    // First: after a power failure the copy may be back, and the cell may have accepted changes since.
    if (existsSync(path.join(this.data, tookOverFile))) return "tookOver";
    if (existsSync(this.#root)) return "replica";
    return existsSync(path.join(this.data, metadataDirectory)) ? "own" : "none";
  }

  /** What can be restored from here. Undefined: nothing yet. */
  async stored(): Promise<StoredBackup | undefined> {
    const id = (await this.#files.ids()).at(-1);
    if (id === undefined) return undefined;
    const backup = await this.#files.open(id);
    return (await this.#archive(backup.description.cell).since(backup, Infinity)).later ?? backup;
  }

  /** Copies the state of the other cell. What was there before goes when the copy is complete. Returns its size in bytes. */
  async copy(source: BackupSource): Promise<number> {
    const writer = this.#files.create(version, new Date());
    try {
      const { cell, shards } = await createBackup(source, writer);
      const sink = this.sink(cell);
      for (const { shard, position } of shards) await this.#bridge(writer.id, shard, position, sink);
      for (const id of await this.#files.ids()) if (id !== writer.id) await this.#files.remove(id);
      await this.#archive(cell).trim(new Map(shards.map(({ shard, position }) => [shard, position])));
      return writer.byteLength;
    } catch (error) {
      await this.#files.remove(writer.id).catch(() => undefined);
      throw error;
    }
  }

  /** The archive begins at the state of a backup, and not where its own logs end. */
  async #bridge(id: string, shard: number, position: number, sink: ArchiveSink): Promise<void> {
    const backup = await this.#files.open(id);
    let after = position;
    for (let piece = 0; piece < logPieces; piece++) {
      for await (const chunk of backup.read(logName(shard, piece))) {
        const end = lastPositionOf(chunk);
        await sink.write(shard, { after, end }, [chunk]);
        after = end;
      }
    }
  }

  /** For the logs of this cell. */
  sink(cell: string | null): ArchiveSink {
    return this.#archive(cell).sink(1);
  }

  #archive(cell: string | null): ArchiveFiles {
    return new ArchiveFiles({ ...this.#place, cell });
  }

  get #mark(): string {
    return path.join(this.#root, markFile);
  }

  /** True from {@link beginTakeOver} on, also after a crash. */
  get isTakingOver(): boolean {
    return existsSync(this.#mark);
  }

  async beginTakeOver(): Promise<void> {
    await this.#place.blobs.put(markFile, new Uint8Array(0));
  }

  /** Removes what an interrupted restore has left beside the copy. */
  clearData(): void {
    for (const name of readdirSync(this.data)) {
      if (name !== replicaDirectory) rmSync(path.join(this.data, name), { recursive: true, force: true });
    }
  }

  /** The data directory is that of a cell of its own from now on. */
  async endTakeOver(from: string | null): Promise<void> {
    await this.#writeTookOver(from);
    const old = `${this.#root}.old`;
    await rename(this.#root, old).catch((cause: unknown) => {
      throw new QuipuError("DATA_DIRECTORY_UNUSABLE", `cannot rename ${this.#root}: ${String(cause)}`, { cause });
    });
    await rm(old, { recursive: true, force: true });
  }

  /** Id of the cell from which this one took over, and which does not know it yet. */
  async untold(): Promise<string | null> {
    const text = await readFile(path.join(this.data, tookOverFile), "utf8");
    return (JSON.parse(text) as { readonly untold: string | null }).untold;
  }

  /** That cell knows. */
  async told(): Promise<void> {
    await this.#writeTookOver(null);
  }

  async #writeTookOver(untold: string | null): Promise<void> {
    await new DirectoryStore(this.data).put(tookOverFile, Buffer.from(JSON.stringify({ untold })));
  }
}
