/** A node starts with a clock that is hours ahead of its data: what it reports, and the effect of --trust-clock. */
import path from "node:path";
import { silentLog } from "@quipu/platform/process/log";
import { FaultPorts } from "@quipu/testkit/fault-ports";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { healthOf } from "quipudb/admin/node-health";
import { loadConfiguration } from "quipudb/config/load";
import { openNode, type QuipuServer } from "quipudb/node/node";
import { expect, test } from "vitest";
import { clockText } from "../src/commands/status.ts";

const root = temporaryDirectory();
const nightMs = 8 * 3_600_000;

function open(aheadMs: number, trustClock: boolean): Promise<QuipuServer> {
  const ports = new FaultPorts();
  ports.clock.shift(aheadMs, 1);
  const flags = { data: path.join(root, "data"), "resp-port": 0, "http-port": 0, "cluster-port": 0 };
  const configuration = loadConfiguration({ flags: { ...flags, "trust-clock": trustClock }, environment: {} });
  const onFatal = (error: unknown): never => {
    throw error;
  };
  return openNode({ configuration, log: silentLog, ports, onFatal });
}

test("the status shows that the clock is not trusted yet; with --trust-clock it is trusted at once", async () => {
  const first = await open(0, false);
  expect(first.status().shards[0]).toMatchObject({ clockAheadMs: 0, clockBelievedInMs: null });
  await first.close();
  const doubting = await open(nightMs, false);
  const shard = doubting.status().shards[0];
  expect(shard?.clockAheadMs).toBeGreaterThan(nightMs - 1_000);
  expect(shard?.clockBelievedInMs).toBeGreaterThan(0);
  expect(Number(shard?.logTimeMs)).toBeLessThan(Date.now() + 1_000);
  expect(healthOf(doubting.status()).sentence).toMatch(/needs attention.*clock is 288\d\d s ahead of log time/);
  await doubting.close();
  const trusting = await open(nightMs, true);
  expect(trusting.status().shards[0]).toMatchObject({ clockAheadMs: 0, clockBelievedInMs: null });
  expect(Number(trusting.status().shards[0]?.logTimeMs)).toBeGreaterThan(Date.now() + nightMs - 60_000);
  expect(healthOf(trusting.status()).sentence).toContain("healthy");
  await trusting.close();
});

test("`quipu status` explains the clock difference and what to do", () => {
  expect(clockText({ clockOffsetMs: 0, clockAheadMs: 0, clockBelievedInMs: null })).toBeUndefined();
  expect(clockText({ clockOffsetMs: 600, clockAheadMs: 600, clockBelievedInMs: null })).toBeUndefined();
  expect(clockText({ clockOffsetMs: nightMs, clockAheadMs: nightMs, clockBelievedInMs: 41_200 })).toBe(
    "this machine's clock is 8 h 0 min ahead of log time, which governs expiry; " +
      "it will be trusted in 42 s if it runs steadily, or immediately after a start with --trust-clock. Until then, commands that depend on it are rejected",
  );
  expect(clockText({ clockOffsetMs: 90_000, clockAheadMs: 90_000, clockBelievedInMs: null })).toBe(
    "this machine's clock is 1 min 30 s ahead of log time, which governs expiry: " +
      "the server has just started, or the clock was changed. Log time catches up slowly, and in a cluster only if most clocks agree",
  );
});

test("the status says if log time is ahead of the clock", () => {
  expect(clockText({ clockOffsetMs: -2 * 86_400_000, clockAheadMs: 0, clockBelievedInMs: null })).toMatch(
    /^this machine's clock is 2 d 0 h behind log time, which governs expiry: correct the clock/,
  );
});
