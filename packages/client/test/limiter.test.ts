import { QuipuError } from "@quipu/core";
import { expect, onTestFinished, test, vi } from "vitest";
import { limiterOf } from "../src/middleware/limiter.ts";
import { PassKeeper } from "../src/passes/keeper.ts";
import type { Plans } from "../src/plans.ts";
import { VirtualClock } from "../src/testing/virtual-clock.ts";

test("middleware logs why it refuses in an outage, once a minute", async () => {
  const lost = new QuipuError("CONNECTION_LOST", "it is another cluster");
  const keeper = new PassKeeper({
    clock: new VirtualClock(),
    serverTimeMs: () => 1,
    uniqueId: () => "id",
    admit: (_admission, _limit, _resolve, reject) => reject(lost),
    report: () => undefined,
    isOutage: (error) => error === lost,
    warn: () => undefined,
  });
  const plans = { admit: keeper.admit.bind(keeper, { prefix: "api:", onUnbooked: undefined }) } as unknown as Plans;
  const limiter = limiterOf<null>(plans, { customer: () => "acme" });
  const warn = vi.spyOn(console, "warn").mockReturnValue();
  const now = vi.spyOn(performance, "now");
  onTestFinished(() => void vi.restoreAllMocks());
  const counts: number[] = [];
  for (const nowMs of [0, 59_000, 60_000]) {
    now.mockReturnValue(nowMs);
    expect((await limiter(null)).refusal?.status).toBe(503);
    counts.push(warn.mock.calls.length);
  }
  expect(counts).toEqual([1, 1, 2]);
  expect(warn).toHaveBeenCalledWith("Quipu is unavailable, so requests get 503: it is another cluster");
});
