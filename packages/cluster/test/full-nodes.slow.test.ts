/** A full minority drops out and stops nobody. If all nodes are nearly full, new keys are refused and every copy stays. */
import type { Shard } from "@quipu/shard";
import { DatastoreCluster, OperatedCluster } from "@quipu/simulator/testing";
import { expect, test, vi } from "vitest";
import { enlargeKeys } from "./large-keys.ts";
import { write } from "./lost-shards.ts";

type Use = { memory?: number; disk?: number };
type Kind = "raft" | "multi-paxos" | "datastore";

const settings = {
  wal: { segmentBytes: 512 * 1024, frameBytesMax: 64 * 1024, groupsMax: 24 },
  checkpoints: { intervalMs: 500 },
};

/** Starts a cluster. A test sets the use of a host in percent, in `use`. */
async function started(hosts: number, kind: Kind = "raft", plans = false) {
  const cluster =
    kind === "datastore"
      ? new DatastoreCluster(hosts, { shards: 2 })
      : new OperatedCluster(hosts, { initialEngine: kind, settings }, hosts === 4 ? 3 : hosts);
  const use: Record<number, Use> = {};
  Object.assign(cluster, { hasGates: true, plans, useOf: (host: number) => use[host] ?? {} });
  if (cluster instanceof DatastoreCluster) await cluster.startEach(...cluster.hosts.map(({ number }) => number));
  else {
    await cluster.startAll();
    // The fourth node joins, and gets no vote.
    if (hosts === 4) await cluster.result(cluster.start(4));
  }
  await cluster.run(3_000);
  let keys = 0;
  const newKey = (host: number, shard = 1): Promise<string> => cluster.count(host, cluster.keyOf(shard, `${++keys}`));
  /** Creates keys in both shards for this long. None may be refused. */
  const createFor = async (host: number, ms: number): Promise<void> => {
    for (const endMs = cluster.clock.monotonicMs() + ms; cluster.clock.monotonicMs() < endMs; await cluster.run(200))
      for (const shard of [0, 1]) expect(await newKey(host, shard)).toBe("1:1");
  };
  const effectOn = (host: number) => cluster.control(host).report?.shortage?.effect;
  const applied = (host: number) => cluster.host(host).up.openShards?.find(1)?.machine.appliedLsn;
  return { cluster, use, newKey, createFor, effectOn, applied };
}

test.each([
  ["raft", { disk: 97 }],
  ["multi-paxos", { memory: 87 }],
  ["datastore", { memory: 87 }],
] as const)("%s: a leader with %o drops out, causes no refusal, and returns by itself", async (kind, full) => {
  const { cluster, use, newKey, createFor, effectOn, applied } = await started(3, kind);
  const sick = cluster.hosts.find(({ up }) => up.leads(1))?.number ?? 0;
  const well = 1 + (sick % 3);
  use[sick] = { disk: 90 };
  await createFor(well, 500);
  expect([effectOn(sick), cluster.control(sick).dropOut.isShortAlone]).toEqual(["none", true]);
  use[sick] = full;
  await createFor(well, 3_000);
  const position = applied(sick) ?? 0;
  await createFor(well, 8_000);
  expect([effectOn(sick), applied(sick), cluster.control(sick).isServing]).toEqual(["droppedOut", position, false]);
  expect(cluster.host(sick).up.leads(1) || cluster.host(sick).up.leadsCluster).toBe(false);
  expect(await newKey(sick)).toContain("NOT_READY");
  // Nobody keeps the log for it.
  if (kind !== "datastore")
    for (const { up, number } of cluster.hosts) {
      const { start, last } = up.logOf(1).group?.inspect() ?? expect.unreachable();
      if (number !== sick) expect(last - start.index).toBeLessThan(15);
    }
  // A little room is not enough.
  use[sick] = "disk" in full ? { disk: 94 } : { memory: 80 };
  await createFor(well, 2_000);
  expect(effectOn(sick)).toBe("droppedOut");
  use[sick] = {};
  const missed = applied(well) ?? Infinity;
  await cluster.until(() => cluster.control(sick).isServing, 3_000);
  expect(applied(sick)).toBeGreaterThanOrEqual(missed);
  await createFor(sick, 200);
  await cluster.until(() => applied(sick) === applied(well));
  cluster.allFine();
});

test.each([
  ["at the same moment", { 1: { disk: 97 }, 2: { disk: 97 }, 3: { disk: 97 } }],
  ["nearly", { 1: { memory: 87 }, 2: { memory: 70 }, 3: { memory: 70 } }],
  ["except one", { 1: { memory: 87 }, 2: { disk: 97 } }],
])("if all nodes are full %s, new keys are refused and nobody drops out", async (_, full) => {
  const { cluster, use, newKey } = await started(3);
  Object.assign(use, full);
  for (let ms = 0; ms < 3_000; ms += 50, await cluster.run(50))
    expect(cluster.hosts.filter(({ up }) => up.isFull)).toEqual([]);
  expect([await newKey(3), cluster.control(1).dropOut.isShortAlone]).toEqual(["1:!OVERLOADED", false]);
  // The refusals outlast the shortage, and the reports say so.
  for (const host of [1, 2, 3]) use[host] = {};
  await cluster.run(1_000);
  expect([await newKey(3), cluster.control(3).report?.refusing]).toEqual([
    expect.stringContaining("OVERLOADED"),
    [0, 1],
  ]);
  await cluster.until(() => cluster.control(3).report?.refusing === undefined, 5_000);
  expect(await newKey(3)).toBe("1:1");
});

test("a node that has dropped out returns while the others need it, and leaves again", async () => {
  const { cluster, use, newKey, createFor, effectOn } = await started(3);
  const key = cluster.keyOf(1);
  await cluster.count(1, key);
  use[3] = { disk: 97 };
  await createFor(1, 6_000);
  cluster.crash(2);
  await cluster.until(() => cluster.control(3).isServing && cluster.control(1).report?.refusing !== undefined, 8_000);
  expect([await cluster.count(1, key), await newKey(1)]).toEqual(["1:2", expect.stringContaining("OVERLOADED")]);
  await cluster.result(cluster.start(2));
  await cluster.run(7_000);
  await createFor(1, 1_000);
  expect(effectOn(3)).toBe("droppedOut");
  // If the others get full too, keys are refused anyway, and the third copy is worth more.
  use[2] = { disk: 97 };
  await cluster.until(() => cluster.control(3).isServing, 3_000);
  cluster.allFine();
});

test("a node that has dropped out returns while another one is stopping, and causes no refusal yet", async () => {
  const { cluster, use, createFor } = await started(3);
  use[3] = { disk: 97 };
  await createFor(1, 6_000);
  expect(cluster.control(3).isServing).toBe(false);
  cluster.giveNotice(2);
  await createFor(1, 3_000);
  expect(cluster.control(3).isServing).toBe(true);
  await createFor(1, 4_000);
  expect(cluster.control(3).isServing).toBe(true);
});

test("a full node that has returned in vain causes no refusal", async () => {
  const { cluster, use, createFor, effectOn } = await started(3);
  use[3] = { disk: 97 };
  await createFor(1, 6_000);
  const isReady = vi.spyOn(cluster.control(2), "isServing", "get").mockReturnValue(false);
  await cluster.until(() => cluster.control(3).dropOut.shortage?.missingMebibytes === 0);
  isReady.mockRestore();
  cluster.control(2).peers?.sendReport(true);
  await createFor(1, 6_000);
  expect(effectOn(3)).toBe("droppedOut");
});

test("in a datastore, a full node does not leave a shard to a replica that has stopped", async () => {
  const { cluster, use, effectOn } = await started(2, "datastore");
  const failure = { position: 1, what: "a record" } as Shard["failure"];
  vi.spyOn(cluster.host(2).up.openShards?.find(1) ?? expect.unreachable(), "failure", "get").mockReturnValue(failure);
  await cluster.run(600);
  use[1] = { disk: 97 };
  await cluster.run(3_000);
  expect(effectOn(1)).toBe("refusesKeys");
});

test("in a datastore, a stopping node hands over a shard whose other replica has dropped out", async () => {
  const { cluster, use, createFor, effectOn } = await started(3, "datastore", true);
  await cluster.until(() => cluster.placement(1)?.phase === "placed" && cluster.serving(1).length === 2);
  const [stopping = 0, full = 0] = cluster.serving(1);
  use[full] = { memory: 95 };
  await createFor(stopping, 3_000);
  expect(effectOn(full)).toBe("droppedOut");
  cluster.giveNotice(stopping);
  await cluster.result(cluster.control(stopping).startMode.datastore?.member.membership.handOverShards());
  expect(cluster.serving(1)).toContain(6 - stopping - full);
  cluster.allFine();
});

test("in a datastore, two nodes that stop one after the other do not count on each other", async () => {
  const { cluster } = await started(4, "datastore", true);
  await cluster.until(() => cluster.placement(1)?.phase === "placed" && cluster.serving(1).length === 2);
  const stopping = cluster.serving(1);
  for (const host of stopping) {
    cluster.giveNotice(host);
    await cluster.result(cluster.control(host).startMode.datastore?.member.membership.handOverShards());
  }
  expect(cluster.serving(1).filter((host) => !stopping.includes(host))).not.toEqual([]);
  cluster.allFine();
});

test("a node does not return if that would exceed its memory, even if the others need it", async () => {
  const { cluster, use, createFor, effectOn } = await started(3);
  use[3] = { memory: 95 };
  await createFor(1, 2_000);
  cluster.crash(2);
  await cluster.run(8_000);
  expect(effectOn(3)).toBe("droppedOut");
  use[3] = { memory: 87 };
  await cluster.until(() => cluster.control(3).isServing && cluster.control(1).isServing, 5_000);
});

test.each([
  ["raft", "it gets the memory that it asks for"],
  ["raft", "keys are deleted"],
  ["datastore", "keys are deleted"],
] as const)("%s: a node that its shards have outgrown returns when %s", async (kind, remedy) => {
  enlargeKeys(16);
  const { cluster, newKey, effectOn } = await started(3, kind);
  cluster.mebibytesByHost.set(3, 512);
  const keys = Array.from({ length: 20 }, (_, at) => cluster.keyOf(1, `large ${at}`));
  for (const key of keys) {
    expect(await cluster.count(1, key)).toBe("1:1");
    await cluster.run(200);
  }
  await cluster.run(5_000);
  const { effect, missingMebibytes = 0 } = cluster.control(3).report?.shortage ?? {};
  expect(effect).toBe("droppedOut");
  if (remedy !== "keys are deleted") cluster.mebibytesByHost.set(3, 512 + missingMebibytes);
  else await write(cluster, 1, 1, { type: "delete", database: 0, keys: keys.slice(4).map((key) => Buffer.from(key)) });
  await cluster.until(() => cluster.control(3).isServing, 5_000);
  await cluster.run(2_000);
  expect([effectOn(3) === "droppedOut", await newKey(3)]).toEqual([false, "1:1"]);
  cluster.allFine();
});

test("operators cannot remove a well node that is needed, but can remove the full one", async () => {
  const { cluster, use, createFor } = await started(3);
  use[3] = { disk: 97 };
  await createFor(1, 3_000);
  expect(await cluster.operate(1, { type: "remove", name: "n2" })).toMatch(/^INVALID_ARGUMENT/);
  await cluster.operate(1, { type: "remove", name: "n3" });
  await cluster.until(() => cluster.host(1).up.topology?.registry?.nodes.length === 2);
  await createFor(1, 500);
});

test("the restart of a full node causes no refusal", async () => {
  const { cluster, use, createFor, effectOn } = await started(3);
  await cluster.stop(3);
  use[3] = { disk: 97 };
  const starting = cluster.start(3);
  await createFor(1, 5_000);
  expect(effectOn(3)).toBe("droppedOut");
  use[3] = {};
  await cluster.result(starting);
  await cluster.until(() => cluster.control(3).isServing, 6_000);
});

const outgrown = "a starting node drops out before it loads a state that has outgrown its memory, while a peer %s";
test.each(["stays", "is stopping"])(outgrown, async (peer) => {
  const { cluster, createFor, effectOn } = await started(3);
  await cluster.stop(3);
  await createFor(1, 4_000);
  const { useOf } = cluster;
  cluster.useOf = undefined;
  const held = cluster.holdFrames({ type: "snapshotChunk" });
  if (peer === "is stopping") cluster.giveNotice(2);
  void cluster.start(3);
  cluster.useOf = useOf;
  const memory = { resource: "memory", usedBytes: 1e9 - 1, limitBytes: 1e9, fullInSeconds: null } as const;
  // A node that the others need goes beyond its limit, but not beyond its memory.
  for (let checks = 0; checks < 8; checks++, await cluster.run(250))
    cluster.control(3).dropOut.check([memory], { memory: peer === "stays" ? 2e9 : 1e9, disk: 2e9 });
  held.release();
  await createFor(1, 2_000);
  expect([effectOn(3), cluster.host(3).up.openShards?.find(1)?.status.snapshotsInstalled]).toEqual(["droppedOut", 0]);
});

test("a small node reports room until two thirds of the memory for its state are taken", async () => {
  const { dropOut } = (await started(3)).cluster.control(3);
  const effects = [100, 110].map((state) => {
    const [usedBytes, limitBytes] = [(224 + state) * 2 ** 20, 384 * 2 ** 20];
    dropOut.check([{ resource: "memory", usedBytes, limitBytes, fullInSeconds: null }], { memory: 5e8, disk: 1e9 });
    return dropOut.shortage?.effect;
  });
  expect(effects).toEqual([undefined, "none"]);
});

test("a node that is soon full again stays out for longer", async () => {
  const { cluster, use, effectOn } = await started(3);
  const absences = [];
  for (let round = 0; round < 3; round++) {
    use[3] = { disk: 97 };
    await cluster.until(() => effectOn(3) === "droppedOut");
    const sinceMs = cluster.clock.monotonicMs();
    use[3] = {};
    await cluster.until(() => effectOn(3) === undefined);
    absences.push(Math.round((cluster.clock.monotonicMs() - sinceMs) / 1_000));
  }
  expect(absences).toEqual([5, 10, 20]);
});

test.each(["raft", "multi-paxos", "datastore"] as const)(
  "%s: a spare node takes the replicas and the vote of a full one, which keeps its files until then",
  async (kind) => {
    const { cluster, use, createFor } = await started(4, kind, true);
    await cluster.until(() => cluster.placement(1).phase === "placed" && cluster.serving(1).length < 4);
    await cluster.run(2_000);
    const before = cluster.serving(1);
    const [sick = 0, well = 0] = before;
    use[sick] = { disk: 100 };
    while (cluster.remains(1).includes(sick)) {
      expect(cluster.clock.monotonicMs()).toBeLessThan(90_000);
      await createFor(well, 1);
    }
    expect(cluster.serving(1)).toHaveLength(before.length);
    if (kind !== "datastore") expect(cluster.members(0, well).voters).not.toContain(sick);
    // So another node may fail.
    cluster.crash(cluster.serving(1).find((host) => host !== well) ?? 0);
    await cluster.run(8_000);
    await createFor(well, 500);
    cluster.allFine();
  },
);

test("two full nodes of five stop nobody, even if a shard is on both", async () => {
  const { cluster, use, newKey, createFor, effectOn } = await started(5, "raft", true);
  await cluster.until(() => cluster.placement(1).phase === "placed");
  const [first = 0, second = 0, well = 0] = cluster.placement(1).nodes;
  use[first] = use[second] = { disk: 97 };
  await cluster.until(() => effectOn(first) === "droppedOut" && effectOn(second) === "droppedOut");
  await cluster.until(() => cluster.control(well).report?.refusing === undefined, 6_000);
  expect(await newKey(well)).toBe("1:1");
  await createFor(well, 2_000);
  cluster.allFine();
});

/** Three nodes that are nearly full, and have moved their keys out of shard 0. A fourth is not started yet. */
async function splitAhead() {
  enlargeKeys(16);
  const cluster = new OperatedCluster(4, { shards: 1 }, 3);
  Object.assign(cluster, { hasGates: true, plans: true, useOf: () => ({}) });
  await cluster.startAll();
  for (let key = 0; key < 37; key++) await cluster.count(1, `key ${key}`);
  await cluster.until(() => cluster.host(1).up.shards.map.rangesOf(0).length === 0, 120_000);
  await cluster.run(6_000);
  const shardsOnNew = (): readonly number[] => [...(cluster.host(4).up.openShards?.entries() ?? [])].map(([id]) => id);
  const join = async (): Promise<void> => {
    void cluster.start(4);
    await cluster.until(() => cluster.host(4).node?.isServing === true);
  };
  return { cluster, shardsOnNew, join };
}

test("three nodes that are nearly full split their keys, and a new node serves without copying any", async () => {
  const { cluster, shardsOnNew, join } = await splitAhead();
  const taken = {
    name: "n2",
    address: { host: "elsewhere", port: 1 },
    labels: [],
    featureLevelMin: 1,
    featureLevelMax: 99,
    shards: null,
  };
  // Only nodes send this request, so it is not among those of operators.
  expect(await cluster.operate(1, { type: "admit", ...taken } as never)).toContain(
    "a node named n2 is already running",
  );
  // So a node can still be removed before another one has joined.
  expect(cluster.host(1).up.placementOf(1).phase).toBe("everywhere");
  await join();
  expect(shardsOnNew()).toEqual([0]);
  await cluster.until(() => shardsOnNew().length > 1, 60_000);
  cluster.allFine();
});

test("a new node copies all shards of a full cluster if one of its nodes is down", async () => {
  const { cluster, shardsOnNew, join } = await splitAhead();
  cluster.crash(3);
  await cluster.run(8_000);
  await join();
  expect(new Set(shardsOnNew())).toEqual(new Set(cluster.host(1).up.shards.map.shards));
});
