/** The pace at which a step is repeated. */
import { type Clock, type ErrorCode, QuipuError } from "@quipu/core";
import { ShardMap } from "@quipu/routing";
import { expect, test } from "vitest";
import type { Caller, ShardHandler } from "../src/requests/caller.ts";
import { defaultCoordinatorLimits } from "../src/transactions/limits.ts";
import { Steps } from "../src/transactions/steps.ts";

async function timesOfAttempts(code: ErrorCode, untilMs: number): Promise<number[]> {
  let nowMs = 0;
  const times: number[] = [];
  const setTimer = (delayMs: number, callback: () => void): (() => void) => {
    nowMs += delayMs;
    queueMicrotask(callback);
    return () => undefined;
  };
  const submit = (caller: Caller, tag: number): void => {
    times.push(nowMs);
    caller.fail(tag, new QuipuError(code, "refused"));
  };
  const shards = { map: ShardMap.even(1), handler: () => ({ submit }) as unknown as ShardHandler };
  const clock = { monotonicMs: () => nowMs, setTimer } as unknown as Clock;
  await new Steps(shards, clock, defaultCoordinatorLimits).insist(0, {} as never, untilMs);
  return times;
}

test("an overloaded shard gets a step less and less often, and once more at the deadline", async () => {
  expect(await timesOfAttempts("OVERLOADED", 3_000)).toEqual([0, 50, 150, 350, 750, 1_550, 2_550, 3_000]);
});

test("after any other failure, the pace stays", async () => {
  expect(await timesOfAttempts("INDOUBT", 200)).toEqual([0, 50, 100, 150, 200]);
});
