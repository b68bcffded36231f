/**
 * The files of a standby: a backup of the primary cluster and the logs since then, in the format of an archive. They
 * alone are enough for a promotion.
 *
 *     standby/backups, standby/parts, standby/log   see backup/
 *     standby/id                                    distinguishes this standby from others of the same cluster
 *     standby/taking-over                           a promotion is in progress, or was interrupted
 *     took-over                                     the promotion is complete, and this is an independent cluster
 */
import path from "node:path";
import { randomBytes } from "node:crypto";
import { existsSync, readdirSync, rmSync } from "node:fs";
import { readFile, rename, rm } from "node:fs/promises";
import {
  type ArchiveSink,
  type BackupDescription,
  type BackupSource,
  createBackup,
  lastPositionOf,
  logName,
  logPieces,
  stateName,
  type StoredBackup,
} from "@quipu/backup";
import { QuipuError } from "@quipu/core";
import { archivedShards, ArchiveFiles } from "../backup/archive-files.ts";
import { BackupFiles } from "../backup/backup-files.ts";
import { DirectoryStore } from "../backup/directory-store.ts";
import { metadataDirectory, volumeEntries } from "../data-directory/data-directory.ts";
import { version } from "../version.ts";

const standbyDirectory = "standby";
const idFile = "id";
const markFile = "taking-over";
const tookOverFile = "took-over";

interface TookOver {
  /** The id of the former primary cluster, until it has confirmed the notice of the promotion. Then null. */
  readonly untold: string | null;
  /** The id that this cluster had as a standby. */
  readonly id?: string;
}

export class StandbyFiles {
  /** The data directory, as an absolute path. */
  readonly data: string;
  readonly #root: string;
  readonly #place: { readonly blobs: DirectoryStore; readonly key: undefined };
  readonly #files: BackupFiles;

  /** `data` is the path of the data directory. */
  constructor(data: string) {
    this.data = path.resolve(data);
    this.#root = path.join(this.data, standbyDirectory);
    this.#place = { blobs: new DirectoryStore(this.#root), key: undefined };
    this.#files = new BackupFiles(this.#place);
  }

  /** The kind of node that the data directory belongs to. `own` means a cluster that has never been a standby. */
  get owner(): "none" | "standby" | "tookOver" | "own" {
    // Check this first: after a power failure the deleted copy may reappear, although the cluster has accepted changes
    // since.
    if (existsSync(path.join(this.data, tookOverFile))) return "tookOver";
    if (existsSync(this.#root)) return "standby";
    return existsSync(path.join(this.data, metadataDirectory)) ? "own" : "none";
  }

  /** Returns the stored backup, extended by the logs since. Undefined if nothing is stored yet. */
  async stored(): Promise<StoredBackup | undefined> {
    const { clusters, unreadable } = await this.#files.catalog();
    for (const error of unreadable.values()) throw error;
    // After a crash, the previous copy may still exist. It belongs to the same cluster.
    const id = [...clusters.values()].flat().at(-1)?.id;
    if (id === undefined) return undefined;
    const backup = await this.#files.open(id);
    return (await this.#archive(backup.description.cluster).since(backup, Infinity)).later ?? backup;
  }

  /**
   * Copies the state of the primary cluster, and removes the previous copy once the new one is complete. Resolves to
   * the size in bytes.
   */
  async copy(source: BackupSource): Promise<number> {
    const writer = this.#files.create(version, new Date());
    let copied: BackupDescription;
    try {
      copied = await createBackup(source, writer);
      const sink = this.sink(copied.cluster);
      for (const { shard, position } of copied.shards) await this.#bridge(writer.id, shard, position, sink);
    } catch (error) {
      await this.#files.remove(writer.id).catch(() => undefined);
      throw error;
    }
    // From here on, keep the new copy even after a failure, since the old one may be gone.
    for (const id of await this.#files.ids()) if (id !== writer.id) await this.#files.remove(id);
    await this.#archive(copied.cluster).trim(new Map(copied.shards.map(({ shard, position }) => [shard, position])));
    return writer.byteLength;
  }

  /** Reads all files that a promotion would read. Rejects with BACKUP_CORRUPT if one is damaged. */
  async verify(): Promise<void> {
    const stored = await this.stored();
    if (stored === undefined) return;
    const known = stored.description.shards.map(({ shard }) => shard);
    const archived = [...(await archivedShards(this.#place.blobs)).values()].flatMap((shards) => [...shards]);
    const logs = [...new Set([...known, ...archived])].flatMap((shard) =>
      Array.from({ length: logPieces }, (_, piece) => logName(shard, piece)),
    );
    for (const name of [...known.map(stateName), ...logs]) {
      const chunks = stored.read(name)[Symbol.asyncIterator]();
      while ((await chunks.next()).done !== true);
    }
  }

  /** Advice for the operator in case a file is damaged. */
  get afterDamage(): string {
    return `If the other cluster is lost, quipu restore --from ${this.#root} --data NEW-DIRECTORY says up to when the files can be used`;
  }

  /** Returns the id that distinguishes this standby from others of the same cluster. It is created on first use. */
  async id(): Promise<string> {
    const stored = await this.#place.blobs.get(idFile);
    if (stored !== undefined) return Buffer.from(stored).toString();
    const id = randomBytes(8).toString("hex");
    await this.#place.blobs.put(idFile, Buffer.from(id));
    return id;
  }

  /**
   * Copies a backup's own log into the archive, which must begin at the backup's state and not at the end of its log.
   */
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

  /** Returns the sink that stores the logs of the given cluster. */
  sink(cluster: string): ArchiveSink {
    return this.#archive(cluster).sink(1);
  }

  #archive(cluster: string): ArchiveFiles {
    return new ArchiveFiles({ ...this.#place, cluster });
  }

  get #mark(): string {
    return path.join(this.#root, markFile);
  }

  /** True once {@link beginTakeOver} has been called, even after a crash. */
  get isTakingOver(): boolean {
    return existsSync(this.#mark);
  }

  async beginTakeOver(): Promise<void> {
    await this.#place.blobs.put(markFile, new Uint8Array(0));
  }

  /** Removes the files that an interrupted restore has left beside the standby's copy. */
  clearData(): void {
    for (const name of readdirSync(this.data)) {
      if (name !== standbyDirectory && !volumeEntries.has(name))
        rmSync(path.join(this.data, name), { recursive: true, force: true });
    }
  }

  /**
   * Completes the promotion: marks the data directory as that of an independent cluster, and removes the copy. `from`
   * is the id of the former primary cluster.
   */
  async endTakeOver(from: string | null): Promise<void> {
    await this.#writeTookOver({ untold: from, id: await this.id() });
    const old = `${this.#root}.old`;
    await rename(this.#root, old).catch((cause: unknown) => {
      throw new QuipuError("DATA_DIRECTORY_UNUSABLE", `cannot rename ${this.#root}: ${String(cause)}`, { cause });
    });
    await rm(old, { recursive: true, force: true });
  }

  async tookOver(): Promise<TookOver> {
    return JSON.parse(await readFile(path.join(this.data, tookOverFile), "utf8")) as TookOver;
  }

  /** Records that the former primary cluster has confirmed the notice of the promotion. */
  async told(): Promise<void> {
    await this.#writeTookOver({ untold: null });
  }

  async #writeTookOver(tookOver: TookOver): Promise<void> {
    await new DirectoryStore(this.data).put(tookOverFile, Buffer.from(JSON.stringify(tookOver)));
  }
}
