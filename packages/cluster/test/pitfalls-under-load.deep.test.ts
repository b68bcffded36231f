/**
 * Known bugs of other implementations, one test each, named after the case, as far as they concern complete nodes:
 * unreliable clocks, expired sessions, members that stay behind.
 */
import { type Clock, SeededRandom } from "@quipu/core";
import { RecordingCaller, text } from "@quipu/shard/testing";
import { TestCluster } from "@quipu/simulator/testing";
import type { Command } from "@quipu/state";
import { describe, expect, test } from "vitest";

const hourMs = 3_600_000;

const snapshots = { chunkBytes: 512, windowChunks: 4, chunkTimeoutMs: 100, peerTimeoutMs: 1_000, idleMs: 1_500 };

const allFine = (cluster: TestCluster): void => {
  for (const { fatal } of cluster.hosts) expect(fatal).toEqual([]);
};

/** The clock of one node, independent of the others. While it is stopped, no timer of the node fires. */
class OwnClock implements Clock {
  readonly #true: Clock;
  #standsAtMs: number | undefined;
  #aheadMs = 0;
  wallAheadMs = 0;
  /** Pauses the process: turns do not end either. */
  isPaused = false;
  #held: (() => void)[] = [];

  constructor(trueClock: Clock) {
    this.#true = trueClock;
  }

  monotonicMs(): number {
    return this.#standsAtMs ?? this.#true.monotonicMs() + this.#aheadMs;
  }

  wallMs(): number {
    return this.#true.wallMs() + this.wallAheadMs;
  }

  setTimer(delayMs: number, callback: () => void): () => void {
    const timer = { isCancelled: false };
    const fire = (): void => {
      if (timer.isCancelled) return;
      if (this.#standsAtMs === undefined) callback();
      else this.#held.push(fire);
    };
    this.#true.setTimer(delayMs, fire);
    return () => {
      timer.isCancelled = true;
    };
  }

  endOfTurn(callback: () => void): void {
    this.#true.endOfTurn(() => (this.isPaused ? this.#held.push(callback) : callback()));
  }

  stand(): void {
    this.#standsAtMs = this.monotonicMs();
  }

  /** Continues the clock from its last time or a later one. Timers that became due run with {@link catchUp}. */
  goOn(aheadMs: number): void {
    this.#aheadMs = this.monotonicMs() + aheadMs - this.#true.monotonicMs();
    this.#standsAtMs = undefined;
    this.isPaused = false;
  }

  catchUp(): void {
    for (const action of this.#held.splice(0)) action();
  }
}

/** Three nodes with separate clocks; "a" is 1, and the leader has answered a read. */
class Pausing {
  readonly cluster: TestCluster;
  readonly clocks: readonly OwnClock[];
  readonly #frames: (() => void)[] = [];
  /** The leader, which runs on the clock that can be stopped. */
  old = 0;

  constructor() {
    this.cluster = new TestCluster(3);
    this.clocks = this.cluster.hosts.map(() => new OwnClock(this.cluster.clock));
  }

  async start(): Promise<void> {
    const { cluster } = this;
    for (const { number } of cluster.hosts) void cluster.start(number, false, { clock: this.clock(number) });
    await cluster.until(() => cluster.hosts.every(({ node }) => node?.isServing === true) && cluster.leader > 0);
    this.old = cluster.leader;
    expect(await cluster.add(this.old, "a")).toBe("1:1");
    expect(await cluster.read(this.old, "a")).toBe("1:1");
  }

  clock(number: number): OwnClock {
    return this.clocks[number - 1] as OwnClock;
  }

  /** Pauses the leader while frames for it queue up. The others continue without it, and "a" becomes 2. */
  async pause(): Promise<void> {
    const { cluster, old } = this;
    const host = cluster.host(old);
    const clock = this.clock(old);
    const { onFrame } = host;
    host.onFrame = (from, frame) => {
      if (clock.isPaused) this.#frames.push(() => onFrame?.(from, frame));
      else onFrame?.(from, frame);
    };
    cluster.passes = (from) => from !== old || !clock.isPaused;
    clock.isPaused = true;
    clock.stand();
    await this.others();
    expect(cluster.host(old).up.logGroup?.inspect().role).toBe("leader");
  }

  async others(): Promise<void> {
    const { cluster, old } = this;
    const leads = (number: number): boolean => cluster.host(number).up.logGroup?.inspect().role === "leader";
    const others = [1, 2, 3].filter((number) => number !== old);
    await cluster.until(() => others.some(leads));
    expect(await cluster.add(others.find(leads) as number, "a")).toBe("1:2");
  }

  /** Sends a read to the old leader, and returns the answer if it arrives in time. */
  ask(): RecordingCaller {
    const caller = new RecordingCaller();
    this.cluster
      .host(this.old)
      .up.handler.submit(caller, 1, { type: "read", operation: { type: "get", database: 0, key: text("a") } });
    return caller;
  }

  /** Resumes the node: first due timers, then received frames. */
  catchUp(): void {
    this.clock(this.old).catchUp();
    for (const frame of this.#frames.splice(0)) frame();
  }
}

/** The answer must be current, or there must be none. */
const presentOrNone = ["1:2", "1:!OVERLOADED/definite"];

describe("leases under drift, pause, suspend: Quipu uses no leases, and a leader returns no stale reads", () => {
  async function firstAnswer(aheadMs: number, wallAheadMs: number): Promise<string> {
    const world = new Pausing();
    await world.start();
    await world.pause();
    const clock = world.clock(world.old);
    clock.goOn(aheadMs);
    clock.wallAheadMs = wallAheadMs;
    const { replies } = world.ask();
    // Its own promises and turns run first, before any timer or frame shows that something has happened.
    await world.cluster.clock.settle();
    world.catchUp();
    await world.cluster.until(() => replies.length > 0);
    await world.cluster.until(() => world.cluster.leader > 0);
    expect(await world.cluster.read(world.old, "a")).toBe("1:2");
    allFine(world.cluster);
    return replies[0] as string;
  }

  test.each([
    ["was stopped", 0, 0],
    ["continued", 2_000, 0],
    ["jumps forward by an hour", hourMs, hourMs],
    ["was stopped, and whose wall clock is set back by an hour", 0, -hourMs],
  ])("a paused leader whose clock %s", async (_, aheadMs, wallAheadMs) => {
    expect(presentOrNone).toContain(await firstAnswer(aheadMs, wallAheadMs));
  });

  test("a running leader with a stopped clock answers no reads while it is disconnected", async () => {
    const world = new Pausing();
    await world.start();
    const { cluster, old } = world;
    world.clock(old).stand();
    cluster.host(old).isCut = true;
    await world.others();
    // It gets no ticks, so it would believe forever that it leads.
    expect(cluster.host(old).up.logGroup?.inspect().role).toBe("leader");
    const { replies } = world.ask();
    await cluster.run(10_000);
    expect(replies).toEqual([]);
    cluster.host(old).isCut = false;
    await cluster.run(1_000);
    world.clock(old).goOn(0);
    world.catchUp();
    await cluster.until(() => replies.length > 0);
    expect(presentOrNone).toContain(replies[0]);
    // The others may have trimmed the log, and it rejects reads while it fetches their state.
    await cluster.until(() => cluster.host(old).up.isServing);
    expect(await cluster.read(old, "a")).toBe("1:2");
    allFine(cluster);
  });
});

async function write(cluster: TestCluster, number: number, command: Command): Promise<string> {
  const caller = new RecordingCaller();
  cluster.host(number).up.handler.submit(caller, 1, { type: "write", command });
  await cluster.until(() => caller.replies.length > 0);
  return caller.replies[0] as string;
}

describe("tigerbeetle on_client_eviction: an expired session must not be treated as a new one", () => {
  const lifetimeMs = 12_000;

  test("on every node, a retry is answered from the snapshot, and refused forever after the session has expired", async () => {
    const cluster = new TestCluster(3, { settings: { raft: { followerPinBytesMax: 0 }, snapshots } });
    await cluster.startAll();
    const expiresAtMs = cluster.host(1).up.handler.stampNowMs() + lifetimeMs;
    const add = { type: "add", database: 0, key: text("a"), delta: 1 } as const;
    const batch = (number: number): Command => {
      return { type: "session", session: text("s"), expiresAtMs, number, lowestOpen: 1, operations: [add] };
    };
    /** Another node has lost its disk and gets everything from a snapshot. */
    const replace = async (number: number): Promise<void> => {
      cluster.crash(number);
      cluster.host(number).wipe();
      const others = [1, 2, 3].filter((other) => other !== number);
      await cluster.add(others[0] as number, "b");
      for (const other of others) await cluster.host(other).up.checkpoint();
      await cluster.run(2_000);
      void cluster.start(number, true);
      await cluster.until(() => cluster.host(number).node?.isServing === true);
      expect(cluster.host(number).up.shard.status.snapshotsInstalled).toBe(1);
    };

    expect(await write(cluster, 1, batch(1))).toContain("0 [1]");
    await replace(3);
    expect(await write(cluster, 3, batch(1))).toContain("1 [1]");
    expect(await write(cluster, 3, batch(2))).toContain("0 [2]");
    await cluster.run(lifetimeMs);
    for (const number of [1, 2, 3]) expect(await write(cluster, number, batch(1))).toBe("1:!SESSION_EXPIRED");
    expect(cluster.host(1).up.machine.statistics.sessions).toBe(0);
    // The snapshot no longer contains the session, but nodes that start from it still refuse its requests.
    await replace(2);
    for (const number of [1, 2, 3]) {
      for (const old of [1, 2, 3]) expect(await write(cluster, number, batch(old))).toBe("1:!SESSION_EXPIRED");
      expect(await cluster.read(number, "a")).toBe("1:2");
    }
    expect(new Set(await cluster.hashes()).size).toBe(1);
    allFine(cluster);
  });
});

/** A cluster under load that waits for no member; measures how much log the members keep at most. */
class Load {
  readonly cluster: TestCluster;
  readonly caller: RecordingCaller = new RecordingCaller();
  isOn = true;
  #tag = 0;
  /** Log entries in the memory of a reachable member. */
  retainedMax = 0;

  constructor(cluster: TestCluster) {
    this.cluster = cluster;
  }

  /** Writes one record every 10 ms, to 50 keys in turn. */
  async until(holds: () => boolean, through: number, withinMs?: number): Promise<void> {
    const { cluster } = this;
    await cluster.until(() => {
      const key = text(`key ${++this.#tag % 50}`);
      cluster.host(through).up.handler.submit(this.caller, this.#tag, {
        type: "add",
        database: 0,
        bytes: key,
        start: 0,
        end: key.length,
        delta: 1,
      });
      for (const { node } of cluster.hosts) {
        const view = node?.logGroup?.inspect();
        if (view !== undefined) this.retainedMax = Math.max(this.retainedMax, view.last - view.start.index);
      }
      return holds();
    }, withinMs);
  }

  async forRecords(count: number, through: number): Promise<void> {
    const end = this.#tag + count;
    await this.until(() => this.#tag >= end, through);
  }
}

describe("tigerbeetle, June 2025: a member that lags under sustained load never catches up", () => {
  const kibibyte = 1024;
  const checkpoints = { intervalMs: 300 };

  /** A cluster under load. One member receives only some of every hundred frames for a while. */
  async function lagging(
    raft: { readonly followerPinBytesMax: number },
    percent: number,
    records: number,
  ): Promise<{ load: Load; behind: number; snapshotsInstalled: number }> {
    const cluster = new TestCluster(3, {
      settings: { raft, checkpoints, snapshots: { ...snapshots, heldLogBytesMax: 16 * kibibyte } },
    });
    await cluster.startAll();
    await cluster.until(() => cluster.leader > 0);
    const behind = cluster.leader === 3 ? 2 : 3;
    const through = [1, 2, 3].find((number) => number !== behind) as number;
    const load = new Load(cluster);
    await load.forRecords(100, through);
    const random = new SeededRandom(17);
    cluster.passes = (_, to) => to !== behind || random.chance(percent, 100);
    await load.forRecords(records, through);
    cluster.passes = () => true;
    // The load continues during this time.
    const lag = (): number => cluster.host(through).up.machine.appliedLsn - cluster.host(behind).up.machine.appliedLsn;
    await load.until(() => cluster.host(behind).up.isServing && lag() <= 5, through, 20_000);
    await load.forRecords(100, through);
    expect(lag()).toBeLessThanOrEqual(5);
    await cluster.run(1_000);
    expect(new Set(await cluster.hashes()).size).toBe(1);
    expect(load.caller.replies.filter((reply) => reply.includes("!"))).toEqual([]);
    allFine(cluster);
    return { load, behind, snapshotsInstalled: cluster.host(behind).up.shard.status.snapshotsInstalled };
  }

  test.each([0, 5])(
    "with %i of 100 frames, it gets a snapshot, and the log kept in the meantime is limited",
    async (percent) => {
      const { load, snapshotsInstalled } = await lagging({ followerPinBytesMax: 8 * kibibyte }, percent, 2_000);
      expect(snapshotsInstalled).toBeGreaterThan(0);
      // Of more than 2,000 entries: the limit for a lagging member, plus what a transfer holds, plus what arrives
      // between two checkpoints.
      expect(load.retainedMax).toBeLessThan(500);
    },
  );

  test("a member that was away for a moment gets the log and no snapshot", async () => {
    const { load, snapshotsInstalled } = await lagging({ followerPinBytesMax: 256 * kibibyte }, 0, 150);
    expect(snapshotsInstalled).toBe(0);
    expect(load.retainedMax).toBeLessThan(1_000);
  });

  test("if nothing can be trimmed, callers get definite errors before memory is full, and are served when there is space", async () => {
    const raft = { followerPinBytesMax: 8 * kibibyte, core: { retainedBytesMax: 32 * kibibyte } };
    const cluster = new TestCluster(3, { settings: { raft, checkpoints: { intervalMs: 10_000_000 }, snapshots } });
    await cluster.startAll();
    const load = new Load(cluster);
    await load.until(() => load.caller.replies.some((reply) => reply.includes("!")), 1);
    const { retainedMax } = load;
    // 32 KiB, at about 80 bytes for each record.
    expect(retainedMax).toBeLessThan(1_000);
    await load.forRecords(200, 1);
    expect(load.retainedMax).toBeLessThan(retainedMax + 20);
    const refusals = load.caller.replies.filter((reply) => reply.includes("!"));
    expect(refusals.length).toBeGreaterThan(100);
    for (const refusal of refusals) expect(refusal).toContain("!OVERLOADED/definite");
    for (const { number } of cluster.hosts) await cluster.host(number).up.checkpoint();
    await cluster.run(2_000);
    expect(await cluster.add(1, "after")).toBe("1:1");
    expect(new Set(await cluster.hashes()).size).toBe(1);
    allFine(cluster);
  });
});
