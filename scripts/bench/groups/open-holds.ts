/** Group `open-holds`: memory of open holds in the state machine, and additions to other counters beside them. */
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { lsn } from "@quipu/core";
import { CounterMachine, type Operation, RecordBuilder } from "@quipu/state";
import { spread } from "../pairs.ts";
import { print, thousands } from "../report.ts";

const openHolds = 1_000_000;
const holdsPerRecord = 10_000;
const addsPerRecord = 100_000;
const rounds = 31;

/**
 * Compares two machines with the same counters, one with open holds. Their additions take turns, so that both have the
 * same conditions.
 */
export function benchmarkOpenHolds(): void {
  const encoder = new TextEncoder();
  const add = (name: string, delta: number): Operation => ({
    type: "add",
    database: 0,
    key: encoder.encode(name),
    delta,
  });
  const adds = Array.from({ length: addsPerRecord }, (_, index) => add(`visits:${index}`, 1));
  const stock = Array.from({ length: 10_000 }, (_, index) => add(`stock:${index}`, 1_000_000));
  const without = measuredMachine();
  const beside = measuredMachine();
  for (const apply of [without, beside]) apply(stock);
  const bytesBefore = usedBytes();
  for (let first = 0; first < openHolds; first += holdsPerRecord) {
    beside(Array.from({ length: holdsPerRecord }, (_, index) => holdOf(first + index, encoder)));
  }
  const bytes = (usedBytes() - bytesBefore) / openHolds;
  const rates: [number[], number[]] = [[], []];
  for (let round = 0; round < rounds; round++) {
    rates[0].push((1000 * addsPerRecord) / without(adds));
    rates[1].push((1000 * addsPerRecord) / beside(adds));
  }
  print(`\n### Open holds\n\n${openHolds.toLocaleString("en")} open holds: ${bytes.toFixed(0)} bytes each (goal: 200)`);
  print(
    `additions to other counters per s: ${thousands(spread(rates[0]))} without, ${thousands(spread(rates[1]))} beside them`,
  );
}

/**
 * Creates a state machine. Returns a function that applies one record to it and returns the milliseconds that this
 * took.
 */
export function measuredMachine(): (operations: Iterable<Operation>, timeMs?: number) => number {
  const machine = new CounterMachine();
  let number = 0;
  return (operations, timeMs = 1_000) => {
    const builder = new RecordBuilder();
    for (const operation of operations) {
      if (operation.type === "add") builder.add(0, operation.key, 0, operation.key.length, operation.delta);
      else builder.command(operation);
    }
    const record = builder.finish({ node: 1, incarnation: 1, number: ++number }, timeMs);
    const startMs = performance.now();
    machine.apply(lsn(number), record);
    return performance.now() - startMs;
  };
}

function holdOf(number: number, encoder: InstanceType<typeof TextEncoder>): Operation {
  return {
    type: "hold",
    database: 0,
    key: encoder.encode(`cart:${number}:a`),
    lifetimeMs: 600_000,
    owner: null,
    upTo: false,
    amounts: [{ key: encoder.encode(`stock:${number % 10_000}`), delta: -1 }],
    spread: null,
  };
}

export function usedBytes(): number {
  setFlagsFromString("--expose-gc");
  const collect = runInNewContext("gc") as () => void;
  collect();
  // The buffers that one collection has found dead are counted until the next.
  collect();
  const { heapUsed, external } = process.memoryUsage();
  return heapUsed + external;
}
