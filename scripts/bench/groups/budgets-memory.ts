/** Group `budgets-memory`: the memory of a limit and a billing day for each customer, in the state machine. */
import { encodeUtf8 } from "@quipu/protocol";
import type { Operation } from "@quipu/state";
import { print } from "../report.ts";
import { measuredMachine, usedBytes } from "./open-holds.ts";

const customers = 1_000_000;
const perRecord = 10_000;

export function benchmarkBudgetsMemory(): void {
  print(`\n### A limit for each customer\n\n${customers.toLocaleString("en")} rules with MAX and FROM:`);
  // A key of up to 24 bytes is in the entry. One with a UUID is not.
  for (const digits of [12, 36]) measure((number) => encodeUtf8(`quota:${String(number).padStart(digits, "0")}`));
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
