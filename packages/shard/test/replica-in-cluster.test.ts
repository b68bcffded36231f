/**
 * A replica on a log to which several nodes write must tolerate gaps, a missing quorum, and the clocks of other nodes.
 */
import { QuipuError } from "@quipu/core";
import { CounterMachine } from "@quipu/state";
import { describe, expect, test, vi } from "vitest";
import { LogClock, Replica, type ReplicaLimits, WriteGate } from "../src/mod.ts";
import { ManualClock } from "../src/testing/manual-clock.ts";
import { RecordingCaller } from "../src/testing/recording-caller.ts";
import { ClusterLog, CommonLog } from "./cluster-log.ts";

const text = (value: string): Uint8Array => new TextEncoder().encode(value);
const get = (key: string): { type: "get"; database: 0; key: Uint8Array } => ({
  type: "get",
  database: 0,
  key: text(key),
});

class Node {
  readonly clock = new ManualClock();
  readonly fatal: unknown[] = [];
  readonly gaps: number[] = [];
  readonly gate = new WriteGate();
  readonly log: ClusterLog;
  readonly replica: Replica;

  constructor(
    common: CommonLog,
    node: number,
    machine: CounterMachine = new CounterMachine(),
    limits: Partial<ReplicaLimits> = {},
  ) {
    this.log = new ClusterLog(common);
    this.replica = new Replica({
      log: this.log,
      machine,
      clock: this.clock,
      identity: { node, incarnation: 1 },
      limits: { requestDeadlineMs: 4_000, ...limits },
      isShared: true,
      gate: this.gate,
      onGap: (upTo) => this.gaps.push(upTo),
      onFatal: (error) => this.fatal.push(error),
    });
  }

  async start(): Promise<this> {
    const started = this.replica.start();
    await this.clock.settle();
    await started;
    return this;
  }

  add(caller: RecordingCaller, tag: number, key: string): void {
    this.replica.submit(caller, tag, {
      type: "add",
      database: 0,
      bytes: text(key),
      start: 0,
      end: key.length,
      delta: 1,
    });
  }
}

describe("positions with gaps", () => {
  test("records, reads and restarts skip positions without a record", async () => {
    const common = new CommonLog();
    common.push(undefined);
    const one = new Node(common, 1);
    one.log.holes = 1;
    await one.start();
    const caller = new RecordingCaller();
    for (let tag = 1; tag <= 3; tag++) {
      one.add(caller, tag, "a");
      await one.clock.settle();
    }
    one.replica.submit(caller, 4, { type: "read", operation: get("a") });
    await one.clock.settle();
    expect(caller.replies).toEqual(["1:1", "2:2", "3:3", "4:3"]);
    // The tail follows the last record, although an entry without a record is there.
    const two = await new Node(common, 2).start();
    expect(two.replica.machine.stateHash()).toBe(one.replica.machine.stateHash());
    expect([...one.fatal, ...two.fatal]).toEqual([]);
  });

  test("a state at the trim point without later records does not mean that the log was truncated", async () => {
    const common = new CommonLog();
    const one = await new Node(common, 1).start();
    const { machine } = one.replica;
    one.replica.close();
    const again = new Node(common, 5, machine);
    again.log.start = machine.appliedLsn;
    await again.start();
    expect(machine.appliedLsn).toBe(2);
  });

  test("a gap stops the replica and is reported to its owner, not as a fatal error", async () => {
    const common = new CommonLog();
    const one = await new Node(common, 1).start();
    const two = new Node(common, 2);
    two.log.start = 1;
    const started = expect(two.replica.start()).rejects.toMatchObject({ code: "OVERLOADED" });
    await two.clock.settle();
    await started;
    expect(two.gaps).toEqual([1]);
    expect([...one.fatal, ...two.fatal]).toEqual([]);
  });

  test("after a pause, a snapshot has to cover the gap, and not all records that the replica has ignored", async () => {
    const common = new CommonLog();
    const two = await new Node(common, 2).start();
    two.gate.close("out", new QuipuError("NOT_READY", "full"));
    // It ignores these records, which arrive together.
    vi.spyOn(two.log, "deliver").mockReturnValue();
    for (const node of [1, 3, 4]) await new Node(common, node).start();
    vi.restoreAllMocks();
    two.log.deliver();
    const [ignoredUpTo, trimmedUpTo] = [two.replica.deliveredUpTo, two.replica.machine.appliedLsn + 1];
    expect(ignoredUpTo).toBeGreaterThan(trimmedUpTo);
    two.log.start = trimmedUpTo;
    two.gate.open("out");
    two.clock.advance(100);
    await two.clock.settle();
    expect(two.gaps).toEqual([trimmedUpTo]);
    expect(two.replica.deliveredUpTo).toBeLessThanOrEqual(trimmedUpTo);
  });
});

test("a pipelined read in a batch without commands returns changes that another node acknowledged before", async () => {
  const common = new CommonLog();
  const [one, two] = [await new Node(common, 1).start(), await new Node(common, 2).start()];
  const deliver = two.log.deliver.bind(two.log);
  two.log.deliver = () => undefined; // This replica is behind: the change is acknowledged by the other node, and not applied here.
  const writer = new RecordingCaller();
  one.add(writer, 1, "a");
  await one.clock.settle();
  expect(writer.replies).toEqual(["1:1"]);
  const reader = new RecordingCaller();
  two.replica.submit(reader, 2, { type: "readInOrder", operation: get("a") });
  await two.clock.settle();
  expect(reader.replies).toEqual([]);
  two.log.deliver = deliver;
  deliver();
  expect(reader.replies).toEqual(["2:1"]);
});

describe("without a quorum", () => {
  test("start waits for a tail, and continues when there is one", async () => {
    const node = new Node(new CommonLog(), 1);
    node.log.connected = false;
    let started = false;
    void node.replica.start().then(() => (started = true));
    for (let waitedMs = 0; waitedMs < 60_000; waitedMs += 1_000) {
      await node.clock.settle();
      node.clock.advance(1_000);
    }
    expect(started).toBe(false);
    node.log.connected = true;
    node.clock.advance(1_000);
    await node.clock.settle();
    expect(started).toBe(true);
  });

  test("start waits if the datastore has no room to complete a switch of the log, and does not end the node", async () => {
    const node = new Node(new CommonLog(), 1);
    vi.spyOn(node.log, "tail").mockRejectedValueOnce(new QuipuError("LOG_FULL", "no space"));
    const started = node.replica.start().then(() => "started", String);
    await node.clock.settle();
    node.clock.advance(1_000);
    expect(await started).toBe("started");
  });

  test("start can be stopped while it waits for a tail, and while its announcement is repeated", async () => {
    for (const connectedAtFirst of [false, true]) {
      const node = new Node(new CommonLog(), 1);
      node.log.connected = connectedAtFirst;
      const started = expect(node.replica.start()).rejects.toMatchObject({ code: "SHUTTING_DOWN" });
      if (connectedAtFirst) await Promise.resolve();
      node.log.connected = false;
      await node.clock.settle();
      node.clock.advance(1_000);
      await node.clock.settle();
      node.replica.close();
      node.clock.advance(1_000);
      await node.clock.settle();
      await started;
      expect(node.fatal).toEqual([]);
    }
  });

  test("callers get INDOUBT at the deadline, in order; the record is still applied once", async () => {
    const node = await new Node(new CommonLog(), 1, new CounterMachine(), { recordsInFlightMax: 2 }).start();
    const caller = new RecordingCaller();
    node.log.connected = false;
    node.add(caller, 1, "a");
    await node.clock.settle();
    node.add(caller, 2, "a");
    await node.clock.settle();
    node.clock.advance(50);
    await node.clock.settle();
    node.add(caller, 3, "a"); // No more records may be in flight, so this one was never sent.
    node.replica.submit(caller, 4, { type: "localReply" });
    for (let waitedMs = 0; waitedMs < 6_000; waitedMs += 100) {
      await node.clock.settle();
      node.clock.advance(100);
    }
    expect(caller.replies).toEqual([
      "1:!INDOUBT/unknown",
      "2:!INDOUBT/unknown",
      "3:!OVERLOADED/definite",
      "4:localReply",
    ]);
    expect(node.replica.statistics.queuedItems).toBe(0);
    node.log.connected = true;
    node.add(caller, 5, "a");
    node.clock.advance(500);
    await node.clock.settle();
    node.clock.advance(500);
    await node.clock.settle();
    // The first two are in the log, each once, and the third is not.
    expect(caller.replies.at(-1)).toBe("5:3");
    expect(node.fatal).toEqual([]);
  });

  test("commands that make progress in time do not fail", async () => {
    const node = await new Node(new CommonLog(), 1).start();
    const caller = new RecordingCaller();
    node.log.connected = false;
    node.add(caller, 1, "a");
    await node.clock.settle();
    node.clock.advance(1_000);
    await node.clock.settle();
    node.log.connected = true;
    node.clock.advance(1_000);
    await node.clock.settle();
    node.clock.advance(10_000);
    await node.clock.settle();
    expect(caller.replies).toEqual(["1:1"]);
  });

  test("reads fail with the definite error of the tail", async () => {
    const node = await new Node(new CommonLog(), 1).start();
    const caller = new RecordingCaller();
    node.log.connected = false;
    node.replica.submit(caller, 1, { type: "read", operation: get("a") });
    await node.clock.settle();
    expect(caller.replies).toEqual(["1:!OVERLOADED/definite"]);
  });

  test("a read whose tail does not arrive fails, and does not delay later reads", async () => {
    const node = await new Node(new CommonLog(), 1).start();
    const caller = new RecordingCaller();
    const tail = node.log.tail.bind(node.log);
    node.log.tail = () => new Promise(() => undefined);
    node.replica.submit(caller, 1, { type: "read", operation: get("a") });
    node.replica.submit(caller, 2, { type: "read", operation: get("a") });
    node.log.tail = tail;
    await node.clock.settle();
    expect(caller.replies).toEqual([]);
    node.clock.advance(4_000);
    await node.clock.settle();
    expect(caller.replies).toEqual(["1:!OVERLOADED/definite", "2:nil"]);
  });

  test("closing with a reason passes it to all callers whose commands certainly changed nothing", async () => {
    const node = await new Node(new CommonLog(), 1).start();
    const caller = new RecordingCaller();
    node.log.connected = false;
    node.add(caller, 1, "a");
    await node.clock.settle();
    node.replica.close(new QuipuError("OVERLOADED", "fetching a snapshot"));
    node.add(caller, 2, "a");
    node.replica.submit(caller, 3, { type: "read", operation: get("a") });
    await node.clock.settle();
    expect(caller.replies).toEqual(["1:!INDOUBT/unknown", "3:!OVERLOADED/definite", "2:!OVERLOADED/definite"]);
  });
});

describe("log time with several clocks", () => {
  const hourMs = 3_600_000;

  test("a node whose clock is an hour ahead stamps records with the cluster's time", () => {
    const clock = new ManualClock();
    const logClock = new LogClock(clock, 0, 60_000);
    const clusterMs = clock.wallMs() - hourMs;
    logClock.observe(clusterMs);
    expect(logClock.nowMs()).toBe(clusterMs);
    clock.advance(2_000);
    expect(logClock.nowMs()).toBe(clusterMs + 2_000);
  });

  test("a node whose clock is an hour behind stamps records with the cluster's time, which continues", () => {
    const clock = new ManualClock();
    const logClock = new LogClock(clock, 0, 60_000);
    const clusterMs = clock.wallMs() + hourMs;
    logClock.observe(clusterMs);
    clock.advance(2_000);
    expect(logClock.nowMs()).toBe(clusterMs + 2_000);
  });

  test("clocks that differ by less than half a second are used; stamps are never below log time", () => {
    const clock = new ManualClock();
    const logClock = new LogClock(clock, 0, 60_000);
    logClock.observe(clock.wallMs() - 400);
    expect(logClock.nowMs()).toBe(clock.wallMs());
    const ahead = clock.wallMs() + 300;
    logClock.observe(ahead);
    expect(logClock.nowMs()).toBe(ahead);
  });

  test("a node replaces its own time with that of the cluster; from then on its stamps never decrease", () => {
    const clock = new ManualClock();
    const logClock = new LogClock(clock, 0, 60_000);
    const before = logClock.nowMs();
    logClock.observe(before - hourMs);
    expect(logClock.nowMs()).toBe(before - hourMs);
    logClock.observe(before + hourMs);
    expect(logClock.nowMs()).toBe(before + hourMs);
    logClock.observe(before);
    expect(logClock.nowMs()).toBe(before + hourMs);
  });

  test("log time that has not changed since the start does not tell the current time", () => {
    const clock = new ManualClock();
    const logClock = new LogClock(clock, clock.wallMs() - hourMs, 60_000);
    logClock.observe(clock.wallMs() - hourMs);
    expect(logClock.knowsCluster).toBe(false);
    clock.advance(60_000);
    expect(logClock.nowMs()).toBe(clock.wallMs());
  });

  test("nodes take turns with ticks, so that one record is enough for all", async () => {
    const common = new CommonLog();
    const nodes = await Promise.all([1, 2, 3].map((number) => new Node(common, number).start()));
    const [one] = nodes as [Node];
    const expiry = { type: "at", ms: one.replica.stampNowMs() + 1_000 } as const;
    const set = { type: "set", database: 0, key: text("a"), value: text("5"), condition: "always" } as const;
    one.replica.submit(new RecordingCaller(), 1, { type: "write", command: { ...set, returnPrevious: false, expiry } });
    await one.clock.settle();
    const before = common.entries.length;
    for (let waitedMs = 0; waitedMs < 2_000; waitedMs += 10) {
      for (const node of nodes) node.clock.advance(10);
      for (const node of nodes) await node.clock.settle();
    }
    expect(common.entries.length - before).toBe(1);
    for (const node of nodes) expect(node.replica.machine.statistics.keys).toBe(0);
  });
});
