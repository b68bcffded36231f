/** Commands on holds share their counters with other transactions, as additions do. */
import { keySlot, SlotSet, slotCount } from "@quipu/routing";
import { expect, test } from "vitest";
import { featureLevelOf } from "../../src/record/record.ts";
import { bytes, type Plain, plain } from "../bench.ts";
import { hold, settle, windowRule } from "../support/hold-commands.ts";
import { inEscrow, opening, releasing, settling, tagged } from "./escrow-bench.ts";
import { add, bound, decide, finish, prepare, ShardBench, workOf } from "./shard-bench.ts";

/** Returns a shard on which `a` can count to 10. */
function withQuota(): ShardBench {
  const shard = new ShardBench();
  shard.run(add(tagged("a"), 0));
  shard.run(bound(tagged("a"), 0, 10));
  return shard;
}

function commit(shard: ShardBench, number: number): Plain {
  const answer = shard.step(finish(number, true));
  return answer !== "waits" && "outcomes" in answer ? answer.outcomes.map(({ outcome }) => plain(outcome)) : null;
}

const prepared = { type: "prepared" };

test("holds, growths, settlements, releases and additions on one counter do not wait for each other", () => {
  let shard = withQuota();
  for (const id of ["x", "y", "z"]) shard.run(opening(id, { a: 1 }));
  const all = [opening("new", { a: 2 }), settling("x", { a: 2 }), settling("y", { a: 2 }, "grow"), releasing("z")];
  for (const [at, each] of all.entries()) expect(shard.step(inEscrow(at + 1, each))).toMatchObject(prepared);
  expect(shard.run(add(tagged("a"), 1))).toBe("1");
  const work = workOf([opening("primary", { a: 2 })], { isInEscrow: true });
  expect(shard.step(decide(9, [], { work }))).toMatchObject({ type: "committed" });
  shard = shard.restored();
  expect([4, 2, 3, 1].map((each) => commit(shard, each))).toEqual([
    ["1"],
    [["SETTLED", "3"]],
    [["OPEN", "2"]],
    [["2"]],
  ]);
  expect(shard.read({ type: "available", database: 0, keys: [bytes(tagged("a"))] })).toEqual(["3"]);
  expect([shard.run(add(tagged("a"), 2)), shard.run(add(tagged("a"), 1))]).toEqual(["OUT_OF_BOUNDS", "4"]);
});

test.each([
  [true, "OUT_OF_BOUNDS"],
  [false, ["6"]],
])("a hold that does not fit waits for the outcome of a prepared one: commit %s", (commits, reply) => {
  const shard = withQuota();
  shard.step(inEscrow(1, opening("x", { a: 6 })));
  expect(shard.run(opening("y", { a: 6 }))).toBe("waits");
  shard.step(finish(1, commits));
  expect(shard.takeResumed().map(([, outcome]) => outcome)).toEqual([reply]);
});

test.each([undefined, "part", "grow"] as const)("what exceeds the hold is reserved: step %s", (step) => {
  const shard = withQuota();
  shard.run(opening("x", { a: 1 }));
  shard.step(inEscrow(1, settling("x", { a: 8 }, step)));
  expect([shard.run(add(tagged("a"), 2)), shard.run(add(tagged("a"), 1))]).toEqual(["2", "waits"]);
  commit(shard, 1);
  expect(shard.takeResumed().map(([, outcome]) => outcome)).toEqual([["OUT_OF_BOUNDS"]]);
});

test("at feature level 2, a hold is refused without waiting, and no work is in escrow", () => {
  const shard = new ShardBench();
  shard.level = 2;
  shard.run(bound(tagged("a"), 0, 10));
  shard.step(prepare(1, [add(tagged("a"), 6)]));
  expect(shard.run(opening("y", { a: 6 }))).toBe("OUT_OF_BOUNDS");
  expect(featureLevelOf(inEscrow(1, releasing("y")))).toBe(3);
});

test("a command that fails is refused at once, and one that needs a busy counter for itself says so", () => {
  const shard = withQuota();
  shard.run(opening("old", { a: 1 }));
  shard.step(inEscrow(1, opening("x", { a: 1 })));
  const refused = shard.step(inEscrow(2, opening("y", { a: 1 }), releasing("none")));
  expect(refused).toMatchObject({ type: "refused", index: 1, code: "NO_HOLD" });
  expect(shard.step(inEscrow(3, opening("old", { a: 1 })))).toMatchObject({ type: "refused", code: "ABORTED" });
  commit(shard, 1);
  expect(shard.step(inEscrow(4, opening("old", { a: 1 })))).toMatchObject(prepared);
  expect(shard.run(add(tagged("a"), 1))).toBe("waits");
});

test("an overdraft waits for nobody", () => {
  const shard = new ShardBench();
  shard.run(windowRule("w", 60_000, { maximum: 10, overdraft: true }));
  for (const id of ["x", "y"]) shard.run(opening(id, { w: 5 }));
  expect(shard.step(inEscrow(1, settling("x", { w: 20 })))).toMatchObject(prepared);
  expect(shard.step(inEscrow(2, settling("y", { w: 30 })))).toMatchObject(prepared);
  expect([commit(shard, 2), commit(shard, 1)]).toEqual([[["SETTLED", "30"]], [["SETTLED", "50"]]]);
});

test("a hold and its window stay until a prepared settlement is finished", () => {
  const shard = new ShardBench();
  shard.run(windowRule("w", 100, { maximum: 10 }));
  shard.run(opening("x", { w: 5 }, { lifetimeMs: 50 }));
  shard.step(inEscrow(1, settling("x", { w: 7 })));
  shard.tick(500);
  expect([commit(shard, 1), shard.get(tagged("w"))]).toEqual([[["SETTLED", "7"]], null]);
});

test("no split cuts a hold that is in escrow", () => {
  const shard = new ShardBench();
  shard.run(hold("job", 60_000, { a: 1, b: 1 }));
  shard.step(inEscrow(1, add("b", 5), settle("job", ["a", "b"]), add("a", 7)));
  const slot = keySlot(bytes("a"));
  const leaving = SlotSet.of([[slot, slot]]);
  const staying = SlotSet.of([[0, slotCount - 1]]).without(leaving);
  expect(shard.run({ type: "split", child: 1, epoch: 2, base: 2 ** 30, leaving, staying })).toBe("ABORTED");
  expect(commit(shard, 1)).toEqual(["5", ["SETTLED", "1", "6"], "8"]);
});
