/** Collects entries in one reused buffer and turns them into a frame that needs a single write. */
import { crc32 } from "node:zlib";
import { invariant } from "@quipu/core";
import {
  entryHeaderBytes,
  entryKind,
  frameHeaderBytes,
  maskBody,
  paddedBytes,
  paddingByte,
  sectorBytes,
  writeFrameHeader,
} from "./format.ts";
import type { GroupState } from "./log-tables.ts";

const initialCapacityBytes = 64 * 1024;
const wordsPerSector = sectorBytes / 4;

export class FrameBuilder {
  #bytes!: Uint8Array;
  #view!: DataView;
  #words!: Int32Array;
  /** Bytes used, including the space for the header. */
  #length = frameHeaderBytes;

  constructor() {
    this.#use(new Uint8Array(initialCapacityBytes));
  }

  get empty(): boolean {
    return this.#length === frameHeaderBytes;
  }

  /** Size on disk of the current frame. */
  get sizeBytes(): number {
    return paddedBytes(this.#length);
  }

  /** Size on disk of the frame with `entries` more entries of `payloadBytes` in total. */
  sizeBytesWith(entries: number, payloadBytes: number): number {
    return paddedBytes(this.#length + entries * entryHeaderBytes + payloadBytes);
  }

  add(kind: number, group: number, index: number, payload: Uint8Array): void {
    const at = this.#length;
    const end = at + entryHeaderBytes + payload.length;
    if (end > this.#bytes.length) this.#grow(end);
    const view = this.#view;
    view.setUint32(at, payload.length, true);
    view.setUint32(at + 4, kind | (Math.floor(group / 0x1_0000_0000) << 8), true);
    view.setUint32(at + 8, group >>> 0, true);
    view.setUint32(at + 12, index >>> 0, true);
    view.setUint32(at + 16, Math.floor(index / 0x1_0000_0000), true);
    // Checksum the caller's bytes before the copy, so that it also covers the copying.
    view.setUint32(at + 20, crc32(payload), true);
    this.#bytes.set(payload, at + entryHeaderBytes);
    this.#length = end;
  }

  /** Completes the frame. The returned bytes are valid until the next `reset`. */
  close(
    kind: number,
    number: number,
    previousChecksum: number,
    segment: { readonly salt: number; readonly sizeBytes: number },
  ): { readonly bytes: Uint8Array; readonly checksum: number } {
    const end = this.sizeBytes;
    this.#bytes.fill(paddingByte, this.#length, end);
    const mask = this.#maskNeeded(end);
    if (mask !== 0) maskBody(this.#view, frameHeaderBytes, end, mask);
    const checksum = writeFrameHeader(this.#bytes, this.#view, 0, {
      kind,
      lengthBytes: this.#length,
      number,
      previousChecksum,
      salt: segment.salt,
      segmentBytes: segment.sizeBytes,
      mask,
      bodyChecksum: crc32(this.#bytes.subarray(frameHeaderBytes, end)),
    });
    return { bytes: this.#bytes.subarray(0, end), checksum };
  }

  reset(): void {
    this.#length = frameHeaderBytes;
  }

  /**
   * Returns 0 if every sector has a non-zero word, which one check per sector nearly always shows. Otherwise returns a
   * word that no sector consists of alone. XORed over the body it leaves no sector all zero, because a sector becomes
   * zero only if every word equals the mask. There are 2^32 - 1 candidates and fewer sectors, so one always exists. The
   * first sector holds the magic number.
   */
  #maskNeeded(end: number): number {
    const words = this.#words;
    const endWord = end / 4;
    for (let from = wordsPerSector; from < endWord; from += wordsPerSector) {
      if (words[from] === 0 && uniform(words, from)) return this.#mask(endWord);
    }
    return 0;
  }

  #mask(endWord: number): number {
    const taken = new Set<number>();
    for (let from = wordsPerSector; from < endWord; from += wordsPerSector) {
      // Read as on disk (little-endian), because the mask is applied to little-endian words.
      if (uniform(this.#words, from)) taken.add(this.#view.getUint32(from * 4, true));
    }
    let mask = 1;
    while (taken.has(mask)) mask++;
    return mask;
  }

  #grow(needed: number): void {
    const bytes = new Uint8Array(Math.max(paddedBytes(needed), this.#bytes.length * 2));
    bytes.set(this.#bytes.subarray(0, this.#length));
    this.#use(bytes);
  }

  #use(bytes: Uint8Array): void {
    invariant(bytes.length % sectorBytes === 0, `buffer of ${bytes.length} bytes`);
    this.#bytes = bytes;
    this.#view = new DataView(bytes.buffer);
    this.#words = new Int32Array(bytes.buffer);
  }
}

/** True if the sector at word `from` consists of one repeated word. */
function uniform(words: Int32Array, from: number): boolean {
  const first = words[from];
  for (let i = from + 1; i < from + wordsPerSector; i++) if (words[i] !== first) return false;
  return true;
}

const noPayload = new Uint8Array(0);

/**
 * The first frame of a segment: everything that a start must know about the groups once earlier segments are removed.
 */
export function addGroups(head: FrameBuilder, groups: ReadonlyMap<number, GroupState>): void {
  for (const [group, { firstIndex, nextIndex, hardState }] of groups) {
    head.add(entryKind.firstIndex, group, firstIndex, noPayload);
    head.add(entryKind.nextIndex, group, nextIndex, noPayload);
    if (hardState !== undefined) head.add(entryKind.hardState, group, 0, hardState);
  }
}
