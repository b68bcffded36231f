/** A node whose disk hangs or is slow costs no more than a dead one, and nobody steps aside for a fault that all share. */
import { sleep } from "@quipu/core";
import { KeyEvents } from "@quipu/shard";
import { RecordingCaller } from "@quipu/shard/testing";
import { DatastoreCluster, OperatedCluster } from "@quipu/simulator/testing";
import { expect, test, vi } from "vitest";
import { watchedShards } from "../src/mod.ts";
import { publishedOf } from "../src/topology/publishing.ts";

async function started(hosts: number, engine: "raft" | "multi-paxos" = "raft"): Promise<OperatedCluster> {
  const cluster = new OperatedCluster(hosts, { initialEngine: engine });
  cluster.hasGates = true;
  await cluster.startAll();
  await cluster.run(2_000);
  return cluster;
}

/** Makes each operation of a host's disk take this long, until the returned function is called. */
function slowDown(cluster: OperatedCluster, number: number, delayMs: number): () => void {
  const host = cluster.host(number);
  const [before, held] = [host.complete, [] as (() => void)[]];
  host.complete = (action) => void (delayMs === Infinity ? held.push(action) : cluster.clock.setTimer(delayMs, action));
  return () => {
    host.complete = before;
    for (const action of held) action();
  };
}

/** Counts through a host for this long. Resolves to the time that the last call took. */
async function countFor(cluster: OperatedCluster, host: number, key: string, ms: number): Promise<number> {
  const { clock } = cluster;
  let tookMs = 0;
  for (const endMs = clock.monotonicMs() + ms; clock.monotonicMs() < endMs; await cluster.run(100)) {
    const sinceMs = clock.monotonicMs();
    expect(await cluster.count(host, key)).toMatch(/^1:\d+$/);
    tookMs = clock.monotonicMs() - sinceMs;
  }
  return tookMs;
}

function leaderOf(cluster: OperatedCluster, shard: number): number {
  return cluster.hosts.find(({ number }) => cluster.leads(shard, number))?.number ?? 0;
}

function servingOf(cluster: OperatedCluster): readonly number[] {
  return cluster.hosts.map(({ number }) => number).filter((number) => cluster.control(number).isServing);
}

test.each(["raft", "multi-paxos"] as const)(
  "%s: a leader whose disk hangs steps aside, and returns",
  async (engine) => {
    const cluster = await started(3, engine);
    const [key, sick] = [cluster.keyOf(1), leaderOf(cluster, 1)];
    const well = 1 + (sick % 3);
    const heal = slowDown(cluster, sick, Infinity);
    await countFor(cluster, well, key, 2_000);
    expect([0, 1, "metadata" as const].filter((log) => cluster.leads(log, sick))).toEqual([]);
    expect(await cluster.count(sick, key)).toContain("NOT_READY");
    await countFor(cluster, well, key, 15_000);
    expect(leaderOf(cluster, 1)).not.toBe(sick);
    expect(cluster.control(well).peers?.reports.get(`n${sick}`)).toMatchObject({
      ready: false,
      sickness: { part: "disk", text: expect.stringMatching(/^has not finished a sync in 1\d s$/) },
    });
    heal();
    await cluster.until(() => servingOf(cluster).length === 3, 12_000);
    await countFor(cluster, sick, key, 200);
    cluster.allFine();
  },
);

test("a node stays aside while it waits to join the group of a shard that moves to it", async () => {
  const cluster = await started(4);
  const key = cluster.keyOf(0);
  await cluster.place(1, [1, 2, 3]);
  await cluster.untilMoved(1, [1, 2, 3]);
  slowDown(cluster, 4, 200);
  await countFor(cluster, 1, key, 10_000);
  expect(servingOf(cluster)).toEqual([1, 2, 3]);
  const requests = cluster.holdFrames({ from: 4, log: 1, type: "join" });
  await cluster.place(1, [1, 2, 4]);
  await cluster.until(() => requests.messages.length > 0);
  await countFor(cluster, 1, key, 3_000);
  expect(servingOf(cluster)).toEqual([1, 2, 3]);
});

test("a node without a replica leaves a forwarding service whose disk hangs within two seconds", async () => {
  const cluster = await started(4);
  await cluster.place(1, [2, 1, 3]);
  await cluster.untilMoved(1, [2, 1, 3]);
  const key = cluster.keyOf(1);
  await countFor(cluster, 4, key, 8_000);
  slowDown(cluster, leaderOf(cluster, 1), Infinity);
  expect(await countFor(cluster, 4, key, 1)).toBeLessThanOrEqual(2_000);
  expect(await countFor(cluster, 4, key, 5_000)).toBeLessThan(50);
});

test("a slow node steps aside, and serves again as soon as the others need it", async () => {
  const cluster = await started(3);
  const [key, slow] = [cluster.keyOf(1), leaderOf(cluster, 1)];
  const [well, dying] = [1 + (slow % 3), 1 + ((slow + 1) % 3)];
  slowDown(cluster, slow, 75);
  await countFor(cluster, well, key, 20_000);
  expect(servingOf(cluster)).not.toContain(slow);
  expect(leaderOf(cluster, 1)).not.toBe(slow);
  cluster.crash(dying);
  await cluster.until(() => cluster.control(slow).isServing, 5_000);
  await countFor(cluster, slow, key, 1_000);
});

test("in a datastore, a leader with a slow disk steps aside and returns, unless all disks are slow", async () => {
  const cluster = new DatastoreCluster(3);
  cluster.hasGates = true;
  await cluster.startEach(1, 2, 3);
  const key = cluster.keyOf(0);
  await countFor(cluster, 1, key, 2_000);
  const slow = cluster.hosts.find(({ up }) => up.leads(0))?.number ?? 0;
  const others = [1, 2, 3].filter((host) => host !== slow);
  const well = others[0] ?? 0;
  const heals = [slow, ...others].map((host) => slowDown(cluster, host, 75));
  for (let second = 0; second < 10; second++) {
    await countFor(cluster, well, key, 1_000);
    expect(servingOf(cluster)).toEqual([1, 2, 3]);
  }
  for (const heal of heals.slice(1)) heal();
  await countFor(cluster, well, key, 2_000);
  expect(cluster.control(slow).sickness).toEqual({ part: "disk", text: "takes 75 ms for a sync" });
  expect([servingOf(cluster), cluster.host(slow).up.leads(0)]).toEqual([others, false]);
  heals[0]?.();
  await countFor(cluster, well, key, 7_000);
  expect(servingOf(cluster)).toEqual([1, 2, 3]);
  cluster.allFine();
});

test("in a datastore, a few slow syncs take no node out", async () => {
  const cluster = new DatastoreCluster(2);
  cluster.hasGates = true;
  await cluster.startEach(1, 2);
  const key = cluster.keyOf(0);
  await countFor(cluster, 1, key, 2_000);
  await cluster.run(3_000);
  slowDown(cluster, 2, 60);
  for (let writes = 0; writes < 4; writes++) {
    await cluster.count(1, key);
    for (let ms = 0; ms < 1_400; ms += 100, await cluster.run(100)) expect(servingOf(cluster)).toEqual([1, 2]);
  }
});

test("a slow node serves again while another one is stopping, so that a balancer always has one", async () => {
  const cluster = new DatastoreCluster(2);
  cluster.hasGates = true;
  await cluster.startEach(1, 2);
  slowDown(cluster, 2, 75);
  await countFor(cluster, 1, cluster.keyOf(0), 8_000);
  expect(servingOf(cluster)).toEqual([1]);
  cluster.giveNotice(1);
  await countFor(cluster, 1, cluster.keyOf(0), 600);
  expect(servingOf(cluster)).toContain(2);
});

test("nobody steps aside if all replicas of a shard are slow, even if other nodes are fast", async () => {
  const cluster = await started(5);
  await cluster.place(1, [1, 2, 3]);
  await cluster.untilMoved(1, [1, 2, 3]);
  for (const host of [1, 2, 3]) slowDown(cluster, host, 75);
  for (let round = 0; round < 20; round++) {
    for (const shard of [0, 1]) await countFor(cluster, 1, cluster.keyOf(shard), 1);
    expect(servingOf(cluster)).toHaveLength(5);
  }
});

test("if the disks of both followers hang, the leader reports the stalled shard and stays ready", async () => {
  const cluster = await started(3);
  const leader = leaderOf(cluster, 0);
  for (const { number } of cluster.hosts) if (number !== leader) slowDown(cluster, number, Infinity);
  const counting = cluster.add(leader, cluster.keyOf(0));
  await cluster.until(() => cluster.control(leader).report?.stalled?.join() === "0", 3_500);
  await cluster.until(() => servingOf(cluster).join() === String(leader), 1_000);
  await counting;
});

test("a shard without a majority leaves the node of its last replica ready", async () => {
  const cluster = await started(5);
  await cluster.place(1, [3, 4, 5]);
  await cluster.untilMoved(1, [3, 4, 5]);
  for (const host of [4, 5]) cluster.crash(host);
  await cluster.run(10_000);
  expect(cluster.control(3).isServing).toBe(true);
});

test("a node whose disk hangs can be removed while it runs, and its shards get other replicas", async () => {
  const cluster = new OperatedCluster(4);
  [cluster.hasGates, cluster.plans] = [true, true];
  await cluster.startAll();
  await cluster.place(1, [3, 1, 2]);
  await cluster.untilMoved(1, [3, 1, 2]);
  slowDown(cluster, 3, Infinity);
  await countFor(cluster, 1, cluster.keyOf(1), 4_000);
  expect(cluster.control(1).peers?.planning?.draft()?.find(3)).toMatchObject({ isAlive: false });
  expect(await cluster.operate(1, { type: "drain", name: "n3", isCancelled: false })).toContain("is drained");
  expect(await cluster.operate(1, { type: "remove", name: "n3" })).toContain("you can stop its process");
  expect(cluster.placement(1).nodes.toSorted((left, right) => left - right)).toEqual([1, 2, 4]);
  cluster.crash(3);
  await countFor(cluster, 4, cluster.keyOf(1), 500);
});

test("a node whose disk hangs does not count as running, so the cluster keeps the well ones until it is cured", async () => {
  const cluster = await started(3);
  await cluster.elect("metadata", 1);
  const heal = slowDown(cluster, 3, Infinity);
  await countFor(cluster, 1, cluster.keyOf(1), 4_000);
  const remove = () => cluster.operate(1, { type: "remove", name: "n2" });
  expect(await remove()).toMatch(/the cluster needs n2.*follow the advice in quipu status/);
  await countFor(cluster, 2, cluster.keyOf(1), 500);
  heal();
  await cluster.until(() => cluster.control(1).peers?.reports.get("n3")?.ready === true, 12_000);
  expect(await remove()).toContain("you can stop its process");
  cluster.crash(2);
  await countFor(cluster, 3, cluster.keyOf(1), 500);
});

test("a leader whose reads hang steps aside, although its syncs are fast", async () => {
  const cluster = await started(3);
  const [key, sick] = [cluster.keyOf(1), leaderOf(cluster, 1)];
  const { machine } = cluster.host(sick).up.openShards?.of(1) ?? expect.fail();
  vi.spyOn(machine, "readAhead").mockReturnValue(new Promise(() => undefined));
  await countFor(cluster, 1 + (sick % 3), key, 2_500);
  expect(cluster.control(sick).sickness?.text).toMatch(/^has not finished a read/);
  expect(leaderOf(cluster, 1)).not.toBe(sick);
});

test("a node that stands aside refuses a client at once, even if the request of another one is stuck", async () => {
  const cluster = await started(3);
  const [key, sick] = [cluster.keyOf(1), leaderOf(cluster, 1)];
  const { up } = cluster.host(sick);
  vi.spyOn(up.openShards?.of(1).machine ?? expect.fail(), "readAhead").mockReturnValue(new Promise(() => undefined));
  const command = { type: "add", database: 0, key: new TextEncoder().encode(key), delta: 1 } as const;
  const stuck = new RecordingCaller();
  up.shards.handler(1).submit(stuck, 1, { type: "write", command });
  await countFor(cluster, 1 + (sick % 3), key, 2_500);
  up.shards.handler(1).submit(stuck, 2, { type: "write", command });
  expect(await cluster.count(sick, key)).toContain("NOT_READY");
  expect(stuck.replies).toEqual([]);
});

test("a node steps aside even if one of its replicas is catching up", async () => {
  const cluster = await started(3);
  const [key, sick] = [cluster.keyOf(1), leaderOf(cluster, 1)];
  vi.spyOn(cluster.host(sick).up, "isServing", "get").mockReturnValue(false);
  slowDown(cluster, sick, 75);
  await countFor(cluster, 1 + (sick % 3), key, 6_000);
  expect(leaderOf(cluster, 1)).not.toBe(sick);
});

test.each([1, 2, 3])("a node without a replica gets its events although the disk of n%i hangs", async (sick) => {
  const cluster = await started(4);
  await cluster.place(1, [2, 1, 3]);
  await cluster.untilMoved(1, [2, 1, 3]);
  const [key, { up }] = [cluster.keyOf(1), cluster.host(4)];
  const events = new KeyEvents({ shards: () => up.openShards && watchedShards(up.openShards), clock: cluster.clock });
  const reader = events.open({ database: 0, key: new TextEncoder().encode(key), isPrefix: false });
  await countFor(cluster, 4, key, 500);
  slowDown(cluster, sick, Infinity);
  await countFor(cluster, 4, key, 3_000);
  const reply = await cluster.count(4, key);
  await cluster.run(100);
  expect(reader.take(100).at(-1)?.event).toMatchObject({ value: Number(reply.slice("1:".length)) });
});

test("in a datastore, another node publishes checkpoints if the disk of the uploader hangs", async () => {
  const cluster = new DatastoreCluster(2);
  cluster.hasGates = true;
  await cluster.startEach(1, 2);
  const published = () => publishedOf((cluster.host(2).up.topology ?? expect.fail()).state, 0);
  const { topology = expect.fail() } = cluster.host(1).up;
  const change = topology.change.bind(topology);
  vi.spyOn(topology, "change").mockImplementation((each) => {
    if (each.type === "beginUpload") slowDown(cluster, 1, Infinity);
    return change(each);
  });
  await countFor(cluster, 2, "k", 10_000);
  expect(cluster.control(1).sickness?.part).toBe("disk");
  expect(published().checkpoints.at(-1)?.position).toBeGreaterThan(cluster.host(2).up.machine.appliedLsn - 20);
});

test("the successor of an evicted node stays aside until it can know that its process is well", async () => {
  const cluster = new DatastoreCluster(2);
  cluster.hasGates = true;
  await cluster.startEach(1, 2);
  await cluster.result(cluster.host(1).up.topology?.change({ type: "evictNode", member: cluster.host(2).up.member }));
  await cluster.until(() => cluster.host(2).fatal.length > 0);
  await cluster.stop(2);
  await cluster.startEach(2);
  const sinceMs = cluster.clock.monotonicMs();
  await cluster.until(() => cluster.control(2).isServing, 7_000);
  // A starved process notices that within three seconds.
  expect(cluster.clock.monotonicMs() - sinceMs).toBeGreaterThan(4_000);
});

/** Returns a cluster in which host 2 was evicted, and both hosts have stopped since. */
async function withEvictedHost(): Promise<DatastoreCluster> {
  const cluster = new DatastoreCluster(2);
  cluster.hasGates = true;
  await cluster.startEach(1, 2);
  await cluster.result(cluster.host(1).up.topology?.change({ type: "evictNode", member: cluster.host(2).up.member }));
  await cluster.until(() => cluster.host(2).fatal.length > 0);
  for (const host of [2, 1]) await cluster.stop(host);
  return cluster;
}

test("the successor of an evicted node serves if it is alone, however far away the datastore is", async () => {
  const cluster = await withEvictedHost();
  cluster.wrap = (service) => {
    const openLog = service.openLog.bind(service);
    service.openLog = async (name) => {
      const log = await openLog(name);
      const [head, recent] = [log.head.bind(log), log.recent?.bind(log)];
      log.head = () => sleep(cluster.clock, 80).then(head);
      log.recent = () => sleep(cluster.clock, 80).then(recent ?? head);
      return log;
    };
    return service;
  };
  await cluster.startEach(2);
  await cluster.until(() => cluster.control(2).isServing, 7_000);
  expect(await cluster.count(2, "k")).toBe("1:1");
});

test("the successor of an evicted node keeps its clients when its first peer comes much later", async () => {
  const cluster = await withEvictedHost();
  await cluster.startEach(2);
  await cluster.until(() => cluster.control(2).isServing, 7_000);
  void cluster.start(1);
  for (let ms = 0; ms < 3_000; ms += 50, await cluster.run(50)) expect(cluster.control(2).sickness).toBeUndefined();
});

test("a node whose disk hangs while it starts isn't taken for ready because its previous process was", async () => {
  const cluster = await started(3);
  const isReady = (): boolean | undefined => cluster.control(1).peers?.reportsNow.get("n3")?.ready;
  expect(isReady()).toBe(true);
  cluster.crash(3);
  await cluster.run(2_000);
  const speedUp = slowDown(cluster, 3, 100);
  void cluster.start(3);
  await cluster.until(
    () => cluster.control(1).peers?.peers.some(({ name, reachable }) => name === "n3" && reachable) === true,
  );
  speedUp();
  const heal = slowDown(cluster, 3, Infinity);
  await cluster.run(2_000);
  expect(isReady()).toBeUndefined();
  heal();
  await cluster.until(() => isReady() === true);
});
