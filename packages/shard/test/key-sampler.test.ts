/** The key sampler finds the busiest counters from samples of records. */
import { lsn } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { type Command, CounterMachine, RecordBuilder } from "@quipu/state";
import { expect, test } from "vitest";
import { Sampler } from "../src/replica/samplers.ts";

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);

function recordOf(database: number, keys: readonly string[]): Uint8Array {
  const builder = new RecordBuilder();
  for (const key of keys.map(bytes)) builder.add(database, key, 0, key.length, 1);
  return builder.finish({ node: 1, incarnation: 1, number: 1 }, 1_000);
}

test("the busiest counters are found among many, with their shares, and forgotten when others are busier", () => {
  let nowMs = 0;
  const sampler = new Sampler({ monotonicMs: () => nowMs });
  const run = (hot: string, records: number): void => {
    for (let record = 0; record < records; record++) {
      nowMs += 60;
      const quiet = Array.from({ length: 20 }, (_, index) => `quiet ${hot} ${record * 20 + index}`);
      sampler.applied(0, recordOf(3, [...Array.from({ length: 30 }, () => hot), ...quiet]));
    }
  };
  run("first", 500);
  const [first, second] = sampler.busiestKeys(2);
  expect(first).toMatchObject({ database: 3, key: bytes("first") });
  expect(first?.share).toBeCloseTo(0.6, 1);
  expect(second?.share).toBeLessThan(0.01);
  // An hour later. Weights have begun anew several times.
  nowMs += 3_600_000;
  run("second", 100);
  expect(sampler.busiestKeys(1)).toMatchObject([{ key: bytes("second") }]);
  expect(sampler.busiestKeys(1)[0]?.share).toBeCloseTo(0.6, 1);
});

test("a sample takes only the first keys of a command with thousands", () => {
  const sampler = new Sampler({ monotonicMs: () => 0 });
  const builder = new RecordBuilder();
  builder.command({ type: "delete", database: 0, keys: Array.from({ length: 5_000 }, (_, at) => bytes(`${at}`)) });
  sampler.applied(0, builder.finish({ node: 1, incarnation: 1, number: 1 }, 1_000));
  expect(sampler.busiestKeys(1)[0]?.share).toBe(1 / 256);
});

test("names of holds and locks are no counters, and take nothing from their shares", () => {
  const sampler = new Sampler({ monotonicMs: () => 0 });
  const builder = new RecordBuilder();
  const at = { database: 0, key: bytes("cart") } as const;
  const terms = { owner: null, upTo: false, spread: null } as const;
  const amounts = [{ key: bytes("mug"), delta: -1 }];
  builder.command({ type: "hold", ...at, ...terms, lifetimeMs: 1_000, amounts });
  sampler.applied(0, builder.finish({ node: 1, incarnation: 1, number: 1 }, 1_000));
  expect(sampler.busiestKeys(9)).toEqual([{ database: 0, key: bytes("mug"), share: 1 }]);
});

test.each([1, 100])("the first change after a pause counts no more than the others, in bursts of %i × 4", (times) => {
  let nowMs = 0;
  const sampler = new Sampler({ monotonicMs: () => nowMs });
  const [quiet, busy] = [recordOf(0, ["quiet"]), recordOf(0, ["busy"])];
  for (let round = 0; round < 100; round++, nowMs += 200) {
    for (let at = 0; at < 4 * times; at++, nowMs += 0.1) sampler.applied(0, at < times ? quiet : busy);
  }
  expect(sampler.busiestKeys(2)).toMatchObject([
    { key: bytes("busy"), share: expect.closeTo(0.75, 1) },
    { key: bytes("quiet"), share: expect.closeTo(0.25, 1) },
  ]);
});

test("a minute after its last change, a counter is not busy", () => {
  let nowMs = 0;
  const sampler = new Sampler({ monotonicMs: () => nowMs });
  sampler.applied(0, recordOf(0, ["a"]));
  nowMs += 30_000;
  expect(sampler.busiestKeys(1)).toHaveLength(1);
  nowMs += 30_000;
  expect(sampler.busiestKeys(1)).toEqual([]);
});

test("refusals and reads are no changes, but a hold and a vote are", () => {
  const sampler = new Sampler({ monotonicMs: () => 0 });
  const machine = new CounterMachine();
  const on = (key: string) => ({ database: 0, key: bytes(key) });
  const hold = (id: string, key: string): Command => {
    const terms = { owner: null, upTo: false, spread: null, lifetimeMs: 1_000 };
    return { type: "hold", ...on(id), ...terms, amounts: [{ key: bytes(key), delta: 1 }] };
  };
  const operations = [{ type: "add", ...on("a"), delta: 1 } as const, { type: "describe", ...on("a") } as const];
  const commands: Command[] = [
    { type: "setKeyRule", ...on("full"), change: { maximum: 0 } },
    { type: "add", ...on("full"), delta: 1 },
    hold("refused", "full"),
    { type: "transaction", conditions: [], watches: [], atomicity: "all", operations },
    hold("taken", "b"),
    {
      ...{ type: "prepare", protocol: "two", participants: [0, keySlot(bytes("c"))], remembers: false, once: null },
      ...{ transaction: { primarySlot: 0, node: 1, incarnation: 1, number: 1 }, startedAtMs: 1_000, deadlineMs: 2_000 },
      work: {
        watches: [],
        conditions: [],
        operations: [{ type: "add", ...on("c"), delta: 1 }],
        indexes: [0],
        atomicity: "all",
      },
    },
  ];
  for (const [index, command] of commands.entries()) {
    const builder = new RecordBuilder();
    builder.command(command);
    const record = builder.finish({ node: 1, incarnation: 1, number: index + 1 }, 1_000);
    machine.apply(lsn(index + 1), record);
    if (index > 0) sampler.applied(0, record, machine);
  }
  expect(sampler.busiestKeys(9)).toEqual(["a", "b", "c"].map((key) => ({ ...on(key), share: 1 / 3 })));
});
