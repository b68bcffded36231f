/** Clusters with several shards: bootstrap, restarts, snapshots, damage, members, engines. */
import { nodeOf } from "@quipu/consensus";
import { keySlot } from "@quipu/routing";
import { RecordingCaller } from "@quipu/shard/testing";
import { TestCluster } from "@quipu/simulator/testing";
import { describe, expect, test } from "vitest";

const shardCount = 4;
/** Segments have space for two groups of each shard, and a snapshot has many chunks. */
const settings = {
  wal: { segmentBytes: 512 * 1024, frameBytesMax: 64 * 1024, groupsMax: 24 },
  raft: { followerPinBytesMax: 0 },
  snapshots: { chunkBytes: 64, windowChunks: 3, chunkTimeoutMs: 100, peerTimeoutMs: 1_000 },
  checkpoints: { intervalMs: 60_000 },
};

const keys = Array.from({ length: 24 }, (_, i) => `key ${i}`);

const newCluster = (options: ConstructorParameters<typeof TestCluster>[1] = {}): TestCluster =>
  new TestCluster(3, { shards: shardCount, settings, ...options });

const allFine = (cluster: TestCluster): void => {
  for (const { fatal } of cluster.hosts) expect(fatal).toEqual([]);
};

const shardOf = (cluster: TestCluster, number: number, key: string): number =>
  cluster.host(number).up.shards.map.shardOf(keySlot(new TextEncoder().encode(key)));

/** Adds 1 to a key on its shard; resolves to the reply. */
const add = async (cluster: TestCluster, number: number, key: string): Promise<string> => {
  const { shards } = cluster.host(number).up;
  const caller = new RecordingCaller();
  const bytes = new TextEncoder().encode(key);
  shards
    .handler(shardOf(cluster, number, key))
    .submit(caller, 1, { type: "add", database: 0, bytes, start: 0, end: bytes.length, delta: 1 });
  await cluster.until(() => caller.replies.length > 0);
  return caller.replies[0] as string;
};

const addAll = async (cluster: TestCluster, number: number): Promise<readonly string[]> =>
  Promise.all(keys.map((key) => add(cluster, number, key)));

/** Returns one state hash for each shard, once all nodes are at the same position. */
const expectOneState = async (cluster: TestCluster): Promise<void> => {
  const nodes = cluster.hosts.flatMap(({ node }) => (node?.isServing === true ? [node] : []));
  for (const shard of nodes[0]?.shards.map.shards ?? []) {
    const machines = (): readonly { readonly appliedLsn: number; stateHash(): string }[] =>
      nodes.flatMap((node) => node.shards.handler(shard).machine ?? []);
    await cluster.until(() => new Set(machines().map(({ appliedLsn }) => appliedLsn)).size === 1);
    expect(new Set(machines().map((machine) => machine.stateHash())).size).toBe(1);
  }
};

describe("a cluster of four shards", () => {
  test("is bootstrapped, has keys in all shards, and serves each on every node", async () => {
    const cluster = newCluster();
    await cluster.startAll();
    expect(new Set(keys.map((key) => shardOf(cluster, 1, key))).size).toBe(shardCount);
    for (const [turn, number] of [1, 2, 3].entries()) {
      expect(await addAll(cluster, number)).toEqual(keys.map(() => `1:${turn + 1}`));
    }
    await expectOneState(cluster);
    allFine(cluster);
  });

  test("survives a power failure of all nodes, with and without checkpoints", async () => {
    const cluster = newCluster();
    await cluster.startAll();
    await addAll(cluster, 1);
    await cluster.host(2).up.checkpoint();
    await addAll(cluster, 2);
    for (const { number } of cluster.hosts) cluster.crash(number);
    await cluster.startAll();
    expect(await addAll(cluster, 2)).toEqual(keys.map(() => "1:3"));
    await expectOneState(cluster);
    allFine(cluster);
  });

  test("refuses a node with a different number of shards", async () => {
    const cluster = newCluster();
    for (const number of [1, 2]) void cluster.start(number);
    await cluster.until(() => cluster.host(1).up.isServing && cluster.host(2).up.isServing);
    const third = cluster.start(3, false, { shards: 5 });
    let refusal: unknown;
    third.catch((error: unknown) => (refusal = error));
    await cluster.until(() => refusal !== undefined);
    expect(refusal).toMatchObject({ code: "INVALID_CONFIGURATION", message: expect.stringContaining("4 shards") });
    allFine(cluster);
  });
});

/** Waits until everything below is trimmed from all logs. */
const trimAll = async (cluster: TestCluster, numbers: readonly number[]): Promise<void> => {
  for (const number of numbers) await cluster.host(number).up.checkpoint();
  await cluster.run(3_000);
};

const installed = (cluster: TestCluster, number: number): readonly number[] =>
  cluster
    .host(number)
    .up.openShards?.all()
    .map(({ status }) => status.snapshotsInstalled) ?? [];

describe("one shard of several", () => {
  test("is fetched from another node while the others are replayed and serve", async () => {
    const cluster = newCluster();
    await cluster.startAll();
    const key = keys.find((each) => shardOf(cluster, 1, each) === 2) as string;
    // The messages that a cluster sends once at its start have reached the third node before it stops.
    await cluster.run(3_000);
    await expectOneState(cluster);
    cluster.crash(3);
    for (let i = 0; i < 30; i++) await add(cluster, 1, key);
    await trimAll(cluster, [1, 2]);
    // Its first chunks are lost, so that the transfer takes a while.
    let chunks = 0;
    cluster.passes = (_, to, frame) => to !== 3 || frame.length < 100 || ++chunks > 40;
    void cluster.start(3);
    await cluster.until(() => cluster.host(3).node?.openShards?.of(1).isServing === true);
    expect(cluster.host(3).up.openShards?.of(2).isServing).toBe(false);
    await cluster.until(() => cluster.host(3).up.isServing);
    expect(installed(cluster, 3)).toEqual([0, 0, 1, 0]);
    expect(await add(cluster, 3, key)).toBe("1:31");
    await expectOneState(cluster);
    allFine(cluster);
  });

  test("has its state replaced if it cannot be decoded; the others keep theirs", async () => {
    const cluster = newCluster();
    await cluster.startAll();
    await addAll(cluster, 1);
    await trimAll(cluster, [1, 2, 3]);
    cluster.crash(2);
    const { disk, store } = cluster.host(2);
    disk.flipBit(`store/${(await store.manifest(3))?.files[0]?.name}`, 100);
    void cluster.start(2);
    await cluster.until(() => cluster.host(2).up.isServing);
    expect(installed(cluster, 2)).toEqual([0, 0, 0, 1]);
    expect(await addAll(cluster, 2)).toEqual(keys.map(() => "1:2"));
    await expectOneState(cluster);
    allFine(cluster);
  });

  test("with an unreadable manifest is fetched once; the others keep their states", async () => {
    const cluster = newCluster();
    await cluster.startAll();
    await addAll(cluster, 1);
    await trimAll(cluster, [1, 2, 3]);
    cluster.crash(2);
    cluster.host(2).disk.cut("store/shard-2", 30);
    void cluster.start(2);
    await cluster.until(() => cluster.host(2).up.isServing);
    expect(installed(cluster, 2)).toEqual([0, 0, 1, 0]);
    expect(await addAll(cluster, 2)).toEqual(keys.map(() => "1:2"));
    await expectOneState(cluster);
    // A restart finds the same state.
    cluster.crash(2);
    void cluster.start(2);
    await cluster.until(() => cluster.host(2).up.isServing);
    expect(installed(cluster, 2)).toEqual([0, 0, 0, 0]);
    await expectOneState(cluster);
    allFine(cluster);
  });
});

describe("the members of a cluster of four shards", () => {
  /** The members of the log of every shard. */
  const votersOf = (cluster: TestCluster, number: number): readonly (readonly number[])[] => {
    const { up } = cluster.host(number);
    return up.shards.map.shards.map((shard) => (up.logOf(shard).members ?? []).map((member) => nodeOf(member)));
  };

  test("change in all logs: a lost disk, a fourth node, a removed node", async () => {
    const cluster = new TestCluster(4, { shards: shardCount, settings }, 3);
    for (const number of [1, 2, 3]) void cluster.start(number);
    await cluster.until(() => [1, 2, 3].every((number) => cluster.host(number).up.isServing));
    await addAll(cluster, 1);
    cluster.crash(2);
    cluster.host(2).wipe();
    await trimAll(cluster, [1, 3]);
    for (const number of [2, 4]) void cluster.start(number, true);
    await cluster.until(() => cluster.hosts.every(({ node }) => node?.isServing === true));
    expect(await addAll(cluster, 4)).toEqual(keys.map(() => "1:2"));
    const everybody = [1, 2, 3, 4].map(() => [1, 2, 3, 4]);
    await cluster.until(
      () =>
        JSON.stringify(votersOf(cluster, 1).map((all) => all.toSorted((left, right) => left - right))) ===
        JSON.stringify(everybody),
    );
    // Remove a node that leads some of the logs; it hands them over.
    const leaving = cluster.host(3).up.member;
    const group = cluster.hosts
      .map(({ node }) => node?.metadataGroup)
      .find((each) => each?.inspect().role === "leader");
    const { voters, learners } = group?.inspect().configuration ?? { voters: [], learners: [] };
    await Promise.race([
      group?.changeMembers(
        voters.filter((member) => member !== leaving),
        learners,
      ),
      cluster.run(5_000),
    ]);
    await cluster.until(() => votersOf(cluster, 1).every((all) => !all.includes(3)));
    cluster.crash(3);
    expect(await addAll(cluster, 1)).toEqual(keys.map(() => "1:3"));
    await expectOneState(cluster);
    allFine(cluster);
  });

  for (const engine of ["multi-paxos", "raft"]) {
    test(`go on with other logs, of ${engine}, each for itself`, async () => {
      const cluster = newCluster();
      await cluster.startAll();
      await addAll(cluster, 1);
      const { up } = cluster.host(2);
      const switched = Promise.all(up.shards.map.shards.map((shard) => up.logOf(shard).log.reconfigure(engine)));
      let isDone = false;
      void switched.then(() => (isDone = true));
      await cluster.until(() => isDone);
      expect(await addAll(cluster, 3)).toEqual(keys.map(() => "1:2"));
      for (const { number } of cluster.hosts) cluster.crash(number);
      await cluster.startAll();
      expect(
        cluster.host(1).up.shards.map.shards.map((shard) => cluster.host(1).up.logOf(shard).segment?.engine),
      ).toEqual(Array.from({ length: shardCount }, () => engine));
      expect(await addAll(cluster, 1)).toEqual(keys.map(() => "1:3"));
      await expectOneState(cluster);
      // The first groups are deleted, and their numbers are never reused.
      await trimAll(cluster, [1, 2, 3]);
      await cluster.until(() => cluster.host(1).up.groupsMade.length === 1 + shardCount);
      allFine(cluster);
    });
  }
});
