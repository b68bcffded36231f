/**
 * Backups in a directory or bucket:
 *
 *     backups/ID              manifest: what the backup is, and its parts. Written last, so without it there is no backup
 *     parts/ID/NAME/000000 …  data
 *
 * An id begins with the time, so names are in the order of time.
 */
import { randomBytes } from "node:crypto";
import type { BackupDescription, BackupSink, Chunks, StoredBackup } from "@quipu/cluster";
import { type ErrorCode, QuipuError } from "@quipu/core";
import type { BlobStore } from "@quipu/log";
import { z } from "zod";
import { type BackupKey, chunksOfPart, damaged, type OnRead, PartWriter } from "./part-format.ts";

/** A part is in memory while it is written or read. */
const partBytesMax = 16 * 1024 * 1024;

const manifests = "backups/";
const idPattern = /^\d{8}T\d{6}Z-[0-9a-f]{6}$/;

/** Up to {@link partBytesMax}, and a chunk. */
interface Part {
  readonly name: string;
  readonly bytes: number;
}

export interface BackupManifest {
  /** Of the program that wrote it. */
  readonly version: string;
  /** When the backup began. Log time, which has the cut, may be behind for a while after a start. */
  readonly createdAt: string;
  readonly description: BackupDescription;
  readonly parts: readonly Part[];
}

const count = z.number().int().min(0);
const manifestSchema: z.ZodType<BackupManifest> = z.object({
  version: z.string(),
  createdAt: z.string(),
  description: z.object({
    cell: z.string().nullable(),
    cutMs: count,
    map: z.custom<BackupDescription["map"]>((value) => typeof value === "object" && value !== null),
    shards: z.array(z.object({ shard: count, position: count, stateHash: z.string() })),
  }),
  parts: z.array(z.object({ name: z.string(), bytes: count })),
});

/** When the backup with this id began, in ms since the epoch. */
export function timeOf(id: string): number {
  return Date.parse(id.replace(/^(\d{4})(\d\d)(\d\d)T(\d\d)(\d\d)(\d\d)Z.*$/, "$1-$2-$3T$4:$5:$6Z"));
}

/** These are about one backup, and not about the place. NOT_FOUND: it was removed meanwhile. INVALID_CONFIGURATION: it has another key, or none. */
const oneBackupCodes: ReadonlySet<ErrorCode> = new Set<ErrorCode>([
  ...(["BACKUP_CORRUPT", "VERSION_TOO_OLD", "INVALID_CONFIGURATION", "NOT_FOUND"] as const),
]);

/** Whether a backup cannot be read, but others in the same place may. */
export function isUnreadable(error: unknown): error is QuipuError {
  return error instanceof QuipuError && oneBackupCodes.has(error.code);
}

export interface BackupFilesOptions {
  readonly blobs: BlobStore;
  readonly key: BackupKey | undefined;
  /** Hears how far each part is read. */
  readonly onRead?: OnRead;
}

export class BackupFiles {
  readonly #options: BackupFilesOptions;

  constructor(options: BackupFilesOptions) {
    this.#options = options;
  }

  /** Of complete backups, the oldest first. */
  async ids(): Promise<readonly string[]> {
    const names = await this.#options.blobs.list(manifests);
    return names.map((name) => name.slice(manifests.length)).filter((id) => idPattern.test(id));
  }

  /** Rejects with NOT_FOUND, BACKUP_CORRUPT, or INVALID_CONFIGURATION if a key is missing. */
  async manifest(id: string): Promise<BackupManifest> {
    const name = manifests + id;
    const bytes = await this.#options.blobs.get(name);
    if (bytes === undefined) throw new QuipuError("NOT_FOUND", `there is no backup ${id}; quipu backup list shows all`);
    const chunks: Uint8Array[] = [];
    for (const chunk of chunksOfPart(name, bytes, this.#options.key)) chunks.push(chunk);
    const manifest = manifestSchema.safeParse(JSON.parse(Buffer.concat(chunks).toString()));
    if (!manifest.success) throw damaged(name, "it does not describe a backup");
    return manifest.data;
  }

  /** Begins a new backup. */
  create(version: string, now: Date): BackupWriter {
    const time = now
      .toISOString()
      .replace(/\.\d+Z$/, "Z")
      .replaceAll(/[-:]/g, "");
    return new BackupWriter(this.#options, `${time}-${randomBytes(3).toString("hex")}`, {
      version,
      createdAt: now.toISOString(),
    });
  }

  async open(id: string): Promise<StoredBackup & Pick<BackupManifest, "createdAt">> {
    const { createdAt, description, parts } = await this.manifest(id);
    const read = (name: string): Chunks => {
      const prefix = `${partsOf(id, name)}/`;
      return this.#read(parts.filter((part) => part.name.startsWith(prefix)));
    };
    return { createdAt, description, files: parts, read };
  }

  async *#read(parts: readonly Part[]): Chunks {
    const { blobs, key, onRead } = this.#options;
    for (const { name, bytes } of parts) {
      const part = await blobs.get(name);
      if (part === undefined) throw new QuipuError("BACKUP_CORRUPT", `${name} is missing`);
      if (part.length !== bytes) throw damaged(name, `it has ${part.length} bytes instead of ${bytes}`);
      yield* chunksOfPart(name, part, key, { isKeyRight: true, onRead });
    }
  }

  /** Removes the parts of backups that never became complete, because the command was killed. */
  async removeIncomplete(beforeMs: number): Promise<void> {
    const { blobs } = this.#options;
    const complete = new Set(await this.ids());
    for (const name of await blobs.list("parts/")) {
      const id = name.split("/")[1] ?? "";
      if (idPattern.test(id) && !complete.has(id) && timeOf(id) < beforeMs) await blobs.remove(name);
    }
  }

  /** What is wrong with each damaged file. Reads all of them. */
  async damages(id: string): Promise<readonly string[]> {
    const { parts } = await this.manifest(id);
    const found: string[] = [];
    for (const part of parts) {
      try {
        const chunks = this.#read([part])[Symbol.asyncIterator]();
        while ((await chunks.next()).done !== true);
      } catch (error) {
        if (!(error instanceof QuipuError) || error.code !== "BACKUP_CORRUPT") throw error;
        found.push(error.message);
      }
    }
    return found;
  }

  /** The manifest goes first, so that nobody begins to read a backup that is half deleted. */
  async remove(id: string): Promise<void> {
    const { blobs } = this.#options;
    await blobs.remove(manifests + id);
    for (const name of await blobs.list(`parts/${id}/`)) await blobs.remove(name);
  }
}

function partsOf(id: string, name: string): string {
  return `parts/${id}/${name}`;
}

export class BackupWriter implements BackupSink {
  readonly id: string;
  readonly #options: BackupFilesOptions;
  readonly #head: Pick<BackupManifest, "version" | "createdAt">;
  readonly #parts: Part[] = [];

  constructor(options: BackupFilesOptions, id: string, head: Pick<BackupManifest, "version" | "createdAt">) {
    this.#options = options;
    this.id = id;
    this.#head = head;
  }

  get createdAt(): string {
    return this.#head.createdAt;
  }

  get byteLength(): number {
    return this.#parts.reduce((sum, { bytes }) => sum + bytes, 0);
  }

  async write(name: string, chunks: Chunks): Promise<void> {
    const prefix = partsOf(this.id, name);
    let part: PartWriter | undefined;
    let parts = 0;
    for await (const chunk of chunks) {
      part ??= new PartWriter(`${prefix}/${String(parts++).padStart(6, "0")}`, this.#options.key);
      await part.add(chunk);
      if (part.byteLength < partBytesMax) continue;
      await this.#store(part);
      part = undefined;
    }
    if (part !== undefined) await this.#store(part);
  }

  async #store(part: PartWriter): Promise<void> {
    const bytes = await part.finish();
    await this.#options.blobs.put(part.name, bytes);
    this.#parts.push({ name: part.name, bytes: bytes.length });
  }

  async finish(description: BackupDescription): Promise<void> {
    const manifest: BackupManifest = { ...this.#head, description, parts: this.#parts };
    const part = new PartWriter(manifests + this.id, this.#options.key);
    await part.add(Buffer.from(JSON.stringify(manifest)));
    await this.#options.blobs.put(part.name, await part.finish());
  }
}
