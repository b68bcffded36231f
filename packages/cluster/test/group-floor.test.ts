/** The number below which a node must not create groups again. */
import { type MetadataStore, memoryMetadataStore } from "@quipu/log";
import { expect, test } from "vitest";
import { GroupFloors } from "../src/metadata/group-numbers.ts";

test("simultaneous increases are all durable when they resolve, in any order", async () => {
  const inner = memoryMetadataStore();
  const stored: string[] = [];
  const file: MetadataStore = {
    get: (key) => inner.get(key),
    compareAndSet: async (...change) => {
      for (let turn = 0; turn < 10; turn++) await Promise.resolve();
      const isDone = await inner.compareAndSet(...change);
      if (isDone) stored.push(new TextDecoder().decode(change[2]));
      return isDone;
    },
  };
  const floor = new GroupFloors(file, "floor");
  await floor.load();
  const first = floor.raise(8);
  const lower = floor.raise(7).then(() => [...stored]);
  const higher = floor.raise(9).then(() => [...stored]);
  expect(await lower).toContain('{"0":8}');
  expect(await higher).toContain('{"0":9}');
  await first;
  expect(floor.of(0)).toBe(9);
});
