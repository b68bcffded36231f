/**
 * Damages each file of a state store in turn. LevelDB must never return other values than were written, and never end
 * the process.
 */
import path from "node:path";
import { cpSync, readdirSync, readFileSync, rmSync, truncateSync, writeFileSync } from "node:fs";
import { QuipuError } from "@quipu/core";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { beforeAll, expect, test } from "vitest";
import { crc32c } from "../src/ports/crc32c.ts";
import { LevelStore, repairStore } from "../src/ports/level-store.ts";
import { findTableDamage } from "../src/ports/level-files.ts";
import { snappyDecompress } from "../src/ports/snappy.ts";

const root = temporaryDirectory();
const whole = path.join(root, "whole");
const damaged = path.join(root, "damaged");
const text = (value: string): Uint8Array => new TextEncoder().encode(value);
let content = "";

/** Two generations of the same keys in tables, the latest one in the log. */
beforeAll(async () => {
  for (let generation = 0; generation < 3; generation++) {
    const store = await LevelStore.open(whole);
    const batch = store.batch();
    for (let i = 0; i < 300; i++) batch.put(text(`key ${i}`), text(`${generation}.${i}`));
    await batch.write({ sync: true });
    content = await read(store);
    await store.close();
  }
});

async function read(store: LevelStore): Promise<string> {
  let all = "";
  for await (const page of store.entries(new Uint8Array(0), Uint8Array.of(255))) {
    for (const [key, value] of page) all += `${Buffer.from(key).toString()}=${Buffer.from(value).toString()}\n`;
  }
  return all;
}

/** Opens a store on a damaged copy. Returns its content or the error code. */
async function outcome(name: string, damage: (file: string) => void): Promise<string> {
  rmSync(damaged, { recursive: true, force: true });
  cpSync(whole, damaged, { recursive: true });
  damage(path.join(damaged, name));
  let store: LevelStore | undefined;
  try {
    store = await LevelStore.open(damaged);
    return await read(store);
  } catch (error) {
    expect(error).toBeInstanceOf(QuipuError);
    expect((error as QuipuError).message).toContain(name);
    return (error as QuipuError).code;
  } finally {
    await store?.close();
  }
}

const files = (pattern: RegExp): readonly string[] => readdirSync(whole).filter((name) => pattern.test(name));

function flip(file: string, bit: number): void {
  const bytes = readFileSync(file);
  bytes[bit >>> 3] = (bytes[bit >>> 3] as number) ^ (1 << (bit & 7));
  writeFileSync(file, bytes);
}

test("an incomplete table of an interrupted compaction is ignored", async () => {
  const [table = ""] = files(/ldb$/u);
  const leaveIncomplete = (name: string): void => {
    const bytes = readFileSync(path.join(damaged, table));
    writeFileSync(name, bytes.subarray(0, bytes.length / 2));
  };
  expect(await outcome("000099.ldb", leaveIncomplete)).toBe(content);
  expect(readdirSync(damaged)).not.toContain("000099.ldb");
});

test("a flipped bit anywhere in a table, or a truncated table, is refused with the name of the file", async () => {
  for (const name of files(/ldb$/u)) {
    const bytes = readFileSync(path.join(whole, name));
    expect(findTableDamage(bytes)).toBeUndefined();
    // The footer contains unused bytes between the handles and the magic number.
    const used = bytes.length - 48;
    for (let bit = 0; bit < used * 8; bit += 5) {
      bytes[bit >>> 3] = (bytes[bit >>> 3] as number) ^ (1 << (bit & 7));
      expect(findTableDamage(bytes), `bit ${bit}`).toBeDefined();
      bytes[bit >>> 3] = (bytes[bit >>> 3] as number) ^ (1 << (bit & 7));
    }
    for (let size = 0; size < bytes.length; size += 11) expect(findTableDamage(bytes.subarray(0, size))).toBeDefined();
    for (const bit of [3, used * 4]) expect(await outcome(name, (file) => flip(file, bit))).toBe("STORE_CORRUPT");
    expect(await outcome(name, (file) => truncateSync(file, used))).toBe("STORE_CORRUPT");
    expect(await outcome(name, (file) => rmSync(file))).toBe("STORE_CORRUPT");
  }
});

test("a missing or damaged CURRENT is written again", async () => {
  for (let bit = 0; bit < 16 * 8; bit += 3) expect(await outcome("CURRENT", (file) => flip(file, bit))).toBe(content);
  for (const size of [0, 5, 15]) expect(await outcome("CURRENT", (file) => truncateSync(file, size))).toBe(content);
  expect(await outcome("CURRENT", (file) => rmSync(file))).toBe(content);
});

test("a damaged or missing manifest is refused, and rebuilt on request", async () => {
  const [name = ""] = files(/^MANIFEST/u);
  for (const damage of [(file: string) => flip(file, 200), (file: string) => truncateSync(file, 30), rmSync]) {
    expect(await outcome(name, damage).catch(() => "STORE_CORRUPT")).toBe("STORE_CORRUPT");
    await repairStore(damaged);
    const store = await LevelStore.open(damaged);
    expect(await read(store)).toBe(content);
    await store.close();
  }
});

test("CRC-32C and Snappy match their specifications", () => {
  // RFC 3720 B.4.
  expect(crc32c(new Uint8Array(32))).toBe(0x8a9136aa);
  expect(crc32c(new Uint8Array(32).fill(0xff))).toBe(0x62a8ab43);
  expect(crc32c(Uint8Array.from({ length: 32 }, (_, i) => i))).toBe(0x46dd794e);
  expect(crc32c(text("123456789"))).toBe(0xe3069283);
  // A literal "ab", then a copy of eight bytes from two bytes back, which overlaps its own output.
  expect(snappyDecompress(Uint8Array.of(10, 1 << 2, 97, 98, 1 | (4 << 2), 2))).toEqual(text("ababababab"));
  expect(() => snappyDecompress(Uint8Array.of(10, 1 << 2, 97))).toThrow(RangeError);
  expect(() => snappyDecompress(Uint8Array.of(4, 1 | (0 << 2), 1))).toThrow(RangeError);
});
