/**
 * A register of the node's metadata file: how many processes were started on this disk, and the highest age of each other
 * member's disk that this node was told.
 */
import type { MemberId } from "@quipu/consensus";
import { type Clock, QuipuError } from "@quipu/core";
import type { MetadataStore } from "@quipu/log";
import type { DiskWatermark, DiskHistory, DiskStart } from "./watermark.ts";

const key = "disk-ages";
/** Members whose disks are remembered. A cluster has a few; each lost disk leaves one behind. The first to be told go first. */
const membersMax = 256;
/** Starts that a disk remembers of itself. Others that were away for longer cannot tell whether it was set back. */
const recentMax = 256;
/** Another start is written at once; that a log has grown, so often at most: each write replaces the file. */
const framesEveryMs = 60_000;

export class WatermarkRegister {
  readonly #metadata: MetadataStore;
  readonly #clock: Pick<Clock, "monotonicMs">;
  #version = 0;
  #history: DiskHistory = { starts: 0, recent: [] };
  readonly #seen: Map<MemberId, DiskWatermark> = new Map();
  /** As they stand in the file. */
  #stored: ReadonlyMap<MemberId, DiskWatermark> = new Map();
  #storedMs: number;
  #writing: Promise<void> = Promise.resolve();
  /** Shared by all who want something written while another write is in progress. */
  #next: Promise<void> | undefined;

  constructor(metadata: MetadataStore, clock: Pick<Clock, "monotonicMs">) {
    this.#metadata = metadata;
    this.#clock = clock;
    this.#storedMs = clock.monotonicMs();
  }

  async load(): Promise<void> {
    const found = await this.#metadata.get(key);
    if (found === undefined) return;
    this.#version = found.version;
    const { starts, recent, seen } = decode(found.value);
    this.#history = { starts, recent };
    for (const [member, watermark] of seen) this.#seen.set(member, watermark);
    this.#stored = new Map(this.#seen);
  }

  get history(): DiskHistory {
    return this.#history;
  }

  /** Another process begins. Durable when it resolves; rejects with DISK_FULL where there is no room, and may be called again. */
  async begin(start: DiskStart): Promise<void> {
    const { starts, recent } = this.#history;
    if (recent.at(-1) !== start) this.#history = { starts: starts + 1, recent: [...recent, start].slice(-recentMax) };
    await this.#write();
  }

  /**
   * Resolves to what is known of that member's disk, when its starts are durable here. `watermark` takes the place of what was known only if that
   * has the tag `follows`: its node has seen that, and found nothing wrong. Rejects as `begin` does.
   */
  async told(member: MemberId, watermark: DiskWatermark, follows: number): Promise<DiskWatermark> {
    const known = this.#seen.get(member);
    const isSame = known?.starts === watermark.starts && known.tag === watermark.tag;
    if (known !== undefined && !isSame && known.tag !== follows) return known;
    const latest = isSame ? { ...watermark, frames: Math.max(known.frames, watermark.frames) } : watermark;
    this.#seen.set(member, latest);
    if (this.#seen.size > membersMax) for (const first of [...this.#seen.keys()].slice(0, 1)) this.#seen.delete(first);
    const stored = this.#stored.get(member);
    const isKnown = stored?.starts === latest.starts && stored.tag === latest.tag;
    const isLate = stored?.frames !== latest.frames && this.#clock.monotonicMs() - this.#storedMs >= framesEveryMs;
    if (!isKnown || isLate) await this.#write();
    return latest;
  }

  /** Writes what is not in the file yet. */
  async close(): Promise<void> {
    const isNew = [...this.#seen].some(([member, { frames }]) => this.#stored.get(member)?.frames !== frames);
    if (isNew) await this.#write();
  }

  #write(): Promise<void> {
    this.#next ??= this.#writing
      .catch(() => undefined)
      .then(() => {
        this.#next = undefined;
        this.#writing = this.#replace();
        return this.#writing;
      });
    return this.#next;
  }

  async #replace(): Promise<void> {
    const seen = new Map(this.#seen);
    const value = new TextEncoder().encode(JSON.stringify({ ...this.#history, seen: [...seen] }));
    if (!(await this.#metadata.compareAndSet(key, this.#version, value))) {
      throw new QuipuError("DATA_DIRECTORY_IN_USE", `another process changed the register ${key}`);
    }
    this.#version += 1;
    this.#stored = seen;
    this.#storedMs = this.#clock.monotonicMs();
  }
}

interface StoredWatermarks extends DiskHistory {
  readonly seen: readonly (readonly [MemberId, DiskWatermark])[];
}

function decode(value: Uint8Array): StoredWatermarks {
  let found: Partial<StoredWatermarks> | null = null;
  try {
    found = JSON.parse(new TextDecoder("utf8", { fatal: true }).decode(value)) as Partial<StoredWatermarks> | null;
  } catch (cause) {
    throw new QuipuError("STORE_CORRUPT", `the register ${key} does not decode`, { cause });
  }
  const { starts, recent, seen } = found ?? {};
  const areStarts = Number.isSafeInteger(starts) && Array.isArray(recent) && recent.every(isStart);
  const isWhole = areStarts && Array.isArray(seen) && seen.every(isSeen);
  if (!isWhole) throw new QuipuError("STORE_CORRUPT", `the register ${key} does not hold ages of disks`);
  return found as StoredWatermarks;
}

function isStart(start: Partial<DiskStart> | null): boolean {
  return [start?.tag, start?.frames].every((value) => Number.isSafeInteger(value));
}

function isSeen(entry: unknown): boolean {
  if (!Array.isArray(entry)) return false;
  const [member, watermark] = entry as [unknown, Partial<DiskWatermark> | null];
  return [member, watermark?.starts, watermark?.tag, watermark?.frames].every((value) => Number.isSafeInteger(value));
}
