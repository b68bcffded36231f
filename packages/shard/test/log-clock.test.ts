/** Log time if wall clocks are wrong for a moment, after a pause, or are set while the server runs. */
import { describe, expect, test } from "vitest";
import { LogClock, type VotersClocks } from "../src/mod.ts";
import { ManualClock } from "../src/testing/manual-clock.ts";

const secondMs = 1_000;
const minuteMs = 60_000;
const hourMs = 3_600_000;
const dayMs = 24 * hourMs;

class SleepyClock extends ManualClock {
  sleptMs = 0;

  asleepMs(): number {
    return this.sleptMs;
  }
}

/** Reads the time every second, like a server with clients. */
function run(clock: ManualClock, logClock: LogClock, ms: number): void {
  for (let leftMs = ms; leftMs > 0; leftMs -= secondMs) {
    clock.advance(Math.min(secondMs, leftMs));
    logClock.nowMs();
  }
}

function running(): { readonly clock: SleepyClock; readonly logClock: LogClock; readonly aheadMs: () => number } {
  const clock = new SleepyClock();
  const logClock = new LogClock(clock, 0, minuteMs);
  run(clock, logClock, 2 * minuteMs);
  const originMs = clock.wallMs() - clock.monotonicMs();
  return { clock, logClock, aheadMs: () => logClock.nowMs() - originMs - clock.monotonicMs() };
}

describe("while the server runs", () => {
  test("a clock that is two days ahead for ten seconds moves log time by one second, temporarily", () => {
    const { clock, logClock, aheadMs } = running();
    clock.wallOffsetMs += 2 * dayMs;
    run(clock, logClock, 10 * secondMs);
    expect(aheadMs()).toBeLessThanOrEqual(secondMs);
    expect(logClock.doubt).toMatchObject({ believedInMs: null });
    expect(logClock.clockMs()).toBe(0);
    clock.wallOffsetMs -= 2 * dayMs;
    run(clock, logClock, 15 * secondMs);
    expect(aheadMs()).toBe(0);
    expect(logClock.doubt).toBeUndefined();
  });

  test("a clock jump that is noticed after hours without a request counts from then on", () => {
    const { clock, aheadMs } = running();
    clock.advance(10 * hourMs);
    clock.wallOffsetMs += 2 * dayMs;
    expect(aheadMs()).toBe(0);
  });

  test("a correct step of five minutes is followed within an hour", () => {
    const { clock, logClock, aheadMs } = running();
    clock.wallOffsetMs += 5 * minuteMs;
    run(clock, logClock, 10 * minuteMs);
    expect(aheadMs()).toBeLessThanOrEqual(minuteMs);
    run(clock, logClock, 45 * minuteMs);
    expect(aheadMs()).toBe(5 * minuteMs);
  });

  test("if a clock is set back, log time slows down but never decreases", () => {
    const { clock, logClock, aheadMs } = running();
    const beforeMs = logClock.nowMs();
    clock.wallOffsetMs -= minuteMs;
    expect(logClock.nowMs()).toBeGreaterThanOrEqual(beforeMs);
    run(clock, logClock, 5 * minuteMs);
    expect(aheadMs()).toBeCloseTo(-30 * secondMs, -3);
    run(clock, logClock, 6 * minuteMs);
    expect(aheadMs()).toBe(-minuteMs);
  });

  test("log time follows the hours for which the machine was suspended, but no further jump of its clock", () => {
    const { clock, logClock, aheadMs } = running();
    clock.sleptMs += 8 * hourMs;
    clock.wallOffsetMs += 8 * hourMs + dayMs;
    run(clock, logClock, secondMs);
    expect(aheadMs()).toBeGreaterThanOrEqual(8 * hourMs);
    expect(aheadMs()).toBeLessThan(8 * hourMs + secondMs);
  });
});

describe("after a start", () => {
  /** The log time is that of the previous night. */
  function afterANight(probationMs = minuteMs): { readonly clock: ManualClock; readonly logClock: LogClock } {
    const clock = new ManualClock();
    return { clock, logClock: new LogClock(clock, clock.wallMs() - 8 * hourMs, probationMs) };
  }

  test("a clock that is hours ahead of the log is trusted after a minute, and new lifetimes use it at once", () => {
    const { clock, logClock } = afterANight();
    expect(logClock.nowMs()).toBe(clock.wallMs() - 8 * hourMs);
    run(clock, logClock, 59 * secondMs);
    expect(logClock.nowMs()).toBe(clock.wallMs() - 8 * hourMs);
    expect(logClock.clockMs()).toBe(clock.wallMs());
    expect(logClock.doubt).toEqual({ aheadMs: 8 * hourMs, believedInMs: secondMs });
    run(clock, logClock, secondMs);
    expect(logClock.nowMs()).toBe(clock.wallMs());
    expect(logClock.clockMs()).toBe(0);
    expect(logClock.doubt).toBeUndefined();
  });

  test("a clock that is corrected within the minute has no effect", () => {
    const { clock, logClock } = afterANight();
    run(clock, logClock, 30 * secondMs);
    clock.wallOffsetMs -= 8 * hourMs;
    run(clock, logClock, 2 * minuteMs);
    expect(logClock.nowMs()).toBe(clock.wallMs());
  });

  test("each jump restarts the minute", () => {
    const { clock, logClock } = afterANight();
    run(clock, logClock, 50 * secondMs);
    clock.wallOffsetMs += hourMs;
    run(clock, logClock, 50 * secondMs);
    expect(logClock.nowMs()).toBe(clock.wallMs() - 9 * hourMs);
    run(clock, logClock, 11 * secondMs);
    expect(logClock.nowMs()).toBe(clock.wallMs());
  });

  test("a clock that starts at the last shutdown or in 1970, and is then set by a time server, is trusted", () => {
    for (const floorMs of [0, 1_700_000_000_000]) {
      const clock = new ManualClock();
      const rightMs = clock.wallOffsetMs + dayMs;
      clock.wallOffsetMs = floorMs;
      const logClock = new LogClock(clock, floorMs, minuteMs);
      run(clock, logClock, 70 * secondMs * (floorMs === 0 ? 1 : 0) + 20 * secondMs);
      clock.wallOffsetMs = rightMs;
      run(clock, logClock, 62 * secondMs);
      expect(logClock.nowMs()).toBe(clock.wallMs());
    }
  });

  test("--trust-clock trusts the clock at once", () => {
    const { clock, logClock } = afterANight(0);
    expect(logClock.nowMs()).toBe(clock.wallMs());
    expect(logClock.clockMs()).toBe(0);
  });
});

describe("after all nodes of a cluster were down", () => {
  const floorMs = 1_700_000_000_000;

  /** How far each node's clock is ahead of the log, and whether the first node trusts its clock. */
  test.each([
    ["the other clocks agree", [8, 8, 8], true],
    ["its own clock is wrong", [56, 8, 8], false],
    ["another clock is wrong", [8, 56, 8], true],
    ["another clock was never set", [8, -9_000, 8], true],
    ["its own clock was never set", [-9_000, 8, 8], false],
    ["one of two nodes, whose clock was never set", [-9_000, 8], false],
    ["one of two nodes, with the later clock", [56, 8], false],
    ["one of two nodes, with the earlier clock", [8, 56], true],
  ])("%s", (_, hours, isBelieved) => {
    const clock = new ManualClock();
    clock.wallOffsetMs = floorMs + (hours[0] as number) * hourMs;
    const logClock = new LogClock(clock, floorMs, minuteMs);
    for (const [node, ahead] of hours.entries()) {
      if (node > 0) logClock.heard(node + 1, floorMs + ahead * hourMs + clock.monotonicMs());
    }
    logClock.observe(floorMs + 1);
    run(clock, logClock, 61 * secondMs);
    expect(logClock.nowMs() > floorMs + hourMs).toBe(isBelieved);
    // New lifetimes count from the log time that is about to apply.
    if (!isBelieved) expect(logClock.clockMs()).toBe(floorMs + 8 * hourMs + clock.monotonicMs());
    expect(logClock.isClockHeard).toBe(!isBelieved);
  });

  test("an outvoted clock ends its doubt after two minutes, even if the log never gets the others' time", () => {
    const clock = new ManualClock();
    clock.wallOffsetMs = floorMs + 56 * hourMs;
    const logClock = new LogClock(clock, floorMs, minuteMs);
    const othersMs = (): number => floorMs + 8 * hourMs + clock.monotonicMs();
    for (const node of [2, 3]) logClock.heard(node, othersMs());
    logClock.observe(floorMs + 1);
    run(clock, logClock, 119 * secondMs);
    expect(logClock.doubtedMs({ nextDueMs: 0 })).toBe(othersMs());
    run(clock, logClock, secondMs);
    expect([logClock.doubtedMs({ nextDueMs: 0 }), logClock.clockMs(), logClock.isClockHeard]).toEqual([0, 0, false]);
    // It has not come to trust its own clock either.
    run(clock, logClock, 5 * minuteMs);
    expect(logClock.nowMs()).toBeLessThan(floorMs + 8 * minuteMs);
  });
});

describe("in a cluster whose log has no records for two seconds", () => {
  /** Nodes with correct clocks that have run for a while, and how far the log time of each is behind. */
  function clusterOf(count: number): {
    readonly clock: ManualClock;
    readonly write: (node: number, latencyMs: number) => void;
    readonly writeTogether: (latencyMs: number) => void;
    readonly behindMs: () => number;
  } {
    const clock = new ManualClock();
    const nodes = Array.from({ length: count }, () => new LogClock(clock, 0, minuteMs));
    const arrive = (writer: LogClock, stampMs: number, stampedMs: number): void => {
      writer.observe(stampMs, stampedMs);
      for (const node of nodes) node.observe(stampMs);
    };
    const write = (node: number, latencyMs: number): void => {
      const writer = nodes[node] as LogClock;
      const stampMs = writer.nowMs();
      const stampedMs = clock.monotonicMs();
      clock.advance(latencyMs);
      arrive(writer, stampMs, stampedMs);
    };
    const writeTogether = (latencyMs: number): void => {
      const records = nodes.map((writer) => {
        clock.advance(1);
        return [writer, writer.nowMs(), clock.monotonicMs()] as const;
      });
      clock.advance(latencyMs);
      for (const record of records) arrive(...record);
    };
    for (let count = 0; count < 1_000; count++) write(count % nodes.length, 100);
    return {
      clock,
      write,
      writeTogether,
      behindMs: () => clock.wallMs() - Math.max(...nodes.map((node) => node.nowMs())),
    };
  }

  test("log time is correct again at once, and runs at the normal speed, if one node writes continuously", () => {
    const { write, behindMs } = clusterOf(2);
    write(0, 2_000);
    expect(behindMs()).toBeLessThan(10);
    for (let count = 0; count < 12_000; count++) write(0, 5);
    expect(behindMs()).toBeLessThan(10);
  });

  test("the same if all nodes had records in progress, whichever writes next", () => {
    const { write, writeTogether, behindMs } = clusterOf(3);
    for (const node of [0, 1, 2, 0]) {
      writeTogether(2_000);
      for (let count = 0; count < 100; count++) write(node, 5);
      expect(behindMs()).toBeLessThan(500);
    }
  });

  test("if all clocks are set back by a minute, log time follows, even with one record in two seconds", () => {
    const { clock, write, behindMs } = clusterOf(2);
    for (let count = 0; count < 50; count++) write(count % 2, secondMs);
    clock.wallOffsetMs -= minuteMs;
    for (let count = 0; count < 400; count++) write(count % 2, 2 * secondMs);
    expect(Math.abs(behindMs())).toBeLessThan(secondMs);
  });
});

test("a shard follows another shard of its node that has trusted a clock", () => {
  const clock = new ManualClock();
  const options = { clock, latest: { logTimeMs: 0 } };
  const settled = LogClock.of(options, 0, minuteMs);
  run(clock, settled, 30 * secondMs);
  const started = LogClock.of(options, settled.nowMs(), minuteMs);
  run(clock, settled, 40 * secondMs);
  clock.wallOffsetMs += hourMs;
  run(clock, started, 2 * minuteMs);
  expect(started.nowMs() - settled.nowMs()).toBeGreaterThan(hourMs / 2);
  started.publish(started.nowMs());
  expect(settled.nowMs()).toBe(started.nowMs());
});

test("the clock of a new shard does not trust a wall clock that the node's other shards have ignored", () => {
  const clock = new ManualClock();
  const options = { clock, latest: { logTimeMs: 0 } };
  const parent = LogClock.of(options, 0, minuteMs);
  run(clock, parent, 2 * minuteMs);
  clock.wallOffsetMs += 24 * hourMs;
  const child = LogClock.of(options, parent.nowMs(), minuteMs);
  expect(child.clockMs()).toBe(0);
  run(clock, child, 2 * minuteMs);
  expect(child.nowMs() - parent.nowMs()).toBeLessThan(minuteMs);
});

test("small steps of a time server after a start raise no doubt, and do not prolong one", () => {
  const clock = new ManualClock();
  const [fresh, afterANight] = [0, clock.wallMs() - 8 * hourMs].map(
    (floorMs) => new LogClock(clock, floorMs, minuteMs),
  );
  for (let second = 1; second <= 90; second++) {
    if (second % 20 === 0) clock.wallOffsetMs += 2 * secondMs;
    clock.advance(secondMs);
    afterANight?.nowMs();
    expect(fresh?.doubtedMs({ nextDueMs: Infinity })).toBe(0);
  }
  expect(afterANight?.doubtedMs({ nextDueMs: Infinity })).toBe(0);
});

const allAgree: VotersClocks = {
  medianOffsetMs: (_, ownMs) => ownMs,
  agreeOn: () => true,
  ofOthers: () => Promise.resolve(new Map()),
};

test("a clock that is less than a minute ahead for a moment after the start ends no lease", () => {
  const clock = new ManualClock();
  const logClock = new LogClock(clock, 0, minuteMs, allAgree);
  run(clock, logClock, 20 * secondMs);
  clock.wallOffsetMs += 55 * secondMs;
  run(clock, logClock, 2 * secondMs);
  clock.wallOffsetMs -= 55 * secondMs;
  expect(logClock.nowMs() - clock.wallMs()).toBeLessThan(secondMs);
});

test.each([
  [-dayMs, "a single server"],
  [2 * hourMs, "a single server"],
  [-dayMs, "all nodes"],
])("a short outage is not lost if the clock is wrong by %i ms at the start of %s", (errorMs, who) => {
  const clock = new ManualClock();
  const stoppedMs = clock.wallMs() - 50 * secondMs;
  clock.wallOffsetMs += errorMs;
  const logClock = new LogClock(clock, stoppedMs, minuteMs, who === "all nodes" ? allAgree : undefined);
  if (who === "all nodes") logClock.observe(stoppedMs + 1);
  run(clock, logClock, 5 * secondMs);
  clock.wallOffsetMs -= errorMs;
  run(clock, logClock, 2 * secondMs);
  expect(logClock.doubtedMs({ nextDueMs: Infinity })).toBe(clock.wallMs());
  run(clock, logClock, minuteMs);
  expect(logClock.nowMs()).toBe(clock.wallMs());
});

const unsetMs = -52 * 365 * dayMs;

/** The errors of our own clock, of the other clocks, and of log time. */
test.each([
  ["two correct clocks outvote one that is ahead", 0, [0, dayMs], 0],
  ["two correct clocks outvote ours, which is behind", -dayMs, [0, 0], 0],
  ["three correct clocks outvote ours and another one", dayMs, [-2, -1, 0, dayMs], 0],
  ["of two clocks, the later one counts", 0, [dayMs], dayMs],
  ["our clock beats those that were never set", 0, [unsetMs, unsetMs], 0],
  ["another clock beats those that were never set", unsetMs, [unsetMs, 0], 0],
])("in a new log, %s", (_, ownMs, othersMs, expectedMs) => {
  const clock = new ManualClock();
  const correctMs = clock.wallMs() - clock.monotonicMs();
  clock.wallOffsetMs += ownMs;
  const logClock = new LogClock(clock, 0, minuteMs, { ...allAgree, agreeOn: () => false });
  logClock.begin(new Map(othersMs.map((errorMs, at) => [at + 2, correctMs + errorMs])));
  run(clock, logClock, 90 * secondMs);
  expect(logClock.nowMs() - clock.monotonicMs() - correctMs).toBe(expectedMs);
});
