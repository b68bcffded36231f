/** Selects the live records of groups from frames that are scanned in order, and skips overwritten ones. */
import { invariant } from "@quipu/core";
import { type Entry, entryKind, forEachEntry, paddedBytes, readFrameHeader } from "./format.ts";
import type { LogFailpoint } from "./failpoint.ts";
import type { Segment } from "./segment.ts";
import { startPosition } from "./segment-index.ts";

/** Consecutive live records of one group in one frame, beginning at `first`. */
interface Stretch {
  first: number;
  readonly records: Uint8Array[];
}

/** Collects records of the given groups, each from a given index on. */
export class RecordCollector {
  /** The next index of each group. */
  readonly #next: Map<number, number>;
  readonly #stretches: Map<number, Stretch> = new Map();
  readonly #onRecords: (group: number, first: number, records: readonly Uint8Array[]) => void;
  readonly #failpoint: LogFailpoint | undefined;

  /** `onRecords` gets the records of one group in one frame, in index order; the bytes are views of the frame. */
  constructor(
    from: ReadonlyMap<number, number>,
    onRecords: (group: number, first: number, records: readonly Uint8Array[]) => void,
    failpoint?: LogFailpoint,
  ) {
    this.#next = new Map(from);
    this.#onRecords = onRecords;
    this.#failpoint = failpoint;
  }

  /** The next index of `group`. */
  next(group: number): number | undefined {
    return this.#next.get(group);
  }

  /** Processes the opened frames in `chunk`, which begins at `position` of `segment`. */
  scan(segment: Segment, chunk: Uint8Array, position: number): void {
    const view = new DataView(chunk.buffer, chunk.byteOffset, chunk.length);
    for (let at = 0; at < chunk.length;) {
      const header = readFrameHeader(chunk, view, at);
      invariant(header !== undefined, `the opened frame at ${at} has disappeared`);
      const frameAt = position + at;
      const whole = forEachEntry(chunk, view, at, header.lengthBytes, true, (entry) => {
        if (entry.kind === entryKind.record && this.#next.has(entry.group)) this.#take(segment, frameAt, entry);
      });
      invariant(whole, "an entry has a wrong checksum inside a valid frame");
      this.#deliver();
      at += paddedBytes(header.lengthBytes);
    }
  }

  #take(segment: Segment, frameAt: number, { group, index, payload }: Entry): void {
    const run = segment.index.runWith(group, index);
    const stretch = this.#stretches.get(group);
    if (this.#failpoint === "overwritten-record-read") {
      if ((this.#next.get(group) ?? 0) + (stretch?.records.length ?? 0) !== index) return;
    } else if (run === undefined || frameAt < startPosition(run)) return;
    if (stretch === undefined) {
      this.#stretches.set(group, { first: index, records: [payload] });
      return;
    }
    const { first, records } = stretch;
    // If the index was written before in this same frame, the older record and all after it are overwritten. If the
    // index jumps ahead, the log was restarted, and all earlier records are obsolete.
    const wentOn = index <= first + records.length;
    records.length = wentOn ? Math.max(0, index - first) : 0;
    stretch.first = wentOn ? Math.min(first, index) : index;
    records.push(payload);
  }

  /** At the end of a frame all collected records are live, but may begin below the requested index. */
  #deliver(): void {
    for (const [group, { first, records }] of this.#stretches) {
      const next = this.#next.get(group) ?? 0;
      if (first + records.length <= next) continue;
      invariant(first <= next, `group ${group}: record ${first} where ${next} is next`);
      this.#next.set(group, first + records.length);
      this.#onRecords(group, next, records.slice(next - first));
    }
    this.#stretches.clear();
  }
}
