/**
 * Clocks that stay wrong on some nodes of a cluster: log time follows most of the voters, and runs at the normal speed.
 */
import { bootstrapConfiguration, type MemberId, memberId } from "@quipu/consensus";
import type { Clock } from "@quipu/core";
import type { PeerMessage } from "@quipu/protocol";
import { SlotSet } from "@quipu/routing";
import { LogClock } from "@quipu/shard";
import { ManualClock, RecordingCaller } from "@quipu/shard/testing";
import { announceSplit, PlacedCluster, TestCluster } from "@quipu/simulator/testing";
import { describe, expect, test } from "vitest";
import { WallClocks } from "../src/controllers/wall-clocks.ts";

const secondMs = 1_000;
const minuteMs = 60 * secondMs;
const hourMs = 60 * minuteMs;
const dayMs = 24 * hourMs;

type OnTime = (from: MemberId, message: PeerMessage & { readonly type: "wallTime" }) => void;

interface Setting {
  readonly learners?: number;
  /** A version whose nodes do not exchange their clocks. */
  readonly old?: readonly number[];
}

/** The clocks of a cluster's nodes, and the log for which they stamp records. All have run for two minutes. */
class Clocks {
  readonly clock = new ManualClock();
  /** Error of each wall clock. */
  readonly wrongMs: number[];
  /** Nodes that the others cannot reach. */
  readonly cut = new Set<number>();
  /** Error of the datastore's clock, if there is one. */
  datastoreWrongMs: number | undefined;
  readonly #nodes: LogClock[] = [];

  constructor(count: number, { learners = 0, old = [] }: Setting = {}) {
    const { clock } = this;
    this.wrongMs = Array.from({ length: count }, () => 0);
    const ids = this.wrongMs.map((_, i) => memberId(i + 1));
    const configuration = bootstrapConfiguration(ids.slice(0, count - learners), ids.slice(count - learners));
    const handlers = new Map<MemberId, OnTime>();
    for (const [i, member] of ids.entries()) {
      const own = {
        monotonicMs: () => clock.monotonicMs(),
        wallMs: () => clock.wallMs() + (this.wrongMs[i] as number),
        setTimer: (delayMs: number, callback: () => void) => clock.setTimer(delayMs, callback),
        endOfTurn: () => undefined,
      };
      const hub = {
        member,
        near: () => ids.filter((other) => other !== member),
        send: (to: MemberId, message: PeerMessage) => {
          if (message.type === "wallTime" && !this.cut.has(i)) handlers.get(to)?.(member, message);
        },
        handle: (_: string, handler: unknown) => void handlers.set(member, handler as OnTime),
      };
      const onRound = (): void => void this.#nodes[i]?.nowMs();
      const datastoreOffsetMs = () =>
        this.datastoreWrongMs && clock.wallMs() + this.datastoreWrongMs - clock.monotonicMs();
      const voters = old.includes(i)
        ? undefined
        : new WallClocks({ hub, clock: own, cluster: () => configuration, onRound, datastoreOffsetMs });
      this.#nodes.push(new LogClock(own, 0, minuteMs, voters));
    }
    this.run(2 * minuteMs);
  }

  /** Writes one record per second on each node, or only on `writer`. */
  run(ms: number, writer?: number): void {
    for (let passedMs = 0; passedMs < ms; passedMs += secondMs) {
      this.clock.advance(secondMs - this.#nodes.length);
      for (const [i, node] of this.#nodes.entries()) {
        const stampMs = node.nowMs();
        const stampedMs = this.clock.monotonicMs();
        this.clock.advance(1);
        if (writer !== undefined && writer !== i) continue;
        node.observe(stampMs, stampedMs);
        for (const other of this.#nodes) other.observe(stampMs);
      }
    }
  }

  pass(minutes: number, isIdle: boolean): void {
    for (let minute = 0; minute < minutes; minute++) {
      if (isIdle) this.clock.advance(minuteMs);
      else this.run(minuteMs);
    }
  }

  /** How far log time is ahead of the correct time, according to the node with the latest stamps. */
  get aheadMs(): number {
    return Math.max(...this.#nodes.map((node) => node.nowMs())) - this.clock.wallMs();
  }
}

describe("in a running cluster, for an hour", () => {
  /** Error of each node's clock in days. */
  test.each([
    ["one of two clocks is ahead", [2, 0]],
    ["one of two clocks is behind", [-2, 0]],
    ["one of three clocks is ahead", [2, 0, 0]],
    ["one of three clocks is behind", [-2, 0, 0]],
    ["one clock is ahead, one behind, one correct", [2, -2, 0]],
    ["two of five clocks are ahead", [2, 3, 0, 0, 0]],
  ])("%s: log time stays correct, whichever node writes", (_, days) => {
    for (const writer of [undefined, 0, 1]) {
      const clocks = new Clocks(days.length);
      for (const [i, wrong] of days.entries()) clocks.wrongMs[i] = wrong * dayMs;
      clocks.run(hourMs, writer);
      expect(Math.abs(clocks.aheadMs), `writer ${writer}`).toBeLessThan(secondMs);
    }
  });

  test("one of three clocks is ahead, and a node with a correct one is unreachable: log time stays correct", () => {
    const clocks = new Clocks(3);
    clocks.wrongMs[0] = 2 * dayMs;
    clocks.cut.add(2);
    clocks.run(hourMs);
    expect(Math.abs(clocks.aheadMs)).toBeLessThan(secondMs);
  });

  test("one of three nodes shares its wrong clock with the datastore: log time stays correct", () => {
    const clocks = new Clocks(3);
    clocks.wrongMs[0] = 2 * dayMs;
    clocks.datastoreWrongMs = 2 * dayMs;
    clocks.run(hourMs);
    expect(Math.abs(clocks.aheadMs)).toBeLessThan(secondMs);
  });

  test("the clocks of many learners are ahead: log time follows the voters and stays correct", () => {
    const clocks = new Clocks(5, { learners: 3 });
    clocks.wrongMs.fill(2 * dayMs, 2);
    clocks.run(hourMs);
    expect(Math.abs(clocks.aheadMs)).toBeLessThan(secondMs);
  });
});

describe("the majority of the clocks is right", () => {
  test("a time server sets the clock of the only node five minutes ahead: log time follows within an hour", () => {
    for (const isIdle of [false, true]) {
      const clocks = new Clocks(1);
      clocks.wrongMs[0] = 5 * minuteMs;
      clocks.pass(10, isIdle);
      expect(clocks.aheadMs).toBeLessThan(70 * secondMs);
      clocks.pass(45, isIdle);
      expect(Math.abs(clocks.aheadMs - 5 * minuteMs)).toBeLessThan(secondMs);
    }
  });

  test.each([
    ["both nodes", 2, 2],
    ["two of three nodes", 3, 2],
    ["the only node and its datastore", 1, 1],
  ])("%s resume after a day: log time follows at once, whichever node writes", (_, count, resumed) => {
    for (const writer of [undefined, 0, count - 1]) {
      const clocks = new Clocks(count);
      clocks.wrongMs.fill(dayMs, 0, resumed);
      if (count === 1) clocks.datastoreWrongMs = dayMs;
      clocks.run(3 * secondMs, writer);
      expect(Math.abs(clocks.aheadMs - dayMs)).toBeLessThan(secondMs);
      clocks.run(10 * minuteMs, writer);
      expect(Math.abs(clocks.aheadMs - dayMs)).toBeLessThan(secondMs);
    }
  });

  test("a time server sets all clocks three seconds ahead: log time follows slowly", () => {
    const clocks = new Clocks(3);
    clocks.wrongMs.fill(3 * secondMs);
    clocks.run(5 * secondMs);
    expect(clocks.aheadMs).toBeLessThan(secondMs);
  });

  test("a node with an older version pulls log time towards its clock until it is gone; then the others correct it", () => {
    const clocks = new Clocks(3, { old: [0] });
    clocks.wrongMs[0] = 2 * dayMs;
    clocks.run(hourMs);
    expect(clocks.aheadMs).toBeGreaterThan(5 * minuteMs);
    clocks.wrongMs[0] = 0;
    clocks.run(2 * hourMs);
    expect(Math.abs(clocks.aheadMs)).toBeLessThan(secondMs);
  });
});

/** Returns the clock of a node whose wall clock differs from the cluster's by `errorMs`. */
function wrongClock({ clock }: TestCluster, errorMs: () => number): Clock {
  return {
    monotonicMs: () => clock.monotonicMs(),
    wallMs: () => clock.wallMs() + errorMs(),
    setTimer: (delayMs, callback) => clock.setTimer(delayMs, callback),
    endOfTurn: (callback) => clock.endOfTurn(callback),
  };
}

describe.each([1, 2, 3])("a new cluster whose first write comes through node %i", (wrong) => {
  test.each([-hourMs, hourMs])(
    "begins at the correct time, even if that node's clock is off by %i ms",
    async (errorMs) => {
      const cluster = new TestCluster(3);
      for (const { number } of cluster.hosts) {
        void cluster.start(number, false, { clock: wrongClock(cluster, () => (number === wrong ? errorMs : 0)) });
      }
      await cluster.until(() => cluster.host(wrong).node?.isServing === true);
      const offMs = (): number => Math.abs(cluster.host(wrong).up.machine.logTimeMs - cluster.clock.wallMs());
      await cluster.add(wrong, "key");
      expect(offMs()).toBeLessThan(secondMs);
      // The probation of a clock ends after a minute.
      await cluster.run(3 * minuteMs);
      await cluster.add(wrong, "key");
      expect(offMs()).toBeLessThan(secondMs);
    },
  );
});

test("nodes exchange their clocks: one that is set two days ahead, on the leader or not, has no effect", async () => {
  for (const isLeader of [true, false]) {
    const cluster = new TestCluster(3, { settings: { replica: { clockProbationMs: 1_000 } } });
    const wrongMs = [0, 0, 0];
    for (const { number } of cluster.hosts) {
      void cluster.start(number, false, { clock: wrongClock(cluster, () => wrongMs[number - 1] as number) });
    }
    await cluster.until(() => cluster.hosts.every(({ node }) => node?.isServing === true));
    await cluster.run(3_000);
    const wrong = isLeader ? cluster.leader : (cluster.leader % 3) + 1;
    wrongMs[wrong - 1] = 2 * dayMs;
    for (let second = 0; second < 30; second++) {
      await cluster.run(secondMs);
      await cluster.add(wrong, "key");
    }
    // If log time followed this clock by a tenth of the elapsed time, it would be three seconds ahead.
    expect(Math.abs(cluster.host(wrong).up.machine.logTimeMs - cluster.clock.wallMs())).toBeLessThan(600);
  }
});

describe("after all nodes were off for a day", () => {
  /** Returns the time until a key that has expired meanwhile is reported as missing. No reply before that has its value. */
  async function doubtMs(wrongMs: readonly number[]): Promise<number> {
    const cluster = new TestCluster(3);
    const { clock } = cluster;
    await cluster.startAll();
    const [key, caller] = [new TextEncoder().encode("lease"), new RecordingCaller()];
    const set = { type: "set", database: 0, key, value: key, condition: "always", returnPrevious: false } as const;
    const command = { ...set, expiry: { type: "in", ms: hourMs } } as const;
    cluster.host(1).up.handler.submit(caller, 1, { type: "write", command });
    await cluster.until(() => caller.replies.length > 0);
    for (const { number } of cluster.hosts) cluster.crash(number);
    for (const { number } of cluster.hosts) {
      void cluster.start(number, false, { clock: wrongClock(cluster, () => dayMs + (wrongMs[number - 1] as number)) });
    }
    await cluster.until(() => cluster.hosts.every(({ node }) => node?.isServing === true));
    const startMs = clock.monotonicMs();
    while ((await cluster.read(1, "lease")).includes("OVERLOADED")) await cluster.run(100);
    expect(await cluster.read(1, "lease")).toBe("1:nil");
    return clock.monotonicMs() - startMs;
  }

  test("two clocks that agree end the doubt at once", async () => {
    expect(await doubtMs([0, 0, 2 * dayMs])).toBeLessThan(3_000);
  });

  test("without a majority of equal clocks it lasts a minute", async () => {
    expect(await doubtMs([0, -hourMs, 2 * dayMs])).toBeGreaterThan(55_000);
  });
});

test("the shards of a node keep one log time, although only the one that has just started trusts a jump of the clock", async () => {
  const cluster = new PlacedCluster(1, { shards: 1, settings: { replica: { clockProbationMs: 10_000 } } });
  await cluster.startAll();
  await cluster.run(6_000);
  const { up } = cluster.host(1);
  await cluster.result(announceSplit(up, 0, SlotSet.of([[0, 8_000]])));
  await cluster.until(() => cluster.serving(1).length === 1);
  // Now the clock of the parent has settled, and that of the child has not.
  await cluster.run(6_000);
  cluster.clock.wallOffsetMs += hourMs;
  for (let second = 0; second < 15; second++) {
    await cluster.run(secondMs);
    for (const shard of [1, 0]) await cluster.count(1, cluster.keyOf(shard));
  }
  const behindMs = [0, 1].map((shard) => cluster.clock.wallMs() - (up.openShards?.find(shard)?.machine.logTimeMs ?? 0));
  expect(behindMs.map((ms) => Math.round(ms / minuteMs))).toEqual([0, 0]);
});
