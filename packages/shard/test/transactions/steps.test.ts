/** The answers to the steps of transactions. */
import { expect, test } from "vitest";
import type { Caller } from "../../src/requests/caller.ts";
import type { ShardSet } from "../../src/requests/shard-set.ts";
import { ManualClock } from "../../src/testing/manual-clock.ts";
import { defaultCoordinatorLimits } from "../../src/transactions/limits.ts";
import { Steps } from "../../src/transactions/steps.ts";

test("a step whose answer was too long to forward may have been applied, and does not count as refused", async () => {
  const submit = (caller: Caller): void => caller.deliver(0, { type: "error", code: "INDOUBT" });
  const shards = { map: { shardOf: () => 0 }, handler: () => ({ submit }) } as unknown as ShardSet;
  const result = await new Steps(shards, new ManualClock(), defaultCoordinatorLimits).send(0, {
    type: "forget",
    transactions: [],
  });
  expect(result).toMatchObject({ type: "lost", error: { outcome: "unknown" } });
});
