/**
 * Two groups of waiting clients merge into one: a record waits briefly for the clients that the previous one has
 * answered.
 */
import { expect, test } from "vitest";
import type { ReplicaLimits } from "../src/mod.ts";
import { RecordingCaller } from "../src/testing/recording-caller.ts";
import { world } from "./replica-world.ts";

/**
 * Number of records that two callers need for four rounds each. Each repeats its request at once after a reply; one
 * starts later.
 */
async function recordsOf(limits: Partial<ReplicaLimits>, recordMs: number): Promise<number> {
  const { clock, add, log } = await world({ recordsInFlightMax: 1, ...limits });
  const callers = [new RecordingCaller(), new RecordingCaller()] as const;
  const before = log.records.length;
  log.automatic = false;
  for (const caller of callers) {
    add(caller, 1, "a");
    await clock.settle();
  }
  const asked = [1, 1];
  while (callers.some((caller) => caller.replies.length < 4)) {
    clock.advance(recordMs);
    await clock.settle();
    if (log.pending.length > 0) log.settle("kept-and-acknowledged");
    await clock.settle();
    for (const [i, caller] of callers.entries()) {
      if (caller.replies.length === asked[i] && caller.replies.length < 4) add(caller, (asked[i] += 1), "a");
    }
    await clock.settle();
  }
  return log.records.length - before;
}

test("callers that send their next request at once share a record with waiting ones", async () => {
  expect(await recordsOf({}, 100)).toBe(8);
  expect(await recordsOf({ gatherMsMax: 5 }, 100)).toBe(5);
});

test("with a fast log, no record waits", async () => {
  expect(await recordsOf({ gatherMsMax: 5 }, 2)).toBe(8);
});
