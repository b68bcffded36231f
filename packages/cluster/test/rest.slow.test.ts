/** An idle cluster does almost nothing, and reacts as fast as a busy one. All times are those of a manual clock. */
import { ClusterHandler, SystemEntry } from "@quipu/cluster";
import { SeededRandom } from "@quipu/core";
import { decodePeerFrame } from "@quipu/protocol";
import { keySlot } from "@quipu/routing";
import { type RequestHandler, submit } from "@quipu/shard";
import { text } from "@quipu/shard/testing";
import { DatastoreCluster, OperatedCluster } from "@quipu/simulator/testing";
import { describe, expect, test, vi } from "vitest";
import { z } from "zod";

const nodes = [1, 2, 3];

async function resting(hosts = 3, shards = 2, hasBeats = false): Promise<OperatedCluster> {
  const cluster = new OperatedCluster(hosts, { shards, settings: { checkpoints: { intervalMs: 5_000 } } });
  cluster.hasBeats = hasBeats;
  await cluster.startAll();
  await cluster.count(1, cluster.keyOf(shards - 1));
  await cluster.run(42_000);
  expect(areResting(cluster)).toEqual([true, true, true]);
  return cluster;
}

function areResting(cluster: OperatedCluster): readonly (boolean | undefined)[] {
  return nodes.map((node) => cluster.host(node).up.monitor?.activity.isResting);
}

async function timeOf(cluster: OperatedCluster, work: Promise<unknown>): Promise<number> {
  const startMs = cluster.clock.monotonicMs();
  await work;
  return cluster.clock.monotonicMs() - startMs;
}

test("an idle node sets few timers, and sends few frames", async () => {
  const cluster = await resting();
  const timers = vi.spyOn(cluster.clock, "setTimer");
  let frames = 0;
  cluster.passes = () => ++frames > 0;
  await cluster.run(20_000);
  const perNodeAndSecond = (count: number): number => count / nodes.length / 20;
  // The delivery of a message takes a timer here too.
  expect(perNodeAndSecond(timers.mock.calls.length)).toBeLessThanOrEqual(36);
  expect(perNodeAndSecond(frames)).toBeLessThanOrEqual(13);
  expect(areResting(cluster)).toEqual([true, true, true]);
});

test("a write wakes no node", async () => {
  const cluster = await resting();
  await cluster.count(2, cluster.keyOf(1));
  for (let step = 0; step < 12; step++) {
    await cluster.run(500);
    expect(areResting(cluster)).toEqual([true, true, true]);
  }
});

test("a change of the system database wakes every node", async () => {
  const cluster = await resting();
  const entry = new SystemEntry("example", z.number());
  await cluster.result(entry.change(cluster.host(2).up.handler, (number) => number + 1, 0));
  await cluster.run(70);
  expect(areResting(cluster)).toEqual([false, false, false]);
});

test("a move does not wait for resting controllers", async () => {
  const cluster = await resting(4);
  const move = cluster.place(1, [2, 3, 4]).then(() => cluster.untilMoved(1, [2, 3, 4]));
  expect(await timeOf(cluster, move)).toBeLessThanOrEqual(8_000);
});

test("a leader that falls silent is replaced without a request, and the others stay awake", async () => {
  const cluster = await resting();
  const leader = nodes.find((node) => cluster.leads(1, node)) ?? 0;
  cluster.host(leader).isCut = true;
  await cluster.until(() => nodes.some((node) => node !== leader && cluster.leads(1, node)), 1_300);
  await cluster.run(10_000);
  expect(areResting(cluster)).toEqual([false, false, false]);
});

test("the controllers of nodes that do not rest yet leave the group of a single shard asleep", async () => {
  const cluster = new OperatedCluster(3, { shards: 1 });
  await cluster.startAll();
  await cluster.run(12_000);
  for (let step = 0; step < 20; step++) {
    await cluster.run(500);
    expect(nodes.map((node) => cluster.host(node).up.isQuiesced)).toEqual([true, true, true]);
  }
  expect(areResting(cluster)).toEqual([false, false, false]);
});

test.each([0, 100, 200])("a silence is noticed as fast as by a busy node (%i ms later)", async (laterMs) => {
  const cluster = await resting();
  const leader = nodes.find((node) => cluster.leads(1, node)) ?? 0;
  await cluster.run(laterMs);
  const heardMs = new Map<number, number>();
  cluster.passes = (from, to, frame) => {
    if (from === leader && decodePeerFrame(frame)?.message.type === "nodeHeartbeat")
      heardMs.set(to, cluster.clock.monotonicMs());
    return true;
  };
  const follower = (leader % 3) + 1;
  await cluster.until(() => heardMs.has(follower));
  await cluster.run(10);
  cluster.passes = (from) => from !== leader;
  await cluster.until(() => !cluster.host(follower).up.isQuiesced);
  const silentMs = cluster.clock.monotonicMs() - (heardMs.get(follower) ?? 0);
  expect(silentMs).toBeGreaterThanOrEqual(500);
  expect(silentMs).toBeLessThanOrEqual(570);
});

test.each([20, 70, 120, 170, 220])("no common beat ends a silence that began %i ms after one", async (afterMs) => {
  const cluster = await resting(3, 1, true);
  const { clock } = cluster;
  const leader = nodes.find((node) => cluster.leads(0, node)) ?? 0;
  const follower = cluster.host((leader % 3) + 1);
  /** Each beat of the follower sends heartbeats. */
  const beatsMs: number[] = [];
  let repeatHeartbeat: (() => void) | undefined;
  let isSilent = false;
  cluster.passes = (from, to, frame) => {
    const isHeartbeat = decodePeerFrame(frame)?.message.type === "nodeHeartbeat";
    if (isHeartbeat && from === follower.number) beatsMs.push(clock.monotonicMs());
    if (isHeartbeat && from === leader && to === follower.number)
      repeatHeartbeat = () => follower.onFrame?.(from, frame);
    // The other follower must not wake this one.
    return !isSilent || (from !== leader && isHeartbeat);
  };
  await cluster.run(500);
  for (const { length } = beatsMs; beatsMs.length === length;) await cluster.run(5);
  await cluster.run(afterMs);
  isSilent = true;
  repeatHeartbeat?.();
  while (follower.up.isQuiesced) await cluster.run(5);
  const wokenMs = clock.monotonicMs();
  expect(wokenMs - (beatsMs.findLast((ms) => ms < wokenMs - 10) ?? 0)).toBeLessThan(240);
});

test.each([0, 2_500])("the others stay ready while they replace the leader (%i ms later)", async (laterMs) => {
  const cluster = await resting(3, 1);
  await cluster.run(laterMs);
  const leader = nodes.find((node) => cluster.leads(0, node)) ?? 0;
  const others = nodes.filter((node) => node !== leader);
  cluster.passes = () => false;
  await cluster.until(() => others.every((node) => !cluster.host(node).up.knowsLeader));
  expect(others.map((node) => cluster.control(node).isServing)).toEqual([true, true]);
});

describe("with coordinators of transactions", () => {
  async function started(): Promise<{ cluster: OperatedCluster; handler: RequestHandler }> {
    const cluster = await resting();
    const handlers = nodes.map((number) => {
      const options = { node: cluster.host(number).up, clock: cluster.clock, random: new SeededRandom(number) };
      return new ClusterHandler({ ...options, onHandler: () => undefined, protocol: "two" }).handler;
    });
    return { cluster, handler: handlers[0] ?? expect.unreachable() };
  }
  const machinesOf = (cluster: OperatedCluster) =>
    cluster
      .host(1)
      .up.openShards?.all()
      .map(({ machine }) => machine) ?? [];

  test("an idle node sets no more timers than without them", async () => {
    const { cluster } = await started();
    const timers = vi.spyOn(cluster.clock, "setTimer");
    await cluster.run(20_000);
    expect(timers.mock.calls.length / nodes.length / 20).toBeLessThanOrEqual(36);
  });

  test("an abandoned transaction ends within two seconds of its deadline, and then the nodes rest", async () => {
    const { cluster } = await started();
    const [primarySlot, slot] = [keySlot(text(cluster.keyOf(0))), keySlot(text(cluster.keyOf(1)))];
    const add = { type: "add", database: 0, key: text(cluster.keyOf(1)), delta: 1 } as const;
    const startedAtMs = cluster.clock.wallMs();
    const prepared = submit(cluster.host(1).up.shards.handler(1), {
      type: "prepare",
      transaction: { primarySlot, node: 9, incarnation: 1, number: 1 },
      ...{ startedAtMs, deadlineMs: startedAtMs + 7_000, protocol: "two", remembers: false, once: null },
      participants: [primarySlot, slot],
      work: { watches: [], conditions: [], atomicity: "all", operations: [add], indexes: [0] },
    });
    await cluster.result(prepared);
    const isOpen = (): boolean => machinesOf(cluster).some(({ transactions }) => [...transactions].length > 0);
    await cluster.until(isOpen);
    await cluster.until(() => !isOpen(), 9_000);
    await cluster.until(() => areResting(cluster).every(Boolean), 20_000);
  });

  test("the parts of a hold end soon after it", async () => {
    const { cluster, handler } = await started();
    const amounts = [0, 1].map((shard) => ({ key: text(cluster.keyOf(shard)), delta: 1 }));
    const terms = { lifetimeMs: 24_000, owner: null, upTo: false, spread: null };
    await cluster.result(submit(handler, { type: "hold", database: 0, key: text("job"), amounts, ...terms }));
    await cluster.run(23_000);
    const areHeld = (): readonly boolean[] => machinesOf(cluster).map((each) => each["state"].holds.size > 0);
    expect([areResting(cluster), areHeld()]).toEqual([nodes.map(() => true), [true, true]]);
    await cluster.until(() => !areHeld().includes(true), 3_000);
  });
});

/** Like {@link resting}, with nodes that watch their room. A test sets the use of their disks, in percent. */
async function restingWithGates(kind: "own log" | "datastore") {
  const cluster = kind === "datastore" ? new DatastoreCluster(3) : new OperatedCluster(3, { shards: 1 });
  const disks = new Map<number, number>();
  Object.assign(cluster, { hasGates: true, useOf: (host: number) => ({ disk: disks.get(host) ?? 10 }) });
  await (cluster instanceof DatastoreCluster ? cluster.startEach(...nodes) : cluster.startAll());
  await cluster.count(1, cluster.keyOf(0));
  await cluster.until(() => areResting(cluster).every(Boolean), 60_000);
  await cluster.run(5_100);
  const reportOf3 = () => cluster.control(1).peers?.reports.get("n3");
  return { cluster, disks, reportOf3 };
}

describe.each(["own log", "datastore"] as const)("trouble on a resting node reaches the others (%s)", (kind) => {
  test("a full disk, and its end", async () => {
    const { cluster, disks, reportOf3 } = await restingWithGates(kind);
    disks.set(3, 97);
    await cluster.until(() => reportOf3()?.shortage?.effect === "droppedOut", 1_600);
    disks.delete(3);
    await cluster.until(() => reportOf3()?.ready === true && reportOf3()?.shortage === undefined, 15_000);
    await cluster.until(() => areResting(cluster).every(Boolean), 60_000);
    cluster.allFine();
  });

  test("a damaged file", async () => {
    const { cluster, reportOf3 } = await restingWithGates(kind);
    const { monitor } = cluster.host(3).up;
    // Let a report pass, so that the next regular one is far away.
    const last = reportOf3();
    await cluster.until(() => reportOf3() !== last);
    monitor?.healthOf("state files").failed("a bad block", 0, true);
    await cluster.until(() => reportOf3()?.failing?.includes("state files") === true, 600);
  });

  test("a disk that hangs, from the first write on", async () => {
    const { cluster, reportOf3 } = await restingWithGates(kind);
    cluster.host(3).complete = () => undefined;
    const noticed = async (): Promise<void> => {
      for (; reportOf3()?.sickness?.part !== "disk"; await cluster.run(200)) await cluster.count(1, cluster.keyOf(0));
    };
    expect(await timeOf(cluster, noticed())).toBeLessThanOrEqual(5_000);
  });
});

test("a node that rests still removes the group of a failed switch in time", async () => {
  const cluster = await resting();
  const groups = (): string => cluster.hosts.map(({ node }) => node?.groupsMade.length).join();
  const before = groups();
  void cluster
    .host(1)
    .up.log.reconfigure("raft")
    .catch(() => undefined);
  await cluster.until(() => groups() !== before);
  await cluster.until(() => new Set(groups().split(",")).size === 1);
  // After a restart, nobody opens the group, so it keeps no node awake.
  for (const node of nodes) cluster.crash(node);
  await cluster.startAll();
  await cluster.run(10_500);
  // A node usually stays awake just long enough. The removal must not depend on that.
  for (let round = 0; round < 60; round++)
    for (const node of nodes) cluster.host(node).up.monitor?.activity.endRound(true);
  await cluster.run(8_500);
  expect([groups() === before, ...areResting(cluster)]).toEqual([false, true, true, true]);
  // Up to 5 s to notice the group, 20 s of grace, and 10 s until the next pass.
  await cluster.run(16_000);
  expect(groups()).toBe(before);
});
