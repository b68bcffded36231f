/** Tests that FLUSHDB and FLUSHALL hide the keys at once, and that clients cannot tell when a replica sweeps them. */
import fc from "fast-check";
import { lsn } from "@quipu/core";
import { SlotSet, slotCount } from "@quipu/routing";
import { expect, test } from "vitest";
import { CounterMachine } from "../src/machine/machine.ts";
import { notedKeysMax } from "../src/operations/databases.ts";
import type { Operation } from "../src/operations/operations.ts";
import type { Command } from "../src/record/command.ts";
import type { WatchedRecord } from "../src/watch/key-watch.ts";
import { bytesOf, epochMs, tameCommand, tameFlush, tameHashes, tameTransaction } from "./support/arbitraries.ts";
import { applyRecord, buildRecord, Feed, runs, schedule } from "./support/harness.ts";
import { hold, settle } from "./support/hold-commands.ts";
import { budgetOperation, holdOperation } from "./support/hold-operations.ts";
import { type Action, MemoryStore, restoreFrom } from "./support/memory-store.ts";
import { showAll, stamped, view } from "./support/views.ts";
import { add, get, remove } from "./transactions/shard-bench.ts";

const flushAll: Operation = { type: "flush", database: null };
const many = <Item>(count: number, itemOf: (index: number) => Item): Item[] =>
  Array.from({ length: count }, (_, index) => itemOf(index));

function undone(operations: readonly Operation[]): Command {
  const refused = settle("unknown");
  return { type: "transaction", watches: [], conditions: [], atomicity: "all", operations: [...operations, refused] };
}

const mixed = (operation: fc.Arbitrary<Operation>): fc.Arbitrary<Command> =>
  fc.oneof(
    { weight: 12, arbitrary: operation },
    { weight: 2, arbitrary: fc.oneof(tameFlush, fc.constant(flushAll)) },
    { weight: 2, arbitrary: fc.array(operation, { maxLength: 3 }).map(undone) },
    { weight: 2, arbitrary: fc.oneof(tameCommand, tameTransaction) },
  );

const pace = fc.array(
  fc.record({
    sweeps: fc.constantFrom(0, 0, 0, 8, 16),
    action: fc.constantFrom<Action>("nothing", "nothing", "nothing", "freeze", "slice", "slice", "finish", "fail"),
  }),
  { minLength: 24, maxLength: 24 },
);

test.each([
  ["holds", holdOperation],
  ["budgets", budgetOperation],
  ["hashes", fc.oneof(tameHashes, tameHashes, tameHashes, fc.constantFrom(remove("a"), remove("b")))],
])("%s: a replica that sweeps late has the replies, sizes and checkpoints of one that sweeps at once", (_, drawn) => {
  const schedules = fc.array(schedule(mixed(drawn)), { minLength: 3, maxLength: 3 });
  fc.assert(
    fc.property(schedules, pace, (steps, paces) => {
      const prompt = new CounterMachine({ expiriesPerRecordMax: 1 });
      const late = new CounterMachine({ expiriesPerRecordMax: 1, flushedAtOnceMax: 0 });
      const store = new MemoryStore();
      const hashes = new Map<number, string>();
      for (const [at, { stampMs, commands }] of stamped(steps.flat()).entries()) {
        const { record } = buildRecord(commands, { number: at + 1, stampMs });
        expect(applyRecord(late, lsn(at + 1), record)).toEqual(applyRecord(prompt, lsn(at + 1), record));
        hashes.set(at + 1, prompt.stateHash());
        expect([late.statistics, late.databases]).toEqual([prompt.statistics, prompt.databases]);
        const { sweeps = 0, action = "nothing" } = paces[at] ?? {};
        late.workOffBacklog(sweeps);
        store.act(late, action, 2);
        if (action === "finish" && store.position > 0) {
          expect(restoreFrom(store.entries()).stateHash()).toBe(hashes.get(store.position));
        }
      }
      expect(view(late)).toEqual(view(prompt));
      expect(late.snapshot()).toEqual(prompt.snapshot());
      expect(late.stateHash()).toBe(prompt.stateHash());
      expect(late["state"].counters.heldNames.lost).toBe(0);
    }),
    runs(300),
  );
});

const count = notedKeysMax + 1;

/** Counters, and holds on them and on names. */
function filled(): Feed {
  const feed = new Feed();
  const holdOf = (index: number): Operation => hold(`{k${index}}h`, 1e6, { [`k${index}`]: -1, [`{k${index}}name`]: 1 });
  feed.apply([...many(count, (index) => add(`k${index}`, 5)), ...many(100, holdOf)], epochMs);
  return feed;
}

test("a large flush changes no counter and no hold, and all are gone at once", () => {
  const feed = filled();
  const { counters, holds } = feed.machine["state"];
  let changes = 0;
  for (const { tracker } of [counters, holds]) tracker.listen(() => changes++);
  feed.apply([flushAll], epochMs);
  expect(changes).toBe(0);
  const size = { type: "databaseSize", database: 0 } as const;
  const replies = feed.apply(
    [size, get("k1"), add("k2", 1), settle("{k2}h"), get("k2"), get("{k2}name"), size],
    epochMs,
  );
  expect(showAll(replies)).toEqual([
    "i:0",
    "nil",
    "i:1",
    expect.stringMatching(/^\[b:SETTLED,.*,nil\]\]$/),
    "i:1",
    "nil",
    "i:1",
  ]);
  const hash = feed.machine.stateHash();
  expect([feed.machine.hasBacklog, restoreFrom(feed.machine.snapshot()).stateHash()]).toEqual([false, hash]);
});

test("those who watch keys learn of a large flush", () => {
  const feed = filled();
  const versionOf = { type: "versionOf", database: 0, key: bytesOf("new") } as const;
  const before = feed.machine.read(versionOf);
  feed.apply([add("new", 1)], epochMs);
  const records: WatchedRecord[] = [];
  feed.machine.watch({ wants: () => true, applied: (record) => records.push(record) });
  const away = feed.position;
  feed.apply([flushAll], epochMs);
  expect(records).toMatchObject([{ position: feed.position, isWhole: false }]);
  expect(feed.machine.read(versionOf)).not.toEqual(before);
  expect(feed.machine.lastChangeOf(versionOf)).toMatchObject({ value: null, position: { lsn: feed.position } });
  expect(feed.machine.removedAfter(away)).toBeUndefined();
});

test("a small flush leaves nothing to sweep, so that many of them do not hold checkpoints off", () => {
  const feed = filled();
  feed.apply([{ type: "add", database: 3, key: bytesOf("a"), delta: 1 }], epochMs);
  feed.apply([{ type: "flush", database: 3 }], epochMs);
  expect(feed.machine.hasBacklog).toBe(false);
});

test("what was copied ahead for a split does not come back after a flush, and a flush after the split counts nothing twice", () => {
  const feed = filled();
  const [leaving, staying] = [SlotSet.of([[0, 999]]), SlotSet.of([[1_000, slotCount - 1]])];
  const again = many(count, (index) => add(`again${index}`, 1));
  while (feed.machine.prepareSplit(leaving, 1_000));
  feed.apply([flushAll, ...again], epochMs);
  feed.apply([{ type: "split", child: 1, epoch: 2, base: lsn(1e9), leaving, staying }], epochMs);
  const { stateSplit } = feed.machine;
  while (stateSplit?.next(1_000) === true);
  expect(feed.machine.statistics.keys + (stateSplit?.child.statistics.keys ?? 0)).toBe(count);
  expect(stateSplit?.child["state"].counters.heldNames.keys).toBe(0);
  feed.apply([flushAll, add("again1", 1)], epochMs);
  const { statistics } = feed.machine;
  expect(statistics.keys).toBe(1);
  feed.machine.workOffBacklog(Infinity);
  expect(feed.machine.statistics).toEqual(statistics);
});
