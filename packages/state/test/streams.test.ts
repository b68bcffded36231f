/** Holds that grow, and are settled in parts. */
import { expect, test } from "vitest";
import { type Bench, bytes } from "./bench.ts";
import { windowsOf, withUsage } from "./support/book-bench.ts";
import { grant, growth, hold, partOf, release, revoke, settle, settleWith } from "./support/hold-commands.ts";
import { add, bound, finish, prepare, type ShardBench } from "./transactions/shard-bench.ts";

const available = (bench: Bench, key: string): unknown =>
  bench.read({ type: "available", database: 0, keys: [bytes(key)] })?.[0];

/** At time 1,000: a stream holds 10 of a limit of 100 for 5 s. */
function withStream(): ShardBench {
  const bench = withUsage();
  bench.run(hold("s", 5_000, { u: 10 }));
  return bench;
}

test("all amounts are totals, so repeated and late requests change nothing", () => {
  const first = withStream();
  for (const each of [partOf("s", { u: 8 }), growth("s", { u: 30 }), partOf("s", { u: 20 })]) first.run(each);
  for (const bench of [first.restored(), first]) {
    for (const each of [partOf("s", { u: 20 }), partOf("s", { u: 8 }), growth("s", { u: 25 })]) bench.run(each);
    expect([bench.get("u"), available(bench, "u")]).toEqual(["20", "70"]);
    expect(bench.run(hold("s", 5_000, { u: 10 }))).toEqual(["10"]);
    expect(bench.run(settleWith("s", { u: 19 }))).toBe("INVALID_ARGUMENT");
    expect(bench.run(settleWith("s", { u: 23 }))).toEqual(["SETTLED", "23"]);
    expect(available(bench, "u")).toBe("77");
  }
});

test("a settlement without totals books all that the hold has grown to", () => {
  const bench = withStream();
  for (const each of [partOf("s", { u: 8 }), growth("s", { u: 30 })]) bench.run(each);
  expect(bench.run(settle("s"))).toEqual(["SETTLED", "30"]);
});

test("a release returns only what is not booked", () => {
  const bench = withStream();
  for (const each of [partOf("s", { u: 8 }), release("s")]) bench.run(each);
  expect([bench.get("u"), available(bench, "u")]).toEqual(["8", "92"]);
});

test("after the expiry, only the last total counts, and only its increase", () => {
  const bench = withUsage();
  for (const each of [hold("s", 100, { u: 10 }), partOf("s", { u: 8 })]) bench.run(each);
  bench.tick(100);
  for (const each of [partOf("s", { u: 9 }), growth("s", { u: 20 })]) expect(bench.run(each)).toBe("HOLD_ENDED");
  expect(bench.run(settleWith("s", { u: 12 }))).toEqual(["LATE", "12"]);
});

test("what is held is booked although growth is refused, and the reply names the rest", () => {
  const bench = withStream();
  bench.run(add("u", 90));
  expect(bench.run(growth("s", { u: 20 }))).toBe("OUT_OF_BOUNDS");
  expect(bench.run(partOf("s", { u: 13 }))).toEqual(["OPEN", "100", ["u", "3", null]]);
});

test("each portion counts for the window that admitted it", () => {
  const first = withStream();
  first.run(partOf("s", { u: 4 }));
  first.tick(1_000);
  first.run(growth("s", { u: 30 }));
  first.tick(1_000);
  for (const bench of [first.restored(), first]) {
    bench.run(partOf("s", { u: 15 }));
    expect(windowsOf(bench, "u")).toEqual(["1000-2000 10 final", "2000-3000 5 closed s"]);
    bench.run(settleWith("s", { u: 32 }));
    expect(windowsOf(bench, "u")).toEqual(["1000-2000 10 final", "2000-3000 20 final", "3000-4000 2 open"]);
  }
});

test("a hold does not grow into a grant that is revoked or has not started", () => {
  const bench = withUsage();
  for (const each of [bound("c", 0, 999), grant("c", "g", 50, null), grant("c", "later", 50, null, 3_000)])
    bench.run(each);
  for (const each of [hold("s", 9_000, { c: -10 }), revoke("c", "g")]) bench.run(each);
  expect(bench.run(growth("s", { c: -11 }))).toBe("OUT_OF_BOUNDS");
  bench.tick(2_000);
  expect(bench.run(growth("s", { c: -61 }))).toBe("OUT_OF_BOUNDS");
  expect(bench.run(growth("s", { c: -60 }))).toEqual(["OPEN", "-60"]);
  expect(bench.run(settleWith("s", { c: -15 }))).toEqual(["SETTLED", "45"]);
});

test.each([true, false])("a part and a growth count only with their transaction; commit: %s", (commit) => {
  const first = withStream();
  first.step(prepare(1, [partOf("s", { u: 8 }), growth("s", { u: 30 })]));
  for (const bench of [first.restored(), first]) {
    bench.step(finish(1, commit));
    expect([bench.get("u"), available(bench, "u")]).toEqual(commit ? ["8", "70"] : ["0", "90"]);
  }
});
