/**
 * The layout of retained entries (retained-table.ts), and how they are counted.
 *
 *     key     prefix | u16 slot | 8 bytes: a hash of slot and name | name
 *     value   varint end | varint size of the reply, for the limits of users | payload
 *
 * The hash spreads the keys of one slot, so that their first bytes are enough to find their block in a file.
 */
import { ByteReader, ByteWriter } from "@quipu/core";
import { ContentHash } from "../common/hash.ts";
import { ownerOf } from "../common/owners.ts";
import type { EntryCursor } from "../common/store-entry.ts";

/** The first byte of the keys of idempotency entries. */
export const idempotencyPrefix = 0x69; // i
/** The first byte of the keys of ended holds. */
export const closedHoldPrefix = 0x48; // H

/** The offset of the hash in a key. */
export const keyHashOffset = 3;
/** The offset of the name in a key. */
export const nameOffset = 11;

export function isRetainedPrefix(prefix: number): boolean {
  return prefix === idempotencyPrefix || prefix === closedHoldPrefix;
}

/** The key of a retained entry. One object is used for one key after another. */
export class RetainedKey {
  readonly writer: ByteWriter = new ByteWriter(512);
  readonly hash: ContentHash = new ContentHash();

  /** The key is in the first {@link RetainedKey.length} bytes. */
  get bytes(): Uint8Array {
    return this.writer.buffer;
  }

  get length(): number {
    return this.writer.length;
  }

  set(prefix: number, slot: number, name: Uint8Array, start: number, end: number): void {
    const { writer, hash } = this;
    hash.start(slot);
    hash.bytes(name, start, end);
    hash.finish();
    writer.reset();
    writer.u8(prefix);
    writer.u8(slot >>> 8);
    writer.u8(slot & 0xff);
    writer.u32(hash.low);
    writer.u32(hash.high);
    writer.raw(name, start, end);
  }
}

const reader = new ByteReader();

/** Returns the end of an entry in retention time: see {@link RetainedTable.nowMs}. */
export function endOf({ bytes, valueStart, end }: EntryCursor): number {
  reader.reset(bytes, valueStart, end);
  return reader.varint();
}

/** Entries that end at about the same time. */
export interface Period {
  /** The latest end, in retention time. */
  endMs: number;
  entries: number;
  replyBytes: number;
}

/** The names of the groups that are not users. No user has such a name. */
export const allIdempotencyKeys = " keys";
export const allClosedHolds = " holds";

/** A period is at most the time that its entries have left, divided by this. They are counted that much too long. */
const periodsPerLifetime = 256;

/** Counts the entries of a memtable or a file by their end, so that the numbers fall without a visit to any entry. */
export class RetainedCounts {
  /** The periods of each group, by their rounded end. A group is a kind of entries, or all entries of a user. */
  readonly groups: Map<string, Map<number, Period>> = new Map();
  /** The latest end of any entry. */
  lastEndMs = 0;
  // The last entry's period. The next entry nearly always has the same, and finding it takes longer than the rest.
  #fromMs = 0;
  #toMs = -1;
  #group = "";
  #period: Period | undefined;

  /** Counts an entry. `nowMs` is the retention time. */
  add(entry: EntryCursor, nowMs: number): void {
    const endMs = endOf(entry);
    const replyBytes = reader.varint();
    const group = entry.prefix === idempotencyPrefix ? allIdempotencyKeys : allClosedHolds;
    if (this.#period === undefined || endMs <= this.#fromMs || endMs > this.#toMs || group !== this.#group) {
      const lengthMs = 2 ** Math.floor(Math.log2(Math.max(1, (endMs - nowMs) / periodsPerLifetime)));
      this.#toMs = Math.ceil(endMs / lengthMs) * lengthMs;
      this.#fromMs = this.#toMs - lengthMs;
      this.#group = group;
      this.#period = this.#periodOf(group, this.#toMs);
    }
    this.#count(this.#period, endMs, 1, replyBytes);
    const owner =
      group === allClosedHolds
        ? ownerOf(entry.bytes, reader.position, entry.end)
        : ownerOf(entry.bytes, entry.keyStart + nameOffset, entry.keyEnd);
    if (owner !== undefined) this.#count(this.#periodOf(owner, this.#toMs), endMs, 1, replyBytes);
  }

  /** Adds a period that was read from a file. */
  addPeriod(group: string, { endMs, entries, replyBytes }: Period): void {
    this.#count(this.#periodOf(group, endMs), endMs, entries, replyBytes);
  }

  /** Returns the number or the reply bytes of the group's entries that end after `nowMs`. */
  sum(group: string, what: "entries" | "replyBytes", nowMs: number): number {
    let sum = 0;
    for (const period of this.groups.get(group)?.values() ?? []) if (period.endMs > nowMs) sum += period[what];
    return sum;
  }

  /** Returns the first end of a period after `nowMs`, or Infinity. */
  nextEndMs(nowMs: number): number {
    let nextMs = Infinity;
    for (const group of [allIdempotencyKeys, allClosedHolds]) {
      for (const { endMs } of this.groups.get(group)?.values() ?? [])
        if (endMs > nowMs) nextMs = Math.min(nextMs, endMs);
    }
    return nextMs;
  }

  #periodOf(group: string, roundedMs: number): Period {
    let periods = this.groups.get(group);
    if (periods === undefined) this.groups.set(group, (periods = new Map<number, Period>()));
    let period = periods.get(roundedMs);
    if (period === undefined) periods.set(roundedMs, (period = { endMs: 0, entries: 0, replyBytes: 0 }));
    return period;
  }

  #count(period: Period, endMs: number, entries: number, replyBytes: number): void {
    if (endMs > period.endMs) period.endMs = endMs;
    if (endMs > this.lastEndMs) this.lastEndMs = endMs;
    period.entries += entries;
    period.replyBytes += replyBytes;
  }
}
