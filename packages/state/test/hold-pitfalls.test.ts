/** Regression tests for commands on holds that could crash every replica, again at each replay of the log. */
import { describe, expect, test, vi } from "vitest";
import { KeyStore } from "@quipu/tables/counters/key-store";
import type { Operation } from "../src/operations/operations.ts";
import type { Command } from "../src/record/command.ts";
import { Bench, bytes, type Plain } from "./bench.ts";
import { hold, release, settle } from "./support/hold-commands.ts";
import { set } from "./transactions/shard-bench.ts";

const hourMs = 3_600_000;
const highest = 9_223_372_036_854_775_807n;

const info = (key: string): Operation => ({ type: "info", database: 0, key: bytes(key) });

/** Its outcome is stored, so it has to be encoded while the record is applied. */
const once = (command: Operation, id = "x"): Command => ({
  type: "once",
  id: bytes(id),
  retentionMs: hourMs,
  bornAtMs: null,
  command,
});

describe("amounts held of one counter", () => {
  const heldOf = (reply: Plain): readonly Plain[] => [reply?.[5] ?? null, reply?.[7] ?? null];

  test("may have more than 64 bits together, and Q.INFO answers the highest integer", () => {
    const bench = new Bench();
    bench.run(set("up", (-highest - 1n).toString()));
    bench.run(set("down", highest.toString()));
    for (const id of ["h1", "h2"]) expect(bench.run(hold(id, 9_000, { up: highest }))).toEqual([highest.toString()]);
    for (const id of ["h3", "h4"]) expect(bench.run(hold(id, 9_000, { down: -highest }))).toEqual([`-${highest}`]);
    expect(heldOf(bench.run(once(info("up"))))).toEqual(["0", highest.toString()]);
    expect(heldOf(bench.run(once(info("down"), "y")))).toEqual([highest.toString(), "0"]);
  });

  test("are small integers again after a hold of a large amount", () => {
    const bench = new Bench();
    bench.run(set("k", "0"));
    bench.run(hold("h1", 9_000, { k: Number.MAX_SAFE_INTEGER }));
    bench.run(hold("h2", 9_000, { k: 5 }));
    bench.run(release("h1"));
    expect(heldOf(bench.run(once(info("k"))))).toEqual(["0", "5"]);
  });
});

test("an outcome that cannot be encoded becomes an error while the record is applied, not an exception", () => {
  const bench = new Bench();
  bench.run(set("k", "1"));
  const broken = vi.spyOn(KeyStore.prototype, "value").mockReturnValue(2n ** 64n);
  try {
    expect(bench.run(once({ type: "get", database: 0, key: bytes("k") }))).toBe("OVERFLOW");
  } finally {
    broken.mockRestore();
  }
});

test("a settle books nothing on an expired counter that is still in the tables, because many expire at once", () => {
  const bench = new Bench({ expiriesPerRecordMax: 1 });
  const names = ["a", "b", "c", "d"];
  for (const name of names) {
    bench.run(set(name, "5", 1_000));
    bench.run(hold(`of ${name}`, 9_000, { [name]: -1 }));
  }
  bench.timeMs += 1_000;
  for (const name of names) bench.builder.command(settle(`of ${name}`));
  expect(bench.applyAll()).toEqual(names.map((name) => ["SETTLED", "0", [name, "-1", null]]));
});

test("a hold has nothing of a later counter with the same key, also if that one has holds too", () => {
  const bench = new Bench();
  bench.run(set("stock", "5", 1_000));
  bench.run(hold("early", 9_000, { stock: -1 }));
  bench.timeMs += 1_000;
  bench.run(set("stock", "7"));
  bench.run(hold("late", 9_000, { stock: -2 }));
  expect(bench.run(settle("early"))).toEqual(["SETTLED", "7", ["stock", "-1", null]]);
  expect(bench.run(settle("late"))).toEqual(["SETTLED", "5"]);
});

describe("a late command for a hold whose end and whose hour afterwards are over, while many others end first", () => {
  const count = 12;

  /** If `endsItself`, the holds expire; otherwise they are released. */
  function twoHoursLater(endsItself: boolean): Bench {
    const bench = new Bench({ expiriesPerRecordMax: 2 });
    bench.run(set("stock", "100"));
    for (let at = 0; at < count; at++) {
      bench.run(hold(`cart${at}`, 5_000, { stock: -1 }));
      if (!endsItself) bench.run(release(`cart${at}`));
    }
    bench.timeMs += 2 * hourMs;
    return bench;
  }

  test.each([true, false])("finds no hold, and the others are still counted (they expire: %s)", (endsItself) => {
    for (const late of [settle, release]) {
      const bench = twoHoursLater(endsItself);
      for (let at = 0; at < count; at++) bench.builder.command(late(`cart${at}`));
      expect(new Set(bench.applyAll())).toEqual(new Set(["NO_HOLD"]));
      expect(bench.machine.statistics.storedBytes).toBe("stock".length);
      expect(bench.run(hold("cart1", 5_000, { stock: -100 }))).toEqual(["-100"]);
    }
  });
});
