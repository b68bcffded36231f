/** A cluster in a datastore: its nodes come and go by themselves, and the datastore alone has every acknowledged change. */
import { QuipuError, SeededRandom } from "@quipu/core";
import { isMetadataLog } from "@quipu/log";
import { SlotSet } from "@quipu/routing";
import { RecordingCaller } from "@quipu/shard/testing";
import { ModelEnsemble } from "@quipu/simulator";
import { DatastoreCluster } from "@quipu/simulator/testing";
import { assert, describe, expect, test } from "vitest";
import { MustRejoin } from "../src/datastore/membership.ts";
import type { Published } from "../src/topology/published.ts";
import { publishedOf } from "../src/topology/publishing.ts";

function published(cluster: DatastoreCluster, shard: number, host = 1): Published {
  const { topology } = cluster.host(host).up;
  assert(topology !== undefined);
  return publishedOf(topology.state, shard);
}

async function countTimes(cluster: DatastoreCluster, host: number, key: string, times: number): Promise<string> {
  let last = "";
  for (let time = 0; time < times; time++) last = await cluster.count(host, key);
  return last;
}

function blobsOf(cluster: DatastoreCluster, prefix: string): readonly string[] {
  return [...cluster.datastore.blobs.keys()].filter((name) => name.startsWith(prefix));
}

/** Makes the datastore hold the uploads of a shard, until the returned function is called. */
function holdUploads(cluster: DatastoreCluster, shard: number): () => void {
  let release = (): void => undefined;
  const held = new Promise<void>((resolve) => (release = resolve));
  cluster.wrap = (service) => {
    const { blobs } = service;
    const put = blobs.put.bind(blobs);
    blobs.put = async (name, bytes) => {
      if (name.startsWith(`shard/${shard}/`)) await held;
      await put(name, bytes);
    };
    return service;
  };
  return release;
}

describe("the loss of all nodes", () => {
  test("loses nothing, although the log is trimmed", async () => {
    const cluster = new DatastoreCluster(3);
    await cluster.startEach(1, 2);
    await countTimes(cluster, 1, "k", 30);
    await cluster.run(2_000);
    expect(await countTimes(cluster, 2, "k", 12)).toMatch(/\b42$/);
    const trimmed = [...cluster.datastore.logs].filter(
      ([name, log]) => !name.startsWith("meta") && log.head().trimmedUpTo > 0,
    );
    expect(trimmed).toHaveLength(1);
    cluster.lose(1, 2);
    await cluster.startEach(3);
    expect(await cluster.count(3, "k")).toMatch(/\b43$/);
    expect(cluster.host(3).up.shard.status.snapshotsInstalled).toBe(1);
    await cluster.until(() => cluster.registered(3).join() === "n3");
    cluster.allFine();
  });

  test("gives the shards that were on other nodes to the first new one, before it is ready", async () => {
    const cluster = new DatastoreCluster(4, { shards: 3 });
    await cluster.startEach(1, 2, 3);
    await cluster.place(1, [2, 3]);
    await cluster.place(2, [3]);
    await cluster.untilMoved(2, [3]);
    const keys = [0, 1, 2].map((shard) => cluster.keyOf(shard));
    for (const key of keys) await countTimes(cluster, 1, key, 12);
    cluster.lose(1, 2, 3);
    await cluster.startEach(4);
    expect([0, 1, 2].map((shard) => cluster.serving(shard))).toEqual([[4], [4], [4]]);
    for (const key of keys) expect(await cluster.count(4, key)).toMatch(/\b13$/);
    cluster.allFine();
  });

  test("in a split whose child is not published yet, rebuilds the child from its parent", async () => {
    const cluster = new DatastoreCluster(3, { shards: 2 });
    holdUploads(cluster, 2);
    await cluster.startEach(1, 2);
    await cluster.place(1, [1, 2]);
    await cluster.until(() => cluster.placement(1).phase === "placed");
    const keys = Array.from({ length: 6 }, (_, at) => cluster.keyOf(1, `key ${at}`));
    for (const key of keys) await countTimes(cluster, 1, key, 3);
    const leaving = SlotSet.of([[12_000, 16_383]]);
    await cluster.result(
      cluster.host(1).up.topology?.change({ type: "requestSplit", shard: 1, leaving, isPlanned: false }),
    );
    await cluster.until(() => cluster.serving(2).length === 2);
    expect(new Set(keys.map((key) => cluster.shardOf(key)))).toEqual(new Set([1, 2]));
    for (const key of keys) await countTimes(cluster, 2, key, 7);
    await cluster.run(3_000);
    await expect(cluster.place(2, [1])).rejects.toThrow("has no checkpoint of the new shard yet");
    cluster.lose(1, 2);
    cluster.wrap = (service) => service;
    await cluster.startEach(3);
    for (const key of keys) expect(await cluster.count(3, key)).toMatch(/\b11$/);
    await cluster.until(() => published(cluster, 2, 3).checkpoints.length > 0);
    await cluster.until(() => published(cluster, 1, 3).checkpoints.at(-1)?.epoch === 2);
    cluster.allFine();
  });

  test("after a merge, needs nothing of its source", async () => {
    const cluster = new DatastoreCluster(3, { shards: 2 });
    await cluster.startEach(1, 2);
    const keys = [0, 1].map((shard) => cluster.keyOf(shard));
    for (const key of keys) await countTimes(cluster, 2, key, 12);
    await cluster.until(() => blobsOf(cluster, "shard/1/").length > 0);
    expect(await cluster.operate(2, { type: "mergeShards", shard: 1, into: 0 })).toContain("no longer exists");
    await cluster.until(() => blobsOf(cluster, "shard/1/").length === 0);
    cluster.lose(1, 2);
    await cluster.startEach(3);
    for (const key of keys) expect(await cluster.count(3, key)).toMatch(/\b13$/);
    cluster.allFine();
  });

  test.each(["missing", "changed"])(
    "falls back on the older checkpoint if a chunk of the newer one is %s",
    async (damage) => {
      const cluster = new DatastoreCluster(2);
      await cluster.startEach(1);
      let count = 0;
      for (; published(cluster, 0).checkpoints.length < 2 || count < 30; count++) await cluster.count(1, "k");
      await cluster.run(2_000);
      const name = `shard/0/${published(cluster, 0).checkpoints.at(-1)?.upload}/000000`;
      cluster.lose(1);
      const { blobs } = cluster.datastore;
      if (damage === "missing") blobs.delete(name);
      else
        blobs.set(
          name,
          (blobs.get(name) as Uint8Array).map((byte, at, { length }) => (at === length - 20 ? byte ^ 1 : byte)),
        );
      await cluster.startEach(2);
      expect(await cluster.count(2, "k")).toMatch(new RegExp(`\\b${count + 1}$`));
    },
  );

  test.each([
    ["shard/", "deleted", /is missing.*Put the deleted data back/],
    ["shard/", "changed", /is missing.*Put the deleted data back/],
    ["metadata/", "deleted", /blobs from metadata\/.* are missing or changed. Undo the deletion or change/],
    ["metadata/", "changed", /blobs from metadata\/.* are missing or changed. Undo the deletion or change/],
  ])(
    "ends each start while the blobs %s are %s, and loses nothing once they are put back",
    async (prefix, fate, message) => {
      const cluster = new DatastoreCluster(3);
      await cluster.startEach(1);
      let count = 0;
      for (
        ;
        published(cluster, 0).checkpoints.length < 2 || count < 30 || blobsOf(cluster, prefix).length === 0;
        count++
      )
        await cluster.count(1, "k");
      await cluster.run(2_000);
      cluster.lose(1);
      const { blobs } = cluster.datastore;
      const saved = [...blobs].filter(([name]) => name.startsWith(prefix));
      for (const [name, bytes] of saved) {
        if (fate === "deleted") blobs.delete(name);
        else if (!name.endsWith("manifest")) blobs.set(name, bytes.with(10, ~(bytes[10] ?? 0)));
      }
      const { fatal } = cluster.host(2);
      cluster.start(2).catch((error: unknown) => fatal.push(error));
      await cluster.until(() => fatal.length > 0, 30_000);
      expect(fatal[0]).toMatchObject({ code: "LOG_CORRUPT", message: expect.stringMatching(message) });
      cluster.crash(2);
      for (const [name, bytes] of saved) blobs.set(name, bytes);
      await cluster.startEach(3);
      expect(await cluster.count(3, "k")).toBe(`1:${count + 1}`);
    },
  );

  test.each([
    ["shard", /ends at position 0, before its checkpoint/],
    ["metadata", /contains shard logs, but its metadata log lists no shards/],
  ])("starts no empty cluster if the batches of the %s log were deleted", async (which, message) => {
    const cluster = new DatastoreCluster(2);
    await cluster.startEach(1);
    while (published(cluster, 0).checkpoints.length === 0) await cluster.count(1, "k");
    cluster.lose(1);
    const service = cluster.datastore.connect();
    const name = (await cluster.result(service.listLogs()))?.find(
      (each) => each.startsWith("metadata") === (which === "metadata"),
    );
    assert(name !== undefined);
    await cluster.result(service.removeLog(name).then(() => service.createLog(name)));
    await expect(cluster.startEach(2)).rejects.toThrow(message);
  });

  test("leaves a shard without a node until one has room for it", async () => {
    const cluster = new DatastoreCluster(3, { shards: 2 });
    await cluster.startEach(1);
    await cluster.place(1, [1]);
    const key = cluster.keyOf(1);
    await countTimes(cluster, 1, key, 12);
    await cluster.until(() => published(cluster, 1).checkpoints.length > 0);
    cluster.lose(1);
    cluster.memoryBytes = 1;
    await cluster.startEach(2);
    expect(cluster.placement(1, 2).nodes).toEqual([]);
    cluster.memoryBytes = 2 ** 30;
    await cluster.startEach(3);
    await cluster.run(1_000);
    expect(await cluster.count(2, key)).toMatch(/\b13$/);
  });
});

test("a shard without a node gets one as soon as that node's other shards have shrunk", async () => {
  const cluster = new DatastoreCluster(2, { shards: 2 });
  await cluster.startEach(1);
  await cluster.place(1, [1]);
  const [key, large] = [cluster.keyOf(1), `{${cluster.keyOf(0)}}${"x".repeat(60_000)}`];
  const bytesOf = (shard: number, host: number): number =>
    published(cluster, shard, host).checkpoints.at(-1)?.memoryBytes ?? 0;
  await countTimes(cluster, 1, key, 12);
  for (let index = 0; index < 12; index++) await cluster.count(1, large + index);
  await cluster.run(1_000);
  // The shards of a small node may take three eighths of its memory. The process needs the rest.
  cluster.memoryBytes = Math.floor((bytesOf(0, 1) + bytesOf(1, 1)) / (3 / 8)) - 100;
  cluster.lose(1);
  await cluster.startEach(2);
  expect(cluster.placement(1, 2).nodes).toEqual([]);
  for (let index = 0; index < 12; index++) {
    const operation = { type: "delete", database: 0, keys: [Buffer.from(large + index)] } as const;
    const caller = new RecordingCaller();
    cluster.host(2).up.shards.handler(0).submit(caller, 1, { type: "write", command: operation });
    await cluster.until(() => caller.replies.length > 0);
  }
  await cluster.until(() => cluster.serving(1).join() === "2");
  expect(await cluster.count(2, key)).toMatch(/\b13$/);
});

describe("nodes", () => {
  test("one without a replica keeps its records small enough for the datastore", async () => {
    const cluster = new DatastoreCluster(2, { shards: 2 });
    await cluster.startEach(1, 2);
    await cluster.place(1, [1]);
    await cluster.untilMoved(1, [1]);
    const [key, caller] = [Buffer.from(cluster.keyOf(1)), new RecordingCaller()];
    await cluster.count(2, cluster.keyOf(1));
    const pairs = [{ key, value: new Uint8Array(700 * 1024).fill(120) }];
    const command = { type: "setMany", database: 0, pairs, ifNoneExists: false } as const;
    cluster.host(2).up.shards.handler(1).submit(caller, 1, { type: "write", command });
    await cluster.until(() => caller.replies.length > 0);
    expect(caller.replies.join()).toContain("VALUE_TOO_LARGE");
  });

  test.each([1, 2])("of two, node %i may die, and the other one writes again within a second", async (dying) => {
    const cluster = new DatastoreCluster(2);
    await cluster.startEach(1, 2);
    await cluster.run(3_000);
    const other = 3 - dying;
    await countTimes(cluster, other, "k", 3);
    cluster.lose(dying);
    const sinceMs = cluster.clock.monotonicMs();
    expect(await cluster.count(other, "k")).toMatch(/\b4$/);
    await cluster.until(() => cluster.host(other).up.leads(0));
    expect(cluster.clock.monotonicMs() - sinceMs).toBeLessThan(1_000);
  });

  test("one that is stopped leaves at once, and its shards go to the others", async () => {
    const cluster = new DatastoreCluster(2, { shards: 2 });
    await cluster.startEach(1, 2);
    await cluster.place(1, [1]);
    await cluster.untilMoved(1, [1]);
    await cluster.count(2, cluster.keyOf(1));
    await cluster.stop(1);
    await cluster.until(() => cluster.serving(1).join() === "2", 1_500);
    expect(cluster.registered(2)).toEqual(["n2"]);
    expect(await cluster.count(2, cluster.keyOf(1))).toMatch(/\b2$/);
    cluster.allFine();
  });

  test("without any link between them, all serve and none is evicted; a repaired network links them", async () => {
    const cluster = new DatastoreCluster(2);
    for (const host of cluster.hosts) host.isCut = true;
    await cluster.startEach(1, 2);
    for (let round = 1; round <= 8; round++) {
      await cluster.run(5_000);
      expect(await cluster.count(1 + (round % 2), "k")).toMatch(new RegExp(`\\b${round}$`));
    }
    expect(cluster.registered(1)).toEqual(["n1", "n2"]);
    expect(cluster.host(1).up.machine.featureLevel).toBe(cluster.host(1).up.machine.featureLevelMax);
    const reachedBy = (host: number): string | undefined => {
      const { peers } = cluster.control(host);
      return peers?.peers.find(({ name, reachable }) => reachable && peers.reports.get(name)?.ready === true)?.name;
    };
    expect([reachedBy(1), reachedBy(2)]).toEqual([undefined, undefined]);
    for (const host of cluster.hosts) host.isCut = false;
    await cluster.until(() => reachedBy(1) === "n2" && reachedBy(2) === "n1", 5_000);
    expect(await cluster.count(2, "k")).toMatch(/\b9$/);
    cluster.allFine();
  });

  test("none is evicted while the datastore is away, or has just come back", async () => {
    const cluster = new DatastoreCluster(2);
    await cluster.startEach(1, 2);
    await cluster.run(1_000);
    cluster.datastore.isDown = true;
    cluster.lose(2);
    await cluster.run(20_000);
    expect(cluster.control(1).isServing).toBe(false);
    cluster.datastore.isDown = false;
    await cluster.run(15_000);
    expect(await cluster.count(1, "k")).toMatch(/\b1$/);
    expect(cluster.registered(1)).toEqual(["n1", "n2"]);
    await cluster.until(() => cluster.registered(1).length === 1, 15_000);
    cluster.allFine();
  });

  test("one that was evicted asks to start again as a new node", async () => {
    const cluster = new DatastoreCluster(2);
    await cluster.startEach(1, 2);
    await cluster.result(cluster.host(1).up.topology?.change({ type: "evictNode", member: cluster.host(2).up.member }));
    await cluster.until(() => cluster.host(2).fatal.length > 0, 2_000);
    expect(cluster.host(2).fatal).toEqual([expect.any(MustRejoin)]);
  });

  test("one that does not know yet that it was evicted writes nothing behind the records of others", async () => {
    const cluster = new DatastoreCluster(2);
    for (const host of cluster.hosts) host.isCut = true;
    await cluster.startEach(1, 2);
    await cluster.run(5_000);
    await cluster.result(cluster.host(1).up.topology?.change({ type: "evictNode", member: cluster.host(2).up.member }));
    await cluster.count(1, "k");
    expect(cluster.host(2).fatal).toEqual([]);
    void cluster.count(2, "k").catch(() => undefined);
    await expect(cluster.result(cluster.host(2).up.logOf(0).log.tail())).rejects.toThrow("this node was evicted");
    await cluster.run(2_000);
    expect(await cluster.count(1, "k")).toMatch(/\b2$/);
  });

  test("a move that is cancelled after the eviction of its old nodes does not put the shard on all", async () => {
    const cluster = new DatastoreCluster(3, { shards: 2 });
    await cluster.startEach(1, 2, 3);
    await cluster.place(1, [2]);
    await cluster.until(() => cluster.placement(1).phase === "placed");
    const [{ topology }, { member }] = [cluster.host(1).up, cluster.host(2).up];
    cluster.lose(2);
    cluster.lose(3);
    await cluster.place(1, [3]);
    await cluster.result(topology?.change({ type: "evictNode", member }));
    await cluster.result(topology?.change({ type: "cancelMove", shard: 1, nowMs: 0 }));
    expect(cluster.placement(1).nodes).toEqual([3]);
  });

  test("a name is taken over from a dead node, but not from a running one", async () => {
    const cluster = new DatastoreCluster(3);
    for (const host of [1, 2, 3]) cluster.names.set(host, "a");
    await cluster.startEach(1);
    await expect(cluster.startEach(2)).rejects.toThrow("a node named a is already running");
    cluster.lose(1);
    await cluster.startEach(3);
    expect(cluster.registered(3)).toEqual(["a"]);
  });

  test("one that is told to stop serves on until another one has its shards", async () => {
    const cluster = new DatastoreCluster(2, { shards: 2 });
    cluster.plans = true;
    await cluster.startEach(1);
    await cluster.place(1, [1]);
    await cluster.count(1, cluster.keyOf(1));
    await cluster.startEach(2);
    const sinceMs = cluster.clock.monotonicMs();
    await cluster.result(cluster.control(1).startMode.datastore?.member.membership.handOverShards());
    expect(cluster.serving(1)).toContain(2);
    expect(cluster.clock.monotonicMs() - sinceMs).toBeLessThan(4_000);
  });

  test("the planner gives a shard a second replica again after its node has died", async () => {
    const cluster = new DatastoreCluster(3, { shards: 2 });
    cluster.plans = true;
    await cluster.startEach(1, 2, 3);
    await cluster.until(() => cluster.placement(1).phase === "placed");
    const [first = 0] = cluster.placement(1).nodes;
    await cluster.count(1, cluster.keyOf(1));
    cluster.lose(first);
    await cluster.until(() => cluster.serving(1).length === 2);
    expect(await cluster.count(first === 1 ? 2 : 1, cluster.keyOf(1))).toMatch(/\b2$/);
    cluster.allFine();
  });
});

describe("the datastore", () => {
  test("keeps only two checkpoints of a shard, and one of the metadata", async () => {
    const cluster = new DatastoreCluster(1);
    await cluster.startEach(1);
    while (published(cluster, 0).lastUpload < 12) await cluster.count(1, "k");
    await cluster.run(3_000);
    expect(blobsOf(cluster, "shard/0/").filter((name) => name.endsWith("manifest"))).toHaveLength(2);
    expect(blobsOf(cluster, "shard/0/").length).toBeLessThanOrEqual(4);
    expect(blobsOf(cluster, "metadata/")).toHaveLength(1);
  });

  test("gets another checkpoint if enough was written during the last upload", async () => {
    const publisher = { logBytesMin: 500, checkIntervalMs: 100 };
    const cluster = new DatastoreCluster(1, { settings: { publisher } });
    const release = holdUploads(cluster, 0);
    await cluster.startEach(1);
    while (published(cluster, 0).uploader === undefined) await cluster.count(1, "k");
    await countTimes(cluster, 1, "k", 30);
    const { appliedLsn } = cluster.host(1).up.machine;
    release();
    await cluster.run(1_000);
    expect(published(cluster, 0).checkpoints.at(-1)?.position).toBeGreaterThanOrEqual(appliedLsn);
  });

  test("gets checkpoints before they are due while it is nearly full, because only they free room", async () => {
    const cluster = new DatastoreCluster(1, { settings: {} });
    const room = { usedBytes: 0, bytesMax: 100 };
    cluster.wrap = (service) => Object.defineProperty(service, "room", { value: room });
    await cluster.startEach(1);
    await cluster.count(1, "k");
    await cluster.run(31_000);
    expect(published(cluster, 0).checkpoints).toEqual([]);
    room.usedBytes = 70;
    await cluster.until(() => published(cluster, 0).checkpoints.length === 1, 1_000);
  });

  test("keeps the older checkpoint of an idle shard while it still takes records", async () => {
    const cluster = new DatastoreCluster(1);
    const room = { usedBytes: 0, bytesMax: 100 };
    cluster.wrap = (service) => Object.defineProperty(service, "room", { value: room });
    await cluster.startEach(1);
    await countTimes(cluster, 1, "k", 10);
    room.usedBytes = 70;
    await cluster.run(100_000);
    const [older, newer] = published(cluster, 0).checkpoints;
    expect(older?.position).toBeLessThan(newer?.position ?? 0);
  });

  test("loses its whole log if it is too full to take another record, and has everything afterward", async () => {
    const cluster = new DatastoreCluster(2, { settings: {} });
    const limit = { clock: cluster.clock, random: new SeededRandom(7), bytesMax: Infinity };
    cluster.datastore = new ModelEnsemble(limit);
    await cluster.startEach(1);
    await countTimes(cluster, 1, "k", 10);
    const logs = [...cluster.datastore.logs].flatMap(([name, log]) => (isMetadataLog(name) ? [] : [log]));
    limit.bytesMax = 1;
    await cluster.until(() => logs.every(({ bytes }) => bytes === 0), 20_000);
    const { lastUpload } = published(cluster, 0);
    await cluster.run(20_000);
    expect(published(cluster, 0).lastUpload).toBe(lastUpload);

    limit.bytesMax = 2 ** 30;
    cluster.lose(1);
    await cluster.startEach(2);
    expect(await cluster.count(2, "k")).toMatch(/\b11$/);
  });

  test.each([
    ["on the leader", 0],
    ["on another replica", 1],
  ])("does not stay full for an archiver %s that makes no progress", async (_, isOther) => {
    const cluster = new DatastoreCluster(2, { settings: {} });
    const limit = { clock: cluster.clock, random: new SeededRandom(7), bytesMax: 2 ** 30 };
    cluster.datastore = new ModelEnsemble(limit);
    await cluster.startEach(1, 2);
    await cluster.until(() => [1, 2].every((host) => cluster.host(host).up.openShards?.find(0)?.isServing === true));
    cluster.host(1 + isOther).up.openShards?.keepLog(0, 1, "archiver");
    await countTimes(cluster, 1, "k", 10);
    const logs = [...cluster.datastore.logs].flatMap(([name, log]) => (isMetadataLog(name) ? [] : [log]));
    limit.bytesMax = 1;
    await cluster.run(30_000);
    expect(logs.some(({ bytes }) => bytes > 0)).toBe(true);
    await cluster.until(() => logs.every(({ bytes }) => bytes === 0), 60_000);
  });

  test("does not keep the records of a merged shard, and a node that starts later serves its keys", async () => {
    const cluster = new DatastoreCluster(3, { shards: 2 });
    await cluster.startEach(1, 2);
    const key = cluster.keyOf(1);
    await countTimes(cluster, 2, key, 3);
    const { parameters = "" } = cluster.host(1).up.logOf(1).segment ?? {};
    const service = cluster.datastore.connect();
    const { log } = JSON.parse(parameters) as { readonly log: string };
    expect(await cluster.operate(2, { type: "mergeShards", shard: 1, into: 0 })).toContain("no longer exists");
    await cluster.run(3_000);
    const head = await cluster.result(service.openLog(log).then((opened) => opened.head()));
    expect(head?.trimmedUpTo).toBe(Number(head?.tail) - 1);
    await cluster.startEach(3);
    expect(await cluster.count(3, key)).toMatch(/\b4$/);
    cluster.allFine();
  });

  test("drops the records of a merged shard even if the first trims fail", async () => {
    const cluster = new DatastoreCluster(1, { shards: 2 });
    let isRefusing = true;
    cluster.wrap = (service) =>
      Object.assign(Object.create(service) as typeof service, {
        openLog: async (name: string) => {
          const log = await service.openLog(name);
          const trim = log?.trim.bind(log);
          if (log === undefined || trim === undefined) return log;
          log.trim = (...call) => (isRefusing ? Promise.reject(new QuipuError("NOQUORUM", "down")) : trim(...call));
          return log;
        },
      });
    await cluster.startEach(1);
    await countTimes(cluster, 1, cluster.keyOf(1), 3);
    const { log } = JSON.parse(cluster.host(1).up.logOf(1).segment?.parameters ?? "") as { readonly log: string };
    expect(await cluster.operate(1, { type: "mergeShards", shard: 1, into: 0 })).toContain("no longer exists");
    await cluster.run(60_000);
    isRefusing = false;
    await cluster.until(() => cluster.datastore.logs.get(log)?.bytes === 0, 10_000);
    cluster.allFine();
  });

  test("may drop the checkpoints of a merged shard while a new node reads them", async () => {
    const cluster = new DatastoreCluster(2, { shards: 2 });
    await cluster.startEach(1);
    for (const shard of [0, 1]) await countTimes(cluster, 1, cluster.keyOf(shard), 40);
    await cluster.run(2_000);
    const [key, [older, newer]] = [cluster.keyOf(1), published(cluster, 1).checkpoints];
    cluster.datastore.blobs.delete(`shard/1/${newer?.upload}/000000`);
    const held = new Map<string, () => void>();
    cluster.wrap = (service) => {
      const get = service.blobs.get.bind(service.blobs);
      service.blobs.get = async (name) => {
        // Shard 0 keeps the node from being ready.
        const shard = /^shard\/0\/.*0$/.test(name) ? "0" : name === `shard/1/${older?.upload}/000000` ? "1" : "";
        if (shard !== "" && !held.has(shard)) await new Promise<void>((resolve) => held.set(shard, resolve));
        return await get(name);
      };
      return service;
    };
    const started = cluster.start(2);
    await cluster.until(() => held.size === 2);
    await cluster.operate(1, { type: "mergeShards", shard: 1, into: 0 });
    await cluster.until(() => blobsOf(cluster, "shard/1/").length === 0);
    held.get("1")?.();
    await cluster.run(100);
    cluster.allFine();
    held.get("0")?.();
    await cluster.result(started);
    expect(await cluster.count(2, key)).toMatch(/\b41$/);
  });

  test("is not taken for a new one if its root was deleted", async () => {
    const cluster = new DatastoreCluster(2);
    await cluster.startEach(1);
    cluster.lose(1);
    cluster.wrap = (service) => {
      service.registers.get = () => Promise.resolve(undefined);
      return service;
    };
    await expect(cluster.startEach(2)).rejects.toThrow('no "cluster" register: was it deleted?');
  });

  test("is refused if it is a copy, or not the one that the data directory belongs to", async () => {
    const cluster = new DatastoreCluster(2);
    await cluster.startEach(1);
    await cluster.stop(1);
    cluster.wrap = (service) => Object.assign(service, { fingerprint: () => Promise.resolve("another") });
    await expect(cluster.startEach(2)).rejects.toThrow("is a copy of cluster");
    cluster.wrap = (service) => {
      service.registers.get = () => Promise.resolve(undefined);
      return service;
    };
    await expect(cluster.startEach(1)).rejects.toThrow(
      /this node belongs to cluster \w+, but model has no cluster.* data is gone/,
    );
  });
});
