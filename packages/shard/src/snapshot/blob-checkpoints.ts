/**
 * Stores the checkpoints of one shard in the blobs of a datastore. The cluster's metadata numbers the uploads, and says
 * which of them are published (docs/design/datastore.md#publishing); this file only moves bytes.
 *
 *     PREFIX UPLOAD/000000 …   chunks, all but the last of the same size
 *     PREFIX UPLOAD/manifest   JSON, so that operators can read it with the tools of the datastore
 *
 * The chunks have only the files that the previous checkpoint lacks. For the others, the manifest points to the chunks of
 * earlier uploads.
 */
import { crc32 } from "node:zlib";
import { type Clock, lsn, QuipuError, sleep, isVersionError, requireSupported } from "@quipu/core";
import type { BlobStore } from "@quipu/log";
import { bytesOf, newNameHash } from "@quipu/store";
import { z } from "zod";
import { isDamage } from "../common/log-errors.ts";
import type { OfferedSnapshot } from "./source.ts";
import { lengthBytes, type SnapshotBytes, type SnapshotIdentity } from "./stream.ts";

export interface BlobCheckpointsOptions {
  readonly blobs: BlobStore;
  /** The maximum size of one blob. */
  readonly valueBytesMax: number;
  /** The prefix of all names; it ends with a slash. */
  readonly prefix: string;
  readonly clock: Pick<Clock, "monotonicMs" | "setTimer">;
}

/** The head of a snapshot or one of its files, which is at `offset` in the chunks of an upload. */
interface Part {
  readonly name: string;
  readonly bytes: number;
  readonly upload: number;
  readonly offset: number;
}

export interface UploadManifest extends SnapshotIdentity {
  readonly parts: readonly Part[];
  /** The size of every chunk except the last. */
  readonly chunkBytes: number;
  /** The state of the log after the snapshot; opaque. */
  readonly logStart: Uint8Array;
}

/**
 * The maximum size of a chunk, even if the datastore accepts more: a large request delays the appends of all nodes. From
 * 512 KiB on, a value takes a whole MiB in ZooKeeper's default heap.
 */
const chunkBytesMax = 500 * 1024;
/** A shared file is read again after this time. Otherwise all later checkpoints would inherit its damage. */
const checkIntervalMs = 3_600_000;
/** The number of cached chunks. A reader's chunks rarely begin where the stored ones do, so it needs each one twice. */
const cachedChunksMax = 4;

export class BlobCheckpoints {
  readonly #options: BlobCheckpointsOptions;
  /** The manifests that were read last, by upload. A manifest never changes. */
  readonly #manifests = new Map<number, UploadManifest>();
  /** The chunks that were read last, by name. */
  readonly #chunks = new Map<string, Promise<Uint8Array | undefined>>();
  /** The times at which the shared files were written or found intact, by their names. */
  #checkedMs = new Map<string, number>();

  constructor(options: BlobCheckpointsOptions) {
    this.#options = options;
  }

  /**
   * Writes a snapshot as the upload with this number. It shares files with the upload `base`, which must be the newest
   * published one. Rejects with the errors of the datastore, like all other methods, and once `signal` is aborted.
   */
  async write(
    upload: number,
    { bytes, logStart }: Pick<OfferedSnapshot, "bytes" | "logStart">,
    base?: number,
    signal?: AbortSignal,
  ): Promise<void> {
    const { position, totalBytes, checksum, files } = bytes;
    const chunkBytes = Math.min(this.#options.valueBytesMax, chunkBytesMax);
    const shared = await this.#sharedParts(base, chunkBytes, new Set(files.map(({ name }) => name)));
    // Nobody may read this checkpoint before the log below it is trimmed.
    await bytes.verify(files.filter(({ name }) => !shared.has(name)));
    let ownBytes = 0;
    const parts = [{ name: "", bytes: totalBytes - bytesOf(files) }, ...files].map(({ name, bytes: size }) => {
      const part = shared.get(name) ?? { name, bytes: size, upload, offset: ownBytes };
      if (part.upload === upload) ownBytes += size;
      return part;
    });
    for (let offset = 0; offset < ownBytes; offset += chunkBytes) {
      signal?.throwIfAborted();
      const chunk = await readOwn(bytes, parts, upload, offset, offset + chunkBytes);
      await this.#putGently(this.#chunkName(upload, offset / chunkBytes), chunk);
    }
    const manifest = encodeManifest({ position, totalBytes, checksum, chunkBytes, logStart, parts });
    await this.#options.blobs.put(this.#manifestName(upload), manifest);
    const nowMs = this.#options.clock.monotonicMs();
    for (const part of parts) if (part.upload === upload) this.#checkedMs.set(part.name, nowMs);
  }

  /** Resolves to undefined if the upload was removed. Rejects with STORE_CORRUPT if its manifest is damaged. */
  async manifest(upload: number): Promise<UploadManifest | undefined> {
    const known = this.#manifests.get(upload);
    if (known !== undefined) return known;
    const bytes = await this.#options.blobs.get(this.#manifestName(upload));
    if (bytes === undefined) return undefined;
    const manifest = decodeManifest(bytes, this.#manifestName(upload));
    for (const older of [...this.#manifests.keys()].slice(0, -1)) this.#manifests.delete(older);
    this.#manifests.set(upload, manifest);
    return manifest;
  }

  /** Reads all of an upload from the datastore, and compares it with its checksums. `pace` is awaited after each read. */
  async isIntact(upload: number, pace?: (bytes: number) => Promise<void>): Promise<boolean> {
    this.#manifests.delete(upload);
    const manifest = await this.#readableManifest(upload);
    if (manifest === undefined) return false;
    const [head, ...files] = manifest.parts;
    const pieces: Uint8Array[] = [];
    await this.#readPart(head as Part, manifest.chunkBytes, (piece) => pieces.push(piece), pace);
    let isIntact = crc32(Buffer.concat(pieces).subarray(lengthBytes)) === manifest.checksum;
    for (const part of files) isIntact &&= await this.#hasItsHash(part, manifest.chunkBytes, pace);
    // The next upload must not share a file without another look.
    if (!isIntact) this.#checkedMs.clear();
    return isIntact;
  }

  /** Resolves to a chunk's worth of the snapshot from `offset` on, or to undefined if a part of that is missing. */
  async read({ chunkBytes, parts, totalBytes }: UploadManifest, offset: number): Promise<Uint8Array | undefined> {
    const pieces: Promise<Uint8Array | undefined>[] = [];
    let start = 0;
    for (const part of parts) {
      const end = part.offset + Math.min(part.bytes, offset + chunkBytes - start);
      for (let at = part.offset + Math.max(0, offset - start); at < end; at += chunkBytes - (at % chunkBytes)) {
        const [from, length] = [at % chunkBytes, end - at];
        const chunk = this.#chunk(this.#chunkName(part.upload, Math.floor(at / chunkBytes)));
        pieces.push(chunk.then((blob) => blob?.subarray(from, from + length)));
      }
      start += part.bytes;
    }
    const found = (await Promise.all(pieces)).filter((piece) => piece !== undefined);
    if (offset + chunkBytes >= totalBytes) this.#chunks.clear();
    const bytes = Buffer.concat(found);
    const isWhole = bytes.length > 0 && bytes.length === Math.min(chunkBytes, totalBytes - offset);
    return isWhole ? new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.length) : undefined;
  }

  /**
   * Removes the blobs of the uploads below `below`, except those that the `kept` checkpoints need. If one of these has
   * no readable manifest, nothing is removed.
   */
  async collect(kept: readonly number[], below: number): Promise<void> {
    const { blobs, prefix } = this.#options;
    const needed = new Set(kept.map((upload) => this.#manifestName(upload)));
    for (const upload of kept) {
      const manifest = await this.#readableManifest(upload);
      if (manifest === undefined) return;
      for (const part of manifest.parts) for (const name of this.#chunksOf(part, manifest.chunkBytes)) needed.add(name);
    }
    for (const name of await blobs.list(prefix))
      if (!needed.has(name) && Number.parseInt(name.slice(prefix.length), 10) < below) await blobs.remove(name);
  }

  #chunk(name: string): Promise<Uint8Array | undefined> {
    const cached = this.#chunks.get(name);
    this.#chunks.delete(name);
    if (cached !== undefined) return cached;
    for (const older of [...this.#chunks.keys()].slice(0, -cachedChunksMax)) this.#chunks.delete(older);
    const reading = this.#options.blobs.get(name);
    this.#chunks.set(name, reading);
    reading.catch(() => this.#chunks.delete(name));
    return reading;
  }

  #readableManifest(upload: number): Promise<UploadManifest | undefined> {
    return this.manifest(upload).catch((error: unknown): undefined => {
      if (!isDamage(error)) throw error;
    });
  }

  /** Returns the wanted files of an upload whose chunks are all there and intact, by their names. */
  async #sharedParts(
    upload: number | undefined,
    chunkBytes: number,
    wanted: ReadonlySet<string>,
  ): Promise<ReadonlyMap<string, Part>> {
    const { blobs, prefix, clock } = this.#options;
    const manifest = upload === undefined ? undefined : await this.#readableManifest(upload);
    // A tiny file is not worth keeping an old chunk.
    const isUseful = ({ name, bytes }: Part): boolean => wanted.has(name) && bytes > chunkBytes / 4;
    const useful = manifest?.chunkBytes === chunkBytes ? manifest.parts.filter(isUseful) : [];
    const present = new Set(useful.length === 0 ? [] : await blobs.list(prefix));
    const [shared, checkedMs] = [new Map<string, Part>(), new Map<string, number>()];
    for (const part of useful) {
      if (!this.#chunksOf(part, chunkBytes).every((name) => present.has(name))) continue;
      const [nowMs, lastMs] = [clock.monotonicMs(), this.#checkedMs.get(part.name) ?? -Infinity];
      const isDue = nowMs - lastMs >= checkIntervalMs;
      if (isDue && !(await this.#hasItsHash(part, chunkBytes))) continue;
      checkedMs.set(part.name, isDue ? nowMs : lastMs);
      shared.set(part.name, part);
    }
    this.#checkedMs = checkedMs;
    return shared;
  }

  async #hasItsHash(part: Part, chunkBytes: number, pace?: (bytes: number) => Promise<void>): Promise<boolean> {
    const hash = newNameHash();
    await this.#readPart(part, chunkBytes, (piece) => hash.update(piece), pace);
    return hash.digest("hex") === part.name;
  }

  /** Leaves out the chunks that are missing. */
  async #readPart(
    part: Part,
    chunkBytes: number,
    visit: (piece: Uint8Array) => void,
    pace: ((bytes: number) => Promise<void>) | undefined,
  ): Promise<void> {
    let from = part.offset % chunkBytes;
    for (const name of this.#chunksOf(part, chunkBytes)) {
      const chunk = await this.#options.blobs.get(name);
      if (chunk !== undefined) visit(chunk.subarray(Math.max(0, from), from + part.bytes));
      from -= chunkBytes;
      await pace?.(chunk?.length ?? 0);
    }
  }

  /** Writes a chunk, then pauses for the same time, so that other clients of the datastore are not blocked. */
  async #putGently(name: string, bytes: Uint8Array): Promise<void> {
    const { blobs, clock } = this.#options;
    const startMs = clock.monotonicMs();
    await blobs.put(name, bytes);
    const tookMs = clock.monotonicMs() - startMs;
    if (tookMs >= 1) await sleep(clock, tookMs);
  }

  #chunksOf({ upload, offset, bytes }: Part, chunkBytes: number): readonly string[] {
    const [first, end] = [Math.floor(offset / chunkBytes), Math.ceil((offset + bytes) / chunkBytes)];
    return Array.from({ length: end - first }, (_, at) => this.#chunkName(upload, first + at));
  }

  #chunkName(upload: number, chunk: number): string {
    return `${this.#options.prefix}${upload}/${String(chunk).padStart(6, "0")}`;
  }

  #manifestName(upload: number): string {
    return `${this.#options.prefix}${upload}/manifest`;
  }
}

/** Reads the range `[from, to)` of the parts that go into the chunks of this upload. */
async function readOwn(
  snapshot: SnapshotBytes,
  parts: readonly Part[],
  upload: number,
  from: number,
  to: number,
): Promise<Uint8Array> {
  const pieces: Uint8Array[] = [];
  let start = 0;
  for (const part of parts) {
    const [first, end] = [Math.max(0, from - part.offset), Math.min(part.bytes, to - part.offset)];
    if (part.upload === upload && first < end) pieces.push(await snapshot.read(start + first, end - first));
    start += part.bytes;
  }
  return new Uint8Array(Buffer.concat(pieces));
}

const count = z.int().min(0);
const format = 1;
const formatSchema = z.object({ format: count.min(1) });
const manifestSchema = z
  .object({
    format: z.literal(format),
    position: count.transform(lsn),
    totalBytes: count.min(1),
    checksum: count,
    chunkBytes: count.min(1),
    logStart: z.string().transform((text) => new Uint8Array(Buffer.from(text, "base64"))),
    parts: z.array(z.object({ name: z.string(), bytes: count, upload: count, offset: count })),
  })
  .refine(({ parts, totalBytes }) => parts.reduce((sum, { bytes }) => sum + bytes, 0) === totalBytes);

function encodeManifest(manifest: UploadManifest): Uint8Array {
  const logStart = Buffer.from(manifest.logStart).toString("base64");
  return new TextEncoder().encode(JSON.stringify({ format, ...manifest, logStart }));
}

function decodeManifest(bytes: Uint8Array, name: string): UploadManifest {
  try {
    const json: unknown = JSON.parse(new TextDecoder().decode(bytes));
    requireSupported(`the blob ${name} in the datastore has format`, formatSchema.parse(json).format, format);
    return manifestSchema.parse(json);
  } catch (cause) {
    if (isVersionError(cause)) throw cause;
    throw new QuipuError("STORE_CORRUPT", `the blob ${name} in the datastore is damaged`, { cause });
  }
}
