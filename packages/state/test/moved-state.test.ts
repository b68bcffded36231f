/** Each kind of entry goes with its slot, in a split and in a merge: the slot's new shard replies as its old one would. */
import { lsn } from "@quipu/core";
import { SlotSet, slotCount } from "@quipu/routing";
import { replyText } from "@quipu/state/testing";
import type { MergeStep } from "@quipu/tables/common/merge-command";
import { describe, expect, test } from "vitest";
import type { Command } from "../src/record/command.ts";
import { recoveryWriter } from "../src/restore/lost-changes.ts";
import { skipAhead } from "../src/restore/only-up.ts";
import { bytesOf, epochMs } from "./support/arbitraries.ts";
import { Feed } from "./support/harness.ts";
import { lock, unlock } from "./support/lock-commands.ts";
import { withoutPositions } from "./support/views.ts";

const [moving, others] = [SlotSet.of([[1, slotCount - 1]]), SlotSet.of([[0, 0]])];
const base = 2 ** 36;

/** Each applies `meanwhile` after the early copy, and returns the shard that has the slots afterwards. */
type Move = (from: Feed, meanwhile: readonly Command[]) => Feed;

const split: Move = (parent, meanwhile) => {
  while (parent.machine.prepareSplit(moving, 100));
  parent.apply(meanwhile, epochMs);
  parent.apply([{ type: "split", child: 1, epoch: 2, base, leaving: moving, staying: others }], epochMs);
  const { stateSplit } = parent.machine;
  if (stateSplit === undefined) throw new Error("the split was refused");
  while (stateSplit.next(100));
  return Object.assign(new Feed(stateSplit.child), { position: lsn(base) });
};

const merge: Move = (source, meanwhile) => {
  const target = Object.assign(new Feed(), { position: lsn(base) });
  const shards = { source: 1, sourceEpoch: 2, sourceSlots: moving, target: 0, targetEpoch: 2, targetSlots: others };
  // The clock of the target is behind.
  const send = (to: Feed, step: MergeStep): void =>
    expect(to.apply([{ type: "merge", merge: { id: 1, base, ...shards }, step }], 1)).toEqual([{ type: "ok" }]);
  const entries = source.machine.beginExport(moving);
  const copy = (number: number, isLast: boolean): void => {
    while (!entries.fill(1_000));
    const index = { attempt: 1, number, isLast, timeMs: source.machine.logTimeMs, mayRefuse: false };
    send(target, { type: "import", ...index, ...entries.origin, entries: entries.take(Infinity) });
  };
  send(target, { type: "begin", attempt: 1 });
  copy(1, false);
  source.apply(meanwhile, epochMs);
  send(source, { type: "freeze", flushes: 0, rulesVersion: source.machine.rules.list.version });
  copy(2, true);
  return target;
};

const [key, id] = [bytesOf("a"), bytesOf("id")];
const add = { type: "add", database: 0, key, delta: -1 } as const;
const once: Command = { type: "once", id, retentionMs: 9_000, bornAtMs: null, command: add };
const session = { type: "session", session: id, expiresAtMs: epochMs + 9_000, number: 1, lowestOpen: 1 } as const;
const batch: Command = { ...session, operations: [add] };
const held = { lifetimeMs: 9_000, owner: null, upTo: false, amounts: [{ key, delta: -1 }], spread: null };
const hold: Command = { type: "hold", database: 0, key: id, ...held };
const rules = [{ database: 0, prefix: key, minimum: 0 }];

const kinds: readonly [name: string, before: readonly Command[], meanwhile: readonly Command[], probe: Command][] = [
  ["a counter", [add], [], add],
  ["a counter that changes after its copy", [add], [add], add],
  ["an idempotency key", [add, once], [], once],
  ["a session", [add, batch], [], batch],
  ["a hold", [hold], [], { type: "release", database: 0, key: id, parts: 0 }],
  ["a lock", [lock("l")], [], lock("l")],
  ["a fencing token", [lock("l")], [unlock("l", 1)], lock("l")],
  ["the rules", [{ type: "adoptRules", database: null, list: { version: 1, rules } }], [], add],
];

describe.each([
  ["split", split],
  ["merge", merge],
])("a %s carries", (_, move) => {
  test.each(kinds)("%s", (_name, before, meanwhile, probe) => {
    const replyOf = (shard: Feed): unknown => withoutPositions(shard.apply([probe], epochMs).map(replyText));
    const [from, twin] = [new Feed(), new Feed()];
    for (const shard of [from, twin]) shard.apply(before, epochMs);
    twin.apply(meanwhile, epochMs);
    const expected = replyOf(twin);
    expect(replyOf(new Feed())).not.toEqual(expected);
    expect(replyOf(move(from, meanwhile))).toEqual(expected);
  });

  test("the floors of ONLYUP counters", () => {
    const from = new Feed();
    const list = { version: 1, rules: [{ database: 0, prefix: key, onlyUp: true }] };
    from.apply([{ type: "adoptRules", database: null, list }], epochMs);
    from.apply([{ type: "settleWindows", database: null, version: 1 }], epochMs);
    const options = { given: new Map(), slots: moving, nowMs: epochMs };
    skipAhead(from.machine, recoveryWriter(from.machine), 500, options);
    from.position = from.machine.appliedLsn;
    expect(move(from, []).apply([{ ...add, delta: 1 }], epochMs)).toEqual([{ type: "integer", value: 501 }]);
  });

  test("log time", () => {
    expect(move(new Feed(), []).machine.logTimeMs).toBe(epochMs);
  });
});
