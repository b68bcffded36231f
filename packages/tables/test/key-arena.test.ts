/** Tests the slabs that store short keys and outcomes. */
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { expect, test } from "vitest";
import { KeyArena } from "../src/storage/key-arena.ts";

setFlagsFromString("--expose-gc");
const collectGarbage = runInNewContext("gc") as () => void;

function heldBytes(): number {
  collectGarbage();
  return process.memoryUsage().arrayBuffers;
}

test("sizes that come into use one after another do not each hold the memory of the most there ever was", async () => {
  const arena = new KeyArena();
  const words = new Int32Array(128).fill(7);
  const before = heldBytes();
  for (let size = 20; size < 32; size++) {
    const references = Array.from({ length: 10_000 }, () => arena.store(words, size));
    for (const reference of references) arena.release(reference, size);
  }
  // The keys of one size take a megabyte. V8 frees the memory of arrays a little after it collects them.
  await expect.poll(() => heldBytes() - before, { timeout: 4_000 }).toBeLessThan(2 ** 20);
  // This also keeps the arena itself from being collected earlier.
  expect(arena.store(words, 20)).toBe(0);
});
