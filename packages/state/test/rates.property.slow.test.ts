/** Compares counters that drain, and windows that begin at first use, with the naive model, under all kinds of commands. */
import fc from "fast-check";
import { type Expected, Model } from "@quipu/state/testing";
import { expect, test } from "vitest";
import {
  buildRecord,
  Feed,
  readsOfKeys,
  refusalRetentionMs,
  runs,
  schedule,
  withPresentVersions,
} from "./support/harness.ts";
import { adopting, rateCommand, rateRules } from "./support/rate-operations.ts";
import { compare, stamped } from "./support/views.ts";

function restarted({ machine, number, position }: Feed): Feed {
  const feed = Object.assign(new Feed(), { number, position });
  for (const { key, value } of machine.snapshot()) feed.machine.loadEntry(key, value);
  feed.machine.finishLoad();
  expect(feed.machine.stateHash()).toBe(machine.stateHash());
  return feed;
}

test("replies, reads and restored snapshots are the model's, also while rules change and the time is in doubt", () => {
  const seen = { partlyDrained: 0, emptied: 0, heldWhileDraining: 0, neverFits: 0, firstUseEnded: 0 };
  const extra = fc.record({
    next: fc.option(rateRules, { freq: 2 }),
    changes: fc.nat(3),
    restarts: fc.nat(5),
    doubts: fc.nat(15),
  });
  fc.assert(
    fc.property(
      rateRules,
      schedule(rateCommand),
      fc.array(extra, { minLength: 8, maxLength: 8 }),
      (first, steps, extras) => {
        const model = new Model(refusalRetentionMs);
        const { state } = model;
        let feed = new Feed();
        for (const [at, { stampMs, commands }] of stamped(steps).entries()) {
          const { next, changes, restarts, doubts } = extras[at % extras.length] ?? expect.unreachable();
          const given = at === 0 ? first : changes === 0 ? next : null;
          const all = [
            ...(given === null ? [] : [adopting(at + 1, given)]),
            ...withPresentVersions(commands, feed.machine),
          ];
          const times = { stampMs, clockMs: doubts === 7 && given === null ? stampMs + 1_500 : 0 };
          const built = buildRecord(all, { number: ++feed.number, ...times });
          const [outcomes, inOrder] = [feed.applyBuilt(built.record), built.order.map((one) => one.command)];
          for (const { database, key, drain, expiresAtMs = Infinity } of state.counters.values()) {
            if (expiresAtMs > stampMs) continue;
            if (drain !== undefined) seen.emptied++;
            else if (state.timesOf(database, key)?.window.fromFirstUse === true) seen.firstUseEnded++;
          }
          const expected = model.applyRecord({ lsn: feed.position, ...times }, inOrder);
          for (const [index, outcome] of outcomes.entries()) {
            compare(inOrder[index], expected[index] as Expected, outcome);
            if (outcome.type === "error" && outcome.detail?.type === "overBurst") seen.neverFits++;
          }
          if (restarts === 0) feed = restarted(feed);
          for (const read of readsOfKeys) compare(read, model.read(read), feed.machine.read(read));
          for (const { database, key, value, drain } of state.counters.values()) {
            if (drain === undefined) continue;
            if (value !== drain.value) seen.partlyDrained++;
            if (state.refusalOfReplacement(database, key) !== undefined) seen.heldWhileDraining++;
          }
        }
      },
    ),
    runs(200),
  );
  for (const [what, count] of Object.entries(seen)) expect(count, what).toBeGreaterThan(0);
});
