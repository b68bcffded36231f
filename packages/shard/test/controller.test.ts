/** Background work: one pass at a time, and failures that reach the monitor. */
import { InvariantViolation, QuipuError } from "@quipu/core";
import { expect, test } from "vitest";
import { Controller, ControllerMonitor, type ControllerStatus } from "../src/mod.ts";
import { ManualClock } from "../src/testing/mod.ts";

const noQuorum = new QuipuError("NOQUORUM", "no leader");

function start(reconcile: (controller: Controller, clock: ManualClock) => Promise<void> | void): {
  readonly controller: Controller;
  readonly told: readonly boolean[];
  readonly fatal: readonly unknown[];
  readonly status: () => ControllerStatus | undefined;
  readonly pass: (seconds: number) => Promise<void>;
} {
  const clock = new ManualClock();
  const [told, fatal]: [boolean[], unknown[]] = [[], []];
  const monitor = new ControllerMonitor(clock, ({ needsAttention }) => told.push(needsAttention));
  const controller: Controller = new Controller(
    { clock, monitor, onFatal: (error) => fatal.push(error) },
    { name: "test", intervalMs: 1_000, reconcile: () => reconcile(controller, clock) },
  );
  const pass = async (seconds: number): Promise<void> => {
    for (let second = 0; second < seconds; second++) {
      clock.advance(1_000);
      await clock.settle();
    }
  };
  return { controller, told, fatal, status: () => monitor.status[0], pass };
}

test("a controller that fails for a minute needs attention, until it works again", async () => {
  let isBroken = true;
  const { told, status, pass } = start(() => (isBroken ? Promise.reject(noQuorum) : undefined));
  await pass(60);
  expect(status()).toMatchObject({ failures: 60, lastError: "no leader", needsAttention: false });
  await pass(10);
  expect(status()).toMatchObject({ failingMs: 69_000, needsAttention: true });
  isBroken = false;
  await pass(15);
  expect(status()).toEqual({ name: "test", failures: 70, lastError: "no leader", failingMs: 0, needsAttention: false });
  expect(told).toEqual([true, false]);
});

test("occasional failures never need attention", async () => {
  let passes = 0;
  const { told, status, pass } = start(() => (++passes % 20 === 0 ? Promise.reject(noQuorum) : undefined));
  await pass(200);
  expect([status()?.failures, told]).toEqual([10, []]);
});

test("passes that wait long before they fail are one series", async () => {
  const { status, pass } = start(
    (_, clock) => new Promise((_resolve, reject) => void clock.setTimer(30_000, () => reject(noQuorum))),
  );
  await pass(120);
  expect(status()).toMatchObject({ failures: 3, needsAttention: true });
});

test("a shard that fails is named, and does not keep the others from their turn", async () => {
  const done = new Set<number>();
  const { status, pass } = start(async (controller) => {
    for (const shard of [0, 1, 2])
      await controller.attempt(() => (shard === 1 ? Promise.reject(noQuorum) : done.add(shard)), shard);
  });
  await pass(61);
  expect([...done]).toEqual([0, 2]);
  expect(status()).toMatchObject({ lastError: "shard 1: no leader", needsAttention: true });
});

test("a bug is fatal, and a closed controller runs no pass", async () => {
  const bug = new InvariantViolation("broken");
  const { controller, fatal, pass } = start(() => Promise.reject(bug));
  await pass(1);
  await controller.close();
  await pass(5);
  expect(fatal).toEqual([bug]);
});

test("a bug is not swallowed where nobody has asked for it", async () => {
  const controller = new Controller({ clock: new ManualClock() }, { name: "test", intervalMs: 1, reconcile() {} });
  const bug = new TypeError("broken");
  await expect(controller.attempt(() => Promise.reject(bug))).rejects.toBe(bug);
});

test("failures with long pauses between the attempts are one series", async () => {
  let passes = 0;
  const { status, pass } = start((controller) => {
    if (++passes % 40 === 1) controller.failed(noQuorum, 3, 40_000);
  });
  await pass(100);
  expect(status()).toMatchObject({ failures: 3, needsAttention: true });
});

test("an urgent failure needs attention at once, until it is no longer reported", () => {
  const clock = new ManualClock();
  const health = new ControllerMonitor(clock, () => undefined).healthOf("test");
  health.failed("damage", 0, true);
  expect(health.status().needsAttention).toBe(true);
  clock.advance(15_000);
  expect(health.status().needsAttention).toBe(false);
});

test("a failure needs no more attention as soon as it is cured", () => {
  const health = new ControllerMonitor({ monotonicMs: () => 0 }, () => undefined).healthOf("state files");
  let isCured = false;
  health.failed("a file is damaged", 0, true, () => isCured);
  expect(health.status().needsAttention).toBe(true);
  isCured = true;
  expect(health.status().needsAttention).toBe(false);
});
