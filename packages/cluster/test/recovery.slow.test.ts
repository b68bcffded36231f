/**
 * A majority is lost for good: the data of one remaining node becomes a new cluster, even if the power fails during the
 * recovery.
 */
import { memberOf } from "@quipu/consensus";
import { SeededRandom } from "@quipu/core";
import { fileMetadataStore, memoryEngine } from "@quipu/log";
import { isFullEffort, stride } from "@quipu/processes/testing";
import { keySlot } from "@quipu/routing";
import { RecordingCaller } from "@quipu/shard/testing";
import { type SimulatedDisk, storeOn } from "@quipu/simulator";
import { TestCluster } from "@quipu/simulator/testing";
import { describe, expect, test } from "vitest";
import {
  type ClusterNode,
  type SurvivingShard,
  prepareCluster,
  recoverCluster,
  type RecoveryReport,
} from "../src/mod.ts";

const wal = { segmentBytes: 256 * 1024, frameBytesMax: 64 * 1024, groupsMax: 8 };
const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);

interface Left {
  readonly disk: SimulatedDisk;
}

/** Returns a copy of the remaining data; can be called several times. */
function copyOf({ disk }: Left): Left {
  return { disk: disk.clone() };
}

function once(caller: RecordingCaller, handler: ClusterNode["handler"]): void {
  const id = bytes("order 17");
  handler.submit(caller, 1, {
    type: "onceAdd",
    id: { bytes: id, start: 0, end: id.length },
    retentionMs: 60_000,
    bornAtMs: null,
    add: { type: "add", database: 0, bytes: bytes("stock"), start: 0, end: 5, delta: -3 },
  });
}

/**
 * Prepares the leader of three nodes: a checkpoint in the middle of its records, and one more record that only the
 * leader has and did not acknowledge. Then the power of all nodes fails.
 */
async function lostQuorum(): Promise<{ readonly number: number; readonly left: Left; readonly stored: number }> {
  const cluster = new TestCluster(3);
  await cluster.startAll();
  await cluster.until(() => cluster.leader > 0);
  const number = cluster.leader;
  for (let i = 0; i < 10; i++) await cluster.add(number, `key ${i % 3}`);
  const caller = new RecordingCaller();
  once(caller, cluster.host(number).up.handler);
  await cluster.until(() => caller.replies.length > 0);
  expect(caller.replies).toEqual(["1:-3"]);
  await cluster.host(number).up.checkpoint();
  const stored = cluster.host(number).up.machine.appliedLsn;
  for (let i = 0; i < 4; i++) await cluster.add(number, "key 0");
  for (const host of cluster.hosts) host.isCut = host.number !== number;
  const unheard = new RecordingCaller();
  cluster
    .host(number)
    .up.handler.submit(unheard, 1, { type: "add", database: 0, bytes: bytes("key 1"), start: 0, end: 5, delta: 1 });
  await cluster.run(100);
  expect(unheard.replies).toEqual([]);
  cluster.crash(number);
  const { disk } = cluster.host(number);
  return { number, left: { disk }, stored };
}

/** The result, with its data about the first shard. */
type Report = RecoveryReport & SurvivingShard;

/** Runs until the action has ended, or hangs because the power failed. */
async function recover(
  cluster: TestCluster,
  { disk }: Left,
  isConfirmed = true,
  limits: typeof wal = wal,
): Promise<Report | undefined> {
  let report: Report | undefined;
  let failure: unknown;
  const fatal: unknown[] = [];
  const onFatal = (error: unknown): void => void fatal.push(error);
  const options = {
    disk,
    store: storeOn(disk),
    clock: cluster.clock,
    random: new SeededRandom(77),
    wal: limits,
    isConfirmed,
    onFatal,
  };
  recoverCluster(options).then(
    (result) => (report = { ...result, ...(result.shards[0] as SurvivingShard) }),
    (error: unknown) => (failure = error),
  );
  for (let ms = 0; ms < 200 && report === undefined && failure === undefined; ms += 10) await cluster.run(10);
  expect(fatal).toEqual([]);
  if (failure !== undefined) throw failure as Error;
  return report;
}

/** Returns the result of a start of the node. */
async function prepared(cluster: TestCluster, { disk }: Left): Promise<unknown> {
  let outcome: unknown;
  const link = { name: "n", names: ["n", "o", "p"], send: () => undefined, onMessage: () => undefined };
  const options = {
    disk,
    store: storeOn(disk),
    clock: cluster.clock,
    random: new SeededRandom(5),
    wal,
    onFatal: () => undefined,
  };
  prepareCluster({ ...options, link }).then(
    (membership) => (outcome = membership),
    (error: unknown) => (outcome = error),
  );
  await cluster.until(() => outcome !== undefined, 5_000);
  return outcome;
}

/** The recovered node and two empty ones form a complete cluster with every counter. */
async function goesOn(number: number, left: Left, newCluster: number, initialEngine = "raft"): Promise<void> {
  const cluster = new TestCluster(3);
  Object.assign(cluster.host(number), left);
  void cluster.start(number, false, { cluster: newCluster, initialEngine });
  await cluster.until(() => cluster.host(number).node?.isServing === true);
  const { identity, member } = cluster.host(number).up.status;
  expect(identity).toMatchObject({ cluster: newCluster, state: "member", initialMembers: [number] });
  expect(member).not.toBe(memberOf(number, 0));
  for (const other of cluster.hosts)
    if (other.number !== number) void cluster.start(other.number, true, { cluster: newCluster });
  await cluster.until(() => cluster.hosts.every(({ node }) => node?.isServing === true));
  await cluster.until(() => cluster.host(number).up.logGroup?.inspect().configuration.voters.length === 3);
  const asked = cluster.host((number % 3) + 1);
  const caller = new RecordingCaller();
  once(caller, asked.up.handler);
  await cluster.until(() => caller.replies.length > 0);
  // A retry gets its first reply.
  expect(caller.replies).toEqual(["1:-3"]);
  expect(await cluster.read(asked.number, "stock")).toBe("1:-3");
  expect(await cluster.add(asked.number, "key 0")).toBe("1:9");
  // Includes the unacknowledged change.
  expect(await cluster.add(number, "key 1")).toBe("1:5");
  expect(await cluster.add(number, "key 2")).toBe("1:4");
  expect(new Set(await cluster.hashes()).size).toBe(1);
  for (const { fatal } of cluster.hosts) expect(fatal).toEqual([]);
}

describe("recovery", () => {
  test("changes nothing without confirmation; with it, the node bootstraps a new cluster that empty nodes can join", async () => {
    const { number, left, stored } = await lostQuorum();
    const world = new TestCluster(3);
    const would = await recover(world, left, false);
    expect(would).toMatchObject({ outcome: "would", toCluster: undefined, storedPosition: stored, keptRecords: 5 });
    expect(would?.oldVoters).toHaveLength(3);
    expect(await prepared(world, left)).toMatchObject({ cluster: 7, node: number, origin: "member" });
    const report = await recover(world, left);
    expect(report).toMatchObject({ outcome: "recovered", fromCluster: 7, node: number, keptRecords: 5 });
    expect(report?.position).toBeGreaterThan(stored);
    const toCluster = report?.toCluster as number;
    expect(toCluster).not.toBe(7);
    // A repetition reports the same and changes nothing.
    expect(await recover(world, left)).toMatchObject({
      outcome: "already",
      fromCluster: 7,
      toCluster,
      position: report?.position,
    });
    expect(await prepared(world, left)).toMatchObject({ cluster: toCluster, node: number });
    expect(left.disk.paths().some((path) => path.startsWith("wal.damaged-"))).toBe(true);
    await goesOn(number, left, toCluster);
  });

  test("if the power fails at any operation, a repetition completes the recovery", async () => {
    const { number, left: base } = await lostQuorum();
    const seen = { before: 0, pending: 0, after: 0 };
    for (let survives = 0, isOver = false; !isOver; survives += stride()) {
      const world = new TestCluster(3);
      let { disk } = copyOf(base);
      const first = { disk };
      let remaining = survives;
      const fault = (): undefined => {
        if (remaining-- !== 0) return;
        disk = first.disk.crash("random");
      };
      first.disk.fault = fault;
      const report = await recover(world, first);
      isOver = remaining >= 0;
      if (isOver) {
        expect(report?.outcome).toBe("recovered");
        disk.fault = undefined;
      } else {
        const started = await prepared(world, { disk: disk.clone() });
        if ((started as Error).message?.includes("is not finished") === true) seen.pending += 1;
        else if ((started as { readonly cluster?: number }).cluster === 7) seen.before += 1;
        else seen.after += 1;
      }
      const left = { disk };
      const again = isOver ? report : await recover(world, left);
      expect(again?.toCluster).not.toBe(7);
      // Simulating the whole cluster is slow, so do it only at the steps between which something becomes durable, and
      // at some others.
      if (isOver || survives % 9 === 0) await goesOn(number, left, again?.toCluster as number);
      else expect(again?.machine.read({ type: "get", database: 0, key: bytes("key 1") })).toMatchObject({ value: 4 });
    }
    if (isFullEffort()) for (const count of Object.values(seen)) expect(count).toBeGreaterThan(0);
  });

  test("if the service with the log is lost for good, a node's state is recovered", async () => {
    const cluster = new TestCluster(3, { engines: { service: memoryEngine() } });
    await cluster.startAll();
    await cluster.until(() => cluster.leader > 0);
    for (let i = 0; i < 8; i++) await cluster.add(1, `key ${i % 3}`);
    let isThere = false;
    void cluster
      .host(1)
      .up.log.reconfigure("service")
      .then(() => (isThere = true));
    await cluster.until(() => isThere);
    const caller = new RecordingCaller();
    once(caller, cluster.host(1).up.handler);
    await cluster.until(() => caller.replies.length > 0);
    for (const key of ["key 2", "key 0", "key 0", "key 0", "key 0", "key 0", "key 1"]) await cluster.add(1, key);
    const { appliedLsn } = cluster.host(1).up.machine;
    // Stop it gracefully, so that it stores its state; the other node has the latest writes.
    await cluster.stop(1);
    cluster.crash(2);
    const world = new TestCluster(3);
    const behind = await recover(world, cluster.host(2), false);
    expect(behind).toMatchObject({ outcome: "would", missing: { engine: "service", end: undefined } });
    expect(behind?.position).toBeLessThan(appliedLsn);
    const left = cluster.host(1);
    const report = await recover(world, left);
    expect(report).toMatchObject({ outcome: "recovered", missing: { engine: "service" }, position: appliedLsn });
    // Start it again like a single server.
    await goesOn(1, left, report?.toCluster as number, "local");
  });

  test("a log on one node's disk can be recovered only from that node", async () => {
    const cluster = new TestCluster(3, { initialEngine: "local" }, 1);
    void cluster.start(1);
    await cluster.until(() => cluster.host(1).node?.isServing === true);
    for (const joining of [2, 3]) void cluster.start(joining, true);
    const votersOf = (): number => cluster.host(1).up.metadataGroup?.inspect().configuration.voters.length ?? 0;
    // The other nodes have no log to write to before the switch.
    await cluster.until(() => votersOf() === 3);
    for (let i = 0; i < 5; i++) await cluster.add(1, "alone");
    const { appliedLsn } = cluster.host(1).up.machine;
    for (const { number } of cluster.hosts) cluster.crash(number);
    const world = new TestCluster(3);
    const alone = await recover(world, cluster.host(1), false);
    expect(alone).toMatchObject({ missing: undefined, position: appliedLsn });
    expect(alone?.keptRecords).toBeGreaterThanOrEqual(5);
    expect(alone?.machine.read({ type: "get", database: 0, key: bytes("alone") })).toMatchObject({ value: 5 });
    await expect(recover(world, cluster.host(2), false)).rejects.toMatchObject({
      message: expect.stringContaining("holds no record") as unknown,
    });
  });

  test("refuses directories that belong to no cluster, have not lost their majority, or are damaged", async () => {
    const empty = new TestCluster(1);
    const refused = {
      code: "INVALID_CONFIGURATION",
      message: expect.stringContaining("nothing to recover") as unknown,
    };
    await expect(recover(empty, empty.host(1))).rejects.toMatchObject(refused);
    const { disk } = empty.host(1);
    await disk.makeDirectory("metadata");
    const metadata = await fileMetadataStore(disk, "metadata");
    await metadata.compareAndSet("external-log", 0, bytes("{}"));
    const noCluster = { ...refused, message: expect.stringContaining("no cluster") as unknown };
    await expect(recover(empty, empty.host(1))).rejects.toMatchObject(noCluster);

    const alone = new TestCluster(1);
    await alone.startAll();
    await alone.add(1, "a");
    alone.crash(1);
    const only = { ...refused, message: expect.stringContaining("only voter") as unknown };
    await expect(recover(alone, alone.host(1))).rejects.toMatchObject(only);

    // The directory after a start that moved a damaged log aside: a new member that does not know its cluster.
    const { number, left } = await lostQuorum();
    const apart = new TestCluster(3);
    Object.assign(apart.host(number), copyOf(left));
    flipInLog(apart.host(number).disk);
    void apart.start(number);
    await apart.until(() => apart.host(number).node?.metadataGroup !== undefined);
    await apart.run(100);
    apart.crash(number);
    const notAMember = { code: "INVALID_CONFIGURATION", message: expect.stringContaining("wal.damaged-") as unknown };
    for (const isConfirmed of [false, true]) {
      await expect(recover(apart, apart.host(number), isConfirmed)).rejects.toMatchObject(notAMember);
    }

    const gone = copyOf(left);
    for (const path of gone.disk.paths()) if (path.startsWith("wal/")) await gone.disk.remove(path);
    await expect(recover(empty, gone)).rejects.toMatchObject({ code: "LOG_CORRUPT" });
    const flipped = copyOf(left);
    flipInLog(flipped.disk);
    await expect(recover(empty, flipped)).rejects.toMatchObject({ code: "LOG_CORRUPT" });
  });
});

describe("recovery of several shards", () => {
  const [shardCount, settings] = [3, { wal: { segmentBytes: 512 * 1024, frameBytesMax: 64 * 1024, groupsMax: 24 } }];
  const keys = Array.from({ length: 12 }, (_, index) => `key ${index}`);

  async function addAll({
    cluster,
    number,
  }: {
    readonly cluster: TestCluster;
    readonly number: number;
  }): Promise<string[]> {
    const { shards } = cluster.host(number).up;
    const callers = keys.map((text) => {
      const [key, caller] = [bytes(text), new RecordingCaller()];
      shards
        .handler(shards.map.shardOf(keySlot(key)))
        .submit(caller, 1, { type: "add", database: 0, bytes: key, start: 0, end: key.length, delta: 1 });
      return caller;
    });
    await cluster.until(() => callers.every(({ replies }) => replies.length > 0));
    return callers.map(({ replies }) => replies[0] as string);
  }

  /** All nodes have all records; one has half of them in its store. */
  async function lost(): Promise<Left> {
    const cluster = new TestCluster(3, { shards: shardCount, settings });
    await cluster.startAll();
    await addAll({ cluster, number: 1 });
    await cluster.host(2).up.checkpoint();
    await addAll({ cluster, number: 2 });
    cluster.crash(2);
    const { disk } = cluster.host(2);
    return { disk };
  }

  test("each shard continues from the node's data, even if the power fails during the recovery", async () => {
    const base = await lost();
    const would = await recover(new TestCluster(3), copyOf(base), false, settings.wal);
    expect(would?.shards.map(({ shard, missing }) => [shard, missing])).toEqual([
      [0, undefined],
      [1, undefined],
      [2, undefined],
    ]);
    for (const { storedPosition, position } of would?.shards ?? []) expect(position).toBeGreaterThan(storedPosition);
    const positions = would?.shards.map(({ position }) => position);
    for (let survives = 0, isOver = false; !isOver; survives += 3 * stride()) {
      let left = copyOf(base);
      const first = left;
      let remaining = survives;
      const fault = (): undefined => {
        if (remaining-- === 0) left = { disk: first.disk.crash("random") };
      };
      first.disk.fault = fault;
      await recover(new TestCluster(3), first, true, settings.wal);
      isOver = remaining >= 0;
      left.disk.fault = undefined;
      const report = await recover(new TestCluster(3), left, true, settings.wal);
      expect(report?.shards.map(({ position }) => position)).toEqual(positions);
      if (!isOver && survives % 30 !== 0) continue;
      const cluster = new TestCluster(3, { shards: shardCount, settings, cluster: report?.toCluster as number });
      Object.assign(cluster.host(2), left);
      void cluster.start(2, false, { bootstrap: { type: "create", initialMembers: [2] } });
      await cluster.until(() => cluster.host(2).node?.isServing === true);
      expect(await addAll({ cluster, number: 2 })).toEqual(keys.map(() => "1:3"));
      for (const number of [1, 3]) void cluster.start(number, true);
      await cluster.until(() => cluster.hosts.every(({ node }) => node?.isServing === true));
      expect(await addAll({ cluster, number: 3 })).toEqual(keys.map(() => "1:4"));
      for (const { fatal } of cluster.hosts) expect(fatal).toEqual([]);
    }
  });
});

/** Damages the middle of data that was synced long ago, which no torn tail can explain. */
function flipInLog(disk: SimulatedDisk): void {
  const segment = disk.paths().find((path) => path.startsWith("wal/")) as string;
  disk.flipBit(segment, 8 * (4096 + 64));
}
