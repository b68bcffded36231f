/**
 * Hash slots: the 16,384 parts of the key space.
 *
 * The mapping is exactly that of Redis Cluster (Redis Cluster specification, "Key distribution model" and "Hash tags"),
 * so that cluster-aware Redis clients compute the same slots, and `{hash tags}` keep related keys in one shard.
 */
import { type Brand, invariant } from "@quipu/core";

/** A hash slot, 0 to {@link slotCount} - 1. */
export type Slot = Brand<number, "Slot">;

/** 2^14, fixed by Redis Cluster: its clients use tables of this size. */
export const slotCount = 16_384;

/** The only constructor of {@link Slot}; checks the range. */
export function slot(value: number): Slot {
  invariant(Number.isInteger(value) && value >= 0 && value < slotCount, `not a hash slot: ${value}`);
  return value as Slot;
}

const openBrace = 0x7b;
const closeBrace = 0x7d;

// The offsets of the tables for a byte that is followed by one, two and three zero bytes.
const twoBytes = 256;
const threeBytes = 512;
const fourBytes = 768;

/**
 * The CRC of every single byte: polynomial x^16 + x^12 + x^5 + 1, most significant bit first. Three more tables have
 * the CRC of each byte followed by one, two and three zero bytes, so that four bytes can be looked up at once
 * (slicing-by-4: Kounavis and Berry, 2005).
 */
const crcOfByte: Uint16Array = /* @__PURE__ */ makeTables();

function makeTables(): Uint16Array {
  const tables = new Uint16Array(1024);
  for (let byte = 0; byte < 256; byte++) {
    let crc = byte << 8;
    for (let bit = 0; bit < 8; bit++) crc = (crc & 0x8000) === 0 ? crc << 1 : (crc << 1) ^ 0x1021;
    tables[byte] = crc;
  }
  for (let at = twoBytes; at < tables.length; at++) {
    const shorter = tables[at - 256] as number;
    tables[at] = (shorter << 8) ^ (tables[shorter >>> 8] as number);
  }
  return tables;
}

/**
 * CRC-16/XMODEM of `bytes[start, end)`: initial value 0, nothing reflected, nothing inverted.
 * The check value of "123456789" is 0x31C3.
 */
export function crc16(bytes: Uint8Array, start: number = 0, end: number = bytes.length): number {
  let crc = 0;
  for (let at = start; at < end; at++) {
    crc = ((crc << 8) & 0xffff) ^ (crcOfByte[(crc >>> 8) ^ (bytes[at] as number)] as number);
  }
  return crc;
}

/**
 * The slot of the key `bytes[start, end)`. Allocates nothing, so that a key can be routed directly from a buffer.
 *
 * If the key has a `{` and, after it, a `}`, and the text between the first `{` and the next `}` is not empty, only
 * that text is hashed. So `{a}b` and `{a}c` share a slot, and `{}` has no effect.
 */
export function keySlot(key: Uint8Array, start: number = 0, end: number = key.length): Slot {
  // Every command comes here, and most keys have no tag: one pass looks for it, and computes the CRC of the whole key.
  let crc = 0;
  let at = start;
  for (; at + 4 <= end; at += 4) {
    const first = key[at] as number;
    const second = key[at + 1] as number;
    const third = key[at + 2] as number;
    const fourth = key[at + 3] as number;
    if (first === openBrace || second === openBrace || third === openBrace || fourth === openBrace) {
      return taggedSlot(key, start, end);
    }
    crc =
      (crcOfByte[fourBytes + ((crc >>> 8) ^ first)] as number) ^
      (crcOfByte[threeBytes + ((crc & 0xff) ^ second)] as number) ^
      (crcOfByte[twoBytes + third] as number) ^
      (crcOfByte[fourth] as number);
  }
  for (; at < end; at++) {
    const byte = key[at] as number;
    if (byte === openBrace) return taggedSlot(key, start, end);
    crc = ((crc << 8) & 0xffff) ^ (crcOfByte[(crc >>> 8) ^ byte] as number);
  }
  return (crc % slotCount) as Slot;
}

function taggedSlot(key: Uint8Array, start: number, end: number): Slot {
  for (let open = start; open < end; open++) {
    if (key[open] !== openBrace) continue;
    for (let close = open + 1; close < end; close++) {
      if (key[close] !== closeBrace) continue;
      // An empty tag ends the search: later braces are ignored (`foo{}{bar}` is hashed as a whole).
      return ((close === open + 1 ? crc16(key, start, end) : crc16(key, open + 1, close)) % slotCount) as Slot;
    }
    break; // Never closed: the whole key is hashed.
  }
  return (crc16(key, start, end) % slotCount) as Slot;
}
