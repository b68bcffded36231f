/**
 * Disk watermarks, and the register in a node's metadata file with the history of starts on this disk, and the highest
 * disk watermark that each other member has reported.
 */
import type { MemberId } from "@quipu/consensus";
import type { Clock } from "@quipu/core";
import type { MetadataStore } from "@quipu/log";
import { z } from "zod";
import { OwnRegister } from "../metadata/own-register.ts";

// Disk watermarks: counters that only grow on a disk, and so reveal when it was rolled back to an earlier state.

export interface DiskWatermark {
  /** The number of times that a process has started on the disk. */
  readonly starts: number;
  /**
   * The random tag of the last start. It is needed because a rolled-back disk counts through the same start numbers
   * again.
   */
  readonly tag: number;
  /** The number of durable frames in the write-ahead log. */
  readonly frames: number;
}

/** One start of a process, as its own disk remembers it. */
export interface DiskStart {
  readonly tag: number;
  /** The number of durable frames at this start. No earlier start can have reported more. */
  readonly frames: number;
}

/** A disk's record of its own starts. */
interface DiskHistory {
  readonly starts: number;
  /** The most recent starts, oldest first. */
  readonly recent: readonly DiskStart[];
}

/**
 * True if this disk was rolled back. `seen` is the watermark that a peer remembers of it. The counters alone cannot
 * show this, because the disk may have been started and written to many times since the rollback.
 */
export function isRolledBack({ starts, recent }: DiskHistory, framesNow: number, seen: DiskWatermark): boolean {
  if (seen.starts > starts) return true;
  const at = recent.length - 1 - (starts - seen.starts);
  const start = recent[at];
  // That start is too old to be in the history, so there is no way to tell.
  if (start === undefined) return false;
  return start.tag !== seen.tag || seen.frames > (recent[at + 1]?.frames ?? framesNow);
}

/**
 * The maximum number of members whose watermarks are kept; the oldest entries are dropped first. A cluster has few
 * members, but each lost disk leaves an entry behind.
 */
const membersMax = 256;
/** The number of its own starts that a disk remembers. A peer that missed more of them cannot detect a rollback. */
const recentMax = 256;
/**
 * The minimum interval between writes that only update frame counts, because each write replaces the file. A new start
 * is written immediately.
 */
const framesEveryMs = 60_000;

export class WatermarkRegister {
  readonly #register: OwnRegister<DiskHistory & { readonly seen: readonly (readonly [MemberId, DiskWatermark])[] }>;
  readonly #clock: Pick<Clock, "monotonicMs">;
  #history: DiskHistory = { starts: 0, recent: [] };
  readonly #seen: Map<MemberId, DiskWatermark> = new Map();
  /** The watermarks as they are in the file. */
  #stored: ReadonlyMap<MemberId, DiskWatermark> = new Map();
  #storedMs: number;
  #writing: Promise<void> = Promise.resolve();
  /** The next write. All callers that arrive while a write is in progress share it. */
  #next: Promise<void> | undefined;

  constructor(metadata: MetadataStore, clock: Pick<Clock, "monotonicMs">) {
    this.#register = new OwnRegister(metadata, "disk-watermarks", (value) => storedSchema.safeParse(value).success);
    this.#clock = clock;
    this.#storedMs = clock.monotonicMs();
  }

  async load(): Promise<void> {
    const found = await this.#register.load();
    if (found === undefined) return;
    const { starts, recent, seen } = found;
    this.#history = { starts, recent };
    for (const [member, watermark] of seen) this.#seen.set(member, watermark);
    this.#stored = new Map(this.#seen);
  }

  get history(): DiskHistory {
    return this.#history;
  }

  /** Records a start of this node durably. Rejects with DISK_FULL if there is no room, and may then be called again. */
  async begin(start: DiskStart): Promise<void> {
    const { starts, recent } = this.#history;
    if (recent.at(-1) !== start) this.#history = { starts: starts + 1, recent: [...recent, start].slice(-recentMax) };
    await this.#write();
  }

  /**
   * Records a member's watermark. Resolves to the watermark now known, once its start is durable here. A new start
   * replaces the known one only if that has the tag `follows`, which shows that the member has checked it against its
   * own history. Rejects like `begin`.
   */
  async record(member: MemberId, watermark: DiskWatermark, follows: number): Promise<DiskWatermark> {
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

  /** Writes the frame counts that are not in the file yet. */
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
    await this.#register.store({ ...this.#history, seen: [...seen] });
    this.#stored = seen;
    this.#storedMs = this.#clock.monotonicMs();
  }
}

const storedSchema = z.object({
  starts: z.int(),
  recent: z.array(z.object({ tag: z.int(), frames: z.int() })),
  seen: z.array(z.tuple([z.int(), z.object({ starts: z.int(), tag: z.int(), frames: z.int() })])),
});
