/** Each kind of entry goes with its slot, in a split and in a merge: the slot's new shard replies as its old one would. */
import { replyText } from "@quipu/state/testing";
import { describe, expect, test } from "vitest";
import type { Command } from "../src/record/command.ts";
import { recoveryWriter } from "../src/restore/lost-changes.ts";
import { skipAhead } from "../src/restore/only-up.ts";
import { bytesOf, epochMs } from "./support/arbitraries.ts";
import { Feed } from "./support/harness.ts";
import { lock, unlock } from "./support/lock-commands.ts";
import { merge, moving, split } from "./support/moves.ts";
import { admit, adoptPlans, report, setPlan } from "./support/plan-commands.ts";
import { withoutPositions } from "./support/views.ts";

const [key, id] = [bytesOf("a"), bytesOf("id")];
const add = { type: "add", database: 0, key, delta: -1 } as const;
const once: Command = { type: "once", id, retentionMs: 9_000, bornAtMs: null, command: add };
const session = { type: "session", session: id, expiresAtMs: epochMs + 9_000, number: 1, lowestOpen: 1 } as const;
const batch: Command = { ...session, operations: [add] };
const held = { lifetimeMs: 9_000, owner: null, upTo: false, amounts: [{ key, delta: -1 }], spread: null };
const hold: Command = { type: "hold", database: 0, key: id, ...held };
const rules = [{ database: 0, prefix: key, minimum: 0 }];
// oxlint-disable-next-line unicorn/no-thenable -- The plans file has this field.
const monthly = { meter: "tokens", included: 10, then: "credit", every: "period" };
const plans: readonly Command[] = [
  adoptPlans([], 1, { default: "free", plans: { free: { monthly }, pro: { running: { concurrent: 1 } } } }),
  { type: "settleWindows", database: null, version: 1 },
];
const credit = { ...add, key: bytesOf("api:credit:{a}"), delta: 5 };
const job = admit("a", { id: "job", estimate: { tokens: 14 } });
const finish = report("a", "job", { step: "finish", total: { tokens: 12 } });

const kinds: readonly [name: string, before: readonly Command[], meanwhile: readonly Command[], probe: Command][] = [
  ["a counter", [add], [], add],
  ["a counter that changes after its copy", [add], [add], add],
  ["an idempotency key", [add, once], [], once],
  ["a session", [add, batch], [], batch],
  ["a hold", [hold], [], { type: "release", database: 0, key: id, parts: 0 }],
  ["a lock", [lock("l")], [], lock("l")],
  ["a fencing token", [lock("l")], [unlock("l", 1)], lock("l")],
  ["the rules", [{ type: "adoptRules", database: null, list: { version: 1, rules } }], [], add],
  ["a customer's plan", plans, [setPlan("a", "pro")], admit("a")],
  ["a pass", [...plans, credit, job], [], finish],
  ["a pass that finishes after its copy", [...plans, credit, job], [finish], job],
  ["the reserve of a period", [...plans, credit], [job], { type: "available", database: 0, keys: [credit.key] }],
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
