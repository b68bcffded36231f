/** A store with the longest keys can be opened again. */
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { expect, test } from "vitest";
import { LevelStore } from "../src/ports/level-store.ts";

const directory = temporaryDirectory();

test("keys with a long common prefix make an index of 80 MB, which is no damage", async () => {
  const keyOf = (index: number): Uint8Array => new TextEncoder().encode(String(index).padStart(65_000, "0"));
  let store = await LevelStore.open(directory);
  const batch = store.batch();
  for (let index = 0; index < 1_250; index++) batch.put(keyOf(index), Uint8Array.of(7));
  await batch.write({ sync: true });
  // The first start turns the batch into a table, and the second one checks it.
  for (let start = 0; start < 2; start++) {
    await store.close();
    store = await LevelStore.open(directory);
  }
  expect((await store.get(keyOf(5)))?.[0]).toBe(7);
  await store.close();
});
