/** Compares the changes that a watch reports for a record with the reads of clients before and after it. */
import fc from "fast-check";
import { lsn } from "@quipu/core";
import { removalsRemembered } from "@quipu/tables/counters/removals";
import { expect, test } from "vitest";
import { CounterMachine } from "../src/machine/machine.ts";
import type { Command } from "../src/record/command.ts";
import { ChangeSearch } from "../src/watch/change-search.ts";
import { watchedKeysMax, type WatchedRecord, type WatchedValue } from "../src/watch/key-watch.ts";
import { bytesOf, keyNames, tameCommand, tameOnce, tameSession, textOf } from "./support/arbitraries.ts";
import { buildRecord, Feed, refusalRetentionMs, runs, schedule } from "./support/harness.ts";
import { stamped } from "./support/views.ts";

/** By key: the value and when it was changed, as clients see them. */
type View = ReadonlyMap<string, { readonly value: WatchedValue; readonly version: string }>;

function viewOf(machine: CounterMachine): View {
  const view = new Map<string, { readonly value: WatchedValue; readonly version: string }>();
  for (const name of keyNames) {
    const key = bytesOf(name);
    const version = machine.read({ type: "versionOf", database: 0, key });
    const { value } = machine.lastChangeOf({ database: 0, key });
    if (version.type === "bytes" && value !== null) view.set(name, { value, version: textOf(version.value) });
  }
  return view;
}

function watchAll(machine: CounterMachine): { records: WatchedRecord[] } {
  const seen = { records: [] as WatchedRecord[] };
  machine.watch({ wants: (database) => database === 0, applied: (record) => seen.records.push(record) });
  return seen;
}

const changesIn = (records: readonly WatchedRecord[]): Map<string, WatchedValue> =>
  new Map(records.flatMap(({ changes }) => changes.map(({ key, value }) => [textOf(key), value] as const)));

function expectedChanges(before: View, after: View, position: number): Map<string, WatchedValue> {
  const changes = new Map<string, WatchedValue>();
  for (const name of keyNames) {
    const present = after.get(name);
    if (present === undefined && before.has(name)) changes.set(name, null);
    if (present?.version.startsWith(`${position}-`) === true) changes.set(name, present.value);
  }
  return changes;
}

test.each([
  ["all commands", tameCommand],
  ["sessions and idempotency keys", fc.oneof(tameOnce, tameSession)],
])("%s: exactly the changed keys are told, and a reader that was away finds them", (_, command) => {
  fc.assert(
    fc.property(schedule(command), fc.nat(7), (steps, away) => {
      const feed = new Feed();
      const plain = new CounterMachine({ idempotencyRefusalRetentionMs: refusalRetentionMs });
      const seen = watchAll(feed.machine);
      let then: View = new Map();
      let awaySince = 0;
      for (const [at, { stampMs, commands }] of stamped(steps).entries()) {
        const before = viewOf(feed.machine);
        if (at === away) [then, awaySince] = [before, feed.machine.appliedLsn];
        seen.records = [];
        const { record } = buildRecord(commands, { number: ++feed.number, stampMs, epoch: feed.machine.epoch });
        feed.applyBuilt(record);
        plain.apply(feed.position, record);
        const after = viewOf(feed.machine);
        expect(changesIn(seen.records)).toEqual(expectedChanges(before, after, feed.position));
        // A checkpoint between two records.
        if (at % 3 === 1) feed.machine.freezeChanges().release(false);
      }
      expect(feed.machine.stateHash()).toBe(plain.stateHash());
      expect(afterAbsence(feed.machine, then, awaySince)).toEqual(valuesOf(viewOf(feed.machine)));
    }),
    runs(100),
  );
});

const valuesOf = (view: View): Map<string, WatchedValue> =>
  new Map([...view].map(([name, { value }]) => [name, value]));

/** Returns the view of a reader that has seen `view`, and then catches up on the changes since. */
function afterAbsence(machine: CounterMachine, view: View, since: number): Map<string, WatchedValue> {
  const known = valuesOf(view);
  const search = new ChangeSearch({
    after: since,
    wants: (database) => database === 0,
    found: ({ key, value }) => void known.set(textOf(key), value),
  });
  while (machine.search(search));
  for (const { database, key } of machine.removedAfter(since) ?? []) if (database === 0) known.delete(textOf(key));
  return known;
}

const add = (key: string): Command => ({ type: "add", database: 0, key: bytesOf(key), delta: 1 });

function apply(machine: CounterMachine, number: number, commands: readonly Command[]): void {
  machine.apply(lsn(number), buildRecord(commands, { number, stampMs: 1_000 + number }).record);
}

test("a record that changes too many watched keys says so; the next one is whole again", () => {
  const machine = new CounterMachine();
  const seen = watchAll(machine);
  apply(
    machine,
    1,
    Array.from({ length: watchedKeysMax + 1 }, (_, at) => add(`key ${at}`)),
  );
  apply(machine, 2, [add("key 1")]);
  expect(seen.records.map(({ isWhole, changes }) => [isWhole, changes.length])).toEqual([
    [false, watchedKeysMax],
    [true, 1],
  ]);
});

test("only the last removals are remembered, and it is known which are not", () => {
  const machine = new CounterMachine();
  for (let at = 1; at <= 2 * removalsRemembered + 1; at++) {
    apply(machine, at, [add("k"), { type: "delete", database: 0, keys: [bytesOf("k")] } as Command]);
  }
  expect(machine.removedAfter(removalsRemembered - 1)).toBeUndefined();
  expect(machine.removedAfter(removalsRemembered)).toHaveLength(removalsRemembered + 1);
});

test("who stops watching is told nothing more", () => {
  const machine = new CounterMachine();
  const seen = watchAll(machine);
  machine.watch(undefined);
  apply(machine, 1, [add("a")]);
  expect(seen.records).toEqual([]);
});
