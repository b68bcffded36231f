/**
 * Hashes against the naive model while deleted ones still have fields, because records remove few of them; and machines
 * that continue from snapshots taken at such moments.
 */
import fc from "fast-check";
import { lsn } from "@quipu/core";
import { type Expected, Model } from "@quipu/state/testing";
import { describe, expect, test } from "vitest";
import { CounterMachine } from "../src/machine/machine.ts";
import type { Operation } from "../src/operations/operations.ts";
import type { Command } from "../src/record/command.ts";
import { bytesOf, tameHashes, tameRules } from "./support/arbitraries.ts";
import { buildRecord, applyRecord, Feed, readsOfKeys, refusalRetentionMs, runs, schedule } from "./support/harness.ts";
import { compare, compareReads, stamped } from "./support/views.ts";
import { checkedMachine } from "./support/checked-machine.ts";

const limits = { idempotencyRefusalRetentionMs: refusalRetentionMs, expiriesPerRecordMax: 1 };

const keys = fc.constantFrom("a", "b", "{a}c").map(bytesOf);
const ends: fc.Arbitrary<Operation> = fc.oneof(
  fc.record({ type: fc.constant("delete" as const), database: fc.constant(0), keys: fc.tuple(keys) }),
  fc.record({
    ...{ type: fc.constant("expire" as const), database: fc.constant(0), key: keys },
    expiry: fc.record({ type: fc.constant("in" as const), ms: fc.constantFrom(-1, 5, 40) }),
    conditions: fc.constant({ ifNone: false, ifSome: false, ifLater: false, ifEarlier: false }),
  }),
);
const single: fc.Arbitrary<Operation> = fc.oneof(
  { weight: 12, arbitrary: tameHashes },
  { weight: 4, arbitrary: ends },
  { weight: 1, arbitrary: tameRules },
  {
    weight: 1,
    arbitrary: fc.record({
      ...{ type: fc.constant("add" as const), database: fc.constant(0), key: keys },
      delta: fc.constantFrom(1, -1),
    }),
  },
);
const transaction: fc.Arbitrary<Command> = fc.record({
  ...{ type: fc.constant("transaction" as const), watches: fc.constant([]), conditions: fc.constant([]) },
  atomicity: fc.constantFrom("all" as const, "all" as const, "each" as const),
  operations: fc.array(fc.oneof({ weight: 12, arbitrary: tameHashes }, { weight: 5, arbitrary: ends }), {
    minLength: 1,
    maxLength: 5,
  }),
});
const command: fc.Arbitrary<Command> = fc.oneof(
  { weight: 3, arbitrary: single },
  { weight: 1, arbitrary: transaction },
);

/** Without versions: those of expired keys change when they are removed, which is later here than in the model. */
const reads = readsOfKeys.filter(({ type }) => !["versionOf", "describe", "info"].includes(type));

describe("hashes", () => {
  test("replies and reads are the model's, also while fields of deleted hashes are left", () => {
    fc.assert(
      fc.property(schedule(command), (steps) => {
        const feed = new Feed(checkedMachine(limits));
        const model = new Model(refusalRetentionMs);
        for (const { stampMs, commands } of stamped(steps)) {
          const built = buildRecord(commands, { number: ++feed.number, stampMs });
          const outcomes = feed.applyBuilt(built.record);
          const inOrder = built.order.map((each) => each.command);
          const expected = model.applyRecord({ lsn: feed.position, stampMs }, inOrder);
          for (const [at, outcome] of outcomes.entries()) compare(inOrder[at], expected[at] as Expected, outcome);
          compareReads(model, feed.machine, reads);
        }
      }),
      runs(400),
    );
  });

  test("a machine that continues from a snapshot is always the same as one that was never stopped", () => {
    fc.assert(
      fc.property(schedule(command), (steps) => {
        const whole = new CounterMachine(limits);
        let resumed = new CounterMachine(limits);
        let number = 0;
        const all = [...stamped(steps)];
        const lastMs = all.at(-1)?.stampMs ?? 0;
        for (const { stampMs, commands } of [
          ...all,
          ...Array.from({ length: 12 }, () => ({ stampMs: lastMs, commands: [] })),
        ]) {
          const { record } = buildRecord(commands, { number: ++number, stampMs });
          expect(applyRecord(resumed, lsn(number), record)).toEqual(applyRecord(whole, lsn(number), record));
          expect(resumed.stateHash()).toBe(whole.stateHash());
          const entries = whole.snapshot();
          expect(resumed.snapshot()).toEqual(entries);
          resumed = new CounterMachine(limits);
          for (const { key, value } of entries) resumed.loadEntry(key.slice(), value.slice());
          resumed.finishLoad("snapshot");
        }
      }),
      runs(250),
    );
  });
});
