/** Loads with many keys in a slot, which take whole runs of entries at once. */
import { lsn, SeededRandom } from "@quipu/core";
import { SlotSet } from "@quipu/routing";
import { type Command, CounterMachine, RecordBuilder } from "@quipu/state";
import { bytesOf } from "@quipu/state/testing";
import { expect, test, vi } from "vitest";
import { StateStore } from "../src/mod.ts";
import { add, apply, newDisk, remove, StoredShard } from "./stored-shard.ts";

/** Keys in the entry, keys outside it, and a few whose length needs two bytes. */
const keyOf = (at: number): string => `{a}${at}`.padEnd(at % 97 === 0 ? 130 : at % 30, "é");

function changeOf(random: SeededRandom, key: string): Command {
  const delta = [0, -7, 2 ** 31 - 2, 2 ** 40][random.below(4)] as number;
  return delta === 0 ? remove(key) : { type: "add", database: random.below(2), key: bytesOf(key), delta };
}

function pagesOf(machine: CounterMachine): readonly unknown[] {
  const pages: unknown[] = [];
  for (let cursor = 0; pages.length === 0 || cursor !== 0;) {
    const page = machine.read({ type: "scan", database: 0, cursor, count: 100, pattern: null });
    const next = page.type === "array" ? page.items[0] : undefined;
    cursor = next?.type === "integer" ? Number(next.value) : expect.unreachable();
    pages.push(page);
  }
  return pages;
}

test.each([300, 1_100, 9_000])("a slot with %i keys comes back from files that interleave", async (count) => {
  const [disk, random] = [newDisk(), new SeededRandom(count)];
  const shard = await StoredShard.load(new StateStore(disk));
  const adds = (length: number): Command[] => Array.from({ length }, (_, at) => add(keyOf(at)));
  await shard.write(adds(count));
  for (const [share, position] of [
    [4, 2 ** 14],
    [20, 2 ** 31],
    [100, 2 ** 45 - 1_000],
  ] as const) {
    shard.machine.apply(
      lsn(position),
      new RecordBuilder().finish({ node: 2, incarnation: share, number: 1, epoch: 0 }, 1),
    );
    await shard.write(Array.from({ length: count / share }, () => changeOf(random, keyOf(random.below(count + 50)))));
  }
  for (const isScannedFirst of [true, false]) {
    const { machine } = await StoredShard.load(disk.clone());
    if (!isScannedFirst) {
      const changes = [...Array.from({ length: count / 3 }, (_, at) => remove(keyOf(3 * at))), ...adds(count + 600)];
      expect(apply(machine, changes)).toEqual(apply(shard.machine, changes));
    }
    expect(machine.stateHash()).toBe(shard.machine.stateHash());
    expect(JSON.stringify(pagesOf(machine))).toBe(JSON.stringify(pagesOf(shard.machine)));
  }
});

test("the child of a split reuses the entries of keys that it gets again and again", () => {
  const [machine, loads] = [new CounterMachine(), vi.spyOn(CounterMachine.prototype, "loadEntry")];
  for (let round = 0; round < 20; round++) {
    apply(
      machine,
      Array.from({ length: 100 }, (_, at) => add(`key ${at}`)),
    );
    while (machine.prepareSplit(SlotSet.of([[8_192, 16_383]]), 1_000));
  }
  const [child, count] = [loads.mock.contexts[0] as CounterMachine, loads.mock.calls.length];
  loads.mockRestore();
  expect(count).toBeGreaterThan(500);
  expect(child.dirtyCount).toBeLessThan(100);
});
