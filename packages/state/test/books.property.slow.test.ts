/**
 * Compares the books with the naive model, which checks after every command that each grant and the usage of each key add up.
 * All reads are compared after every record, so the same holds for the machine.
 */
import fc from "fast-check";
import { isFullEffort } from "@quipu/processes/testing";
import { type Expected, Model, replyText } from "@quipu/state/testing";
import { expect, test } from "vitest";
import type { Command } from "../src/record/command.ts";
import { epochMs, tameFlush } from "./support/arbitraries.ts";
import { bookCommand, bookReads, bookRules, changedBookRules } from "./support/book-operations.ts";
import { buildRecord, Feed, refusalRetentionMs, runs } from "./support/harness.ts";
import { compare } from "./support/views.ts";

/** What the test must have seen, so that it cannot pass because nothing happens. */
const situations = {
  "a final window": /^windows .*b:final/,
  "a window that names its holds": /^windows .*b:closed,i:\d+,b:"j/,
  "a part for a closed window": /^settle part \[b:OPEN.*,i:\d{6,}\]/,
  "an unbooked excess": /^settle part \[b:OPEN.*,nil\]/,
  "a growth": /^settle grow \[b:OPEN/,
  "a refused growth": /^settle grow e:OUT_OF_BOUNDS/,
  "a late settlement": /^settle {2}\[b:LATE/,
  "a grant that has not started": /^info .*b:pending/,
  "a revoked grant that is held": /^info .*b:revoked/,
  "an expired grant that is held": /^info .*b:expired/,
  "a chargeback": /^revoke .*,i:[1-9]\d*\]$/,
  "a revocation before its grant": /^revoke {2}\[i:1,i:-?\d+,i:0,/,
  "a new period": /^newPeriod {2}\[i:1/,
  "a changed period": /^setPeriod {2}\[i:1/,
  "a renewed zone": /^renewZone {2}i:1/,
  "an erased customer": /^erase {2}i:[1-9]/,
  "a customer that is held": /^erase {2}e:HELD/,
  "a refused DEL": /^delete {2}e:KEPT/,
} as const;

const afterMs = fc.oneof({ weight: 9, arbitrary: fc.nat(30) }, fc.constantFrom(0, 50, 130, 700));

/** Returns the situations that have occurred. `aheadMs`: how far the clock of a record is ahead of log time. */
function compareWithModel(
  command: fc.Arbitrary<Command>,
  count: number,
  aheadMs = fc.constant<number>(0),
): readonly string[] {
  const seen = new Set<string>();
  const step = fc.record({ afterMs, aheadMs, commands: fc.array(command, { maxLength: 5 }), restarts: fc.nat(5) });
  fc.assert(
    fc.property(fc.array(step, { maxLength: 25, size: "max" }), fc.constantFrom(1, 3), (steps, keep) => {
      const model = new Model(refusalRetentionMs);
      let [feed, stampMs] = [new Feed(), epochMs];
      const check = (what: Command, expected: Expected, actual: Parameters<typeof compare>[2]): void => {
        compare(what, expected, actual);
        const line = `${what.type} ${("step" in what && what.type === "settle" && what.step) || ""} ${replyText(actual)}`;
        for (const [name, pattern] of Object.entries(situations)) if (pattern.test(line)) seen.add(name);
      };
      for (const each of [{ afterMs: 0, aheadMs: 0, commands: [bookRules(1, 50, keep)], restarts: 1 }, ...steps]) {
        stampMs += each.afterMs;
        const times = { stampMs, clockMs: each.aheadMs && stampMs + each.aheadMs };
        const built = buildRecord(each.commands, { number: ++feed.number, ...times });
        const [outcomes, inOrder] = [feed.applyBuilt(built.record), built.order.map((one) => one.command)];
        const expected = model.applyRecord({ lsn: feed.position, ...times }, inOrder);
        for (const [at, outcome] of outcomes.entries())
          check(inOrder[at] as Command, expected[at] as Expected, outcome);
        if (each.restarts === 0) feed = restarted(feed);
        for (const read of bookReads) check(read, model.read(read), feed.machine.read(read));
      }
    }),
    runs(count),
  );
  return [...seen];
}

/** Returns a feed with a new machine from the snapshot. It has to count the holds in closed windows again. */
function restarted({ machine, number, position }: Feed): Feed {
  const feed = Object.assign(new Feed(), { number, position });
  for (const { key, value } of machine.snapshot()) feed.machine.loadEntry(key, value);
  feed.machine.finishLoad();
  expect(feed.machine.stateHash()).toBe(machine.stateHash());
  return feed;
}

test("replies, reads and restored snapshots are the model's", () => {
  const seen = compareWithModel(bookCommand, 400);
  expect(seen).toEqual(expect.arrayContaining(isFullEffort() ? Object.keys(situations) : ["a final window"]));
});

test("also under rules that change, and if everything is deleted meanwhile", () => {
  const rare = fc.oneof({ weight: 4, arbitrary: changedBookRules }, tameFlush);
  expect(compareWithModel(fc.oneof({ weight: 15, arbitrary: bookCommand }, rare), 300)).toContain("a final window");
});

test("also if windows, grants and holds have ended by a clock that is not trusted yet", () => {
  expect(compareWithModel(bookCommand, 150, fc.constantFrom(0, 0, 0, 1_500))).toContain("a final window");
});
