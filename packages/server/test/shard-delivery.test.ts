/** Tests the choice of the next warning to send: each counter's warnings go in order, and none is forgotten. */
import { lsn } from "@quipu/core";
import type { Position, Warning } from "@quipu/state";
import fc from "fast-check";
import { expect, test } from "vitest";
import { ShardDelivery, takeNext, type WarnedMachine } from "../src/webhook/shard-delivery.ts";

interface Machine extends WarnedMachine {
  logTimeMs: number;
  deliveredUpTo: Position;
  warn(counter: number): void;
}

/** A machine with a warning for each of the counters, in this order. */
function machineWith(counters: readonly number[]): Machine {
  const all: Warning[] = [];
  const machine = {
    logTimeMs: 0,
    deliveredUpTo: { lsn: lsn(0), index: 0 },
    warn(counter: number): void {
      const position = { lsn: lsn(all.length + 1), index: 0 };
      all.push({ position, database: 0, key: Uint8Array.of(counter), atMs: 0, end: "below", limit: 10, value: 1 });
    },
    get warnings(): WarnedMachine["warnings"] {
      const after = ({ lsn: from }: Position, count = Infinity): readonly Warning[] =>
        all.filter(({ position }) => position.lsn > from).slice(0, count);
      const { deliveredUpTo } = machine;
      return { after, deliveredUpTo, size: all.length, afterRecord: (from) => after({ lsn: lsn(from), index: 0 }) };
    },
  };
  for (const counter of counters) machine.warn(counter);
  return machine;
}

/** The next warnings of one shard. */
function take(
  delivery: ShardDelivery,
  machine: WarnedMachine,
  { nowMs = 0, count = 1 }: { readonly nowMs?: number; readonly count?: number },
): readonly Warning[] {
  return takeNext([{ shard: 0, delivery, machine }], nowMs, count).map(({ warning }) => warning);
}

const numberOf = ({ position }: Warning): number => position.lsn;

test("whatever the receiver refuses, and whichever node goes on, each counter's warnings arrive in order", () => {
  const turn = fc.record({
    count: fc.integer({ min: 1, max: 4 }),
    answers: fc.array(fc.boolean()),
    fails: fc.boolean(),
  });
  const counters = fc.array(fc.integer({ min: 0, max: 3 }), { maxLength: 20 });
  fc.assert(
    fc.property(counters, fc.array(turn, { maxLength: 30 }), (names, turns) => {
      const machine = machineWith(names);
      let delivery = new ShardDelivery();
      const arrived = new Set<number>();
      let nowMs = 0;
      const run = (count: number, answers: readonly boolean[]): void => {
        nowMs += 60_000;
        // The second look comes while the first ones are on their way.
        const taken = [...take(delivery, machine, { nowMs, count }), ...take(delivery, machine, { nowMs })];
        expect(new Set(taken.map(({ key }) => key[0])).size).toBe(taken.length);
        for (const [index, warning] of taken.entries()) {
          const isFirst = names.every((name, at) => {
            return name !== warning.key[0] || at + 1 >= numberOf(warning) || arrived.has(at + 1);
          });
          expect(isFirst).toBe(true);
          const isDelivered = answers[index] ?? true;
          if (isDelivered) arrived.add(numberOf(warning));
          delivery.ended(warning, isDelivered, nowMs);
        }
        const last = delivery.confirmable(machine);
        if (last === undefined) return;
        for (let each = 1; each <= numberOf(last); each++) expect(arrived.has(each)).toBe(true);
        machine.deliveredUpTo = last.position;
      };
      for (const { count, answers, fails } of turns) {
        run(count, answers);
        // Another node leads, and knows only the state.
        if (fails) delivery = new ShardDelivery();
      }
      for (let left = names.length; left > 0; left--) run(4, []);
      expect(arrived.size).toBe(names.length);
      expect(machine.warnings.after(machine.deliveredUpTo)).toEqual([]);
    }),
  );
});

test("a warning that nobody has taken for three days is given up", () => {
  const machine = machineWith([1, 1, 2]);
  const delivery = new ShardDelivery();
  const [first] = take(delivery, machine, {}) as [Warning];
  machine.logTimeMs = 3 * 86_400_000 + 1;
  // Its answer may still come.
  expect(take(delivery, machine, { count: 3 })).toEqual([]);
  expect(delivery.givenUp).toBe(1);
  delivery.ended(first, false, 0);
  expect(take(delivery, machine, { count: 3 })).toEqual([]);
  expect(delivery.givenUp).toBe(3);
  expect(delivery.confirmable(machine)?.position.lsn).toBe(3);
});

test("refused warnings do not delay a new one, on whatever shard, also if only one is sent at a time", () => {
  const refused = { shard: 0, delivery: new ShardDelivery(), machine: machineWith([1, 2, 3, 4, 5, 6]) };
  let nowMs = 0;
  const refuseNext = (): void => {
    nowMs += 10_000;
    const [taken] = takeNext([refused], nowMs, 1);
    if (taken !== undefined) refused.delivery.ended(taken.warning, false, nowMs);
  };
  for (let attempt = 0; attempt < 100; attempt++) refuseNext();
  nowMs += 10_000;
  expect(refused.delivery.ready(refused.machine, nowMs, 1)).not.toEqual([]);
  const other = { shard: 1, delivery: new ShardDelivery(), machine: machineWith([7]) };
  expect(takeNext([refused, other], nowMs, 1)).toMatchObject([{ shard: 1 }]);
  // On the same shard.
  refused.machine.warn(7);
  expect(takeNext([refused], nowMs, 1).map(({ warning }) => warning.key[0])).toEqual([7]);
});

test("thousands of warnings of a refused counter do not hide another one behind them", () => {
  const machine = machineWith([...Array.from({ length: 9_999 }, () => 1), 2]);
  const delivery = new ShardDelivery();
  const [first] = take(delivery, machine, {}) as [Warning];
  delivery.ended(first, false, 0);
  expect(take(delivery, machine, {}).map(numberOf)).toEqual([10_000]);
});
