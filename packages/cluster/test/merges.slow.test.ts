/** Shards of a cluster are merged while clients write. */
import { setImmediate } from "node:timers/promises";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { lsn, SeededRandom } from "@quipu/core";
import { SlotSet } from "@quipu/routing";
import { RecordingCaller } from "@quipu/shard/testing";
import { SimulatedDisk } from "@quipu/simulator";
import { announceSplit, skipShardNumbers, OperatedCluster, PlacedCluster } from "@quipu/simulator/testing";
import { StateStore } from "@quipu/store";
import { collectionsWith } from "@quipu/testkit/fixtures/heap";
import { expect, onTestFinished, test, vi } from "vitest";
import { mergeShards, requestMerge } from "../src/admin/merge-shards.ts";
import { splitShard } from "../src/admin/split-shard.ts";
import { Draft } from "../src/planner/draft.ts";
import { defaultPlannerSettings } from "../src/planner/planner-settings.ts";
import { bytesOf, Counting, expectOneState } from "./counting.ts";
import { leaderAdmin } from "./leader-admin.ts";

async function started(nodes: number, shards: number, initialEngine = "raft"): Promise<PlacedCluster> {
  const cluster = new PlacedCluster(nodes, { shards, initialEngine });
  cluster.isAlone = nodes === 1;
  await cluster.startAll();
  return cluster;
}

/** Lets the clients count until all nodes that can be reached have seen the end of `source`. */
async function untilMerged(cluster: PlacedCluster, source: number, clients: readonly Counting[]): Promise<void> {
  await cluster.until(() => {
    for (const client of clients) client.go();
    return cluster.hosts.every(({ node, isCut }) => isCut || node?.shards.map.shards.includes(source) !== true);
  });
  await cluster.until(() => clients.every((client) => client.isWhole));
  for (const client of clients) client.check();
}

async function merge(
  cluster: PlacedCluster,
  source: number,
  target: number,
  clients: readonly Counting[],
): Promise<void> {
  await cluster.result(requestMerge(cluster.host(1).up, source, target));
  await untilMerged(cluster, source, clients);
}

test("a merged shard leaves no replica in memory", async () => {
  const cluster = await started(3, 2);
  const replicas = cluster.hosts.map(({ up }) => new WeakRef(up.openShards?.find(1)?.machine as object));
  await merge(cluster, 1, 0, [new Counting(cluster, 1, "of 1")]);
  await cluster.until(() => cluster.remains(1).length === 0);
  await cluster.run(30_000);
  await setImmediate();
  setFlagsFromString("--expose-gc");
  (runInNewContext("gc") as () => void)();
  expect(replicas.filter((replica) => replica.deref() !== undefined).length).toBe(0);
});

test.each([
  [1, "local"],
  [3, "multi-paxos"],
])("%i nodes on %s merge three shards into one, delete the others, and start again", async (nodes, engine) => {
  const cluster = await started(nodes, 3, engine);
  const clients = cluster.hosts.map(({ number }) => new Counting(cluster, number, `of ${number}`));
  await merge(cluster, 1, 2, clients);
  await merge(cluster, 2, 0, clients);
  await cluster.until(() => cluster.remains(1).length + cluster.remains(2).length === 0);
  for (const { number } of cluster.hosts) cluster.crash(number);
  await cluster.startAll();
  const again = new Counting(cluster, 1, "of 1");
  again.go();
  await cluster.until(() => again.isWhole);
  again.check(clients[0]?.rounds);
  await expectOneState(cluster);
  expect(await cluster.result(cluster.host(1).store.has(1))).toBe(false);
  cluster.allFine();
});

test("the two shards may be on different nodes, and a client's node may have neither", async () => {
  const cluster = await started(3, 3);
  for (const shard of [1, 2]) {
    await cluster.place(shard, [shard]);
    await cluster.untilMoved(shard, [shard]);
  }
  await merge(
    cluster,
    1,
    2,
    [1, 2, 3].map((number) => new Counting(cluster, number, `of ${number}`)),
  );
  cluster.allFine();
});

test.each([120, 600])("a merge ends beside constant transfers if a sync takes %i ms", async (syncMs) => {
  const cluster = new PlacedCluster(1, { shards: 2, initialEngine: "local" });
  cluster.isAlone = true;
  let delayMs = 0;
  const complete = (action: () => void): void =>
    delayMs === 0 ? queueMicrotask(action) : void cluster.clock.setTimer(delayMs, action);
  cluster.host(1).disk = new SimulatedDisk({ random: new SeededRandom(1), complete });
  await cluster.startAll();
  // A write and a sync.
  delayMs = syncMs / 2;
  const { handler } = new Counting(cluster, 1, "");
  const [from, to] = [cluster.keyOf(0), cluster.keyOf(1)];
  const operations = [from, to].map(
    (key, at) => ({ type: "add", database: 0, key: bytesOf(key), delta: 2 * at - 1 }) as const,
  );
  const command = { type: "transaction", watches: [], conditions: [], atomicity: "all", operations } as const;
  const callers: RecordingCaller[] = [];
  const done = (): number => callers.filter(({ replies }) => replies[0]?.includes("[") === true).length;
  let nextMs = 0;
  const transfer = (): void => {
    if (cluster.clock.monotonicMs() < nextMs) return;
    nextMs = cluster.clock.monotonicMs() + syncMs / 2;
    callers.push(new RecordingCaller());
    handler.submit(callers.at(-1) as RecordingCaller, 0, { type: "write", command });
  };
  await cluster.until(() => (transfer(), done() > 5));
  void requestMerge(cluster.host(1).up, 1, 0);
  await cluster.until(() => (transfer(), cluster.host(1).up.shards.map.shards.length === 1));
  await cluster.until(() => callers.every(({ replies }) => replies.length > 0));
  // No transfer is lost or applied in half. With the faster disk, none fails either.
  if (syncMs === 120) expect(done()).toBe(callers.length);
  expect([await cluster.read(1, from), await cluster.read(1, to)]).toEqual([`1:${-done()}`, `1:${done()}`]);
  cluster.allFine();
});

test("if the sender dies when the source has just frozen, another node sends everything again", async () => {
  const cluster = await started(3, 2);
  await cluster.run(5_000);
  const sender = cluster.hosts.find(({ up }) => up.leads(1))?.number ?? 0;
  const client = new Counting(cluster, (sender % 3) + 1, "");
  const shards = cluster.host(sender).up.openShards;
  const { handler } = shards?.of(0) ?? {};
  if (handler === undefined) throw new Error("no target");
  const submit = handler.submit.bind(handler);
  handler.submit = (...request): void => (shards?.of(1).machine.isFrozen === true ? undefined : submit(...request));
  await cluster.result(requestMerge(cluster.host(1).up, 1, 0));
  await cluster.until(() => (client.go(), shards?.of(1).machine.isFrozen === true));
  cluster.crash(sender);
  await untilMerged(cluster, 1, [client]);
  await expectOneState(cluster);
  cluster.allFine();
});

test("a shard ends only when most replicas of its split child have a checkpoint", async () => {
  const cluster = await started(3, 2);
  const stalled: (() => void)[] = [];
  const update = Reflect.get(StateStore.prototype, "update");
  const spy = vi.spyOn(StateStore.prototype, "update").mockImplementation(async function (this: StateStore, ...all) {
    if (all[0] === 2) await new Promise<void>((resolve) => stalled.push(resolve));
    return update.apply(this, all);
  });
  onTestFinished(() => spy.mockRestore());
  await cluster.result(announceSplit(cluster.host(1).up, 1, SlotSet.of([[9_000, 16_383]])));
  await cluster.until(() => stalled.length === 3 && cluster.host(1).up.topology?.map?.splits.length === 0);
  spy.mockRestore();
  stalled[0]?.();
  await cluster.result(requestMerge(cluster.host(1).up, 1, 0));
  await cluster.run(5_000);
  expect(cluster.host(1).up.shards.map.shards).toEqual([0, 1, 2]);
  stalled[1]?.();
  await untilMerged(cluster, 1, [new Counting(cluster, 1, "")]);
});

test("a flush does not reach the target while the source is frozen", async () => {
  const cluster = await started(1, 2, "local");
  const [client, caller] = [new Counting(cluster, 1, ""), new RecordingCaller()];
  const shards = cluster.host(1).up.openShards;
  if (shards === undefined) throw new Error("no shards");
  const { handler } = shards.of(0);
  const submit = handler.submit.bind(handler);
  const held: Parameters<typeof submit>[] = [];
  handler.submit = (...request): void => (shards.of(1).machine.isFrozen ? void held.push(request) : submit(...request));
  await cluster.result(requestMerge(cluster.host(1).up, 1, 0));
  await cluster.until(() => held.length > 0);
  client.handler.submit(caller, 0, { type: "write", command: { type: "flush", database: 5 } });
  await cluster.run(100);
  expect(held.filter(([, , each]) => each.type === "write" && each.command.type === "flush")).toEqual([]);
  handler.submit = submit;
  for (const request of held) submit(...request);
  await cluster.until(() => caller.replies.length === 1);
  expect([caller.replies, shards.map.shards]).toEqual([["0:ok"], [0]]);
});

test("a node that was down until the source was deleted starts, and deletes it too", async () => {
  const cluster = await started(3, 2);
  cluster.crash(3);
  await cluster.run(3_000);
  await merge(cluster, 1, 0, [new Counting(cluster, 1, "")]);
  await cluster.until(() => cluster.remains(1).length === 0);
  await cluster.result(cluster.start(3));
  const late = new Counting(cluster, 3, "late");
  await untilMerged(cluster, 1, [late]);
  await cluster.until(() => cluster.remains(1).length === 0);
  await expectOneState(cluster);
  cluster.allFine();
});

test("a client that has written to the target finds that at a node that has not heard of the merge", async () => {
  const cluster = await started(3, 2);
  const [one, three] = [new Counting(cluster, 1, ""), new Counting(cluster, 3, "")];
  const key = bytesOf(one.keys.find((each) => cluster.shardOf(each) === 1) ?? "");
  cluster.host(3).isCut = true;
  await cluster.run(3_000);
  await merge(cluster, 1, 0, []);
  await untilMerged(cluster, 1, [one]);
  const position = new Map([[0, lsn(cluster.host(1).up.machine.appliedLsn)]]);
  const caller = new RecordingCaller();
  three.handler.submit(caller, 1, { type: "readAfter", position, operation: { type: "get", database: 0, key } });
  cluster.host(3).isCut = false;
  await cluster.until(() => caller.replies.length > 0);
  expect(caller.replies).toEqual(["1:1"]);
  cluster.allFine();
});

test("commands on whole databases keep their place in a pipeline, and count each key once", async () => {
  const cluster = await started(3, 2);
  const [{ handler }, caller] = [new Counting(cluster, 3, ""), new RecordingCaller()];
  await cluster.result(requestMerge(cluster.host(1).up, 1, 0));
  const expected: string[] = [];
  await cluster.until(() => {
    for (let tag = expected.length; tag < caller.replies.length + 8; tag += 2) {
      handler.submit(caller, tag, {
        type: "write",
        command: { type: "add", database: 0, key: bytesOf(`${tag}`), delta: 1 },
      });
      handler.submit(caller, tag + 1, { type: "readInOrder", operation: { type: "databaseSize", database: 0 } });
      expected.push(`${tag}:1`, `${tag + 1}:${tag / 2 + 1}`);
    }
    return cluster.host(3).up.shards.map.shards.length === 1;
  });
  await cluster.until(() => caller.replies.length === expected.length);
  expect(caller.replies).toEqual(expected);
});

test.each(["memory", "a file"])("an idempotency key that is imported into %s counts once for users", async (place) => {
  const cluster = await started(1, 2, "local");
  const shards = cluster.host(1).up.openShards;
  if (shards === undefined) throw new Error("no shards");
  const [target, source, caller] = [shards.of(0), shards.of(1), new RecordingCaller()];
  const command = { type: "add", database: 0, key: bytesOf(cluster.keyOf(1)), delta: 1 } as const;
  const once = { type: "once", retentionMs: 3_600_000, bornAtMs: null, forgetsRefusals: true, command } as const;
  for (let tag = 0; tag < 50; tag++)
    source.handler.submit(caller, tag, { type: "write", command: { ...once, id: bytesOf(`${tag}`) } });
  await cluster.until(() => caller.replies.length === 50);
  const counts = (): number[] => [target, source].map(({ machine }) => machine.statistics.idempotencyEntries);
  const freeze = vi.spyOn(source.handler, "submit").mockReturnValue();
  await cluster.result(requestMerge(cluster.host(1).up, 1, 0));
  await cluster.until(() => cluster.host(1).up.topology?.map?.merges[0]?.phase === "certain");
  if (place === "a file") await cluster.result(target.checkpoint());
  expect(counts()).toEqual([0, 50]);
  await cluster.until(() => freeze.mock.calls.some(([, , request]) => request.type === "write"));
  const held = [...freeze.mock.calls];
  freeze.mockRestore();
  for (const request of held) source.handler.submit(...request);
  await untilMerged(cluster, 1, []);
  expect(counts()[0]).toBe(50);
});

/** Starts a cluster of two shards that remembers one merge, and whose next shard gets the number `nextShard`. */
async function forgetful(nodes: number, initialEngine: string, nextShard: number): Promise<PlacedCluster> {
  const wal = { segmentBytes: 512 * 1024, frameBytesMax: 64 * 1024, groupsMax: 24 };
  const settings = { wal, merges: { keepMs: 200, rememberedMax: 1 } };
  const cluster = new PlacedCluster(nodes, { shards: 2, initialEngine, settings });
  cluster.isAlone = nodes === 1;
  await cluster.startAll();
  await cluster.result(skipShardNumbers(cluster.host(1).up, nextShard));
  return cluster;
}

/** Splits a new shard off `shard`, merges `shard` into it, and resolves to its number. */
async function renumber(cluster: PlacedCluster, shard: number, clients: readonly Counting[]): Promise<number> {
  const { up } = cluster.host(1);
  const { child = 0 } = (await cluster.result(announceSplit(up, shard, SlotSet.of([[12_000, 16_383]])))) ?? {};
  await cluster.until(() => up.topology?.map?.splits.length === 0);
  await merge(cluster, shard, child, clients);
  await cluster.until(() => cluster.remains(shard).length === 0 && up.topology?.map?.merged.length === 1);
  return child;
}

test.each([
  [1, "local"],
  [3, "raft"],
  [3, "multi-paxos"],
])(
  "%i nodes on %s split and merge shards with high numbers, and their metadata does not grow",
  async (nodes, engine) => {
    const cluster = await forgetful(nodes, engine, 2_000_000_000);
    const client = new Counting(cluster, nodes, "");
    for (let [round, shard] = [0, 1]; round < 3; round++) shard = await renumber(cluster, shard, [client]);
    await cluster.run(500);
    const late = cluster.host(1).up.topology?.change({ type: "reserveGroup", shard: 2_000_000_000 });
    await expect(cluster.result(late)).rejects.toThrow("the shard no longer exists");
    for (const { number, disk } of cluster.hosts) {
      const file = Buffer.from(disk.durable("metadata/metadata") ?? []).toString("latin1");
      // Only its child still names the forgotten shard, as its parent.
      expect(file).not.toMatch(/(?<!shard":|shard )2000000000/);
      expect(file).toContain("chain/2000000001");
      cluster.crash(number);
    }
    await cluster.startAll();
    const again = new Counting(cluster, 1, "");
    again.go();
    await cluster.until(() => again.isWhole);
    again.check(client.rounds);
    await expectOneState(cluster);
    cluster.allFine();
  },
);

test("nodes keep no note about a shard that the map has forgotten", async () => {
  const first = 1_900_000_000;
  const cluster = await forgetful(4, "raft", first);
  const client = new Counting(cluster, 3, "");
  // A connection and a router each keep one map, which must not be among those that name the shard.
  const count = (): Promise<void> => (client.go(), cluster.until(() => client.isWhole));
  await count();
  await renumber(cluster, 1, [client]);
  expect(await collectionsWith(first)).not.toEqual([]);
  await renumber(cluster, await renumber(cluster, first, [client]), [client]);
  await cluster.run(1_000);
  await count();
  expect(await collectionsWith(first)).toEqual([]);
});

test("a node that has missed a forgotten merge ends once, and then catches up and deletes the shard", async () => {
  const cluster = await forgetful(3, "raft", 2);
  const client = new Counting(cluster, 1, "");
  client.go();
  await cluster.until(() => client.isWhole);
  await cluster.stop(3);
  await cluster.run(3_000);
  await renumber(cluster, await renumber(cluster, 1, [client]), [client]);
  void cluster.start(3);
  await cluster.until(() => cluster.host(3).fatal.length > 0);
  expect(cluster.host(3).fatal.splice(0).map(String)).toEqual([
    expect.stringContaining("has missed more shard merges"),
  ]);
  cluster.crash(3);
  expect(await cluster.result(cluster.host(3).store.has(1))).toBe(true);
  await cluster.result(cluster.start(3));
  const late = new Counting(cluster, 3, "");
  late.go();
  await cluster.until(() => late.isWhole && cluster.remains(1).length === 0);
  late.check(client.rounds);
  await expectOneState(cluster);
  expect(await cluster.result(cluster.host(3).store.has(1))).toBe(false);
  cluster.allFine();
});

test("the last positions of logs are kept for splits", async () => {
  const cluster = await started(1, 3, "local");
  const [{ up }, client] = [cluster.host(1), new Counting(cluster, 1, "")];
  await cluster.result(
    up.topology?.change({ type: "announceMerge", source: 1, target: 2, base: 2 ** 53 - 2 ** 48 + 2, lastMergeId: 0 }),
  );
  await untilMerged(cluster, 1, [client]);
  await expect(cluster.result(requestMerge(up, 2, 0))).rejects.toThrow("too many times");
  await cluster.result(announceSplit(up, 2, SlotSet.of([[12_000, 16_383]])));
  await cluster.until(() => (client.go(), up.topology?.map?.splits.length === 0));
  await untilMerged(cluster, 1, [client]);
  cluster.allFine();
});

function askForMerge(cluster: PlacedCluster, shard: number, into: number): Promise<unknown> {
  return cluster.result(Promise.resolve(mergeShards.run({ type: "mergeShards", shard, into }, leaderAdmin(cluster))));
}

test("an operator who repeats the request waits for the same merge, and is told when it is done", async () => {
  const cluster = await started(1, 3, "local");
  await cluster.result(requestMerge(cluster.host(1).up, 1, 0));
  await expect(askForMerge(cluster, 1, 2)).rejects.toThrow("shard 1 is already being merged");
  for (let times = 0; times < 2; times++)
    expect(await askForMerge(cluster, 1, 0)).toEqual({
      text: "shard 0 now has the slots of shard 1, which no longer exists",
    });
  await expect(askForMerge(cluster, 1, 2)).rejects.toThrow("shard 1 was merged into shard 0");
});

/** Returns the admin of a single node with two shards of 350 bytes. A `busy` one is being split or merged. */
function adminWith(cluster: PlacedCluster, room: { bytesMax: number; splitBytesMax: number }, busy?: number) {
  const node = { node: 1, name: "n1", labels: {}, isAlive: true, sinceMs: 0, isDraining: false, cpuShare: 0 };
  const shards = [0, 1].map((shard) => ({
    ...{ shard, slots: cluster.host(1).up.shards.map.rangesOf(shard), bytes: 350, diskBytes: 0, commandsPerSecond: 0 },
    ...{ placement: undefined, replicas: [{ node: 1, isServing: true }], leader: 1, busiestSlots: [] },
    ...{ isBusy: shard === busy, movedAgoMs: 0, ledAgoMs: 0 },
  }));
  const nodes = [{ ...node, ...room, diskRoomBytes: Infinity }];
  return leaderAdmin(cluster, new Draft({ nodes, shards, replicas: 1 }, defaultPlannerSettings));
}

test("a split by hand is refused while another shard needs the memory, and a later retry succeeds", async () => {
  const cluster = await started(1, 2, "local");
  const key = cluster.keyOf(0);
  await cluster.count(1, key);
  const split = (busy?: number): Promise<unknown> => {
    const admin = adminWith(cluster, { bytesMax: 2_000, splitBytesMax: 400 }, busy);
    return cluster.result(Promise.resolve(splitShard.run({ type: "splitShard", shard: 0, slots: null }, admin)));
  };
  await expect(split(1)).rejects.toThrow("need their memory for other shards; retry in a moment");
  expect(await split()).toEqual({ text: expect.stringContaining("shard 2 was created") });
  expect(await cluster.count(1, key)).toBe("1:2");
});

test("a merge or a split by hand is refused if a node has no room for the copy, and the advice helps", async () => {
  const cluster = await started(1, 2, "local");
  const admin = (bytesMax: number) => adminWith(cluster, { bytesMax, splitBytesMax: 100 });
  const split = (first: number, last: number): Promise<unknown> =>
    cluster.result(
      Promise.resolve(splitShard.run({ type: "splitShard", shard: 0, slots: [{ first, last }] }, admin(1_000))),
    );
  const merge = (bytesMax: number): Promise<unknown> =>
    cluster.result(Promise.resolve(mergeShards.run({ type: "mergeShards", shard: 1, into: 0 }, admin(bytesMax))));
  await expect(merge(1_000)).rejects.toThrow("n1 has no room for a copy: give that node more memory");
  const refusal = await split(0, 4_000).catch(String);
  const [, first, last] =
    /n1 does not have enough memory for a copy.*split off slots (\d+)-(\d+) first/.exec(String(refusal)) ?? [];
  await split(Number(first), Number(last));
  await merge(2_000);
  await cluster.until(() => cluster.host(1).up.shards.map.shards.join() === "0,2");
});

test("the operator is told why a merge was cancelled, and the advice helps", async () => {
  const cluster = await started(3, 2);
  for (const { up } of cluster.hosts) {
    const machine = up.openShards?.of(1).machine;
    if (machine === undefined) throw new Error("no source");
    vi.spyOn(machine, "statistics", "get").mockReturnValue({ ...machine.statistics, holdEntries: 200_001 });
  }
  await expect(askForMerge(cluster, 1, 0)).rejects.toThrow(
    "the merge was canceled, and nothing was changed: shard 1 has more than 200000 open holds and locks; try again when it has fewer",
  );
  expect(cluster.host(1).up.shards.map.shards).toEqual([0, 1]);
  vi.restoreAllMocks();
  await merge(cluster, 1, 0, []);
});

test("a merge is cancelled if its target is short of memory, and succeeds once there is room", async () => {
  const [cluster, use] = [new OperatedCluster(3, { shards: 2 }), { memory: 10 }];
  Object.assign(cluster, { hasGates: true, useOf: () => use });
  await cluster.startAll();
  await cluster.count(1, cluster.keyOf(1));
  use.memory = 87;
  await cluster.run(3_000);
  await expect(askForMerge(cluster, 1, 0)).rejects.toThrow("shard 0 is low on memory or disk");
  use.memory = 10;
  await cluster.run(10_000);
  await merge(cluster, 1, 0, []);
});

test("a merge is given up if too many idempotency keys wait; the source serves on, and can be merged later", async () => {
  const cluster = await started(1, 2, "local");
  const [client, caller] = [new Counting(cluster, 1, ""), new RecordingCaller()];
  const source = cluster.host(1).up.openShards?.of(1);
  if (source === undefined) throw new Error("no source");
  const command = { type: "add", database: 0, key: bytesOf(cluster.keyOf(1)), delta: 1 } as const;
  const once = { type: "once", retentionMs: 3_600_000, bornAtMs: null, command } as const;
  const burst = (): void => {
    for (let tag = 0; tag < 100; tag++)
      client.handler.submit(caller, tag, { type: "write", command: { ...once, id: bytesOf(`${tag}`) } });
  };
  client.go();
  await cluster.until(() => client.isWhole);
  // The steps of the copy are slower than the clients.
  const target = cluster.host(1).up.handler;
  const submit = target.submit.bind(target);
  vi.spyOn(target, "submit").mockImplementation(
    (...request) => void cluster.clock.setTimer(20, () => submit(...request)),
  );
  const beginExport = source.machine.beginExport.bind(source.machine);
  vi.spyOn(source.machine, "beginExport").mockImplementationOnce((slots) => (burst(), beginExport(slots, 1_000)));
  await expect(askForMerge(cluster, 1, 0)).rejects.toThrow(
    "the merge was canceled, and nothing was changed: shard 1 accumulated too many ended holds or idempotency keys during the copy",
  );
  vi.restoreAllMocks();
  expect([source.machine.isFrozen, cluster.host(1).up.shards.map.shards]).toEqual([false, [0, 1]]);
  client.go();
  await cluster.until(() => client.isWhole);
  await merge(cluster, 1, 0, [client]);
  burst();
  await cluster.until(() => caller.replies.length === 200);
  expect(caller.replies).toEqual(Array.from({ length: 200 }, (_, at) => `${at % 100}:${(at % 100) + 1}`));
  cluster.allFine();
});

test.each([
  [0, 1, "shard 0 stores the system database and cannot be removed: merge shard 1 into it instead"],
  [1, 1, "shard 1 cannot be merged into itself"],
  [1, 7, "there is no shard 7"],
])("a merge of shard %i into %i is refused", async (source, target, message) => {
  const cluster = await started(1, 2, "local");
  await expect(requestMerge(cluster.host(1).up, source, target)).rejects.toMatchObject({
    code: "INVALID_ARGUMENT",
    message,
  });
});
