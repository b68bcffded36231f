/** Tests the search for the counters of a shard that are closest to a bound. */
import { expect, test } from "vitest";
import type { RuleProperties } from "@quipu/tables/rules/rule";
import type { Operation } from "../src/operations/operations.ts";
import { LeastLeftSearch, type LeftOfCounter } from "../src/searches/least-left.ts";
import { OldestHoldsSearch } from "../src/searches/oldest-holds.ts";
import { Bench, bytes, plain } from "./bench.ts";
import { hold } from "./support/hold-commands.ts";

const shown = (found: readonly LeftOfCounter[]): readonly string[] =>
  found.map(({ key, left, end }) => `${new TextDecoder().decode(key)} ${left} ${end}`);

const set = (key: string, value: number): Operation => ({ type: "add", database: 0, key: bytes(key), delta: value });
const bound = (key: string, minimum: number | null, maximum: number | null): Operation => {
  return { type: "setKeyRule", database: 0, key: bytes(key), change: { minimum, maximum } };
};

test("it is what is available above the minimum, or fits below the only maximum; the last ones to run out come first", () => {
  const bench = new Bench();
  for (let index = 0; index < 3_000; index++) bench.run(set(`stock:${index}`, 5_000 - index));
  for (let index = 0; index < 3_000; index++) bench.run(bound(`stock:${index}`, 0, null));
  bench.run(set("free", 1));
  bench.run(set("quota", 93));
  bench.run(bound("quota", null, 100));
  bench.run(set("sold out first", 0));
  bench.run(bound("sold out first", 0, null));
  bench.run(set("held", 4));
  bench.run(bound("held", 0, null));
  bench.run(hold("cart", 1_000, { held: -4 }));
  bench.run(set("sold out last", 0));
  bench.run(bound("sold out last", 0, null));
  const search = new LeastLeftSearch(3);
  let slices = 1;
  while (bench.machine.search(search)) slices++;
  expect(slices).toBe(4);
  expect(shown(search.scarce)).toEqual(["quota 7 maximum", "stock:2999 2001 minimum", "stock:2998 2002 minimum"]);
  expect(shown(search.empty)).toEqual(["sold out last 0 minimum", "held 0 minimum", "sold out first 0 minimum"]);
  expect(search.emptyCount).toBe(3);
});

const window = {
  unit: "ms",
  count: 3_600_000,
  anchorMs: 0,
  zone: "UTC",
  knownUntilMs: 2 ** 50,
  offsets: [{ fromMs: 0, offsetMs: 0 }],
} as const;
test.each<[what: string, value: number, bounds: readonly [number, number], rule: RuleProperties, left: string]>([
  ["a free seat", 1, [0, 1], {}, "1 minimum"],
  ["a sold seat", 0, [0, 1], {}, "0 minimum"],
  ["an unused quota", 0, [0, 1_000], { window }, "1000 maximum"],
  ["a quota that is used up", 1_000, [0, 1_000], { window }, "0 maximum"],
  ["a debt that nobody has", 0, [-100, 0], {}, "100 minimum"],
  ["an account in the red", -90, [-100, 100], {}, "10 minimum"],
])("with two bounds, one counts: %s", (_what, value, [minimum, maximum], rule, left) => {
  const bench = new Bench();
  const rules = [{ database: 0, prefix: bytes("a"), minimum, maximum, ...rule }];
  bench.run({ type: "adoptRules", database: null, list: { version: 1, rules } });
  bench.run(set("a", value));
  const search = new LeastLeftSearch(3);
  bench.machine.search(search);
  expect(shown([...search.scarce, ...search.empty])).toEqual([`a ${left}`]);
});

test("free seats do not hide a stock that runs out", () => {
  const bench = new Bench();
  for (const operation of [set("seat", 1), bound("seat", 0, 1), set("mug", 3), bound("mug", 0, 50)])
    bench.run(operation);
  const search = new LeastLeftSearch(3);
  bench.machine.search(search);
  expect(shown(search.scarce)).toEqual(["mug 3 minimum", "seat 1 minimum"]);
});

test.each([
  ["quota", null],
  ["stock", 0],
])("a large %s that is nearly used up comes before small ones that are not", (_what, minimum) => {
  const bench = new Bench();
  for (let index = 0; index < 9; index++) {
    for (const operation of [set(`seats:${index}`, minimum === null ? 1 : 9), bound(`seats:${index}`, minimum, 10)])
      bench.run(operation);
    for (const operation of [set(`mugs:${index}`, 1 + index), bound(`mugs:${index}`, 0, null)]) bench.run(operation);
  }
  bench.run(set("large", minimum === null ? 999_000 : 1_000));
  bench.run(bound("large", minimum, 1_000_000));
  const search = new LeastLeftSearch(3);
  bench.machine.search(search);
  expect(search.scarce.map(({ key }) => shownKey(key))).toEqual(["large", "mugs:0", "mugs:1"]);
});

test("counters that the reader may not see take no place from others", () => {
  const bench = new Bench();
  for (const [index, key] of ["secret:1", "secret:2", "own"].entries()) {
    bench.run(set(key, index));
    bench.run(bound(key, 0, null));
  }
  const search = new LeastLeftSearch(1, (key) => !shownKey(key).startsWith("secret"));
  bench.machine.search(search);
  expect(shown(search.scarce)).toEqual(["own 2 minimum"]);
  expect(search.emptyCount).toBe(0);
});

const shownKey = (key: Uint8Array): string => new TextDecoder().decode(key);

test("the oldest holds are found in slices, without those that have ended", () => {
  const bench = new Bench();
  bench.run(set("stock", 100_000));
  const open = (id: string, forMs: number): void => {
    bench.timeMs++;
    bench.run(hold(id, forMs, { stock: -1 }));
  };
  open("short", 2);
  for (let index = 0; index < 12_000; index++) open(`cart:${index}`, 1_000_000);
  const search = new OldestHoldsSearch(3);
  let slices = 1;
  while (bench.machine.search(search)) slices++;
  expect(slices).toBe(2);
  const ids = search.found.map(({ description }) => (plain(description) as readonly string[])[0]);
  expect(ids).toEqual(["cart:0", "cart:1", "cart:2"]);
  // Another shard has an older one.
  const other = new Bench();
  other.run(set("stock", 1));
  other.run(hold("first", 1_000_000, { stock: -1 }));
  search.rewind();
  other.machine.search(search);
  expect(search.found.map(({ openedAtMs }) => openedAtMs)).toEqual([1_000, 1_002, 1_003]);
});

test("a slice of the search for holds ends sooner if they are large", () => {
  const bench = new Bench();
  for (let index = 0; index < 9; index++) bench.run(hold(`cart:${index}`, 1_000_000, { ["k".repeat(60_000)]: 1 }));
  const search = new OldestHoldsSearch(100);
  expect([bench.machine.search(search), search.found.map(({ omitted }) => omitted)]).toEqual([true, [1, 1, 1]]);
});
