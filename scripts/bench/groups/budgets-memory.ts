/** Group `budgets-memory`: the memory of each customer's limit, period and closed windows, in the state machine. */
import { encodeUtf8 } from "@quipu/protocol";
import type { Operation } from "@quipu/state";
import { print } from "../report.ts";
import { measuredMachine, usedBytes } from "./open-holds.ts";

const customers = 1_000_000;
const perRecord = 10_000;

export function benchmarkBudgetsMemory(): void {
  print(`\n### A limit for each customer\n\n${customers.toLocaleString("en")} rules with MAX:`);
  // A key of up to 24 bytes is in the entry. One with a UUID is not.
  for (const digits of [12, 36]) measure((number) => encodeUtf8(`quota:${String(number).padStart(digits, "0")}`));
  measureBooks();
}

/** A year of monthly windows, in each of which a customer uses some million tokens of its plan. */
function measureBooks(): void {
  const [count, months] = [customers / 4, 12];
  const keyOf = (number: number): Uint8Array => encodeUtf8(`use:{${String(number).padStart(12, "0")}}`);
  const offsets = [{ fromMs: 0, offsetMs: 0 }];
  const window = { unit: "month", count: 1, anchorMs: 0, zone: "UTC", offsets, knownUntilMs: 2 ** 42 } as const;
  const rules = [{ database: 0, prefix: encodeUtf8("use:"), window, maximum: 50_000_000, keep: months }];
  const apply = measuredMachine();
  const forAll = (month: number, operationOf: (number: number) => Operation): number => {
    for (let first = 0; first < count; first += perRecord)
      apply(
        Array.from({ length: perRecord }, (_, index) => operationOf(first + index)),
        Date.UTC(2027, month, 15),
      );
    return usedBytes() / count;
  };
  apply([{ type: "adoptRules", database: null, list: { version: 1, rules } }], Date.UTC(2027, 0));
  const use = (number: number): Operation => ({ type: "add", database: 0, key: keyOf(number), delta: 3e7 + number });
  const sizes = Array.from({ length: months + 1 }, (_, month) => forAll(month, use));
  const [none, one, all] = [sizes[0], sizes[1], sizes[months]] as [number, number, number];
  print(`\n### Closed windows\n\n${count.toLocaleString("en")} keys with ${months} closed windows each:`);
  print(`${((all - none) / months).toFixed(1)} bytes for a window (goal: 32), with the entry that has all of a key.`);
  print(`The first takes ${(one - none).toFixed(0)}, and each further one ${((all - one) / (months - 1)).toFixed(1)}.`);
  const period = { ...window, zoneRules: { offsets, yearly: [] } };
  const withPeriods = forAll(months, (number) => ({ type: "setPeriod", database: 0, key: keyOf(number), period }));
  print(`A period of its own takes ${(withPeriods - all).toFixed(0)} bytes for each customer.`);
}

/** Each customer has a counter before its rule, and uses it afterwards, so that the link between them is counted. */
function measure(keyOf: (number: number) => Uint8Array): void {
  const apply = measuredMachine();
  const forAll = (operationOf: (number: number) => Operation): number => {
    let ms = 0;
    for (let first = 0; first < customers; first += perRecord)
      ms += apply(Array.from({ length: perRecord }, (_, index) => operationOf(first + index)));
    return Math.round((1e6 * ms) / customers);
  };
  const add = (number: number): Operation => ({ type: "add", database: 0, key: keyOf(number), delta: 1 });
  forAll(add);
  const [plainNs, before] = [forAll(add), usedBytes()];
  const setNs = forAll((number) => {
    const change = { maximum: 500_000_000 + number };
    return { type: "setKeyRule", database: 0, key: keyOf(number), change };
  });
  forAll(add);
  const [bytes, { length }] = [(usedBytes() - before) / customers, keyOf(0)];
  print(`${(bytes - length).toFixed(0)} bytes each beside a key of ${length} bytes (goal: 64).`);
  print(`Setting one takes ${setNs} ns; an addition ${forAll(add)} ns with it, and ${plainNs} ns without.`);
}
