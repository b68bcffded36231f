/**
 * State snapshots in a blob store. If an external service stores the log, new nodes start from them, even if no other
 * node is running.
 *
 *     PREFIX POSITION-TOKEN/000000 …   chunks, all but the last of the same size
 *     PREFIX POSITION-TOKEN/manifest   written last; it publishes the snapshot
 *
 * A snapshot without a manifest is still being written by a node, or was left incomplete.
 */
import { type Clock, lsn, type Lsn, QuipuError, type Random, sleep } from "@quipu/core";
import type { BlobStore } from "@quipu/log";
import type { SnapshotIdentity } from "./stream.ts";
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
  readonly chunks: number;
  readonly isPublished: boolean;
}

/** Maximum size of a chunk, even if the service accepts more: a large request delays the appends of all nodes. */
const chunkBytesMax = 512 * 1024;
/** Number of snapshots to keep: the newest, and one that a node may still be fetching. */
const keptMax = 2;
/** An unpublished snapshot that has not grown for this long is abandoned. */
const abandonedMs = 60_000;

const manifestName = "manifest";
const namePattern = /^((\d{16})-[0-9a-f]{8})\/(?:manifest|\d{6})$/;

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

  constructor(options: SnapshotRepositoryOptions) {
    this.#options = options;
  }

  /** Lists all snapshots, oldest first. Rejects with the errors of the service, like all other methods. */
  async survey(): Promise<readonly StoredSnapshot[]> {
    const { blobs, prefix, clock } = this.#options;
    const found = new Map<string, StoredSnapshot>();
    for (const name of await blobs.list(prefix)) {
      const match = namePattern.exec(name.slice(prefix.length));
      const [, id, position] = match ?? [];
      if (id === undefined) continue;
      const isManifest = name.endsWith(manifestName);
      const before = found.get(id);
      found.set(id, {
        id,
        position: lsn(Number(position)),
        chunks: (before?.chunks ?? 0) + (isManifest ? 0 : 1),
        isPublished: isManifest || before?.isPublished === true,
      });
    }
    const all = [...found.values()].sort((left, right) => (left.id < right.id ? -1 : 1));
    this.newestSeen = all.findLast(({ isPublished }) => isPublished)?.position ?? this.newestSeen;
    const nowMs = clock.monotonicMs();
    const growing = all.filter(({ isPublished }) => !isPublished);
    this.#growing = new Map(
      growing.map(({ id, chunks }) => {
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

  /**
   * Publishes a snapshot. Returns false, and leaves nothing behind, if another node is already publishing one. If it
   * rejects, it has removed its chunks as far as possible; the rest is removed later as abandoned. But if the manifest may
   * have been stored, the snapshot stays: another node may have seen it, and trimmed the log.
   */
  async publish({ bytes, logStart }: OfferedSnapshot): Promise<boolean> {
    const { valueBytesMax, random } = this.#options;
    const { position, totalBytes, checksum } = bytes;
    const token = random.uint32().toString(16).padStart(8, "0");
    const id = `${String(position).padStart(16, "0")}-${token}`;
    const chunkBytes = Math.min(valueBytesMax, chunkBytesMax);
    let isManifestSent = false;
    try {
      for (let offset = 0; offset < totalBytes; offset += chunkBytes) {
        await this.#putGently(this.#chunkName(id, offset / chunkBytes), await bytes.read(offset, chunkBytes));
        // Two nodes may have started at the same moment. If both see each other, the one with the lower name continues.
        if (offset === 0 && (await this.#mustYield(id))) {
          await this.#remove(id, Math.ceil(totalBytes / chunkBytes));
          return false;
        }
      }
      const manifest = encodeManifest({ position, totalBytes, checksum, chunkBytes, logStart });
      isManifestSent = true;
      await this.#options.blobs.put(this.#nameOf(id, manifestName), manifest);
      return true;
    } catch (error) {
      const isRefused = error instanceof QuipuError && error.outcome === "definite";
      if (isManifestSent && !isRefused) throw error;
      await this.#remove(id, Math.ceil(totalBytes / chunkBytes)).catch(() => undefined);
      throw error;
    }
  }

  /** Removes old and abandoned snapshots. */
  async tidy(): Promise<void> {
    const all = await this.survey();
    const kept = all.filter(({ isPublished }) => isPublished).slice(-keptMax);
    for (const stored of all) {
      if (kept.includes(stored) || this.isGrowing(stored)) continue;
      await this.#remove(stored.id, undefined);
    }
  }

  /** Removes all snapshots. */
  async clear(): Promise<void> {
    for (const { id } of await this.survey()) await this.#remove(id, undefined);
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
    for (const [id, manifest] of this.#manifests) {
      const { position, totalBytes, checksum } = manifest;
      if (position === wanted.position && totalBytes === wanted.totalBytes && checksum === wanted.checksum) {
        return { id, manifest };
      }
    }
    return undefined;
  }

  /** Returns the chunk at `offset`; undefined if it was removed, or no chunk starts there. */
  async chunk(id: string, { chunkBytes }: Manifest, offset: number): Promise<Uint8Array | undefined> {
    if (offset % chunkBytes !== 0) return undefined;
    return await this.#options.blobs.get(this.#chunkName(id, offset / chunkBytes));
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

  async #mustYield(own: string): Promise<boolean> {
    const all = await this.survey();
    return all.some((stored) => stored.id < own && this.isGrowing(stored));
  }

  /** Writes a chunk, then pauses for the same time, so that other clients of the service are not blocked. */
  async #putGently(name: string, bytes: Uint8Array): Promise<void> {
    const { blobs, clock } = this.#options;
    const startMs = clock.monotonicMs();
    await blobs.put(name, bytes);
    const tookMs = clock.monotonicMs() - startMs;
    if (tookMs >= 1) await sleep(clock, tookMs);
  }

  /**
   * Removes the manifest first, so that an interrupted removal leaves no published snapshot. `chunks`: number of
   * chunks; undefined removes all that exist.
   */
  async #remove(id: string, chunks: number | undefined): Promise<void> {
    const { blobs } = this.#options;
    await blobs.remove(this.#nameOf(id, manifestName));
    const names =
      chunks === undefined
        ? await blobs.list(this.#nameOf(id, ""))
        : Array.from({ length: chunks }, (_, chunk) => this.#chunkName(id, chunk));
    for (const name of names) await blobs.remove(name);
  }

  #chunkName(id: string, chunk: number): string {
    return this.#nameOf(id, String(chunk).padStart(6, "0"));
  }

  #nameOf(id: string, name: string): string {
    return `${this.#options.prefix}${id}/${name}`;
  }
}

// The manifest of a published snapshot: JSON, so that operators can read it with the tools of the service.

interface Manifest extends SnapshotIdentity {
  /** Size of every chunk except the last. */
  readonly chunkBytes: number;
  /** The state of the log after the snapshot; opaque. */
  readonly logStart: Uint8Array;
}

const format = 1;

function encodeManifest({ position, totalBytes, checksum, chunkBytes, logStart }: Manifest): Uint8Array {
  const encoded = Buffer.from(logStart).toString("base64");
  const text = JSON.stringify({ format, position, totalBytes, checksum, chunkBytes, logStart: encoded });
  return new TextEncoder().encode(text);
}

/** Returns undefined if the bytes are not a valid manifest. */
function decodeManifest(bytes: Uint8Array): Manifest | undefined {
  let stored: unknown;
  try {
    stored = JSON.parse(new TextDecoder("utf8", { fatal: true }).decode(bytes));
  } catch {
    return undefined;
  }
  if (typeof stored !== "object" || stored === null) return undefined;
  const found = stored as Readonly<Record<string, unknown>>;
  if (found["format"] !== format || typeof found["logStart"] !== "string") return undefined;
  const [position, totalBytes, checksum, chunkBytes] = ["position", "totalBytes", "checksum", "chunkBytes"].map(
    (name) => found[name],
  );
  if (!isCount(position) || !isCount(totalBytes) || !isCount(checksum) || !isCount(chunkBytes)) return undefined;
  if (chunkBytes < 1 || totalBytes < 1) return undefined;
  const logStart = new Uint8Array(Buffer.from(found["logStart"], "base64"));
  return { position: lsn(position), totalBytes, checksum, chunkBytes, logStart };
}

function isCount(value: unknown): value is number {
  return typeof value === "number" && Number.isSafeInteger(value) && value >= 0;
}
