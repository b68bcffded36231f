/** The slot sampler finds the busiest slot of a shard from samples of its records. */
import { keySlot } from "@quipu/routing";
import { RecordBuilder } from "@quipu/state";
import { expect, test } from "vitest";
import { Sampler } from "../src/replica/samplers.ts";

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);

/** Additions to `quiet` keys, one each, and to `hot`. */
function recordOf(quiet: readonly string[], hot: number, epoch: number = 1): Uint8Array {
  const builder = new RecordBuilder();
  for (const name of [...quiet, ...Array.from({ length: hot }, () => "hot")]) {
    const key = bytes(name);
    builder.add(0, key, 0, key.length, 1);
  }
  builder.command({ type: "persist", database: 0, key: bytes("other") });
  return builder.finish({ node: 1, incarnation: 1, number: 1, epoch }, 1_000);
}

test("the busiest slot of each shard is found, with its share of the changes", () => {
  let nowMs = 0;
  const sampler = new Sampler({ monotonicMs: () => nowMs });
  for (let record = 0; record < 1_000; record++) {
    nowMs += 25;
    const quiet = Array.from({ length: 29 }, (_, index) => `quiet ${record * 29 + index}`);
    sampler.applied(record % 2, recordOf(quiet, record % 2 === 0 ? 70 : 0));
  }
  const [found, ...others] = sampler.busiestSlots;
  expect(others).toEqual([]);
  expect(found).toMatchObject({ shard: 0, slot: keySlot(bytes("hot")) });
  expect(found?.share).toBeCloseTo(0.7, 1);
});

test("a slot that has left the shard in a split is not its busiest any more", () => {
  let nowMs = 0;
  const sampler = new Sampler({ monotonicMs: () => (nowMs += 25) });
  for (let record = 0; record < 100; record++) sampler.applied(0, recordOf([], 9));
  expect(sampler.busiestSlots).toHaveLength(1);
  sampler.applied(0, recordOf(["quiet"], 0, 2));
  expect(sampler.busiestSlots).toEqual([]);
});

test("a counter that is hot no more is forgotten, also after years", () => {
  let nowMs = 0;
  const sampler = new Sampler({ monotonicMs: () => nowMs });
  const run = (hot: string): void => {
    const key = bytes(hot);
    for (let record = 0; record < 200; record++) {
      const builder = new RecordBuilder();
      builder.add(0, key, 0, key.length, 1);
      sampler.applied(0, builder.finish({ node: 1, incarnation: 1, number: 1 }, 1_000));
      nowMs += 1_000;
    }
  };
  run("first");
  run("second");
  expect(sampler.busiestSlots[0]).toMatchObject({ slot: keySlot(bytes("second")) });
  expect(sampler.busiestSlots[0]?.share).toBeGreaterThan(0.9);
  nowMs += 3e11;
  run("third");
  expect(sampler.busiestSlots[0]).toMatchObject({ slot: keySlot(bytes("third")), share: 1 });
});

test("what is no record is passed over", () => {
  const sampler = new Sampler({ monotonicMs: () => 100 });
  sampler.applied(0, bytes("no record at all, and long enough to be taken for one"));
  expect(sampler.busiestSlots).toEqual([]);
});

test("the first record after a pause counts no more than the others", () => {
  let nowMs = 0;
  const sampler = new Sampler({ monotonicMs: () => nowMs });
  for (let round = 0; round < 100; round++, nowMs += 200) {
    for (const record of [recordOf(["quiet"], 0), recordOf([], 7)]) sampler.applied(0, record);
  }
  expect(sampler.busiestSlots).toMatchObject([{ slot: keySlot(bytes("hot")), share: expect.closeTo(0.7, 1) }]);
});
