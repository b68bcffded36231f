/**
 * Tests holds on several shards, on several replicas, and when many expire at once. The rest is in
 * holds.property.slow.test.ts.
 */
import { lsn, QuipuError } from "@quipu/core";
import { RetainedCounts } from "@quipu/tables/retained/retained-entry";
import { describe, expect, test } from "vitest";
import { CounterMachine } from "../src/machine/machine.ts";
import { Bench, bytes, type Plain } from "./bench.ts";
import { hold, settle } from "./support/hold-commands.ts";
import { add, bound, finish, prepare, set, ShardBench } from "./transactions/shard-bench.ts";

const hourMs = 3_600_000;

const available = (bench: Bench, key: string): Plain =>
  bench.read({ type: "available", database: 0, keys: [bytes(key)] })?.[0] ?? null;

/** The part of a hold whose id is on another shard. */
const part = { spread: { type: "part", primary: bytes("cart"), request: { low: 1, high: 2 } } } as const;

describe("a part", () => {
  function opened(): Bench {
    const bench = new Bench();
    bench.run(add("stock", 5));
    expect(bench.run(hold("\0{1}cart", 10, { stock: -2 }, part))).toEqual(["-2"]);
    bench.tick(20);
    return bench;
  }

  test("stays held after its time, until its primary says that the hold has ended", () => {
    const bench = opened();
    expect(available(bench, "stock")).toBe("3");
    expect([...bench.machine.overdueHoldParts]).toEqual([
      { name: { database: 0, key: bytes("\0{1}cart") }, primary: { database: 0, key: bytes("cart") } },
    ]);
    const follow = { type: "followPrimary", database: 0, key: bytes("\0{1}cart") } as const;
    expect(bench.run({ ...follow, isOpen: true, expiresAtMs: bench.timeMs + 50 })).toBe("OK");
    expect([...bench.machine.overdueHoldParts]).toEqual([]);
    bench.tick(60);
    expect([...bench.machine.overdueHoldParts]).toHaveLength(1);
    expect(bench.run({ ...follow, isOpen: false, expiresAtMs: bench.timeMs })).toBe("OK");
    expect(available(bench, "stock")).toBe("5");
    // The customer pays late, and the primary has said so.
    expect(bench.run(settle("\0{1}cart"))).toEqual(["LATE", "3"]);
  });

  test("is overdue on a replica that has loaded its state, too", () => {
    const bench = opened();
    const copy = reloaded(bench.machine);
    copy.apply(lsn(bench.lsn + 1), bench.finish());
    expect([...copy.overdueHoldParts]).toHaveLength(1);
  });
});

test("ids of clients and names of parts cannot be mixed up", () => {
  const bench = new Bench();
  expect(bench.run(hold("\0{1}cart", 10, { stock: -2 }))).toBe("INVALID_ARGUMENT");
  expect(bench.run(hold("cart", 10, { stock: -2 }, part))).toBe("INVALID_ARGUMENT");
});

describe("a transaction over shards", () => {
  test("that settles a hold keeps it open beyond its time, and takes exactly what was held", () => {
    const shard = new ShardBench();
    shard.run(add("stock", 2));
    shard.run(bound("stock", 0, 9));
    shard.run(hold("cart", 50, { stock: -2 }));
    expect(shard.step(prepare(1, [settle("cart", ["stock"]) as never]))).toMatchObject({ type: "prepared" });
    shard.tick(100);
    expect(available(shard, "stock")).toBe("0");
    expect(shard.step(finish(1, true))).toMatchObject({ type: "committed" });
    expect([shard.get("stock"), available(shard, "stock")]).toEqual(["0", "0"]);
    expect(shard.run(settle("cart"))).toBe("HOLD_ENDED");
  });

  test("that is aborted lets the hold end at once, if its time is over", () => {
    const shard = new ShardBench();
    shard.run(add("stock", 2));
    shard.run(hold("cart", 50, { stock: -2 }));
    shard.step(prepare(1, [settle("cart", ["stock"]) as never]));
    shard.tick(100);
    expect(shard.step(finish(1, false))).toMatchObject({ type: "aborted" });
    expect(available(shard, "stock")).toBe("2");
    expect(shard.run(settle("cart"))).toEqual(["LATE", "0"]);
  });

  test("has to name the counters of the hold, because it claims what it names", () => {
    const shard = new ShardBench();
    shard.run(hold("cart", 50, { stock: 2 }));
    expect(shard.step(prepare(1, [settle("cart") as never]))).toEqual({ type: "failed", code: "ABORTED" });
  });

  test("has to claim them for more than one addition, because settling is another", () => {
    const shard = new ShardBench();
    shard.run(set("stock", "2"));
    shard.run(bound("stock", 0, 9));
    shard.run(hold("cart", 5_000, { stock: -1 }));
    const step = prepare(1, [settle("cart"), add("stock", -1)]);
    expect(shard.step(step)).toEqual({ type: "failed", code: "ABORTED" });
  });

  test("that sets a counter makes a settle wait that does not name it, also after a restart", () => {
    const shard = new ShardBench();
    shard.run(add("stock", 5));
    for (const id of ["cart1", "cart2", "cart3", "{stock}4"]) shard.run(hold(id, 9_000, { stock: -1 }));
    shard.step(prepare(1, [set("stock", "4")]));
    expect(shard.run(settle("cart1"))).toBe("waits");
    const inTransaction = { type: "transaction", watches: [], conditions: [], atomicity: "all" } as const;
    expect(shard.run({ ...inTransaction, operations: [settle("cart2")] })).toBe("waits");
    const once = { type: "once", id: bytes("x"), retentionMs: hourMs, bornAtMs: null } as const;
    expect(shard.run({ ...once, command: settle("cart3") })).toBe("waits");
    const session = { type: "session", session: bytes("s"), expiresAtMs: hourMs, number: 1, lowestOpen: 1 } as const;
    expect(shard.run({ ...session, operations: [settle("{stock}4")] })).toBe("waits");
    const copy = shard.restored();
    expect(copy.machine.stateHash()).toBe(shard.machine.stateHash());
    for (const each of [shard, copy]) {
      each.step(finish(1, true));
      const outcomes = each.takeResumed().map(([, outcome]) => outcome);
      const [first, second, third, fourth] = outcomes;
      expect([first, second, third]).toEqual([["SETTLED", "3"], [["SETTLED", "2"]], ["SETTLED", "1"]]);
      expect(fourth?.[2]).toEqual([["SETTLED", "0"]]);
      expect(each.machine.keysWithIntents).toBe(0);
    }
    expect(copy.machine.stateHash()).toBe(shard.machine.stateHash());
  });
});

describe("a hundred thousand holds that end at once", () => {
  test("are noted in steps if they are parts", () => {
    const bench = new Bench({ expiriesPerRecordMax: 2 });
    for (let number = 0; number < 5; number++) bench.run(hold(`\0{${number}}cart`, 5_000, { stock: 1 }, part));
    const noted = [5_000, 0, 0].map((afterMs) => {
      bench.tick(afterMs);
      return [...bench.machine.overdueHoldParts].length;
    });
    expect(noted).toEqual([2, 4, 5]);
  });

  test.each([
    ["holdEntries", (name: string) => hold(name, 1, { stock: 1 })],
    ["keys", (name: string) => set(name, "1", 1)],
  ] as const)("%s end as fast as large records create them", (figure, create) => {
    const bench = new Bench({ expiriesPerRecordMax: 1 });
    for (let record = 0; record < 5; record++, bench.timeMs += 10) {
      for (let at = 0; at < 200; at++) bench.builder.command(create(`${record} ${at}`));
      bench.applyAll();
      expect(bench.machine.statistics[figure]).toBe(200);
    }
  });

  test("end in larger parts while there are very many", () => {
    const bench = new Bench({ expiriesPerRecordMax: 4 });
    for (let number = 0; number < 405; number++) bench.run(hold(`cart${number}`, 5_000, { stock: 1 }));
    const open = [5_000, 0, 0].map((afterMs) => {
      bench.tick(afterMs);
      return bench.machine.statistics.holdEntries;
    });
    expect(open).toEqual([401, 397, 396]);
  });

  test("end in parts, and ids are forgotten after an hour", () => {
    const bench = new Bench({ expiriesPerRecordMax: 4 * 30 });
    bench.run(add("stock", 100));
    for (let number = 0; number < 100; number++) bench.run(hold(`cart${number}`, 5_000, { stock: -1 }));
    bench.timeMs += 5_000;
    const left: Plain[] = [];
    for (let record = 0; record < 5; record++) {
      bench.tick(0);
      left.push(available(bench, "stock"));
    }
    expect(left).toEqual(["30", "60", "90", "100", "100"]);
    // A hold that still waits for its turn has ended for every command that names it.
    expect(bench.run(settle("cart99"))).toEqual(["LATE", "99"]);
    bench.tick(hourMs);
    for (let record = 0; record < 4; record++) bench.tick(0);
    expect(bench.run(settle("cart7"))).toBe("NO_HOLD");
    expect(bench.machine.statistics.storedBytes).toBe("stock".length);
  });
});

/** A replica that starts from a snapshot of `machine`. */
function reloaded(
  machine: CounterMachine,
  options: ConstructorParameters<typeof CounterMachine>[0] = {},
): CounterMachine {
  const copy = new CounterMachine(options);
  for (const { key, value } of machine.snapshot()) copy.loadEntry(key, value);
  copy.finishLoad();
  return copy;
}

describe("a replica that has just loaded its state ends the same entries as the others, although it also meets", () => {
  const limits = { expiriesPerRecordMax: 2 };

  /** Three keys end now, and a record ends two of them. */
  function compare(shard: ShardBench): void {
    for (const key of ["x", "y", "z"]) shard.run(set(key, "1", 1_000));
    const copy = reloaded(shard.machine, limits);
    shard.timeMs += 1_000;
    const record = shard.finish();
    shard.lsn++;
    shard.machine.apply(lsn(shard.lsn), record);
    copy.apply(lsn(shard.lsn), record);
    expect(copy.stateHash()).toBe(shard.machine.stateHash());
  }

  test("parts that wait for their primary", () => {
    const shard = new ShardBench(limits);
    for (const name of ["1", "2", "3"]) shard.run(hold(`\0{${name}}cart`, 10, { stock: 1 }, part));
    shard.tick(20);
    shard.tick(0);
    compare(shard);
  });

  test("keys that transactions claim", () => {
    const shard = new ShardBench(limits);
    for (const key of ["a", "b", "c"]) {
      shard.run(set(key, "1", 10));
      shard.step(prepare(key.charCodeAt(0), [add(key, 1)]));
    }
    shard.tick(20);
    shard.tick(0);
    compare(shard);
  });

  test("transactions whose deadline has passed", () => {
    const shard = new ShardBench(limits);
    for (const number of [1, 2, 3]) shard.step(prepare(number, [add(`k${number}`, 1)], { deadlineMs: 1_500 }));
    shard.tick(1_000);
    shard.tick(0);
    compare(shard);
  });
});

test("a settling that meets a damaged file fails as a command, which an operator can void", () => {
  const bench = new Bench();
  bench.run(hold("cart", 10_000, { stock: -2 }));
  const find = (): never => {
    throw new QuipuError("STORE_CORRUPT", "a damaged block");
  };
  bench.machine.retained.setFiles([
    {
      find,
      findNow: find,
      mayHave: () => true,
      blockBytesOf: () => 0,
      entries: 1,
      counts: new RetainedCounts(),
      shareOf: () => 1,
    },
  ]);
  // An open hold is in memory, and hides nothing on disk.
  expect(bench.run(settle("cart"))?.[0]).toBe("SETTLED");
  expect(() => bench.run(settle("earlier"))).toThrow();
  expect(bench.machine.failure?.commandId).toBeDefined();
});
