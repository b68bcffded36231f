/** The clock of one node is wrong by hours: keys of the cluster must not expire by it. */
import { CounterMachine } from "@quipu/state";
import { describe, expect, test } from "vitest";
import { Replica } from "../src/mod.ts";
import { text } from "../src/testing/busy-machine.ts";
import { ManualClock } from "../src/testing/manual-clock.ts";
import { RecordingCaller } from "../src/testing/recording-caller.ts";
import { ClusterLog, CommonLog } from "./cluster-log.ts";

const hourMs = 3_600_000;

/** Nodes on one monotonic clock, with separate wall clocks. */
class World {
  readonly clock = new ManualClock();
  readonly common = new CommonLog();

  /** Starts a node whose wall clock is ahead of the others by this time. */
  async start(node: number, aheadMs = 0): Promise<Replica> {
    const { clock } = this;
    const replica = new Replica({
      log: new ClusterLog(this.common),
      machine: new CounterMachine(),
      clock: {
        monotonicMs: () => clock.monotonicMs(),
        wallMs: () => clock.wallMs() + aheadMs,
        setTimer: (delayMs, callback) => clock.setTimer(delayMs, callback),
        endOfTurn: (callback) => clock.endOfTurn(callback),
      },
      identity: { node, incarnation: 1 },
      isShared: true,
      onGap: () => undefined,
      onFatal: (error) => {
        throw error;
      },
    });
    const started = replica.start();
    await this.run(0);
    await started;
    return replica;
  }

  async run(ms: number): Promise<void> {
    for (let passedMs = 0; passedMs < ms; passedMs += 10) {
      await this.clock.settle();
      this.clock.advance(10);
    }
    await this.clock.settle();
  }

  async add(replica: Replica, key: string): Promise<void> {
    const caller = new RecordingCaller();
    replica.submit(caller, 1, { type: "add", database: 0, bytes: text(key), start: 0, end: key.length, delta: 1 });
    await this.run(20);
    expect(caller.replies).toHaveLength(1);
  }

  /** How far log time is ahead of the correct time. */
  aheadMs(replica: Replica): number {
    return replica.machine.logTimeMs - this.clock.wallMs();
  }

  async setForHalfAnHour(replica: Replica, key: string): Promise<void> {
    const caller = new RecordingCaller();
    const expiry = { type: "at", ms: this.clock.wallMs() + hourMs / 2 } as const;
    replica.submit(caller, 1, {
      type: "write",
      command: {
        type: "set",
        database: 0,
        key: text(key),
        value: text("1"),
        condition: "always",
        returnPrevious: false,
        expiry,
      },
    });
    await this.run(20);
    expect(caller.replies).toEqual(["1:ok"]);
  }
}

test("a node that starts with a clock an hour ahead expires nothing early, even if it writes", async () => {
  const world = new World();
  const one = await world.start(1);
  const two = await world.start(2);
  await world.run(1_000);
  await world.setForHalfAnHour(one, "soon");
  await world.run(5_000);
  const three = await world.start(3, hourMs);
  expect(world.aheadMs(one)).toBeLessThanOrEqual(0);
  await world.run(1_000);
  await world.add(three, "a");
  await world.run(5_000);
  for (const replica of [one, two, three]) {
    expect(world.aheadMs(replica)).toBeLessThan(1_000);
    expect(replica.machine.read({ type: "get", database: 0, key: text("soon") })).toEqual({
      type: "integer",
      value: 1,
    });
  }
});

test("after hours without writes, log time follows the other nodes, not one that is hours behind", async () => {
  const world = new World();
  const one = await world.start(1);
  await world.run(1_000);
  await world.add(one, "a");
  world.clock.advance(5 * hourMs);
  const two = await world.start(2, -2 * hourMs);
  await world.run(1_000);
  await world.add(two, "a");
  expect(Math.abs(world.aheadMs(two))).toBeLessThan(1_000);
});

test("if all nodes start after a long pause, log time is corrected after a minute, by the plausible clock", async () => {
  const world = new World();
  const one = await world.start(1);
  await world.run(1_000);
  await world.add(one, "a");
  one.close();
  world.clock.advance(5 * hourMs);
  const two = await world.start(2);
  const three = await world.start(3, -8 * hourMs);
  await world.run(1_000);
  await world.add(two, "a");
  expect(world.aheadMs(three)).toBeLessThan(-4 * hourMs);
  await world.run(61_000);
  await world.add(two, "a");
  await world.add(three, "a");
  expect(Math.abs(world.aheadMs(three))).toBeLessThan(1_000);
});

test("on a single node, overdue keys expire a minute after its start", async () => {
  const world = new World();
  const one = await world.start(1);
  await world.setForHalfAnHour(one, "soon");
  one.close();
  world.clock.advance(hourMs);
  const two = await world.start(2);
  await world.run(66_000);
  expect(two.machine.read({ type: "get", database: 0, key: text("soon") })).toEqual({ type: "nil" });
});

test("on every node, the TTL of a key decreases without writes", async () => {
  const world = new World();
  const one = await world.start(1);
  const two = await world.start(2, -2 * hourMs);
  await world.run(1_000);
  await world.setForHalfAnHour(one, "lease");
  world.clock.advance(60_000);
  for (const { machine } of [one, two]) {
    const left = machine.read({ type: "timeToLive", database: 0, key: text("lease"), unit: "s", absolute: false });
    expect(left).toEqual({ type: "integer", value: 1_740 });
  }
});

test("an election of three seconds does not change the cluster's time", async () => {
  const world = new World();
  const one = await world.start(1);
  const two = await world.start(2);
  await world.run(1_000);
  await world.add(one, "a");
  await world.add(two, "a");
  for (const handle of world.common.handles) handle.connected = false;
  const caller = new RecordingCaller();
  one.submit(caller, 1, { type: "add", database: 0, bytes: text("a"), start: 0, end: 1, delta: 1 });
  await world.run(3_000);
  for (const handle of world.common.handles) handle.connected = true;
  await world.run(500);
  expect(caller.replies).toHaveLength(1);
  for (const replica of [one, two, one]) await world.add(replica, "a");
  expect(world.aheadMs(one)).toBeGreaterThan(-500);
});

test("after a weekend, a node with a wrong clock refuses a lease, and keeps an idempotency key long enough", async () => {
  const world = new World();
  const one = await world.start(1);
  await world.run(1_000);
  await world.add(one, "a");
  one.close();
  world.clock.advance(60 * hourMs);
  const two = await world.start(2);
  const three = await world.start(3);
  const wrong = await world.start(4, -100 * hourMs);
  await world.run(1_000);
  const caller = new RecordingCaller();
  const [lease, sold] = [text("lease"), text("sold")];
  const set = { type: "set", database: 0, key: lease, value: text("1"), condition: "always" } as const;
  wrong.submit(caller, 1, {
    type: "write",
    command: { ...set, returnPrevious: false, expiry: { type: "in", ms: hourMs } },
  });
  const sell = (): void => {
    const command = { type: "add", database: 0, key: sold, delta: 1 } as const;
    wrong.submit(caller, 2, {
      type: "write",
      command: { type: "once", id: text("sale"), retentionMs: 24 * hourMs, bornAtMs: null, command },
    });
  };
  sell();
  await world.run(62_000);
  for (const replica of [two, three, wrong]) await world.add(replica, "a");
  expect(Math.abs(world.aheadMs(wrong))).toBeLessThan(1_000);
  expect(wrong.machine.read({ type: "get", database: 0, key: lease })).toEqual({ type: "nil" });
  sell();
  await world.run(20);
  expect(caller.replies).toEqual([expect.stringContaining("OVERLOADED"), "2:1", "2:1"]);
});

describe("a clock that was two days ahead at the very first start", () => {
  const dayMs = 24 * hourMs;

  /** Adds 1 under an idempotency key with a time. Returns the reply. */
  async function sell(world: World, replica: Replica, id: string, bornAtMs: number): Promise<string | undefined> {
    const caller = new RecordingCaller();
    const command = { type: "add", database: 0, key: text("sold"), delta: 1 } as const;
    const once = { type: "once", id: text(id), retentionMs: dayMs, bornAtMs, forgetsRefusals: true, command } as const;
    replica.submit(caller, 1, { type: "write", command: once });
    await world.run(20);
    return caller.replies[0];
  }

  test.each([
    ["within seconds", 2_000, false],
    ["after an hour", hourMs, false],
    ["with a restart", 2_000, true],
  ])("is corrected %s: fresh keys work, and old ones stay refused", async (_, wrongForMs, restarts) => {
    const world = new World();
    const { clock } = world;
    clock.wallOffsetMs += 2 * dayMs;
    let replica = await world.start(1);
    clock.advance(wrongForMs);
    await world.add(replica, "a");
    clock.wallOffsetMs -= 2 * dayMs;
    if (restarts) {
      replica.close();
      replica = await world.start(2);
    }
    for (const ms of [2_000, 10_000]) {
      clock.advance(ms);
      await world.add(replica, "a");
    }
    expect(world.aheadMs(replica)).toBeGreaterThan(1.9 * dayMs);
    const bornAtMs = clock.wallMs();
    expect(await sell(world, replica, "too old", bornAtMs - dayMs)).toMatch(/IDEMPOTENCY_EXPIRED/);
    expect(await sell(world, replica, "first", bornAtMs)).toBe("1:1");
    for (let day = 1; day <= 25; day++) {
      clock.advance(dayMs);
      expect(await sell(world, replica, `day ${day}`, clock.wallMs())).toBe(`1:${day + 1}`);
      expect(await sell(world, replica, "first", bornAtMs)).toMatch(/^1:1$|IDEMPOTENCY_EXPIRED/);
    }
  });

  test("is not confused with a clock that falls behind later: a forgotten key is not applied again", async () => {
    const world = new World();
    const one = await world.start(1);
    const bornAtMs = world.clock.wallMs();
    expect(await sell(world, one, "sale", bornAtMs)).toBe("1:1");
    world.clock.advance(2 * dayMs);
    await world.add(one, "a");
    one.close();
    const two = await world.start(2, -2 * dayMs);
    await world.run(2_000);
    expect(await sell(world, two, "sale", bornAtMs)).toMatch(/IDEMPOTENCY_EXPIRED/);
  });
});
