/**
 * State snapshots in a blob store. If an external service stores the log, new nodes start from them, even if no other
 * node is running.
 *
 *     PREFIX POSITION-TOKEN/claim      written first; another node removes it to cancel the upload
 *     PREFIX POSITION-TOKEN/000000 …   chunks, all but the last of the same size
 *     PREFIX POSITION-TOKEN/complete   the upload can no longer be cancelled
 *     PREFIX POSITION-TOKEN/manifest   written last; it publishes the snapshot
 *
 * The chunks have only what the snapshot before lacks. For the other files, the manifest points to older chunks, which
 * outlive their own manifest. Chunks above the newest manifest are still being written by a node, or were left incomplete.
 */
import { type Clock, lsn, type Lsn, QuipuError, type Random, sleep } from "@quipu/core";
import type { BlobStore } from "@quipu/log";
import { bytesOf, newNameHash } from "@quipu/store";
import { z } from "zod";
import { isDamage } from "../common/log-errors.ts";
import type { SnapshotBytes, SnapshotIdentity } from "./stream.ts";
import type { OfferedSnapshot } from "./source.ts";

export interface SnapshotRepositoryOptions {
  readonly blobs: BlobStore;
  /** Maximum size of one blob. */
  readonly valueBytesMax: number;
  /** Prefix of all names; ends with a slash. */
  readonly prefix: string;
  readonly clock: Pick<Clock, "monotonicMs" | "setTimer">;
  readonly random: Random;
}

/** The stored parts of one snapshot. */
export interface StoredSnapshot {
  readonly id: string;
  readonly position: Lsn;
  /** The names of its blobs, except the manifest. */
  readonly chunks: readonly string[];
  readonly isPublished: boolean;
}

/** Maximum size of a chunk, even if the service accepts more: a large request delays the appends of all nodes. */
const chunkBytesMax = 512 * 1024;
/** Number of snapshots to keep: the newest, and one that a node may still be fetching. */
const keptMax = 2;
/** An unpublished snapshot that has not grown for this long is abandoned. */
const abandonedMs = 60_000;
/** A shared file is read again after this time. Otherwise all later snapshots would inherit its damage. */
const checkIntervalMs = 600_000;

const manifestName = "manifest";
const claimName = "claim";
const completeName = "complete";
const namePattern = /^((\d{16})-[0-9a-f]{8})\/(?:manifest|claim|complete|\d{6})$/;

export class SnapshotRepository {
  readonly #options: SnapshotRepositoryOptions;
  /**
   * Position of the newest published snapshot that {@link SnapshotRepository.survey} has found; 0 if there is none yet.
   */
  newestSeen: Lsn = lsn(0);
  /** Cached manifests by snapshot id. A manifest never changes. */
  readonly #manifests: Map<string, Manifest> = new Map();
  /** Unpublished snapshots, with their number of chunks and the time since it last changed. */
  #growing: Map<string, { readonly chunks: number; readonly sinceMs: number }> = new Map();
  /** The times at which the shared files were found intact. */
  #checkedMs = new Map<string, number>();

  constructor(options: SnapshotRepositoryOptions) {
    this.#options = options;
  }

  /** Lists all snapshots, oldest first. Rejects with the errors of the service, like all other methods. */
  async survey(): Promise<readonly StoredSnapshot[]> {
    const { blobs, prefix, clock } = this.#options;
    const found = new Map<string, { id: string; position: Lsn; chunks: string[]; isPublished: boolean }>();
    for (const name of await blobs.list(prefix)) {
      const match = namePattern.exec(name.slice(prefix.length));
      const [, id, position] = match ?? [];
      if (id === undefined) continue;
      const stored = found.get(id) ?? { id, position: lsn(Number(position)), chunks: [], isPublished: false };
      found.set(id, stored);
      if (name.endsWith(manifestName)) stored.isPublished = true;
      else stored.chunks.push(name);
    }
    const all = [...found.values()].sort((left, right) => (left.id < right.id ? -1 : 1));
    this.newestSeen = all.findLast(({ isPublished }) => isPublished)?.position ?? this.newestSeen;
    const nowMs = clock.monotonicMs();
    const growing = all.slice(all.findLastIndex(({ isPublished }) => isPublished) + 1);
    this.#growing = new Map(
      growing.map(({ id, chunks: { length: chunks } }) => {
        const known = this.#growing.get(id);
        return [id, known?.chunks === chunks ? known : { chunks, sinceMs: nowMs }];
      }),
    );
    for (const id of this.#manifests.keys()) if (found.get(id)?.isPublished !== true) this.#manifests.delete(id);
    return all;
  }

  /** True while another node seems to be writing this snapshot. */
  isGrowing({ id, isPublished }: StoredSnapshot): boolean {
    const seen = this.#growing.get(id);
    if (isPublished || seen === undefined) return false;
    return this.#options.clock.monotonicMs() - seen.sinceMs < abandonedMs;
  }

  /** True if this is an incomplete upload above the newest snapshot, whose node has been silent for long. */
  isAbandoned(stored: StoredSnapshot): boolean {
    const { id, chunks } = stored;
    return this.#growing.has(id) && !this.isGrowing(stored) && !chunks.includes(this.#nameOf(id, completeName));
  }

  /**
   * Publishes a snapshot. Returns false, and leaves nothing behind, if another node is already publishing one, or has
   * cancelled this one.
   *
   * If it rejects, it has removed its chunks as far as possible; the rest is removed later as abandoned. But if the manifest may
   * have been stored, the snapshot stays: another node may have seen it, and trimmed the log.
   */
  async publish({ bytes, logStart }: OfferedSnapshot): Promise<boolean> {
    const { valueBytesMax, random } = this.#options;
    const { position, totalBytes, checksum } = bytes;
    const token = random.uint32().toString(16).padStart(8, "0");
    const id = `${String(position).padStart(16, "0")}-${token}`;
    const chunkBytes = Math.min(valueBytesMax, chunkBytesMax);
    const before = await this.survey();
    const shared = await this.#sharedParts(before, chunkBytes, new Set(bytes.files.map(({ name }) => name)));
    // Nobody reads this snapshot before the log below it is trimmed.
    await bytes.verify(bytes.files.filter(({ name }) => !shared.has(name)));
    let ownBytes = 0;
    const parts = [{ name: "", bytes: totalBytes - bytesOf(bytes.files) }, ...bytes.files].map(
      ({ name, bytes: size }) => {
        const part = shared.get(name) ?? { name, bytes: size, id, offset: ownBytes };
        if (part.id === id) ownBytes += size;
        return part;
      },
    );
    const written: string[] = [];
    const put = (name: string, blob: Uint8Array): Promise<void> => {
      // The latest is removed first, so that an interrupted removal leaves an upload that can be cancelled.
      written.unshift(name);
      return this.#putGently(name, blob);
    };
    const giveUp = (): Promise<boolean> => this.#remove(id, written).then(() => false);
    let isManifestSent = false;
    try {
      await put(this.#nameOf(id, claimName), Uint8Array.of(1));
      if (await this.#mustYield(id, newestOf(before))) return await giveUp();
      for (let offset = 0; offset < ownBytes; offset += chunkBytes) {
        await put(
          this.#chunkName(id, offset / chunkBytes),
          await readOwn(bytes, parts, id, offset, offset + chunkBytes),
        );
      }
      const manifest = encodeManifest({ position, totalBytes, checksum, chunkBytes, logStart, parts });
      // If the service does not take these bytes, that shows while the upload can still be removed.
      await put(this.#nameOf(id, completeName), manifest);
      const present = new Set((await this.survey()).flatMap(({ chunks }) => chunks));
      if (!written.every((name) => present.has(name))) return await giveUp();
      isManifestSent = true;
      await this.#options.blobs.put(this.#nameOf(id, manifestName), manifest);
      return true;
    } catch (error) {
      const isRefused = error instanceof QuipuError && error.outcome === "definite";
      if (isManifestSent && !isRefused) throw error;
      await giveUp().catch(() => undefined);
      throw error;
    }
  }

  /** Returns the wanted files of the newest snapshot whose chunks are all there and intact, by their names. */
  async #sharedParts(
    all: readonly StoredSnapshot[],
    chunkBytes: number,
    wanted: ReadonlySet<string>,
  ): Promise<ReadonlyMap<string, Part>> {
    const id = newestOf(all);
    const manifest = id === undefined ? undefined : await this.readableManifest(id);
    const present = new Set(all.flatMap(({ chunks }) => chunks));
    // A tiny file is not worth keeping an old chunk.
    const files =
      manifest?.chunkBytes === chunkBytes ? manifest.parts.slice(1).filter(({ bytes }) => bytes > chunkBytes / 4) : [];
    const whole = files.filter((part) => this.#chunksOf(part, chunkBytes).every((name) => present.has(name)));
    const [shared, checkedMs] = [new Map<string, Part>(), new Map<string, number>()];
    for (const part of whole.filter(({ name }) => wanted.has(name))) {
      const [key, nowMs] = [`${part.id}/${part.name}`, this.#options.clock.monotonicMs()];
      const lastMs = this.#checkedMs.get(key) ?? -Infinity;
      const isDue = nowMs - lastMs >= checkIntervalMs;
      if (isDue && !(await this.#isIntact(part, chunkBytes))) continue;
      checkedMs.set(key, isDue ? nowMs : lastMs);
      shared.set(part.name, part);
    }
    this.#checkedMs = checkedMs;
    return shared;
  }

  async #isIntact(part: Part, chunkBytes: number): Promise<boolean> {
    const hash = newNameHash();
    let from = part.offset % chunkBytes;
    for (const name of this.#chunksOf(part, chunkBytes)) {
      const chunk = await this.#options.blobs.get(name);
      if (chunk !== undefined) hash.update(chunk.subarray(Math.max(0, from), from + part.bytes));
      from -= chunkBytes;
    }
    return hash.digest("hex") === part.name;
  }

  /** Removes old and abandoned snapshots, except the chunks that newer ones point to. */
  async tidy(): Promise<void> {
    let all = await this.survey();
    for (const { id } of all.filter((stored) => this.isAbandoned(stored))) {
      await this.#cancel(id);
      all = await this.survey();
    }
    // An unfinished snapshot may become the newest, and point to any chunk.
    if (all.at(-1)?.isPublished !== true) return;
    const kept = all.filter(({ isPublished }) => isPublished).slice(-keptMax);
    const needed = new Set<string>();
    for (const { id } of kept) {
      const manifest = await this.readableManifest(id);
      if (manifest === undefined) return;
      for (const part of manifest.parts) for (const name of this.#chunksOf(part, manifest.chunkBytes)) needed.add(name);
    }
    for (const stored of all) {
      const unneeded = stored.chunks.filter((name) => !needed.has(name));
      if (kept.includes(stored)) for (const name of unneeded) await this.#options.blobs.remove(name);
      else if (stored.isPublished || unneeded.length > 0) await this.#remove(stored.id, unneeded);
    }
  }

  /**
   * Removes an upload whose node may only be slow. That node writes `complete` and then looks for its claim; this one
   * removes the claim and then looks for `complete`. So at least one of them sees the other and stops (Dekker). It
   * writes nothing, because the service may be full.
   */
  async #cancel(id: string): Promise<void> {
    await this.#options.blobs.remove(this.#nameOf(id, claimName));
    // A listing is not atomic. It could miss both the new manifest and `complete`, which is removed after it.
    if ((await this.#options.blobs.get(this.#nameOf(id, completeName))) !== undefined) return;
    const all = await this.survey();
    const stored = all.find((each) => each.id === id);
    // Below the newest snapshot, it may have been published meanwhile, and its chunks shared.
    if (stored === undefined || id <= (newestOf(all) ?? "")) return;
    await this.#remove(id, stored.chunks);
  }

  /** Removes all snapshots. */
  async clear(): Promise<void> {
    for (const { id, chunks } of await this.survey()) await this.#remove(id, chunks);
  }

  /**
   * Returns the newest published snapshot at `atLeast` or later, or undefined. Rejects with STORE_CORRUPT if its
   * manifest is damaged.
   */
  async newest(atLeast: number): Promise<{ readonly id: string; readonly manifest: Manifest } | undefined> {
    const stored = (await this.survey()).findLast(({ isPublished }) => isPublished);
    if (stored === undefined || stored.position < atLeast) return undefined;
    const manifest = await this.#manifest(stored.id);
    return manifest === undefined ? undefined : { id: stored.id, manifest };
  }

  /** Returns exactly this snapshot, if this node has read its manifest before. */
  known(wanted: SnapshotIdentity): { readonly id: string; readonly manifest: Manifest } | undefined {
    for (const [id, manifest] of [...this.#manifests].sort(([left], [right]) => (left < right ? 1 : -1))) {
      const { position, totalBytes, checksum } = manifest;
      if (position === wanted.position && totalBytes === wanted.totalBytes && checksum === wanted.checksum) {
        return { id, manifest };
      }
    }
    return undefined;
  }

  /** Returns a chunk's worth of the snapshot from `offset` on; undefined if it was removed, or no chunk starts there. */
  async chunk({ chunkBytes, parts, totalBytes }: Manifest, offset: number): Promise<Uint8Array | undefined> {
    if (offset % chunkBytes !== 0 || offset >= totalBytes) return undefined;
    const [pieces, blobs] = [[] as Uint8Array[], new Map<string, Uint8Array>()];
    let start = 0;
    for (const part of parts) {
      const end = part.offset + Math.min(part.bytes, offset + chunkBytes - start);
      for (let at = part.offset + Math.max(0, offset - start); at < end; at += chunkBytes - (at % chunkBytes)) {
        const name = this.#chunkName(part.id, Math.floor(at / chunkBytes));
        const blob = blobs.get(name) ?? (await this.#options.blobs.get(name));
        if (blob === undefined) return undefined;
        blobs.set(name, blob);
        pieces.push(blob.subarray(at % chunkBytes).subarray(0, end - at));
      }
      start += part.bytes;
    }
    return new Uint8Array(Buffer.concat(pieces));
  }

  /** Returns undefined if the manifest is gone or damaged. */
  readableManifest(id: string): Promise<Manifest | undefined> {
    return this.#manifest(id).catch((error: unknown): undefined => {
      if (!isDamage(error)) throw error;
    });
  }

  async #manifest(id: string): Promise<Manifest | undefined> {
    const known = this.#manifests.get(id);
    if (known !== undefined) return known;
    const bytes = await this.#options.blobs.get(this.#nameOf(id, manifestName));
    if (bytes === undefined) return undefined; // Removed in the meantime.
    const manifest = decodeManifest(bytes);
    if (manifest === undefined) throw new QuipuError("STORE_CORRUPT", `cannot decode the manifest of snapshot ${id}`);
    this.#manifests.set(id, manifest);
    return manifest;
  }

  /**
   * Of two nodes that see each other's claim, the one with the lower name continues. The claim also stops
   * {@link tidy}, so the files of `base` stay if it is still the newest snapshot.
   */
  async #mustYield(own: string, base: string | undefined): Promise<boolean> {
    const all = await this.survey();
    return newestOf(all) !== base || all.some((stored) => stored.id < own && this.isGrowing(stored));
  }

  /** Writes a chunk, then pauses for the same time, so that other clients of the service are not blocked. */
  async #putGently(name: string, bytes: Uint8Array): Promise<void> {
    const { blobs, clock } = this.#options;
    const startMs = clock.monotonicMs();
    await blobs.put(name, bytes);
    const tookMs = clock.monotonicMs() - startMs;
    if (tookMs >= 1) await sleep(clock, tookMs);
  }

  /** Removes the manifest first, so that an interrupted removal leaves no published snapshot. */
  async #remove(id: string, chunks: readonly string[]): Promise<void> {
    for (const name of [this.#nameOf(id, manifestName), ...chunks]) await this.#options.blobs.remove(name);
  }

  #chunksOf({ id, offset, bytes }: Part, chunkBytes: number): readonly string[] {
    const [first, end] = [Math.floor(offset / chunkBytes), Math.ceil((offset + bytes) / chunkBytes)];
    return Array.from({ length: end - first }, (_, at) => this.#chunkName(id, first + at));
  }

  #chunkName(id: string, chunk: number): string {
    return this.#nameOf(id, String(chunk).padStart(6, "0"));
  }

  #nameOf(id: string, name: string): string {
    return `${this.#options.prefix}${id}/${name}`;
  }
}

function newestOf(all: readonly StoredSnapshot[]): string | undefined {
  return all.findLast(({ isPublished }) => isPublished)?.id;
}

/** Reads the range `[from, to)` of the parts that go into the chunks of `id`. */
async function readOwn(
  snapshot: SnapshotBytes,
  parts: readonly Part[],
  id: string,
  from: number,
  to: number,
): Promise<Uint8Array> {
  const pieces: Uint8Array[] = [];
  let start = 0;
  for (const part of parts) {
    const [first, end] = [Math.max(0, from - part.offset), Math.min(part.bytes, to - part.offset)];
    if (part.id === id && first < end) pieces.push(await snapshot.read(start + first, end - first));
    start += part.bytes;
  }
  return new Uint8Array(Buffer.concat(pieces));
}

// The manifest of a published snapshot: JSON, so that operators can read it with the tools of the service.

/** The head of a snapshot or one of its files, which is at `offset` in the chunks of the snapshot `id`. */
interface Part {
  readonly name: string;
  readonly bytes: number;
  readonly id: string;
  readonly offset: number;
}

interface Manifest extends SnapshotIdentity {
  readonly parts: readonly Part[];
  /** Size of every chunk except the last. */
  readonly chunkBytes: number;
  /** The state of the log after the snapshot; opaque. */
  readonly logStart: Uint8Array;
}

const count = z.int().min(0);
const manifestSchema = z
  .object({
    format: z.literal(1),
    position: count.transform(lsn),
    totalBytes: count.min(1),
    checksum: count,
    chunkBytes: count.min(1),
    logStart: z.string().transform((text) => new Uint8Array(Buffer.from(text, "base64"))),
    parts: z.array(z.object({ name: z.string(), bytes: count, id: z.string(), offset: count })),
  })
  .refine(({ parts, totalBytes }) => parts.reduce((sum, { bytes }) => sum + bytes, 0) === totalBytes);

function encodeManifest(manifest: Manifest): Uint8Array {
  const logStart = Buffer.from(manifest.logStart).toString("base64");
  return new TextEncoder().encode(JSON.stringify({ format: 1, ...manifest, logStart }));
}

/** Returns undefined if the bytes are not a valid manifest. */
function decodeManifest(bytes: Uint8Array): Manifest | undefined {
  try {
    return manifestSchema.parse(JSON.parse(new TextDecoder().decode(bytes)));
  } catch {
    return undefined;
  }
}
