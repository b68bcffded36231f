/**
 * Compares holds with the naive model over hours of log time, with so few ids and counters that they always collide.
 */
import fc from "fast-check";
import { isFullEffort } from "@quipu/processes/testing";
import { Model, replyText } from "@quipu/state/testing";
import { expect, test } from "vitest";
import type { Operation } from "../src/operations/operations.ts";
import type { Command } from "../src/record/command.ts";
import { tameFlush, tameRules } from "./support/arbitraries.ts";
import { buildRecord, Feed, readsOfKeys, refusalRetentionMs, runs, schedule } from "./support/harness.ts";
import { budgetCommand, holdOperation, hugeHoldOperation } from "./support/hold-operations.ts";
import { compare, compareReads, stamped } from "./support/views.ts";

const hourMs = 3_600_000;

/** The kinds of replies that were seen, so that the test cannot pass because nothing happens. */
function kindOf(operation: Operation, reply: string): string {
  if (operation.type === "settle" && reply.endsWith(",nil]]") && operation.step === undefined) return "settle unbooked";
  if (operation.type === "settle" && reply.endsWith("]]")) return "settle for a past window";
  return `${operation.type} ${reply.startsWith("e:") ? reply : reply.startsWith("[b:") ? reply.slice(1, 7) : "done"}`;
}

/**
 * Replies, reads and restored snapshots are the model's. Returns the kinds of replies. `aheadMs`: how far the clock of
 * each record is ahead of log time.
 */
function compareWithModel(
  drawn: fc.Arbitrary<Command>,
  count: number,
  aheadMs: fc.Arbitrary<readonly number[]> = fc.constant([]),
): ReadonlySet<string> {
  const seen = new Set<string>();
  fc.assert(
    fc.property(schedule(drawn), fc.array(fc.nat(12), { maxLength: 8 }), aheadMs, (steps, leaps, ahead) => {
      const model = new Model(refusalRetentionMs);
      const feed = new Feed();
      let leapedMs = 0;
      for (const [at, { stampMs, commands }] of stamped(steps).entries()) {
        // Now and then an ended hold is forgotten.
        if (leaps[at] === 0) leapedMs += hourMs;
        const times = { stampMs: stampMs + leapedMs, clockMs: ahead[at] ? stampMs + leapedMs + ahead[at] : 0 };
        const built = buildRecord(commands, { number: ++feed.number, ...times });
        const outcomes = feed.applyBuilt(built.record);
        const inOrder = built.order.map((each) => each.command as Operation);
        const expected = model.applyRecord({ lsn: feed.position, ...times }, inOrder);
        for (const [index, outcome] of outcomes.entries()) {
          const operation = inOrder[index] as Operation;
          compare(operation, expected[index] as never, outcome);
          seen.add(kindOf(operation, replyText(outcome)));
        }
        compareReads(model, feed.machine, readsOfKeys);
        if (at % 3 === 1) restart(feed);
      }
      compareReads(model, feed.machine);
    }),
    runs(count),
  );
  return seen;
}

test("replies, reads and restored snapshots are the model's", () => {
  const seen = compareWithModel(holdOperation, 150);
  expectKinds(seen, ...kinds);
});

test("also under rules that change, and if everything is deleted meanwhile", () => {
  const drawn = fc.oneof(
    { weight: 30, arbitrary: holdOperation },
    { weight: 3, arbitrary: tameRules },
    { weight: 1, arbitrary: tameFlush },
  );
  expectKinds(compareWithModel(drawn, 100), "settle unbooked");
});

test("also with grants and windows that end, and in transactions", () => {
  const wanted = ["grant done", "grant e:IDEMPOTENCY_MISMATCH", "settle for a past window"];
  expectKinds(compareWithModel(budgetCommand, 600), ...wanted);
});

test("also if the amounts held of a counter have more than 64 bits together", () => {
  expectKinds(compareWithModel(hugeHoldOperation, 150), "info done");
});

test("also if clocks are ahead of log time, and are set back", () => {
  const aheadMs = fc.array(fc.constantFrom(0, 20, hourMs, hourMs), { minLength: 30, maxLength: 30 });
  expectKinds(compareWithModel(holdOperation, 150, aheadMs), "settle b:LATE");
});

test("also if windows, grants and holds have ended by such a clock only", () => {
  const aheadMs = fc.array(fc.constantFrom(0, 0, 1_500, hourMs), { minLength: 30, maxLength: 30 });
  expectKinds(compareWithModel(budgetCommand, 300, aheadMs), "add e:OVERLOADED", "settle e:OVERLOADED");
});

/** Rare replies occur only in the full number of runs. */
function expectKinds(seen: ReadonlySet<string>, ...wanted: readonly string[]): void {
  for (const kind of isFullEffort() ? wanted : ["hold done"]) expect(seen, kind).toContain(kind);
}

/** A new machine from the snapshot: sums and marks must come back. */
function restart(feed: Feed): void {
  const restored = new Feed();
  for (const { key, value } of feed.machine.snapshot()) restored.machine.loadEntry(key, value);
  restored.machine.finishLoad();
  expect(restored.machine.stateHash()).toBe(feed.machine.stateHash());
  (feed as { machine: Feed["machine"] }).machine = restored.machine;
}

const kinds = [
  "hold done",
  "hold e:INVALID_ARGUMENT",
  "hold e:OUT_OF_BOUNDS",
  "hold e:HOLD_ENDED",
  "hold e:IDEMPOTENCY_MISMATCH",
  "settle b:SETT",
  "settle b:LATE",
  "settle unbooked",
  "settle e:OUT_OF_BOUNDS",
  "settle e:HOLD_ENDED",
  "settle e:NO_HOLD",
  "release done",
  "release e:NOT_PERMITTED",
  "release e:HOLD_ENDED",
  "release e:NO_HOLD",
  "extend done",
  "extend e:HOLD_ENDED",
  "add e:OUT_OF_BOUNDS",
  "delete e:HELD",
  "expire e:HELD",
];
