/**
 * Shards that are split: both halves against the naive model, against a shard that was never split, and against
 * themselves after checkpoints and replays.
 */
import fc from "fast-check";
import { type Lsn, lsn } from "@quipu/core";
import { keySlot, type Slots, SlotSet, slotCount } from "@quipu/routing";
import { type Expected, Model, replyText } from "@quipu/state/testing";
import type { OutcomeValue } from "@quipu/tables/common/outcome";
import type { SplitCommand } from "@quipu/tables/common/split-command";
import { describe, expect, test } from "vitest";
import { CounterMachine } from "../src/machine/machine.ts";
import type { ReadOperation } from "../src/operations/operations.ts";
import { type Command, operationsOf } from "../src/record/command.ts";
import { RecordBuilder } from "../src/record/record.ts";
import { bytesOf, keyNames, tameCommand, tameOnce, tameOperation, tameRetries } from "./support/arbitraries.ts";
import { bookReads, bookSchedule } from "./support/book-operations.ts";
import {
  buildRecord,
  everyRead,
  Feed,
  readsOfKeys,
  refusalRetentionMs,
  runs,
  schedule,
  type Step,
} from "./support/harness.ts";
import { hold } from "./support/hold-commands.ts";
import { budgetOperation, holdOperation } from "./support/hold-operations.ts";
import { MemoryStore, restoreFrom } from "./support/memory-store.ts";
import { rateSchedule } from "./support/rate-operations.ts";
import { compare, compareReads, isOn, shown, stamped, view } from "./support/views.ts";

const names = [...keyNames, "h1", "h2", "h4", "z", ""];
const usedSlots = [...new Set(names.map((name): number => keySlot(bytesOf(name))))];
const everySlot = SlotSet.of([[0, slotCount - 1]]);

/** Some of the slots that the commands use, and some others. */
const leavingSlots = fc
  .tuple(fc.subarray(usedSlots, { minLength: 1, maxLength: usedSlots.length - 1 }), fc.nat(slotCount - 200))
  .map(([some, first]) => {
    const others = SlotSet.of(usedSlots.filter((slot) => !some.includes(slot)).map((slot): Slots => [slot, slot]));
    return SlotSet.of([...some.map((slot): Slots => [slot, slot]), [first, first + 100]]).without(others);
  });

const base = 2 ** 36;

/** Applies a split in a record of its own, and divides the state in slices of `slice`. Returns the other half. */
function split(feed: Feed, leaving: SlotSet, stampMs: number, slice: number): Feed {
  const { epoch, slots = everySlot } = feed.machine;
  const command: SplitCommand = {
    type: "split",
    child: 1,
    epoch: epoch + 1,
    base: base + feed.position,
    leaving,
    staying: slots.without(leaving),
  };
  expect(feed.apply([command], stampMs).map(replyText)).toEqual(["ok"]);
  return divide(feed.machine, slice);
}

function divide(machine: CounterMachine, slice: number): Feed {
  const { stateSplit } = machine;
  if (stateSplit === undefined) throw new Error("nothing to divide");
  while (stateSplit.next(slice));
  expect(machine.stateSplit).toBeUndefined();
  const feed = new Feed(stateSplit.child);
  feed.position = feed.machine.appliedLsn;
  return feed;
}

/** Applies the same commands to the machine and the model. */
function follow(feed: Feed, model: Model, commands: readonly Command[], stampMs: number): OutcomeValue[] {
  const built = buildRecord(commands, { number: ++feed.number, stampMs, epoch: feed.machine.epoch });
  const outcomes = feed.applyBuilt(built.record);
  const inOrder = built.order.map(({ command }) => command);
  const expected = model.applyRecord({ lsn: feed.position, stampMs }, inOrder);
  for (const [at, outcome] of outcomes.entries()) compare(inOrder[at], expected[at] as Expected, outcome);
  return outcomes;
}

interface Cut {
  readonly at: number;
  readonly slice: number;
  readonly leaving: SlotSet;
  /** Entries that are copied ahead before each record. */
  readonly ahead: number;
}

const cut: fc.Arbitrary<Cut> = fc.record({
  at: fc.nat(7),
  slice: fc.constantFrom(1, 3, 1_000),
  leaving: leavingSlots,
  ahead: fc.constantFrom(0, 1, 1_000),
});

/** Checks that both halves behave like a model that was split at the same place. */
function compareHalves(
  steps: readonly Step[],
  { at: splitAt, slice, leaving, ahead }: Cut,
  reads: readonly ReadOperation[] = everyRead,
): void {
  const feed = new Feed();
  const model = new Model(refusalRetentionMs);
  let child: { readonly feed: Feed; readonly model: Model } | undefined;
  for (const [at, { stampMs, commands }] of stamped(steps).entries()) {
    if (at === splitAt % steps.length) {
      const other = split(feed, leaving, stampMs, slice);
      model.beginRecord({ lsn: feed.position, stampMs });
      child = { feed: other, model: model.split((slot) => leaving.has(slot)) };
      compareReads(model, feed.machine, reads);
      compareReads(child.model, other.machine, reads);
    }
    if (child === undefined) {
      feed.machine.prepareSplit(leaving, ahead);
      follow(feed, model, commands, stampMs);
      continue;
    }
    follow(
      feed,
      model,
      commands.filter((command) => isOn(command, everySlot.without(leaving))),
      stampMs,
    );
    follow(
      child.feed,
      child.model,
      commands.filter((command) => isOn(command, leaving)),
      stampMs,
    );
  }
  if (child === undefined) throw new Error("never split");
  compareReads(model, feed.machine, reads);
  compareReads(child.model, child.feed.machine, reads);
  for (const { machine } of [feed, child.feed]) {
    const restored = restoreFrom(machine.snapshot());
    expect(restored.stateHash()).toBe(machine.stateHash());
    expect(view(restored)).toEqual(view(machine));
  }
}

describe("both halves go on as the model's", () => {
  test.each([
    ["all commands", tameCommand, 25],
    ["sessions and idempotency keys", tameRetries, 25],
    ["holds, which get parts", holdOperation, 40],
    ["budgets", budgetOperation, 40],
  ])("%s", (_, command, count) => {
    fc.assert(
      fc.property(schedule(command), cut, (steps, drawn) => compareHalves(steps, drawn)),
      runs(count),
    );
  });

  test("rates, and windows from first use", () => {
    const afterRules = (steps: readonly Step[], drawn: Cut): void =>
      compareHalves(steps, { ...drawn, at: Math.max(1, steps.length - 1 - drawn.at) }, readsOfKeys);
    fc.assert(fc.property(rateSchedule, cut, afterRules), runs(25));
  });

  test("the books", () => {
    // Both halves know a hold that had ended, but only one is ever asked.
    const reads = bookReads.filter(({ type }) => type !== "holdInfo");
    const afterRules = (steps: readonly Step[], drawn: Cut): void =>
      compareHalves(steps, { ...drawn, at: Math.max(1, steps.length - 1 - drawn.at) }, reads);
    fc.assert(fc.property(bookSchedule, cut, afterRules), runs(40));
  });
});

/** This catches mistakes that the naive model of a split and the state machine might share. */
test("clients of either half see what they would see without the split", () => {
  const command = fc
    .oneof(tameOnce, tameOperation)
    .filter((drawn) =>
      operationsOf(drawn).every(({ type }) => !["hold", "settle", "release", "extend"].includes(type)),
    );
  fc.assert(
    fc.property(schedule(command), cut, (steps, { at: splitAt, slice, leaving }) => {
      const feed = new Feed();
      const whole = new Model(refusalRetentionMs);
      let child: Feed | undefined;
      for (const [at, { stampMs, commands }] of stamped(steps).entries()) {
        if (at === splitAt % steps.length) child = split(feed, leaving, stampMs, slice);
        if (child === undefined) {
          follow(feed, whole, commands, stampMs);
          continue;
        }
        follow(
          feed,
          whole,
          commands.filter((each) => isOn(each, everySlot.without(leaving))),
          stampMs,
        );
        follow(
          child,
          whole,
          commands.filter((each) => isOn(each, leaving)),
          stampMs,
        );
      }
      for (const database of [0, 3]) {
        for (const key of [...keyNames, "z"].map(bytesOf)) {
          const half = child !== undefined && leaving.has(keySlot(key)) ? child : feed;
          // Not the version of a key that has expired: each half removes its own with its next record.
          for (const type of ["get", "typeOf", "describe"] as const) {
            const read = { type, database, key };
            compare(read, whole.read(read), half.machine.read(read));
          }
        }
      }
    }),
    runs(60),
  );
});

/** Store entries of tables that are filed by slot and never change in a split. */
const movedPrefixes = new Set(["c", "i"]);

test("each entry is in exactly one half, as it was", () => {
  const moved = (machine: CounterMachine): string[] =>
    machine
      .snapshot()
      .filter(({ key }) => movedPrefixes.has(String.fromCharCode(key[0] as number)))
      .map(shown);
  fc.assert(
    fc.property(schedule(), cut, (steps, { slice, leaving, ahead }) => {
      const feed = new Feed();
      let lastMs = 0;
      for (const { stampMs, commands } of stamped(steps)) {
        feed.machine.prepareSplit(leaving, ahead);
        feed.apply(commands, (lastMs = Math.max(lastMs, stampMs)));
      }
      feed.apply([], lastMs);
      const before = moved(feed.machine);
      const child = split(feed, leaving, lastMs, slice);
      expect([...moved(feed.machine), ...moved(child.machine)].sort()).toEqual(before.sort());
      expect([feed.machine.epoch, child.machine.epoch]).toEqual([2, 2]);
      expect(feed.machine.slots?.with(child.machine.slots as SlotSet).equals(everySlot)).toBe(true);
    }),
    runs(40),
  );
});

test("checkpoints before, during and after a split, and a replay over it, come to the same two states", () => {
  fc.assert(
    fc.property(schedule(), cut, fc.boolean(), (steps, { at: splitAt, slice, leaving }, isFrozen) => {
      const feed = new Feed();
      const store = new MemoryStore();
      const log: (readonly [Lsn, Uint8Array])[] = [];
      const { apply } = feed.machine;
      let child: Feed | undefined;
      const applyBuilt = feed.applyBuilt.bind(feed);
      feed.applyBuilt = (record) => {
        const outcomes = applyBuilt(record);
        log.push([feed.position, record]);
        return outcomes;
      };
      for (const [at, { stampMs, commands }] of stamped(steps).entries()) {
        if (at === splitAt % steps.length) {
          store.act(feed.machine, "freeze", 1);
          if (!isFrozen) store.act(feed.machine, "finish", 2);
          child = split(feed, leaving, stampMs, slice);
          store.act(feed.machine, "finish", 2);
        }
        feed.apply(
          commands.filter((each) => child === undefined || isOn(each, everySlot.without(leaving))),
          stampMs,
        );
      }
      // The store has the state before the split. A replay comes over it.
      const replayed = restoreFrom(store.entries());
      let again: Feed | undefined;
      for (const [position, record] of log) {
        if (position <= store.position) continue;
        expect(apply.call(replayed, position, record)).toBe("apply");
        if (replayed.stateSplit !== undefined) again = divide(replayed, 7);
      }
      expect(replayed.stateHash()).toBe(feed.machine.stateHash());
      expect(again?.machine.stateHash()).toBe(child?.machine.stateHash());
      for (const [machine, into] of [
        [feed.machine, store],
        [child?.machine as CounterMachine, new MemoryStore()],
      ] as const) {
        into.act(machine, "freeze", 1);
        into.act(machine, "finish", 3);
        expect(shown(into.entries())).toBe(shown([...machine.snapshot()]));
      }
    }),
    runs(60),
  );
});

/** Replicas copy ahead, and sweep, each at its own pace. */
test.each([
  ["all commands", fc.oneof(tameCommand, tameOnce), 40],
  ["holds", holdOperation, 15],
  ["budgets", budgetOperation, 15],
])("no command can tell how far a replica has copied or swept: %s", (_, command, count) => {
  // Small limits show a size that is wrong, and entries that take the turn of others to expire.
  const limits = fc.record({
    keysMax: fc.constantFrom(3, 1_000),
    storedBytesMax: fc.constantFrom(12, 1_000_000),
    expiriesPerRecordMax: fc.constantFrom(1, 1_000),
  });
  fc.assert(
    fc.property(schedule(command), cut, limits, (steps, { at: splitAt, slice, leaving, ahead }, options) => {
      const [lazy, prompt] = [new Feed(new CounterMachine(options)), new Feed(new CounterMachine(options))];
      for (const [at, { stampMs, commands }] of stamped(steps).entries()) {
        if (at === splitAt % steps.length) {
          const [own, other] = [lazy, prompt].map((feed) => split(feed, leaving, stampMs, slice).machine);
          expect(own?.stateHash()).toBe(other?.stateHash());
          prompt.machine.workOffBacklog(Number.POSITIVE_INFINITY);
        } else if (lazy.machine.epoch === 1) lazy.machine.prepareSplit(leaving, ahead);
        expect(view(lazy.machine)).toEqual(view(prompt.machine));
        expect(lazy.machine.statistics).toEqual(prompt.machine.statistics);
        expect(lazy.machine.databases).toEqual(prompt.machine.databases);
        // Also those for keys that have left, which no router sends.
        expect(lazy.apply(commands, stampMs)).toEqual(prompt.apply(commands, stampMs));
      }
      expect(lazy.machine.stateHash()).toBe(prompt.machine.stateHash());
      expect(lazy.machine.statistics).toEqual(prompt.machine.statistics);
    }),
    runs(count),
  );
});

test("keys that have left do not take the turn of others to expire, and those who watch see nothing of them", () => {
  const [first, second] = [bytesOf("a"), bytesOf("b")];
  const feed = new Feed(new CounterMachine({ expiriesPerRecordMax: 1 }));
  const seen: number[] = [];
  const conditions = { ifNone: false, ifSome: false, ifLater: false, ifEarlier: false };
  for (const [at, key] of [first, second].entries()) {
    const expire = { type: "expire", database: 0, key, expiry: { type: "at", ms: 10 + at }, conditions } as const;
    feed.apply([{ type: "add", database: 0, key, delta: 1 }, expire], 5);
  }
  split(feed, SlotSet.of([[keySlot(first), keySlot(first)]]), 5, 9);
  feed.machine.watch({
    wants: () => true,
    applied: ({ changes }) => seen.push(...changes.flatMap(({ key }) => [...key])),
  });
  feed.apply([], 20);
  expect(feed.machine.statistics).toMatchObject({ keys: 0, expiredKeys: 1 });
  expect(seen).toEqual([...second]);
});

test("after a preparation, the work of a split does not grow with the counters and idempotency keys that leave", () => {
  const leaving = SlotSet.of([[0, slotCount / 2]]);
  const slicesOf = (count: number): number => {
    const feed = new Feed();
    const add = (number: number): Command => ({
      type: "once",
      id: bytesOf(`request ${number}`),
      retentionMs: 60_000,
      bornAtMs: null,
      command: { type: "add", database: 0, key: bytesOf(`counter ${number % count}`), delta: 1 },
    });
    feed.apply(
      Array.from({ length: count }, (_, number) => add(number)),
      5,
    );
    for (let number = count; feed.machine.prepareSplit(leaving, 10) && number < 1_000_000;) {
      feed.apply(
        Array.from({ length: 8 }, () => add(number++)),
        5,
      );
    }
    feed.apply([{ type: "split", child: 1, epoch: 2, base, leaving, staying: everySlot.without(leaving) }], 5);
    let slices = 0;
    while (feed.machine.stateSplit?.next(10) === true) slices++;
    expect(feed.machine.hasBacklog).toBe(true);
    expect(feed.machine.statistics.keys).toBeLessThan(0.6 * count);
    return slices;
  };
  expect(slicesOf(2_000)).toBe(slicesOf(400));
});

test("a record does not remove all keys that have left and expire together, and watchers miss nothing for them", () => {
  const leaving = SlotSet.of([[0, slotCount - 200]]);
  const conditions = { ifNone: false, ifSome: false, ifLater: false, ifEarlier: false };
  const commands = Array.from({ length: 12_000 }, (_, number) => bytesOf(`window ${number}`)).flatMap(
    (key): Command[] => [
      { type: "add", database: 0, key, delta: 1 },
      { type: "expire", database: 0, key, expiry: { type: "at", ms: 10 }, conditions },
    ],
  );
  const [lazy, prompt] = [new Feed(), new Feed()] as const;
  const events: boolean[] = [];
  for (const feed of [lazy, prompt]) {
    for (let at = 0; at < commands.length; at += 1_000) feed.apply(commands.slice(at, at + 1_000), 5);
    split(feed, leaving, 5, 1_000);
  }
  prompt.machine.workOffBacklog(Number.POSITIVE_INFINITY);
  let noted = 0;
  const wants = (): boolean => ++noted > 0;
  lazy.machine.watch({ wants, applied: ({ isWhole }) => events.push(isWhole) });
  for (const feed of [lazy, prompt]) feed.apply([], 20);
  expect(lazy.machine.hasBacklog).toBe(true);
  expect(events).toEqual([true]);
  expect(noted).toBeLessThan(1_000);
  expect(lazy.machine.statistics).toMatchObject({ keys: 0, keysWithExpiry: 0 });
  expect(lazy.machine.stateHash()).toBe(prompt.machine.stateHash());
});

test("the copy catches up with clients that create more entries between two slices than a slice has", () => {
  const feed = new Feed();
  let next = 0;
  const write = (count: number): void => {
    const names = Array.from({ length: count }, () => bytesOf(`name ${next++}`));
    const once = (key: Uint8Array): Command => {
      return {
        type: "once",
        id: key,
        retentionMs: 60_000,
        bornAtMs: null,
        command: { type: "add", database: 0, key, delta: 1 },
      };
    };
    feed.apply(names.map(once), 5);
  };
  write(400);
  let slices = 0;
  for (; slices < 100 && feed.machine.prepareSplit(SlotSet.of([[0, slotCount / 2]]), 20); slices++) write(100);
  expect(slices).toBeLessThan(100);
});

test.each(["x", "cart"])(
  "a part of a forgotten hold gives way to one of a new hold with its id, if %s leaves",
  (key) => {
    const slotOf = (name: string): SlotSet => SlotSet.of([[keySlot(bytesOf(name)), keySlot(bytesOf(name))]]);
    for (const isFollowed of [true, false]) {
      const feed = new Feed();
      feed.apply([hold("cart", 1_000, { x: 1, y: 1 })], 10);
      split(feed, slotOf("y"), 20, 9);
      feed.apply([], 1_010);
      const ends = [...feed.machine.overdueHoldParts].map(({ name }): Command => ({
        type: "followPrimary",
        ...name,
        isOpen: false,
        expiresAtMs: 1_510,
      }));
      expect(ends).toHaveLength(1);
      feed.apply(isFollowed ? ends : [], 1_510);
      // The primary is remembered for an hour, and the part for half a second more.
      expect(feed.apply([hold("cart", 1_000, { x: 2 })], 3_601_100).map(replyText)).not.toContainEqual(
        expect.stringMatching(/^e:/),
      );
      const child = split(feed, slotOf(key), 3_601_200, 9);
      const [ofCounter, ofPrimary] = key === "x" ? [child, feed] : [feed, child];
      expect([ofCounter, ofPrimary].map(({ machine }) => machine.statistics.holdEntries)).toEqual([1, 1]);
      expect([ofCounter, ofPrimary].map(({ machine }) => machine.openHolds)).toEqual([0, 1]);
      const info = { type: "info", database: 0, key: bytesOf("x") } as const;
      expect(ofCounter.machine.read(info)).toEqual(restoreFrom(ofCounter.machine.snapshot()).read(info));
    }
  },
);

test("a record that was sent before the split is void, and its number is free again", () => {
  const feed = new Feed();
  feed.apply([{ type: "add", database: 0, key: bytesOf("a"), delta: 1 }], 5);
  const late = buildRecord([{ type: "add", database: 0, key: bytesOf("a"), delta: 1 }], { number: 3, stampMs: 5 });
  const leaving = SlotSet.of([[keySlot(bytesOf("a")), keySlot(bytesOf("a"))]]);
  const child = split(feed, leaving, 5, 9);
  expect(feed.machine.apply(lsn(90), late.record)).toBe("void");
  expect(feed.machine.lastNumber(7, 1)).toBe(2);
  feed.position = lsn(90);
  feed.apply([], 6);
  expect(child.machine.read({ type: "get", database: 0, key: bytesOf("a") })).toEqual({ type: "integer", value: 1 });
  expect(child.machine.apply(lsn(base * 2), late.record)).toBe("void");
});

test("a split is refused if it is not alone in its record, was made before, or names other slots", () => {
  const feed = new Feed();
  const half = SlotSet.of([[0, 99]]);
  const command: SplitCommand = {
    type: "split",
    child: 1,
    epoch: 2,
    base,
    leaving: half,
    staying: everySlot.without(half),
  };
  const tried = (...commands: readonly Command[]): string[] => feed.apply(commands, 5).map(replyText);
  const hash = feed.machine.stateHash();
  expect(tried(command, command)).toEqual(["e:INVALID_ARGUMENT", "e:INVALID_ARGUMENT"]);
  expect(tried({ ...command, staying: everySlot })).toEqual(["e:INVALID_ARGUMENT"]);
  expect(tried({ ...command, leaving: SlotSet.of([]) })).toEqual(["e:INVALID_ARGUMENT"]);
  expect(tried({ ...command, base: 1 })).toEqual(["e:INVALID_ARGUMENT"]);
  expect(tried({ ...command, epoch: 3 })).toEqual(["e:ABORTED"]);
  expect(feed.machine.stateSplit).toBeUndefined();
  expect(hash).not.toBe("");
  expect(tried(command)).toEqual(["ok"]);
  const child = divide(feed.machine, 1);
  expect(tried(command)).toEqual(["e:ABORTED"]);
  expect(tried({ ...command, epoch: 3 })).toEqual(["e:ABORTED"]);
  expect(child.apply([{ ...command, epoch: 3, base: 3 * base }], 5).map(replyText)).toEqual(["e:ABORTED"]);
  const builder = new RecordBuilder();
  builder.command({ ...command, epoch: 3 });
  expect(feed.machine.apply(lsn(1_000), builder.finish({ node: 9, incarnation: 1, number: 1 }, 5))).toBe("void");
});
