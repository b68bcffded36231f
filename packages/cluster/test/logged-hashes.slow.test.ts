/** Nodes put state hashes into their logs, and compare them when they replay (docs/design/replays.md). */
import type { ClusterNodeOptions } from "@quipu/cluster";
import { lsn } from "@quipu/core";
import { RecordingCaller } from "@quipu/shard/testing";
import { TestCluster } from "@quipu/simulator/testing";
import { type LoggedHash, readRecordId } from "@quipu/state";
import { expect, test } from "vitest";

const rare = { settings: { checkpoints: { intervalMs: 2 ** 40 } } };
/** A version that refuses a second key, and so computes other numbers. */
const differing: Partial<ClusterNodeOptions> = { settings: { machine: { version: "9.0.0", keysMax: 1 } } };

/** Adds to new keys through these nodes, in three seconds of log time. */
async function write(cluster: TestCluster, ...numbers: readonly number[]): Promise<void> {
  for (let round = 0; round < 3; round++) {
    for (const number of numbers) await cluster.add(number, `key ${round}`);
    await cluster.run(2_500);
  }
}

async function hashesIn(cluster: TestCluster, number: number): Promise<readonly LoggedHash[]> {
  const hashes: LoggedHash[] = [];
  const { log } = cluster.host(number).up.logOf(0);
  const subscription = log.read(lsn(1), (delivery) => {
    if (delivery.type === "records") hashes.push(...delivery.records.flatMap((each) => readRecordId(each)?.hash ?? []));
  });
  await cluster.run(50);
  subscription.close();
  return hashes;
}

test("a single server does not start if its replay differs, and the earlier version still does", async () => {
  const cluster = new TestCluster(1, { ...rare, initialEngine: "local" });
  cluster.isAlone = true;
  await cluster.startAll();
  await write(cluster, 1);
  cluster.crash(1);
  await expect(cluster.result(cluster.start(1, false, differing))).rejects.toMatchObject({
    code: "STATE_DIVERGED",
    message: expect.stringMatching(/^Quipu \d\S+ had .* Quipu 9\.0\.0 has/) as string,
  });
  cluster.crash(1);
  await cluster.startAll();
  expect(await cluster.read(1, "key 2")).toBe("1:1");
});

test("a replica logs no hash that a majority lacks, so a wrong one does not stop the others", async () => {
  const cluster = new TestCluster(3, rare);
  void cluster.start(1);
  void cluster.start(3, false, differing);
  await cluster.until(() => cluster.host(1).up.isServing && cluster.host(3).up.isServing);
  await cluster.add(3, "first");
  await cluster.run(3_000);
  const agreedUpTo = cluster.host(1).up.machine.appliedLsn;
  await write(cluster, 3, 1);
  expect(Math.max(...(await hashesIn(cluster, 1)).map(({ position }) => position))).toBe(agreedUpTo);
  expect(cluster.host(1).up.shard.status).toMatchObject({ phase: "serving", incarnations: 1 });
});

test("a replica that hears no hashes of the others finds its difference in the log, and is repaired", async () => {
  const reports: string[] = [];
  const cluster = new TestCluster(3, { ...rare, onApplyFailure: (_, { message }) => void reports.push(message) });
  // Type 41 has state hashes.
  cluster.passes = (_, to, frame) => to !== 3 || frame[26] !== 41;
  for (const number of [1, 2, 3]) void cluster.start(number, false, number === 3 ? differing : {});
  await cluster.until(() => cluster.hosts.every(({ up }) => up.isServing));
  await cluster.add(1, "first");
  await cluster.add(1, "second");
  await cluster.run(3_000);
  await cluster.add(1, "first");
  await cluster.until(() => cluster.host(3).up.shard.status.snapshotsInstalled === 1 && cluster.host(3).up.isServing);
  expect(await cluster.read(3, "second")).toBe("1:1");
  for (const number of [1, 2]) expect(cluster.host(number).up.shard.status.incarnations).toBe(1);
  expect(reports).toEqual([expect.stringContaining("Quipu 9.0.0")]);
  expect(cluster.hosts.flatMap(({ fatal }) => fatal)).toEqual([]);
});

test("if all replicas differ after an upgrade, none serves, and each keeps its store for the earlier version", async () => {
  const cluster = new TestCluster(3, rare);
  await cluster.startAll();
  await cluster.add(1, "first");
  for (const { up } of cluster.hosts) await cluster.result(up.checkpoint());
  await write(cluster, 1);
  for (const { number } of cluster.hosts) cluster.crash(number);
  for (const { number } of cluster.hosts) void cluster.start(number, false, differing);
  await cluster.run(10_000);
  for (const { up } of cluster.hosts) expect(up.shard.failure?.what).toContain("a hash of Quipu");
  for (const { number } of cluster.hosts) cluster.crash(number);
  await cluster.startAll();
  expect(await cluster.read(2, "key 2")).toBe("1:1");
});

test("replicas that start across a flush compare the hashes after it", async () => {
  const cluster = new TestCluster(3, { settings: { ...rare.settings, machine: { flushedAtOnceMax: 0 } } });
  await cluster.startAll();
  await cluster.add(1, "first");
  const caller = new RecordingCaller();
  cluster.host(1).up.handler.submit(caller, 0, { type: "write", command: { type: "flush", database: 0 } });
  await cluster.until(() => caller.replies.length > 0);
  await write(cluster, 1);
  for (const { number } of cluster.hosts) cluster.crash(number);
  const settings = { machine: { flushedAtOnceMax: 0, keysMax: 1 } };
  for (const { number } of cluster.hosts) void cluster.start(number, false, { settings });
  await cluster.run(5_000);
  for (const { up } of cluster.hosts) expect(up.shard.failure?.what).toContain("a hash of Quipu");
});
