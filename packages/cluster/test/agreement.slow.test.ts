/** Running replicas compare their states. */
import type { DivergenceReport } from "@quipu/shard";
import { RecordingCaller, text } from "@quipu/shard/testing";
import { TestCluster } from "@quipu/simulator/testing";
import { describe, expect, test } from "vitest";

const allFine = (cluster: TestCluster): void => {
  for (const { fatal } of cluster.hosts) expect(fatal).toEqual([]);
};

const agreementOf = (cluster: TestCluster, number: number) => cluster.host(number).up.shard.status.agreement;

/**
 * A cluster in which node 3 loses the bounds of a key when it is set, so that it diverges when the test calls
 * {@link diverge}.
 */
const startWithFault = async (cluster: TestCluster): Promise<void> => {
  void cluster.start(1);
  void cluster.start(2);
  startFaulty(cluster);
  await cluster.until(() => cluster.hosts.every(({ node }) => node?.isServing === true));
};

const startFaulty = (cluster: TestCluster): void =>
  void cluster.start(3, false, { failpoints: { counters: "bounds-lost-on-set" } });

const diverge = async (cluster: TestCluster): Promise<void> => {
  const caller = new RecordingCaller();
  const key = { database: 0, key: text("bounded") };
  const set = { type: "set", ...key, value: text("5"), condition: "always", returnPrevious: false } as const;
  const { handler } = cluster.host(1).up;
  handler.submit(caller, 1, { type: "write", command: { ...set, expiry: { type: "clear" } } });
  handler.submit(caller, 2, {
    type: "write",
    command: { type: "setKeyRule", ...key, change: { minimum: 0, maximum: 9 } },
  });
  handler.submit(caller, 3, { type: "write", command: { ...set, expiry: { type: "clear" } } });
  await cluster.until(() => caller.replies.length === 3);
};

describe("replicas whose states are equal", () => {
  test("detect this, under load and when the log is idle", async () => {
    const reports: DivergenceReport[] = [];
    const cluster = new TestCluster(3, { onDivergence: (report) => reports.push(report) });
    await cluster.startAll();
    for (let i = 0; i < 5; i++) {
      await cluster.add(1 + (i % 3), "a");
      await cluster.run(700);
    }
    await cluster.run(5_000);
    for (const number of [1, 2, 3]) {
      const { machine } = cluster.host(number).up;
      expect(agreementOf(cluster, number)).toMatchObject({ comparedUpTo: machine.appliedLsn, divergences: 0 });
    }
    expect(reports).toEqual([]);
    allFine(cluster);
  });
});

describe("a replica whose state differs from that of a majority", () => {
  test("stops serving and storing, fetches the state of the others and continues", async () => {
    const reports: DivergenceReport[] = [];
    const cluster = new TestCluster(3, { onDivergence: (report) => reports.push(report) });
    // It receives the others' hashes before it has sent its own.
    startFaulty(cluster);
    void cluster.start(1);
    void cluster.start(2);
    await cluster.until(() => cluster.hosts.every(({ node }) => node?.isServing === true));
    await cluster.add(1, "a");
    await diverge(cluster);
    await cluster.add(1, "a");
    await cluster.until(() => agreementOf(cluster, 3).divergences === 1);
    await cluster.until(() => cluster.host(3).up.isServing);
    expect(cluster.host(3).up.shard.status).toMatchObject({
      snapshotsInstalled: 1,
      incarnations: 2,
      storesRejected: 0,
    });
    expect(await cluster.read(3, "a")).toBe("1:2");
    expect(new Set(await cluster.hashes()).size).toBe(1);
    expect(reports.some(({ whose }) => whose === "ours")).toBe(true);
    await cluster.until(() =>
      reports.some(({ whose, members }) => whose === "another's" && members.includes(3 as never)),
    );
    // A restart finds the fetched state.
    cluster.crash(3);
    void cluster.start(3);
    await cluster.until(() => cluster.host(3).up.isServing);
    expect(cluster.host(3).up.shard.status.storesRejected).toBe(0);
    allFine(cluster);
  });

  test("does not return with the wrong state after a crash, even if it could not fetch another one", async () => {
    const cluster = new TestCluster(3);
    await startWithFault(cluster);
    await cluster.add(1, "a");
    await diverge(cluster);
    await cluster.host(3).up.checkpoint();
    await cluster.add(1, "a");
    // Hashes pass, snapshots do not: type 39 is a snapshot chunk.
    cluster.passes = (_, to, frame) => to !== 3 || frame[26] !== 39;
    await cluster.until(() => cluster.host(3).up.shard.status.phase === "fetching");
    await cluster.run(1_000);
    cluster.crash(3);
    void cluster.start(3);
    await cluster.run(3_000);
    expect(cluster.host(3).up.isServing).toBe(false);
    cluster.passes = () => true;
    await cluster.until(() => cluster.host(3).up.isServing);
    expect(cluster.host(3).up.shard.status).toMatchObject({ storesRejected: 1, snapshotsInstalled: 1 });
    expect(await cluster.read(3, "a")).toBe("1:2");
    expect(new Set(await cluster.hashes()).size).toBe(1);
    allFine(cluster);
  });

  test("finds the fetched state after a crash, although the store had its own state at the same position", async () => {
    const cluster = new TestCluster(3);
    await startWithFault(cluster);
    await diverge(cluster);
    const { machine } = cluster.host(3).up;
    await cluster.until(() => machine.appliedLsn === cluster.host(1).up.machine.appliedLsn);
    const position = machine.appliedLsn;
    await cluster.host(3).up.checkpoint();
    await cluster.until(() => cluster.host(3).up.shard.status.snapshotsInstalled === 1);
    expect(cluster.host(3).up.machine.appliedLsn).toBe(position);
    cluster.crash(3);
    void cluster.start(3);
    await cluster.until(() => cluster.host(3).up.isServing);
    expect(cluster.host(3).up.shard.status).toMatchObject({ storesRejected: 0, snapshotsInstalled: 0 });
    expect(new Set(await cluster.hashes()).size).toBe(1);
    allFine(cluster);
  });

  test("stops permanently if the fetched state differs too", async () => {
    const cluster = new TestCluster(3);
    await startWithFault(cluster);
    for (const times of [1, 2]) {
      await diverge(cluster);
      await cluster.until(() => agreementOf(cluster, 3).divergences === times);
      if (times === 1) await cluster.until(() => cluster.host(3).up.isServing);
    }
    await cluster.until(() => cluster.host(3).fatal.length > 0);
    expect(cluster.host(3).fatal).toMatchObject([{ code: "STATE_DIVERGED" }]);
    expect(cluster.host(3).up.isServing).toBe(false);
    expect(cluster.host(1).fatal).toEqual([]);
  });
});

test("two replicas that differ while the third is down report this; when it returns, the wrong one is identified", async () => {
  const reports: DivergenceReport[] = [];
  const cluster = new TestCluster(3, { onDivergence: (report) => reports.push(report) });
  await startWithFault(cluster);
  await cluster.add(1, "a");
  cluster.crash(2);
  await diverge(cluster);
  await cluster.add(1, "a");
  await cluster.until(
    () => agreementOf(cluster, 1).undecided !== undefined && agreementOf(cluster, 3).undecided !== undefined,
  );
  expect(reports.map(({ whose }) => whose)).toEqual(["undecided", "undecided"]);
  await cluster.run(20_000);
  expect(reports).toHaveLength(2);
  expect(cluster.host(3).up.isServing).toBe(true);
  void cluster.start(2);
  await cluster.until(() => agreementOf(cluster, 3).divergences === 1 && cluster.host(3).up.isServing);
  await cluster.until(() => agreementOf(cluster, 1).undecided === undefined);
  expect(await cluster.read(3, "a")).toBe("1:2");
  expect(new Set(await cluster.hashes()).size).toBe(1);
  allFine(cluster);
});
