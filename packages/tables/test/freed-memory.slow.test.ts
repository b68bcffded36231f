/** A table frees the memory of the slots that have left it, and keeps all other keys. */
import { ByteWriter } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { expect, test } from "vitest";
import { HashSum } from "../src/common/hash.ts";
import { KeyStore } from "../src/counters/key-store.ts";
import { sampleSlots } from "../src/counters/slot-sample.ts";
import { chunkBits } from "../src/storage/columns.ts";
import { IdPool } from "../src/storage/id-pool.ts";
import { KeyArena } from "../src/storage/key-arena.ts";

const encoder = new TextEncoder();

/** A pool whose entries have one word. `chunks` has those that take memory. */
function pooled() {
  const [words, chunks] = [new Int32Array(2 ** 22), new Set<number>()];
  const pool = new IdPool({
    ensure: (id) => void chunks.add(id >>> chunkBits),
    release: (id) => void chunks.delete(id >>> chunkBits),
    word: (id) => words[id] as number,
    setWord: (id, _, value) => void (words[id] = value),
  });
  return { pool, chunks };
}

const slotOf = (number: number): number => Math.imul(number, 0x9e3779b1) >>> 18;

test("the chunks of a range of slots are freed with it, although its keys came among all others", () => {
  const { pool, chunks } = pooled();
  const ids = Int32Array.from({ length: 500 << chunkBits }, (_, number) => pool.take(slotOf(number)));
  expect(chunks.size).toBeLessThan(530);
  for (const [number, id] of ids.entries()) if (slotOf(number) >= 8_192) pool.giveBack(id);
  pool.releaseEmpty();
  expect(chunks.size).toBeLessThan(275);
});

test("keys of other slots use the ids that deletions have freed, and no id is given out twice", () => {
  const { pool, chunks } = pooled();
  const ids = Array.from({ length: 40 << chunkBits }, () => pool.take(5));
  for (const id of ids) if (id % 2 === 0) pool.giveBack(id);
  const later = Array.from({ length: 20 << chunkBits }, () => pool.take(16_000));
  expect(chunks.size).toBeLessThanOrEqual(45);
  expect(new Set([...later, ...ids.filter((id) => id % 2 === 1)]).size).toBe(ids.length);
});

test("a compaction moves the remaining keys of an arena together, while others come and go", () => {
  const arena = new KeyArena();
  const wordsOf = (id: number): Int32Array => new Int32Array(40).fill(id);
  const references = new Map(Array.from({ length: 160_000 }, (_, id) => [id, arena.store(wordsOf(id), 40)]));
  const remove = (id: number): void => {
    arena.release(references.get(id) as number, 40);
    references.delete(id);
  };
  for (let id = 0; id < 160_000; id++) if (id % 10 > 0) remove(id);
  const visit = (id: number): unknown =>
    references.has(id) && references.set(id, arena.moveDown(references.get(id) as number, 40));
  let next = 160_000;
  for (const steps = arena.compact(160_000, visit); steps.next().done !== true;) {
    remove(10 * (168_000 - next));
    references.set(next, arena.store(wordsOf(next++), 40));
  }
  expect(Math.max(...references.values())).toBeLessThan(17_600);
  expect([...references].filter(([id, reference]) => !arena.equals(reference, wordsOf(id), 40))).toEqual([]);
});

test("a table that has shrunk finds exactly its remaining keys, and grows again", () => {
  const counters = new KeyStore(1, new ByteWriter(), new HashSum(), { featureLevel: 2 });
  const keys = Array.from({ length: 60_000 }, (_, number) => encoder.encode(`${number}`.padEnd(number % 60, "k")));
  const stays = (key: Uint8Array): boolean => keySlot(key, 0, key.length) < 2_000;
  for (const key of keys) counters.ensure(0, key);
  for (const key of keys) if (!stays(key)) counters.drop(counters.find(0, key));
  Array.from(counters.shrink());
  expect(keys.filter((key) => counters.find(0, key) >= 0 !== stays(key))).toEqual([]);
  for (const key of keys) counters.ensure(0, key);
  expect(new Set(keys.map((key) => counters.find(0, key))).size).toBe(counters.size);
  expect(counters.size).toBe(keys.length);
});

test("the sampled slots show a hash tag that has half of the memory", () => {
  const counters = new KeyStore(1, new ByteWriter(), new HashSum(), { featureLevel: 2 });
  for (let number = 0; number < 10_000; number++)
    counters.ensure(
      0,
      encoder.encode(number % 4 === 0 ? `{a}${number}`.padEnd(158, "k") : `${number}`.padEnd(10, "k")),
    );
  const tagged = sampleSlots(counters, 64).filter((slot) => slot === keySlot(encoder.encode("a"), 0, 1));
  expect(Math.abs(tagged.length - 32)).toBeLessThanOrEqual(2);
});
