/** Shards that are merged while they apply commands, against twins that stay apart and against replicas that restart. */
import fc from "fast-check";
import { lsn } from "@quipu/core";
import { keySlot, type ShardMerge, type Slots, SlotSet, slotCount } from "@quipu/routing";
import { replyText } from "@quipu/state/testing";
import { fieldName } from "@quipu/tables/common/field-name";
import type { MergeStep } from "@quipu/tables/common/merge-command";
import { partName } from "@quipu/tables/holds/hold";
import { expect, test } from "vitest";
import type { MergeExport } from "../src/merge/merge-export.ts";
import { type Command, operationsOf } from "../src/record/command.ts";
import { HoldSearch } from "../src/searches/hold-search.ts";
import { OldestHoldsSearch } from "../src/searches/oldest-holds.ts";
import { bytesOf, epochMs, keyNames, tameCommand, tameFlush, tameHashes, tameOnce } from "./support/arbitraries.ts";
import { bookReads, bookSchedule } from "./support/book-operations.ts";
import { everyRead, Feed, readsOfKeys, runs, schedule, type Step } from "./support/harness.ts";
import { hold } from "./support/hold-commands.ts";
import { budgetOperation, holdOperation } from "./support/hold-operations.ts";
import { restoreFrom } from "./support/memory-store.ts";
import { adopting, rateCommand, rateRules } from "./support/rate-operations.ts";
import { isOn, withoutPositions } from "./support/views.ts";

const usedSlots = [...new Set([...keyNames, "h1", "h2", "h4", "z", ""].map((name): number => keySlot(bytesOf(name))))];
const everySlot = SlotSet.of([[0, slotCount - 1]]);

/** A source and a target, each with a twin that gets the same commands and is never merged. */
class Merging {
  readonly source = new Feed();
  readonly target = new Feed();
  readonly twins = [new Feed(), new Feed()] as const;
  readonly merge: ShardMerge;
  nowMs = epochMs;
  #entries: MergeExport | undefined;
  #attempt = 0;
  #number = 0;

  constructor(sourceSlots: SlotSet) {
    const targetSlots = everySlot.without(sourceSlots);
    this.merge = {
      id: 1,
      source: 1,
      sourceEpoch: 2,
      sourceSlots,
      target: 0,
      targetEpoch: 2,
      targetSlots,
      base: 2 ** 36,
    };
    this.target.position = lsn(this.merge.base);
  }

  get isDone(): boolean {
    return this.target.machine.epoch === 2;
  }

  /** Gives each shard its commands. They must reply as their twins do. */
  apply({ afterMs, commands }: Step): void {
    this.nowMs += Math.max(0, afterMs);
    const halves = [
      [this.isDone ? this.target : this.source, this.twins[0], this.merge.sourceSlots],
      [this.target, this.twins[1], this.merge.targetSlots],
    ] as const;
    for (const [at, [feed, twin, slots]] of halves.entries()) {
      // A flush may reach only one of the shards.
      const isFlush = ({ type }: Command): boolean => type === "flush" && !this.isDone && at === commands.length % 2;
      const own = commands.filter((command) => isFlush(command) || (isOn(command, slots) && !needsPositions(command)));
      const [actual, expected] = [feed, twin].map((each) =>
        withoutPositions(each.apply(own, this.nowMs).map(replyText)),
      );
      expect(actual).toEqual(expected);
    }
  }

  send(step: MergeStep): string {
    const feed = step.type === "freeze" ? this.source : this.target;
    // A replica that has just restarted must come to the same state.
    const restarted = Object.assign(new Feed(restoreFrom(feed.machine.snapshot())), {
      number: feed.number,
      position: feed.position,
    });
    const [reply] = [feed, restarted].map((each) =>
      each.apply([{ type: "merge", merge: this.merge, step }], this.nowMs),
    );
    expect(restarted.machine.stateHash()).toBe(feed.machine.stateHash());
    expect(restarted.machine.openHolds).toBe(feed.machine.openHolds);
    return reply?.map(replyText).join() ?? "";
  }

  restart(): MergeExport {
    this.#entries?.close();
    expect(this.send({ type: "begin", attempt: ++this.#attempt })).toBe("ok");
    this.#number = 0;
    return (this.#entries = this.source.machine.beginExport(this.merge.sourceSlots));
  }

  copy(bytes: number): void {
    const all = this.#entries?.isOutdated === false ? this.#entries : this.restart();
    const isComplete = all.fill(bytes) && this.source.machine.isFrozen;
    const entries = all.take(bytes);
    const commandId = { attempt: this.#attempt, number: ++this.#number, isLast: isComplete && all.byteLength === 0 };
    const reply = this.send({
      type: "import",
      ...commandId,
      ...all.origin,
      timeMs: this.nowMs,
      mayRefuse: true,
      entries,
    });
    if (reply.includes("ABORTED")) this.restart();
    else expect(reply).toBe("ok");
  }

  freeze(): void {
    this.copy(1);
    const rulesVersion = this.source.machine.rules.list.version;
    expect(this.send({ type: "freeze", flushes: this.#entries?.flushes ?? 0, rulesVersion })).toBe("ok");
  }
}

/** Versions differ between the twins, and a twin does not know the batches that the other one has got. */
function needsPositions(command: Command): boolean {
  if (command.type === "once") return needsPositions(command.command);
  if (command.type === "session" || (command.type === "transaction" && command.watches.length > 0)) return true;
  return operationsOf(command).some((operation) => "version" in operation || /script/i.test(operation.type));
}

/** Returns the open holds as searches and statistics show them. */
function holdsOf({ machine }: Feed): unknown {
  const searches = [new OldestHoldsSearch(9), new HoldSearch([bytesOf("")], Infinity)] as const;
  for (const search of searches) while (machine.search(search));
  expect(machine.openHolds).toBe(searches[0].count);
  return [machine.statistics.holdEntries, ...searches.map(({ found }) => found.length)];
}

const plan = fc.record({
  ofTarget: fc.subarray(usedSlots, { maxLength: 2 }),
  bytes: fc.constantFrom(40, 200, 100_000),
  restartAt: fc.nat(12),
  restartsFrozen: fc.boolean(),
});

const seldom = (usual: fc.Arbitrary<Command>, rare: fc.Arbitrary<Command>): fc.Arbitrary<Command> =>
  fc.oneof({ weight: 20, arbitrary: usual }, { weight: 1, arbitrary: rare });

test.each([
  ["all commands", tameCommand],
  ["idempotency keys", tameOnce],
  ["hashes", tameHashes],
  ["holds", seldom(holdOperation, tameFlush)],
  ["budgets", seldom(budgetOperation, tameFlush)],
  ["rates, and windows from first use", rateCommand],
])("clients see what they would see without the merge: %s", (_, command) => {
  fc.assert(
    fc.property(schedule(command), plan, rateRules, (steps, { ofTarget, bytes, restartAt, restartsFrozen }, rules) => {
      const shards = new Merging(everySlot.without(SlotSet.of([1, ...ofTarget].map((slot): Slots => [slot, slot]))));
      const { source, target, twins, merge } = shards;
      if (command === rateCommand)
        for (const feed of [source, target, ...twins]) feed.apply([adopting(1, rules)], shards.nowMs);
      for (const [at, step] of steps.entries()) {
        shards.apply(step);
        if (at === restartAt) shards.restart();
        shards.copy(bytes);
        // No client reads the imported keys themselves, which may be incomplete: a hash may lack its first field.
        const listings = (feed: Feed): string[] =>
          everyRead
            .slice(readsOfKeys.length)
            .filter((_, read) => [0, 1, 4, 5, 6].includes(read % 9))
            .map((read) => replyText(feed.machine.read(read)));
        twins[1].apply([], shards.nowMs);
        expect(listings(target)).toEqual(listings(twins[1]));
        expect(holdsOf(target)).toEqual(holdsOf(twins[1]));
      }
      shards.freeze();
      shards.copy(bytes);
      if (restartsFrozen && !shards.isDone) shards.restart();
      while (!shards.isDone) shards.copy(4 * bytes);
      for (const step of [{ afterMs: 0, commands: [] }, ...steps]) {
        shards.apply(step);
        shards.apply({ afterMs: 0, commands: [] });
        const twinOf = (read: Command): Feed => twins[isOn(read, merge.sourceSlots) ? 0 : 1];
        expect(withoutPositions(readsOfKeys.map((read) => replyText(target.machine.read(read))))).toEqual(
          withoutPositions(readsOfKeys.map((read) => replyText(twinOf(read).machine.read(read)))),
        );
      }
    }),
    runs(15),
  );
});

test("clients see what they would see without the merge: the books", () => {
  const [ofKeys, listings] = [bookReads.filter((read) => "key" in read), bookReads.filter((read) => !("key" in read))];
  const textsOf = (feed: Feed, reads: typeof bookReads): string[] =>
    withoutPositions(reads.map((read) => replyText(feed.machine.read(read))));
  fc.assert(
    fc.property(bookSchedule, plan, ([rules, ...steps], { bytes, restartAt }) => {
      const slot = keySlot(bytesOf("a"));
      const shards = new Merging(SlotSet.of([[slot, slot]]));
      const { source, target, twins, merge } = shards;
      for (const feed of [source, target, ...twins]) feed.apply(rules?.commands ?? [], shards.nowMs);
      for (const [at, step] of steps.entries()) {
        shards.apply(step);
        if (at === restartAt) shards.restart();
        shards.copy(bytes);
        expect(textsOf(target, listings)).toEqual(textsOf(twins[1], listings));
      }
      shards.freeze();
      while (!shards.isDone) shards.copy(4 * bytes);
      for (const step of [{ afterMs: 0, commands: [] }, ...steps]) {
        shards.apply(step);
        shards.apply({ afterMs: 0, commands: [] });
        const expected = ofKeys.flatMap((read) => textsOf(twins[isOn(read, merge.sourceSlots) ? 0 : 1], [read]));
        expect(textsOf(target, ofKeys)).toEqual(expected);
      }
    }),
    runs(12),
  );
});

test("a merge that is cancelled or abandoned leaves no key in the target, and its late steps do nothing", () => {
  for (const isCancelled of [true, false]) {
    const shards = new Merging(SlotSet.of([[1, slotCount - 1]]));
    const { source, target } = shards;
    const adds = Array.from(
      { length: 9_000 },
      (_, at) => ({ type: "add", database: 0, key: bytesOf(`{${at % 2}}${at}`), delta: 1 }) as const,
    );
    source.apply(adds, epochMs);
    shards.copy(1_000_000);
    expect(target.machine.statistics).toMatchObject({ keys: 0, takenKeys: 9_000 });
    if (isCancelled) {
      let slices = 1;
      while (shards.send({ type: "cancel" }) !== "ok") slices++;
      expect(slices).toBeGreaterThan(1);
      expect(shards.send({ type: "begin", attempt: 9 })).toContain("ABORTED");
    } else {
      shards.freeze();
      for (const { machine } of [source, target]) machine.abandonMerge();
      expect(source.apply(adds.slice(0, 1), epochMs)).toEqual([{ type: "integer", value: 2 }]);
    }
    expect([source.machine.epoch, target.machine.statistics.takenKeys]).toEqual([1, 0]);
  }
});

const stock = { database: 0, key: bytesOf("stock") };

function holdOf(name: string, lifetimeMs: number): Command {
  const amounts = [{ key: stock.key, delta: -1 }];
  return { type: "hold", database: 0, key: bytesOf(name), lifetimeMs, owner: null, upTo: false, amounts, spread: null };
}

test("open holds travel before the freeze, and end in the target only after the takeover", () => {
  const shards = new Merging(SlotSet.of([[1, slotCount - 1]]));
  const { source, target } = shards;
  const holds = Array.from({ length: 50 }, (_, at) => holdOf(`h${at}`, 50));
  source.apply([{ type: "add", ...stock, delta: 100 }, ...holds], epochMs);
  shards.copy(1_000_000);
  shards.freeze();
  target.apply([], (shards.nowMs += 60));
  shards.copy(500);
  expect([shards.isDone, target.machine.openHolds, target.machine.heldOf(stock)]).toEqual([true, 50, 50n]);
  target.apply([], shards.nowMs);
  expect([target.machine.openHolds, target.machine.heldOf(stock)]).toEqual([0, 0n]);
});

test("the part of a hold is not counted as a hold, during a merge and after a restart", () => {
  const shards = new Merging(SlotSet.of([[1, slotCount - 1]]));
  const spread = { type: "part", primary: bytesOf("h"), request: { low: 0, high: 0 } } as const;
  const part = hold("h", 9_000, { stock: 1 }, { key: partName(keySlot(stock.key), bytesOf("h"), "1"), spread });
  shards.apply({ afterMs: 0, commands: [{ type: "add", ...stock, delta: 9 }, holdOf("whole", 9_000), part] });
  shards.copy(1_000_000);
  const counts = ({ machine }: Feed): unknown =>
    [machine, restoreFrom(machine.snapshot())].map((each) => `${each.openHolds} of ${each.holdEntries}`);
  expect([counts(shards.source), counts(shards.target)]).toEqual([
    ["1 of 2", "1 of 2"],
    ["0 of 0", "0 of 0"],
  ]);
  shards.freeze();
  shards.copy(1_000_000);
  expect(counts(shards.target)).toEqual(["1 of 2", "1 of 2"]);
});

test("a hold that was sent takes nothing from a later counter of the same name", () => {
  const shards = new Merging(SlotSet.of([[1, slotCount - 1]]));
  const add = { type: "add", ...stock, delta: 9 } as const;
  const conditions = { ifNone: false, ifSome: false, ifLater: false, ifEarlier: false };
  const expire = { type: "expire", ...stock, expiry: { type: "in", ms: 5 }, conditions } as const;
  shards.apply({ afterMs: 0, commands: [add, expire, holdOf("old", 9_000)] });
  shards.copy(1_000_000);
  shards.apply({ afterMs: 10, commands: [add, holdOf("h1", 9_000), holdOf("h2", 9_000)] });
  shards.freeze();
  shards.copy(1_000_000);
  expect([shards.target.machine.openHolds, shards.target.machine.heldOf(stock)]).toEqual([3, 2n]);
});

test("while the files are sent, new idempotency keys can follow at once, and ended holds wait up to a limit", () => {
  const source = new Feed();
  const entries = source.machine.beginExport(everySlot, 2_000);
  const once = { type: "once", retentionMs: 9_000, bornAtMs: null, forgetsRefusals: true } as const;
  for (let at = 0; at < 100; at++) {
    source.apply([{ ...once, id: bytesOf(`${at}`), command: { type: "add", ...stock, delta: 1 } }], epochMs);
    expect(entries.take(1_000).length).toBeGreaterThan(0);
  }
  expect(entries.isOverrun).toBe(false);
  for (let at = 0; at < 100; at++) source.apply([holdOf(`h${at}`, 5)], epochMs + 10 * at);
  expect([entries.byteLength, entries.isOverrun]).toEqual([0, true]);
});

test("a repeated batch applies exactly the shares that neither shard has applied", () => {
  const [a, b] = ["a", "b"].map((name) => ({ type: "add", database: 0, key: bytesOf(name), delta: 1 }) as const);
  if (a === undefined || b === undefined) throw new Error("two additions are missing");
  const batch = (number: number, ...operations: (typeof a)[]): Command => ({
    type: "session",
    session: bytesOf("s"),
    expiresAtMs: epochMs + 9_000,
    number,
    lowestOpen: 1,
    operations,
  });
  const shards = new Merging(SlotSet.of([[keySlot(a.key), keySlot(a.key)]]));
  shards.source.apply([batch(1, a, a), batch(2, a, a)], epochMs);
  shards.target.apply([batch(1, b), batch(3, b)], epochMs);
  shards.freeze();
  while (!shards.isDone) shards.copy(1_000);
  const valuesOf = (command: Command): unknown => {
    const [reply] = shards.target.apply([command], epochMs);
    const values = reply?.type === "array" ? reply.items[2] : reply;
    return values?.type === "array"
      ? values.items.map((item) => (item.type === "integer" ? item.value : item))
      : values;
  };
  for (let round = 0; round < 2; round++) {
    expect([1, 2, 3].map((number) => valuesOf(batch(number, a, b, a)))).toEqual([
      [1, 1, 2],
      [3, 3, 4],
      [5, 2, 6],
    ]);
  }
  expect(valuesOf(batch(1, a, b))).toMatchObject({ code: "IDEMPOTENCY_MISMATCH" });
});

test("the source may delete a hash of which the target has no field yet", () => {
  const [hash, other] = [{ database: 0, key: bytesOf("{a}") }, bytesOf("other")];
  const add = (key: Uint8Array): Command => ({ type: "add", database: 0, key, delta: 1 });
  const addTo = (field: string): Command => ({ type: "add", ...fieldName(0, hash.key, bytesOf(field)), delta: 1 });
  const first = fieldName(0, hash.key, bytesOf("first"));
  const shards = new Merging(SlotSet.of([[keySlot(hash.key), keySlot(hash.key)]]));
  const { source, target } = shards;
  target.apply([add(other)], epochMs);
  // The export comes to the hash long before its only field.
  const between = Array.from({ length: 2_000 }, (_, at) => add(bytesOf(`{a}${at}`)));
  source.apply([addTo("first"), ...between, addTo("last")], epochMs);
  source.apply([{ type: "delete", database: first.database, keys: [first.key] }], epochMs);
  shards.copy(1_000);
  source.apply([{ type: "delete", database: 0, keys: [hash.key] }], epochMs);
  shards.freeze();
  while (!shards.isDone) shards.copy(100_000);
  expect(target.machine.statistics.keys).toBe(between.length + 1);
  expect(target.apply([add(other)], epochMs)).toEqual([{ type: "integer", value: 2 }]);
});
