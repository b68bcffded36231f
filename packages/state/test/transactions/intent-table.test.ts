/** The table of intents is not stored. A replica that has loaded a checkpoint must have the same one as a live replica. */
import fc from "fast-check";
import { expect, test } from "vitest";
import type { Command } from "../../src/record/command.ts";
import { intentLines } from "../../src/testing/intent-table.ts";
import { runs } from "../support/harness.ts";
import { add, finish, get, prepare, remove, set, ShardBench } from "./shard-bench.ts";

const flush = { type: "flush", database: 0 } as const;
const size = { type: "databaseSize", database: 0 } as const;

test("a flush that waits keeps no entry of a key that is free", () => {
  const shard = new ShardBench();
  shard.step(prepare(1, [set("a", "1")]));
  shard.step(prepare(2, [set("b", "1")]));
  expect([flush, size, flush].map((each) => shard.run(each))).toEqual(["waits", "waits", "waits"]);
  shard.step(finish(1, true));
  expect(intentLines(shard.machine)).toEqual(intentLines(shard.restored().machine));
  shard.step(finish(2, true));
  expect(shard.takeResumed().map(([, reply]) => reply)).toEqual(["OK", "0", "OK"]);
});

test("a flush still waits for a key that an amendment has released and taken again", () => {
  const shard = new ShardBench();
  const step = prepare(1, [set("a", "1")], { protocol: "three" });
  shard.step(step);
  shard.run(flush);
  expect(shard.step({ ...step, type: "amend", atMs: shard.timeMs })).toMatchObject({ type: "prepared" });
  expect(shard.takeResumed()).toEqual([]);
});

const key = fc.constantFrom("a", "b", "c");
const operation = fc.oneof(
  key.map((name) => add(name, 1)),
  key.map((name) => set(name, "1")),
  key.map(get),
  fc.tuple(key, key).map((names) => remove(...names)),
);
const number = fc.integer({ min: 1, max: 5 });
const command: fc.Arbitrary<Command> = fc.oneof(
  { weight: 3, arbitrary: fc.tuple(number, operation).map(([each, work]) => prepare(each, [work])) },
  { weight: 2, arbitrary: fc.tuple(number, fc.boolean()).map(([each, commits]) => finish(each, commits)) },
  { weight: 2, arbitrary: operation },
  { weight: 2, arbitrary: fc.constantFrom<Command[]>(flush, flush, size) },
);

test("after any record, a loaded table is the live one, and leads to the same state", () => {
  const record = fc.record({ commands: fc.array(command, { maxLength: 3 }), afterMs: fc.constantFrom(1, 1, 1, 2_000) });
  fc.assert(
    fc.property(fc.array(record, { minLength: 5, maxLength: 12 }), (records) => {
      const live = new ShardBench();
      for (const { commands, afterMs } of records) {
        const loaded = live.restored();
        expect(intentLines(loaded.machine)).toEqual(intentLines(live.machine));
        for (const bench of [live, loaded]) {
          for (const each of commands) bench.builder.command(each);
          bench.tick(afterMs);
        }
        expect(loaded.machine.stateHash()).toBe(live.machine.stateHash());
      }
    }),
    runs(200),
  );
});
