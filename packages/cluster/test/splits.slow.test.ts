/** Shards of a cluster are split while clients write. */
import { lsn, SeededRandom } from "@quipu/core";
import { sample } from "@quipu/processes/testing";
import { SlotSet } from "@quipu/routing";
import { RecordingCaller } from "@quipu/shard/testing";
import { announceSplit, PlacedCluster } from "@quipu/simulator/testing";
import type { CounterMachine } from "@quipu/state";
import { filesOf, type Manifest } from "@quipu/store";
import { describe, expect, test } from "vitest";
import { ClusterHandler } from "../src/mod.ts";
import type { NodeShards } from "../src/shards/node-shards.ts";
import { bytesOf, Counting, expectOneState, keys } from "./counting.ts";

const half = SlotSet.of([[0, 8_191]]);

/** Requests a split, and lets the clients count until all nodes have the map, and a while longer. */
async function splitUnder(
  cluster: PlacedCluster,
  shard: number,
  leaving: SlotSet,
  clients: readonly Counting[],
): Promise<void> {
  const failures: unknown[] = [];
  const [first] = cluster.hosts.filter(({ node }) => node !== undefined);
  const before = first?.up.shards.map.shards.length ?? 0;
  announceSplit(first?.up as never, shard, leaving).catch((error: unknown) => failures.push(error));
  const isDivided = (): boolean =>
    cluster.hosts.every(({ node }) => node === undefined || node.shards.map.shards.length === before + 1);
  await cluster.until(() => {
    for (const client of clients) client.go();
    return failures.length > 0 || isDivided();
  });
  for (let turn = 0; turn < 60; turn++) {
    for (const client of clients) client.go();
    await cluster.run(5);
  }
  await cluster.until(() => clients.every((client) => client.isWhole));
  expect(failures).toEqual([]);
}

async function alone(): Promise<PlacedCluster> {
  const cluster = new PlacedCluster(1, { shards: 1, initialEngine: "local" });
  cluster.isAlone = true;
  await cluster.startAll();
  return cluster;
}

describe("a server that is alone", () => {
  test("splits its only shard, and clients notice nothing", async () => {
    const cluster = await alone();
    const client = new Counting(cluster, 1, "");
    await splitUnder(cluster, 0, half, [client]);
    client.check();
    await splitUnder(cluster, 1, SlotSet.of([[0, 99]]), [client]);
    client.check();
    cluster.allFine();
  });

  test("releases a hold that a split is about to divide", async () => {
    const cluster = await alone();
    const [node, caller] = [cluster.host(1).up, new RecordingCaller()];
    const name = { database: 0, key: bytesOf("a") };
    const amounts = [{ key: bytesOf("b"), delta: 1 }];
    const hold = {
      type: "hold",
      ...name,
      lifetimeMs: 60_000,
      owner: null,
      upTo: false,
      amounts,
      spread: null,
    } as const;
    const { handler } = new ClusterHandler({
      node,
      clock: cluster.clock,
      random: new SeededRandom(1),
      protocol: "two",
      onHandler: (router) =>
        router.submit(caller, 1, { type: "write", command: { type: "release", ...name, parts: 0 } }),
    });
    handler.submit(caller, 0, { type: "write", command: hold });
    void announceSplit(node, 0, half);
    await cluster.until(() => caller.replies.length === 2);
    expect(caller.replies[1]).toBe("1:1");
    cluster.allFine();
  });

  test.each(sample([640, 0, 40, 80, 300, 600, 680, 720, 800]))(
    "has everything if its power fails %i ms later",
    async (ms) => {
      const cluster = await alone();
      const client = new Counting(cluster, 1, "");
      for (let turn = 0; turn < 20; turn++) {
        client.go();
        await cluster.run(5);
      }
      await cluster.until(() => client.isWhole);
      let isStored = false;
      void cluster
        .host(1)
        .up.checkpoint()
        .then(() => (isStored = true));
      await cluster.until(() => isStored);
      void announceSplit(cluster.host(1).up, 0, half).catch(() => undefined);
      await cluster.run(ms);
      const { rounds } = client;
      cluster.crash(1);
      await cluster.startAll();
      const again = new Counting(cluster, 1, "");
      await cluster.until(() => {
        again.go();
        return ms === 0 || cluster.host(1).up.shards.map.shards.length === 2;
      });
      await cluster.until(() => again.isAnswered);
      expect(again.caller.replies[0]).toBe(`0:${rounds + 1}`);
      cluster.allFine();
    },
  );

  /** Splits a shard, and opens the new shard's replica `lateMs` late. */
  async function splitWithLateReplica(lateMs: number): Promise<Counting> {
    const cluster = await alone();
    const client = new Counting(cluster, 1, "");
    const shards = cluster.host(1).up.openShards as NodeShards;
    const expectNow = shards.expect.bind(shards);
    shards.expect = (shard, log): void => void cluster.clock.setTimer(lateMs, () => expectNow(shard, log));
    void announceSplit(cluster.host(1).up, 0, half).catch(() => undefined);
    await cluster.until(() => {
      client.go();
      return shards.map.shards.length === 2;
    });
    for (let count = 0; count < keys.length; count++) client.go();
    await cluster.until(() => shards.find(1)?.isServing === true && client.isAnswered);
    for (let count = 0; count < keys.length; count++) client.go();
    await cluster.until(() => client.isWhole);
    cluster.allFine();
    return client;
  }

  test("has its clients wait for a new shard that takes long, since no other node could help", async () => {
    const client = await splitWithLateReplica(8_000);
    client.check();
  });

  test("refuses what has waited for too long, and goes on when the new shard serves", async () => {
    const { replies } = (await splitWithLateReplica(20_000)).caller;
    const refused = replies.filter((reply) => reply.includes("!"));
    expect(new Set(refused.map((reply) => reply.slice(reply.indexOf("!"))))).toEqual(new Set(["!OVERLOADED/definite"]));
    expect(replies.at(-1)).not.toContain("!");
  });
});

describe.each(["raft", "multi-paxos"])("a cluster of three nodes on %s", (initialEngine) => {
  test("splits its only shard, with clients on every node, and keeps everything", async () => {
    const cluster = new PlacedCluster(3, { shards: 1, initialEngine });
    await cluster.startAll();
    const clients = [1, 2, 3].map((number) => new Counting(cluster, number, `of ${number}`));
    await splitUnder(cluster, 0, half, clients);
    for (const client of clients) client.check();
    await expectOneState(cluster);
    for (const { number } of cluster.hosts) cluster.crash(number);
    await cluster.startAll();
    const after = new Counting(cluster, 2, "of 1");
    for (let count = 0; count < keys.length; count++) after.go();
    await cluster.until(() => after.isAnswered);
    after.check(clients[0]?.rounds);
    await expectOneState(cluster);
    cluster.allFine();
  });
});

test("each replica copies the counters before the split, so that little is left for the pause", async () => {
  const cluster = new PlacedCluster(3, { shards: 1 });
  await cluster.startAll();
  const client = new Counting(cluster, 1, "");
  const caughtUp = new Set<number>();
  for (const { number, up } of cluster.hosts) {
    const machine = up.openShards?.find(0)?.machine as CounterMachine;
    const { epoch } = machine;
    const prepare = machine.prepareSplit.bind(machine);
    machine.prepareSplit = (leaving, count): boolean => {
      const isMore = prepare(leaving, count);
      if (!isMore && machine.epoch === epoch) caughtUp.add(number);
      return isMore;
    };
  }
  await splitUnder(cluster, 0, half, [client]);
  expect(caughtUp).toEqual(new Set([1, 2, 3]));
});

test("clients of nodes without a replica notice nothing either", async () => {
  const cluster = new PlacedCluster(5, { shards: 2 });
  await cluster.startAll();
  await cluster.place(1, [1, 2, 3]);
  await cluster.untilMoved(1, [1, 2, 3]);
  const clients = [1, 4, 5].map((number) => new Counting(cluster, number, `of ${number}`));
  await splitUnder(cluster, 1, SlotSet.of([[12_000, 16_383]]), clients);
  for (const client of clients) client.check();
  expect(cluster.placement(2)?.nodes).toEqual([1, 2, 3]);
  await cluster.until(() => cluster.host(1).up.topology?.map?.splits.length === 0);
  await cluster.place(2, [3, 4, 5]);
  await cluster.untilMoved(2, [3, 4, 5]);
  cluster.allFine();
});

test("a client that has written to a new shard finds that at a node that has not heard of it", async () => {
  const cluster = new PlacedCluster(3, { shards: 2 });
  await cluster.startAll();
  const [one, three] = [new Counting(cluster, 1, ""), new Counting(cluster, 3, "")];
  cluster.host(3).isCut = true;
  const asked = [1, 2].find((number) => cluster.host(number).up.metadataGroup?.inspect().role === "leader") ?? 1;
  await cluster.run(3_000);
  void announceSplit(cluster.host(asked).up, 0, SlotSet.of([[0, 4_095]])).catch(() => undefined);
  await cluster.until(() => cluster.host(1).up.shards.map.shards.length === 3);
  for (let count = 0; count < keys.length; count++) one.go();
  await cluster.until(() => one.isAnswered);
  // The position that a session has seen on that shard.
  const position = new Map([[2, cluster.host(1).up.shards.handler(2).machine?.appliedLsn ?? lsn(0)]]);
  const key = one.keys.find((each) => cluster.shardOf(each) === 2) as string;
  expect(cluster.host(3).up.shards.map.shards.length).toBe(2);
  const caller = new RecordingCaller();
  const operation = { type: "get", database: 0, key: bytesOf(key) } as const;
  three.handler.submit(caller, 1, { type: "readAfter", position, operation });
  cluster.host(3).isCut = false;
  await cluster.until(() => caller.replies.length > 0);
  expect(caller.replies).toEqual(["1:1"]);
  cluster.allFine();
});

describe("a node that is away during a split", () => {
  const cut = async (isTrimmed: boolean): Promise<void> => {
    const cluster = new PlacedCluster(3, { shards: 1 });
    await cluster.startAll();
    const clients = [1, 2].map((number) => new Counting(cluster, number, `of ${number}`));
    const late = new Counting(cluster, 3, "of 3");
    for (let turn = 0; turn < 21; turn++) late.go();
    await cluster.until(() => late.isAnswered);
    cluster.host(3).isCut = true;
    const isDivided = (number: number): boolean => cluster.host(number).up.shards.map.shards.length === 2;
    const asked = cluster.leader === 3 ? 1 : cluster.leader;
    let isAsked = false;
    while (!isAsked) {
      announceSplit(cluster.host(asked).up, 0, half).then(
        () => (isAsked = true),
        () => undefined,
      );
      await cluster.run(500);
    }
    await cluster.until(() => {
      for (const client of clients) client.go();
      return isDivided(1) && isDivided(2);
    });
    await cluster.until(() => clients.every((client) => client.isWhole));
    if (isTrimmed) {
      for (const number of [1, 2]) void cluster.host(number).up.checkpoint();
      await cluster.run(8_000);
    }
    // A command that is in progress when the state is fetched stays in doubt.
    if (!isTrimmed) late.go();
    cluster.host(3).isCut = false;
    await cluster.until(() => isDivided(3));
    await cluster.until(() => late.isWhole);
    expect(late.caller.replies.filter((reply) => reply.includes("!"))).toEqual([]);
    for (const client of clients) client.check();
    await expectOneState(cluster);
    cluster.allFine();
  };

  test("applies it later, and its clients notice nothing", () => cut(false));
  test("gets the states of both shards from others if the log is trimmed by then", () => cut(true));
});

test("a retry whose entry is on disk counts once after a split, a move of both halves, and a power cut", async () => {
  const cluster = new PlacedCluster(3, { shards: 2 });
  await cluster.startAll();
  await cluster.place(1, [1, 2]);
  await cluster.untilMoved(1, [1, 2]);
  const expectReplies = async (number: number, id: string, value: number): Promise<void> => {
    const caller = new RecordingCaller();
    for (const key of keys) {
      const add = { type: "add", database: 0, key: bytesOf(key), delta: 1 } as const;
      const command = { type: "once", id: bytesOf(id), retentionMs: 3_600_000, bornAtMs: null, command: add } as const;
      cluster.host(number).up.shards.handler(cluster.shardOf(key)).submit(caller, 1, { type: "write", command });
    }
    await cluster.until(() => caller.replies.length === keys.length);
    expect(caller.replies).toEqual(keys.map(() => `1:${value}`));
  };
  const checkpoint = async (): Promise<void> => {
    await expectOneState(cluster);
    for (const number of [1, 2]) await cluster.result(cluster.host(number).up.checkpoint());
    await cluster.run(2_500);
  };
  await expectReplies(1, "on disk", 1);
  await checkpoint();
  expect(cluster.host(1).up.openShards?.of(1).machine.retained.dirtyCount).toBe(0);
  await expectReplies(1, "in memory", 2);
  await splitUnder(cluster, 1, SlotSet.of([[8_192, 12_000]]), []);
  expect(new Set(keys.map((key) => cluster.shardOf(key))).size).toBe(3);
  await expectReplies(2, "on disk", 1);
  await expectReplies(2, "in memory", 2);
  await checkpoint();
  for (const shard of [1, 2]) {
    await cluster.place(shard, [3]);
    await cluster.untilMoved(shard, [3]);
    expect(cluster.host(3).up.openShards?.of(shard).status.snapshotsInstalled).toBe(1);
  }
  await expectReplies(3, "on disk", 1);
  // The node that has given both halves away keeps only the files of shard 0.
  const { disk, store } = cluster.host(1);
  await cluster.until(() => store.shardCount === 1);
  await cluster.run(100);
  const kept = filesOf((await store.manifest(0)) as Manifest);
  expect(disk.paths().filter((path) => path.startsWith("store/"))).toHaveLength(1 + kept.length);
  for (const { number } of cluster.hosts) cluster.crash(number);
  await cluster.startAll();
  await expectReplies(3, "on disk", 1);
  await expectReplies(3, "in memory", 2);
  await expectReplies(3, "new", 3);
  cluster.allFine();
});
