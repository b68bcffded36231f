/** A split meets a stop, a restart, another split, a move or a removal, in an order that the test forces. */
import { SeededRandom } from "@quipu/core";
import { SlotSet } from "@quipu/routing";
import { RecordingCaller } from "@quipu/shard/testing";
import { announceSplit, PlacedCluster } from "@quipu/simulator/testing";
import { describe, expect, test, vi } from "vitest";
import { ClusterHandler } from "../src/mod.ts";
import { bytesOf, Counting, expectOneState } from "./counting.ts";
import { holdLoad, holdWrites } from "./held-store.ts";
import { leaderAdmin, register, request } from "./leader-admin.ts";

// Each of these sets has some of the keys that a client counts, and so has the rest.
const lowerHalf = SlotSet.of([[0, 8_191]]);
const firstQuarter = SlotSet.of([[0, 4_095]]);
const lastQuarter = SlotSet.of([[12_288, 16_383]]);

/** Returns the shards by which a node routes its clients. */
const shardsAt = (cluster: PlacedCluster, number: number): readonly number[] =>
  cluster.host(number).node?.openShards?.map.shards ?? [];

/** Returns the number of splits in the history of a node's replica, including the one that created its shard. */
const splitsIn = (cluster: PlacedCluster, number: number, shard: number): number =>
  (cluster.host(number).node?.openShards?.find(shard)?.machine.epoch ?? 1) - 1;

/** Starts a cluster in which each key has been counted once. */
async function counted(cluster: PlacedCluster): Promise<PlacedCluster> {
  await cluster.startAll();
  await expectCount(cluster, 1, 1);
  return cluster;
}

/** Counts each key through a node, and expects all of them to reach `value`. */
async function expectCount(cluster: PlacedCluster, number: number, value: number): Promise<void> {
  const client = new Counting(cluster, number, "");
  client.round();
  await cluster.until(() => client.isAnswered);
  client.check(value - 1);
  cluster.allFine();
}

/** Announces a split, and waits until node `number` knows the log of the new shard. The shard is not split yet. */
async function beginSplit(cluster: PlacedCluster, number: number, shard: number, leaving: SlotSet): Promise<void> {
  const split = await cluster.result(announceSplit(cluster.host(1).up, shard, leaving));
  await cluster.until(() => cluster.host(number).up.openShards?.find(split?.child ?? 0) !== undefined);
  // The node stores what it has learned.
  await cluster.run(100);
  expect(shardsAt(cluster, number)).not.toContain(split?.child);
}

/** Splits a shard, and waits until node 1 serves the new one. */
async function split(cluster: PlacedCluster, shard: number, leaving: SlotSet): Promise<void> {
  const { child = 0 } = (await cluster.result(announceSplit(cluster.host(1).up, shard, leaving))) ?? {};
  await untilSplit(cluster, child);
}

async function untilSplit(cluster: PlacedCluster, child: number): Promise<void> {
  const { up } = cluster.host(1);
  await cluster.until(() => up.topology?.map?.shards.includes(child) === true && cluster.serving(child).includes(1));
}

/**
 * Keeps all changes of the cluster's metadata from node 3. Returns the function that ends this. A shard's leader carries
 * out its split, so another node must lead each shard that is split meanwhile. Any node may win a new shard's election.
 */
function holdMetadata(cluster: PlacedCluster): () => void {
  const held = [{ to: 3 }, { from: 3 }].map((link) => cluster.holdFrames({ ...link, log: "metadata" }));
  return () => held.forEach((frames) => frames.release());
}

describe("a single server that is stopped while a new shard looks for its state", () => {
  test.each([
    ["before", 0],
    ["after", 1],
  ])("%s the split stops, and has all keys at its next start", async (_, splits) => {
    const cluster = new PlacedCluster(1, { shards: 1, initialEngine: "local" });
    cluster.isAlone = true;
    await counted(cluster);
    const load = holdLoad(cluster.host(1), 1);
    await beginSplit(cluster, 1, 0, lowerHalf);
    await cluster.until(() => load.isReached() && splitsIn(cluster, 1, 0) === splits);
    await cluster.run(100);
    expect(splitsIn(cluster, 1, 0)).toBe(splits);
    cluster.clock.setTimer(100, load.release);
    await cluster.stop(1);
    await cluster.startAll();
    await expectCount(cluster, 1, 2);
  });
});

describe("a node that learns of splits late", () => {
  test("routes the commands that wait for a new shard again if that is split too", async () => {
    const cluster = await counted(new PlacedCluster(3, { shards: 1 }));
    const client = new Counting(cluster, 3, "");
    await cluster.elect(0, 1);
    const releaseMetadata = holdMetadata(cluster);
    await split(cluster, 0, lowerHalf);
    await cluster.until(() => shardsAt(cluster, 3).length === 2);
    await cluster.elect(1, 1);
    client.round();
    await split(cluster, 1, firstQuarter);
    expect(client.isAnswered).toBe(false);
    releaseMetadata();
    await cluster.until(() => client.isAnswered);
    client.check(1);
    await expectCount(cluster, 1, 3);
  });

  test("follows two splits in order if it gets the first in a snapshot and the second from the log", async () => {
    const cluster = await counted(new PlacedCluster(3, { shards: 1 }));
    const client = new Counting(cluster, 3, "");
    const releaseMetadata = holdMetadata(cluster);
    const missed = [{ to: 3 }, { from: 3 }].map((link) => cluster.holdFrames({ ...link, log: 0 }));
    await split(cluster, 0, lowerHalf);
    for (const number of [1, 2]) await cluster.result(cluster.host(number).up.checkpoint());
    await cluster.run(2_500);
    const install = holdWrites(cluster.host(3), 0);
    for (const frames of missed) frames.drop();
    await cluster.until(install.isReached);
    await split(cluster, 0, lastQuarter);
    install.release();
    await cluster.until(() => splitsIn(cluster, 3, 0) === 2);
    expect(cluster.host(3).up.shard.status.snapshotsInstalled).toBe(1);
    await cluster.run(100);
    expect(shardsAt(cluster, 3)).toEqual([0]);
    releaseMetadata();
    await cluster.until(() => cluster.host(3).up.isServing);
    client.round();
    await cluster.until(() => client.isAnswered);
    client.check(1);
    await expectCount(cluster, 1, 3);
  });

  /** Splits shard 0. Node 3 applies that and stores the new shard, but its metadata has the split only as announced. */
  async function splitUnheard(): Promise<{ cluster: PlacedCluster; releaseMetadata: () => void }> {
    const cluster = await counted(new PlacedCluster(3, { shards: 1 }));
    await cluster.elect(0, 1);
    await beginSplit(cluster, 3, 0, lowerHalf);
    const releaseMetadata = holdMetadata(cluster);
    await untilSplit(cluster, 1);
    await cluster.until(() => cluster.serving(1).includes(3));
    await cluster.run(100);
    return { cluster, releaseMetadata };
  }

  /** Restarts node 3 so that its replica of shard 1 is ready before that of shard 0 begins to load. */
  async function restartChildFirst(cluster: PlacedCluster): Promise<void> {
    cluster.crash(3);
    const parent = holdLoad(cluster.host(3), 0);
    void cluster.start(3);
    await cluster.until(() => cluster.host(3).up.openShards?.find(1)?.isServing === true);
    expect(shardsAt(cluster, 3)).toEqual([0]);
    parent.release();
    await cluster.until(() => cluster.host(3).up.isServing && shardsAt(cluster, 3).length >= 2);
  }

  test.each(["log", "snapshot"])(
    "sends no command to a replica whose %s has given the key away in another split",
    async (from) => {
      const { cluster, releaseMetadata } = await splitUnheard();
      await cluster.elect(1, 1);
      const links = from === "snapshot" ? [{ to: 3 }, { from: 3 }] : [];
      const missed = links.map((link) => cluster.holdFrames({ ...link, log: 1 }));
      await split(cluster, 1, firstQuarter);
      if (from === "snapshot") {
        for (const number of [1, 2]) await cluster.result(cluster.host(number).up.checkpoint());
        await cluster.run(2_500);
        for (const frames of missed) frames.drop();
        await cluster.until(() => cluster.host(3).up.openShards?.find(1)?.status.snapshotsInstalled === 1);
      }
      await restartChildFirst(cluster);
      expect(splitsIn(cluster, 3, 1)).toBe(2);
      // The record tells the node about the split, and the snapshot does not.
      expect(shardsAt(cluster, 3)).toEqual(from === "log" ? [0, 1, 2] : [0, 1]);
      const client = new Counting(cluster, 3, "");
      client.round();
      await cluster.run(500);
      releaseMetadata();
      await cluster.until(() => client.isAnswered);
      client.check(1);
      await expectCount(cluster, 1, 3);
    },
  );

  test("serves a new shard from its own replica even if that was ready before the parent after a restart", async () => {
    const { cluster, releaseMetadata } = await splitUnheard();
    await cluster.result(cluster.host(3).up.checkpoint());
    await restartChildFirst(cluster);
    releaseMetadata();
    await cluster.run(2_000);
    expect(cluster.serving(1)).toEqual([1, 2, 3]);
    await expectCount(cluster, 3, 2);
  });
});

test("a node with an archive starts although it missed a split whose parent has moved away since", async () => {
  const cluster = await counted(new PlacedCluster(3, { shards: 2 }));
  await cluster.place(1, [1, 2, 3]);
  await cluster.until(() => cluster.placement(1).phase === "placed");
  const missed = [{ to: 3 }, { from: 3 }].map((link) => cluster.holdFrames({ ...link, log: 1 }));
  await split(cluster, 1, lastQuarter);
  await cluster.until(() => cluster.host(3).up.topology?.map?.shards.length === 3);
  await cluster.run(100);
  expect(splitsIn(cluster, 3, 1)).toBe(0);
  cluster.crash(3);
  for (const frames of missed) frames.drop();
  await cluster.place(1, [1, 2]);
  await cluster.until(() => cluster.placement(1).leaving.length + cluster.placement(1).drained.length === 0);
  // The archiver would be started once the node serves. Until then, the node keeps its replica of the parent.
  await cluster.result(cluster.start(3, false, { isArchived: () => true }));
  expect(cluster.serving(2)).toEqual([1, 2, 3]);
  await expectCount(cluster, 3, 2);
});

test("a shard on all nodes cannot be moved between the creation of the new shard's log and the split", async () => {
  const cluster = await counted(new PlacedCluster(3, { shards: 2 }));
  await beginSplit(cluster, 3, 1, lastQuarter);
  await expect(cluster.place(1, [1])).rejects.toMatchObject({ code: "OVERLOADED" });
  await untilSplit(cluster, 2);
  await cluster.place(1, [1]);
  await cluster.untilMoved(1, [1]);
  expect(cluster.serving(2)).toEqual([1, 2, 3]);
  await expectCount(cluster, 3, 2);
});

describe("a node that is removed during a split can be stopped as soon as the removal returns", () => {
  test.each(["before", "after"])("if the new shard's log is created %s the removal begins", async (order) => {
    const cluster = await counted(new PlacedCluster(2, { shards: 1 }));
    await cluster.run(2_000);
    await register(cluster);
    const stays = leaderAdmin(cluster).node === cluster.host(1).up ? 1 : 2;
    const { up } = cluster.host(stays);
    const votersOfChild = (): readonly number[] => up.logOf(1).group?.configuration.voters ?? [];
    // As with a large shard, the split waits while the replicas copy the keys that will move.
    const copying = cluster.hosts.map((host) => vi.spyOn(host.up.machine, "prepareSplit").mockReturnValue(true));
    // The new shard's log gets both nodes as voters, and cannot change that for now.
    const ofChild = cluster.holdFrames({ log: 1, type: "raft", where: () => votersOfChild().length > 0 });
    cluster.clock.setTimer(5_000, () => {
      for (const slow of copying) slow.mockRestore();
      ofChild.release();
    });
    const creation = cluster.holdFrames({ log: 1 });
    await cluster.result(announceSplit(up, 0, lowerHalf));
    await cluster.until(() => creation.messages.length > 0);
    const create = async (): Promise<void> => {
      creation.release();
      await cluster.until(() => votersOfChild().length === 2);
    };
    if (order === "before") await create();
    const removal = request(cluster, { type: "remove", name: `n${3 - stays}` });
    if (order === "after") await create();
    expect(await cluster.result(removal)).toContain("you can stop its process");
    cluster.crash(3 - stays);
    await cluster.until(() => shardsAt(cluster, stays).length === 2);
    await expectCount(cluster, stays, 2);
  });
});

test.each(["two", "three"] as const)(
  "a hold is settled on the shards of its counters if a split divides it after the coordinator has read it (%s phases)",
  async (protocol) => {
    const cluster = new PlacedCluster(1, { shards: 1, initialEngine: "local" });
    cluster.isAlone = true;
    await counted(cluster);
    const [node, caller] = [cluster.host(1).up, new RecordingCaller()];
    const name = { database: 0, key: bytesOf("{a}hold") };
    const amounts = ["{a}", "{b}"].map((key) => ({ key: bytesOf(key), delta: 5 }));
    const settle = { type: "settle", ...name, amounts: null, indexes: [], counters: [], parts: 0 } as const;
    const { handler } = new ClusterHandler({
      ...{ node, clock: cluster.clock, random: new SeededRandom(1), protocol },
      // At this moment the map has the split, and the replica still has the whole hold.
      onHandler: (router) => router.submit(caller, 1, { type: "write", command: settle }),
    });
    const terms = { lifetimeMs: 60_000, owner: null, upTo: false, spread: null };
    handler.submit(caller, 0, { type: "write", command: { type: "hold", ...name, ...terms, amounts } });
    const submit = node.handler.submit.bind(node.handler);
    const settledOnParent: Uint8Array[] = [];
    node.handler.submit = (from, tag, request): void => {
      const operations = request.type === "write" && "work" in request.command ? request.command.work.operations : [];
      for (const each of operations) if (each.type === "settle") settledOnParent.push(...each.counters);
      submit(from, tag, request);
    };
    await split(cluster, 0, lowerHalf);
    await cluster.until(() => caller.replies.length === 2);
    expect(settledOnParent).toEqual([bytesOf("{a}")]);
    expect(caller.replies[1]).toBe('1:["SETTLED" 6 6]');
    expect([await cluster.count(1, "{a}"), await cluster.count(1, "{b}")]).toEqual(["1:7", "1:7"]);
    await expectOneState(cluster);
    cluster.allFine();
  },
);

test("a node without a vote is in the log of a new shard from the start, without having to ask", async () => {
  const cluster = new PlacedCluster(4, { shards: 1 }, 3);
  for (const { number } of cluster.hosts) void cluster.start(number, number === 4);
  await cluster.until(() => cluster.hosts.every(({ node }) => node?.isServing === true));
  expect(cluster.host(1).up.view?.configuration.learners).toEqual([cluster.host(4).up.member]);
  cluster.holdFrames({ type: "join" });
  await cluster.result(announceSplit(cluster.host(1).up, 0, lowerHalf));
  await cluster.until(() => shardsAt(cluster, 4).length === 2);
  await expectCount(cluster, 4, 1);
  expect(cluster.host(4).up.leadershipOf(1).leader).toBeDefined();
  expect(cluster.host(4).up.openShards?.find(1)?.isServing).toBe(true);
});
