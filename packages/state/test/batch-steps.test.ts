/** No operation of a batch fails because the others have used its steps. */
import fc from "fast-check";
import { expect, test } from "vitest";
import type { Operation } from "../src/operations/operations.ts";
import { scriptOf } from "../src/testing/scripts.ts";
import { bytes, type Plain } from "./bench.ts";
import { runs } from "./support/harness.ts";
import { add, get, ShardBench } from "./transactions/shard-bench.ts";

const options = { requestStepsMax: 10_000 };
const counting = (key: string, loops: number): Operation => ({
  type: "runScript",
  ...scriptOf(`for i = 1, ${loops} do end return redis.call('INCR', KEYS[1])`, [key]),
});
const batchOf = (operations: readonly Operation[]) =>
  ({ type: "session", session: bytes("s"), expiresAtMs: 9_999, number: 1, lowestOpen: 1, operations }) as const;

const key = fc.constantFrom("a", "b", "c");
const operation = fc.oneof(
  fc.tuple(key, fc.constantFrom(3_000, 6_000, 50_000)).map(([name, loops]) => counting(name, loops)),
  key.map((name) => add(name, 10)),
  key.map(get),
);

test("a batch that is repeated until it is finished has the replies of single requests, also over restarts", () => {
  let unfinished = 0;
  fc.assert(
    fc.property(fc.array(operation, { minLength: 4, maxLength: 10 }), (operations) => {
      const alone = new ShardBench(options);
      const expected = operations.map((each) => alone.run(each));
      let bench = new ShardBench(options);
      let reply: Plain;
      for (let left = operations.length; (reply = bench.run(batchOf(operations))) === "INDOUBT"; unfinished++) {
        expect(--left).toBeGreaterThan(0);
        bench = bench.restored(options);
      }
      expect(reply?.[2]).toEqual(expected);
      expect(bench.run(batchOf(operations))).toEqual([reply?.[0], "1", expected]);
      for (const name of "abc") expect(bench.get(name)).toBe(alone.get(name));
    }),
    runs(150),
  );
  expect(unfinished).toBeGreaterThan(0);
});

test("a batch puts off only the slot that lacks steps, and versions elsewhere do not depend on that", () => {
  const versions = [1, 6_000].map((loops) => {
    const bench = new ShardBench(options);
    bench.run(batchOf([counting("a", loops), counting("a", loops), add("a", 10), add("b", 10)]));
    expect([bench.get("a"), bench.get("b")]).toEqual([loops === 1 ? "12" : "1", "10"]);
    return bench.machine.lastChangeOf({ database: 0, key: bytes("b") }).position;
  });
  expect(versions[1]).toEqual(versions[0]);
});

test("an unfinished batch does not go on with other operations", () => {
  const bench = new ShardBench(options);
  expect(bench.run(batchOf([counting("a", 6_000), counting("a", 6_000)]))).toBe("INDOUBT");
  expect(bench.run(batchOf([add("a", 1), counting("a", 6_000)]))).toBe("IDEMPOTENCY_MISMATCH");
});

test("at feature level 2, the operations of a batch share its steps", () => {
  const bench = Object.assign(new ShardBench(options), { level: 2 });
  expect(bench.run(batchOf([counting("a", 6_000), counting("a", 6_000)]))?.[2]?.[1]).toBe("TOO_MANY_STEPS");
});
