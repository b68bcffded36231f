/** Credit that expires, and holds that outlive their windows. */
import { namedResult } from "@quipu/core";
import { describe, expect, test } from "vitest";
import type { Operation } from "../src/operations/operations.ts";
import { type Bench, bytes, type Plain } from "./bench.ts";
import { grant, hold, release, revoke, settle, settleWith, windowRule } from "./support/hold-commands.ts";
import { add, bound, finish, get, prepare, remove, set, ShardBench } from "./transactions/shard-bench.ts";

const dayMs = 86_400_000;
const together = { type: "transaction", watches: [], conditions: [], atomicity: "all" } as const;

/** Returns what is left or held of each grant of `c`, by id. */
function left(bench: Bench): Record<string, Plain> {
  const grants = bench.read({ type: "info", database: 0, key: bytes("c") })?.at(-1) as string[][];
  return Object.fromEntries(grants.map(([id, , rest, , , , held]) => [id as string, `${Number(rest) + Number(held)}`]));
}

/** At time 1,000: 100 that end at 2,000, and 100 that never end. */
function withCredit(): ShardBench {
  const bench = new ShardBench();
  for (const each of [bound("c", 0, 1_000), add("c", 100), grant("c", "g", 100, 2_000)]) bench.run(each);
  return bench;
}

test("the grant that ends first is spent first, and a refund never ends", () => {
  const bench = withCredit();
  expect(bench.run(grant("c", "soon", 10, 1_500))).toEqual(["1", "210"]);
  bench.run(add("c", -4));
  expect(left(bench)).toEqual({ soon: "6", g: "100" });
  for (const each of [set("c", "190"), add("c", 5)]) bench.run(each);
  expect(left(bench)).toEqual({ g: "90" });
  expect(bench.run(set("c", "1.5"))).toBe("NOT_AN_INTEGER");
  bench.tick(1_000);
  expect([bench.get("c"), left(bench)]).toEqual(["105", {}]);
});

test("neither half of a RENAME over shards accepts a counter with grants", () => {
  const [bench, name] = [withCredit(), { database: 0, key: bytes("c") }];
  expect(bench.run({ type: "rename", ...name, target: name.key, ifAbsent: false })).toBe("WRONG_TYPE");
  expect(bench.run({ type: "putEntry", ...name, value: 500, expiresAtMs: 9_000 })).toBe("WRONG_TYPE");
  expect([bench.get("c"), left(bench)]).toEqual(["200", { g: "100" }]);
});

test("a grant first pays off a negative value", () => {
  const bench = new ShardBench();
  for (const each of [add("c", -30), grant("c", "g", 100, 2_000)]) bench.run(each);
  bench.tick(1_000);
  expect(bench.get("c")).toBe("0");
});

test("an id grants once until 180 days after its end, also after DEL and a restart", () => {
  const first = withCredit();
  first.run(remove("c"));
  const bench = first.restored();
  bench.tick(180 * dayMs - 1);
  expect(bench.run(grant("c", "g", 100, 2_000))).toEqual(["0", "0"]);
  expect(bench.run(grant("c", "g", 99, null))).toBe("IDEMPOTENCY_MISMATCH");
  expect(bench.run(grant("d", "g", 99, null))).toEqual(["1", "99"]);
  bench.tick(dayMs);
  expect(bench.run(grant("c", "g", 99, null))).toEqual(["1", "99"]);
});

test("a flush forgets the ids, also those of its own transaction", () => {
  const bench = withCredit();
  bench.run({ ...together, atomicity: "each", operations: [grant("c", "h", 1, null), { type: "flush", database: 0 }] });
  for (const id of ["g", "h", "g"]) bench.run(grant("c", id, 2, null));
  expect(bench.get("c")).toBe("4");
});

test("a refused grant changes nothing, and does not use up its id", () => {
  const bench = new ShardBench();
  bench.run(windowRule("q", 1_000, {}));
  for (let number = 0; number < 200; number++) bench.run(grant("c", `g${number}`, 1, 2_000));
  for (const each of [
    grant("c", "x", 1, 2_000),
    grant("d", "x", 0, null),
    grant("d", "x", 1, 1_000),
    grant("q", "x", 1, 2_000),
  ])
    expect(bench.run(each)).toBe("INVALID_ARGUMENT");
  expect(bench.run(add("c", -1))).toBe("199");
  expect(bench.run(grant("c", "x", 1, 2_000))).toEqual(["1", "200"]);
});

test("what is held survives the end, but only for the holds from before it", () => {
  const first = withCredit();
  first.run(hold("old", 9_000, { c: -60 }));
  first.tick(1_000);
  first.run(hold("new", 9_000, { c: -50 }));
  for (const bench of [first.restored(), first]) {
    expect([bench.get("c"), bench.run(add("c", -51))]).toEqual(["160", "OUT_OF_BOUNDS"]);
    expect(bench.run(settleWith("old", { c: -20 }))).toEqual(["SETTLED", "100"]);
    expect(bench.run(settle("new"))).toEqual(["SETTLED", "50"]);
  }
});

test("grants that wait for their turn to end can be neither seen nor spent", () => {
  const bench = new ShardBench({ expiriesPerRecordMax: 1 });
  const keys = Array.from({ length: 50 }, (_, number) => `c${number}`);
  for (const key of keys) for (const each of [bound(key, 0, 9), grant(key, "g", 5, 2_000)]) bench.run(each);
  bench.tick(1_000);
  expect(new Set(keys.map((key) => bench.get(key)))).toEqual(new Set(["0"]));
  expect(new Set(keys.map((key) => bench.run(add(key, -1))))).toEqual(new Set(["OUT_OF_BOUNDS"]));
});

test("a grant that starts later cannot be spent before, and must start before its end", () => {
  const first = withCredit();
  expect(first.run(grant("c", "bad", 50, 3_000, 3_000))).toBe("INVALID_ARGUMENT");
  expect(first.run(grant("c", "next", 50, 3_000, 2_000))).toEqual(["1", "200"]);
  expect(first.run(add("c", -201))).toBe("OUT_OF_BOUNDS");
  for (const bench of [first.restored(), first]) {
    bench.tick(1_000);
    expect(bench.run(add("c", -10))).toBe("140");
    bench.tick(1_000);
    expect(bench.get("c")).toBe("100");
  }
});

describe("a revocation", () => {
  const revoked = (bench: Bench, id: string, isChargeback: boolean = false): object =>
    namedResult("revoke", bench.run(revoke("c", id, isChargeback)) as Plain[]);

  test("takes what is left of its own grant, once", () => {
    const bench = withCredit();
    for (const each of [grant("c", "paid", 50, null), add("c", -110)]) bench.run(each);
    const parts = { value: "100", amount: "50", revoked: "40", spent: "10", charged: "0" };
    expect(revoked(bench, "paid")).toMatchObject({ isNew: "1", ...parts });
    expect(revoked(bench.restored(), "paid")).toMatchObject({ isNew: "0", ...parts });
    expect(bench.run(grant("c", "paid", 50, null))).toEqual(["0", "100"]);
  });

  test.each([false, true])("that comes first keeps the grant away; chargeback: %s", (isChargeback) => {
    const bench = withCredit();
    expect(revoked(bench, "paid", isChargeback)).toMatchObject({ isNew: "1", value: "200", amount: "0" });
    expect(bench.restored().run(grant("c", "paid", 50, null))).toEqual(["0", "200"]);
  });

  test("leaves what is held to its hold, and takes what that gives back", () => {
    const bench = withCredit();
    bench.run(hold("job", 9_000, { c: -30 }));
    expect(revoked(bench, "g")).toMatchObject({ value: "130", revoked: "70", held: "30" });
    expect(bench.run(settleWith("job", { c: -10 }))).toEqual(["SETTLED", "100"]);
    expect(revoked(bench, "g")).toMatchObject({ revoked: "90", held: "0", spent: "10" });
  });

  test("as a chargeback takes what was spent, once, and nothing that has expired", () => {
    const bench = withCredit();
    bench.run(add("c", -60));
    bench.tick(1_000);
    bench.run(add("c", -90));
    const parts = { value: "-50", spent: "60", expired: "40", charged: "60" };
    expect(revoked(bench, "g", true)).toMatchObject({ isNew: "1", ...parts });
    expect(revoked(bench, "g", true)).toMatchObject({ isNew: "0", ...parts });
    expect(bench.run(grant("c", "next", 80, null))).toEqual(["1", "30"]);
  });

  test("as a chargeback also takes what a hold settles later", () => {
    const bench = withCredit();
    for (const each of [hold("job", 9_000, { c: -30 }), revoke("c", "g"), revoke("c", "g", true)]) bench.run(each);
    expect(bench.run(settleWith("job", { c: -10 }))).toEqual(["SETTLED", "90"]);
  });

  test.each(["revoked", "expired"])("as a chargeback does not bring back other credit that is %s", (how) => {
    const bench = new ShardBench();
    for (const each of [bound("c", 0, 1_000), grant("c", "first", 100, 2_000), grant("c", "second", 100, null)])
      bench.run(each);
    bench.run(hold("a", 9_000, { c: -100 }));
    if (how === "revoked") bench.run(revoke("c", "first"));
    else bench.tick(1_000);
    for (const each of [hold("b", 9_000, { c: -100 }), revoke("c", "second", true), release("a"), release("b")])
      bench.run(each);
    expect(bench.get("c")).toBe("0");
  });
});

describe("over shards", () => {
  test.each([true, false])("a reserved amount outlives the end; commit: %s", (commit) => {
    const first = withCredit();
    first.step(prepare(1, [add("c", -150)]));
    first.tick(1_000);
    for (const bench of [first.restored(), first]) {
      expect(bench.run(add("c", -1))).toBe("waits");
      bench.step(finish(1, commit));
      expect(bench.get("c")).toBe(commit ? "49" : "99");
    }
  });

  test.each([true, false])("a grant and its id count together; commit: %s", (commit) => {
    const first = new ShardBench();
    first.step(prepare(1, [grant("c", "a", 1, 2_000), grant("c", "b", 2, 3_000)]));
    const bench = first.restored();
    bench.step(finish(1, commit));
    expect(bench.run(grant("c", "b", 2, 3_000))).toEqual(commit ? ["0", "3"] : ["1", "2"]);
    expect(left(bench)).toEqual(commit ? { a: "1", b: "2" } : { b: "2" });
  });

  test.each<Operation>([get("c"), add("c", 0), set("c", "100")])("a release ends the rest, beside $type", (other) => {
    const bench = withCredit();
    bench.run(hold("h", 9_000, { c: -60 }));
    bench.tick(1_000);
    expect(bench.step(prepare(1, [{ ...release("h"), counters: [bytes("c")] }, other]))).toMatchObject({
      type: "prepared",
    });
    bench.step(finish(1, true));
    expect([bench.get("c"), left(bench)]).toEqual(["100", {}]);
  });
});

describe("a hold whose window has ended", () => {
  function afterMidnight(): ShardBench {
    const bench = withCredit();
    bench.run(windowRule("q", 500, { maximum: 10 }));
    bench.run(hold("job", 1_000, { c: -8, q: 8 }));
    bench.tick(500);
    expect(bench.run(add("q", 9))).toBe("9");
    return bench;
  }

  test("counts for that window, and only its excess for the new one", () => {
    const bench = afterMidnight();
    expect(bench.run(hold("job", 1_000, { c: -8, q: 8 }))).toEqual(["-8", "8"]);
    expect(bench.run(settleWith("job", { c: -10, q: 10 }))).toBe("OUT_OF_BOUNDS");
    expect(bench.run(settleWith("job", { c: 9, q: 9 }))).toBe("INVALID_ARGUMENT");
    expect(bench.run(settleWith("job", { c: -9, q: 9 }))).toEqual(["SETTLED", "191", "10", ["q", "8", "1500"]]);
  });

  test("needs room in the present window once it has expired", () => {
    const bench = afterMidnight();
    bench.tick(500);
    expect(bench.run(settle("job"))).toEqual(["LATE", "92", "8"]);
  });

  test("can be settled in a transaction while many windows still have to end", () => {
    const bench = new ShardBench({ expiriesPerRecordMax: 1 });
    bench.run(windowRule("q", 500, {}));
    for (let number = 0; number < 20; number++) bench.run(hold(`h${number}`, 9_000, { [`q${number}`]: 1 }));
    bench.tick(500);
    for (let number = 0; number < 20; number++) {
      const reply = bench.run({ ...together, operations: [settle(`h${number}`), add("jobs", 1)] });
      expect(reply?.[0]).toEqual(["SETTLED", "0", [`q${number}`, "1", "1500"]]);
    }
  });
});

test("a counter that is gone gets nothing, not even an excess, and does not stop the others", () => {
  const bench = withCredit();
  bench.run(set("d", "5", 10));
  bench.run(hold("job", 9_000, { c: -8, d: 1 }));
  bench.tick(10);
  expect(bench.run({ ...settleWith("job", { c: -2, d: 1 }), step: "part" })).toEqual([
    "OPEN",
    "198",
    "0",
    ["d", "1", null],
  ]);
  expect(bench.run(settleWith("job", { c: -9, d: 4 }))).toEqual(["SETTLED", "191", "0", ["d", "4", null]]);
  expect(bench.get("d")).toBeNull();
});

test("at feature level 2, a counter that is gone stops the settlement", () => {
  const bench = new ShardBench();
  bench.level = 2;
  bench.run(set("c", "200"));
  bench.run(set("d", "5", 10));
  bench.run(hold("job", 9_000, { c: -8, d: -1 }));
  bench.tick(10);
  expect([bench.run(settle("job")), bench.get("c")]).toEqual(["GONE", "200"]);
  expect(bench.run(settleWith("job", { c: -8 }))).toEqual(["SETTLED", "192"]);
});

test("a refusal names the end of the next hold", () => {
  const bench = withCredit();
  const ends = new Map<string, number>();
  for (let number = 0; number < 600; number++) {
    const lifetimeMs = number === 200 ? 1 : 10 + ((number * 7_919) % 401);
    bench.run(hold(`h${number}`, lifetimeMs, { c: -1 }));
    ends.set(`h${number}`, 1_000 + lifetimeMs);
    const ended = `h${number === 500 ? 200 : number - 9}`;
    if (number !== 209 && ends.delete(ended)) bench.run(release(ended));
    bench.run(add("c", -500));
    expect(bench.machine.run.detail).toMatchObject({ holdEndMs: Math.min(...ends.values()) });
  }
});

test("a payment without an end counts once for years, and a counter that expires takes none", () => {
  const bench = new ShardBench();
  bench.run(grant("c", "g", 5, null));
  bench.tick(3_000 * dayMs);
  expect(bench.run(grant("c", "g", 5, null))).toEqual(["0", "5"]);
  bench.run(set("c", "5", 1_000));
  expect(bench.run(grant("c", "h", 5, null))).toBe("INVALID_ARGUMENT");
});

test("work on a long list of grants costs steps", () => {
  const bench = new ShardBench({ requestStepsMax: 9_000 });
  for (let number = 0; number < 200; number++) bench.run(grant("c", `g${number}`, 1, 2_000));
  for (let number = 0; number < 20; number++) bench.run(hold(`h${number}`, 9_000, { c: -10 }));
  bench.tick(1_000);
  const kinds: ((number: number) => Operation)[] = [
    (number) => grant("c", `g${number}`, 1, null),
    (number) => ({ type: "extend", database: 0, key: bytes(`h${number}`), lifetimeMs: 20_000 }),
    (number) => settle(`h${number}`),
    (number) => release(`h${number}`),
    (number) => (number === 0 ? release("h0") : get("c")),
    () => ({ type: "info", database: 0, key: bytes("c") }),
  ];
  for (const kind of kinds) {
    const operations = Array.from({ length: 20 }, (_, number) => kind(number));
    expect(bench.run({ ...together, operations }), kind(1).type).toBe("TOO_MANY_STEPS");
  }
  bench.run(add("c", 20));
  const jobs = Array.from({ length: 20 }, (_, at) => [hold(`x${at}`, 9_000, { c: -1 }), settle(`x${at}`)]);
  expect(bench.run({ ...together, operations: jobs.flat() }), "later holds cost nothing").toHaveLength(40);
});

/** Gives `c` 200 grants that end at 2,000. */
function withLongList(bench: ShardBench): ShardBench {
  for (let number = 0; number < 200; number++) bench.run(grant("c", `g${number}`, 1, 2_000));
  return bench;
}

test("a read outside the log pays for grants that are due", () => {
  const bench = withLongList(new ShardBench({ requestStepsMax: 10_000, expiriesPerRecordMax: 1 }));
  for (const key of ["a", "b"]) bench.run(grant(key, "earlier", 1, 1_500));
  bench.tick(1_000);
  expect(bench.get("c")).toBe("0");
  expect(bench.read({ type: "getMany", database: 0, keys: Array.from({ length: 100 }, () => bytes("c")) })).toBe(
    "TOO_MANY_STEPS",
  );
});

test("one record ends only a few holds that keep many ended grants", () => {
  const bench = withLongList(new ShardBench());
  for (let number = 0; number < 40; number++) bench.run(hold(`h${number}`, 9_000, { c: -5 }));
  bench.tick(1_000);
  bench.tick(8_000);
  expect(bench.machine.heldOf({ database: 0, key: bytes("c") })).not.toBe(0n);
});
