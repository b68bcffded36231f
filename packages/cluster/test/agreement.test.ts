/** Running replicas compare their states, and the members raise the feature level together. */
import type { DivergenceReport } from "@quipu/shard";
import { RecordingCaller, text } from "@quipu/shard/testing";
import { TestCell } from "@quipu/simulator/testing";
import { describe, expect, test } from "vitest";

const allFine = (cell: TestCell): void => {
  for (const { fatal } of cell.hosts) expect(fatal).toEqual([]);
};

const agreementOf = (cell: TestCell, number: number) => cell.host(number).up.shard.status.agreement;

/** A cell in which node 3 loses the bounds of a key when it is set, so that it diverges when the test calls {@link diverge}. */
const startWithFault = async (cell: TestCell): Promise<void> => {
  void cell.start(1);
  void cell.start(2);
  startFaulty(cell);
  await cell.until(() => cell.hosts.every(({ node }) => node?.isServing === true));
};

const startFaulty = (cell: TestCell): void =>
  void cell.start(3, false, { mutations: { counters: "bounds-lost-on-set" } });

const diverge = async (cell: TestCell): Promise<void> => {
  const caller = new RecordingCaller();
  const key = { database: 0, key: text("bounded") };
  const set = { type: "set", ...key, value: text("5"), condition: "always", returnPrevious: false } as const;
  const { door } = cell.host(1).up;
  door.submit(caller, 1, { type: "write", command: { ...set, expiry: { type: "clear" } } });
  door.submit(caller, 2, { type: "write", command: { type: "bound", ...key, minimum: 0, maximum: 9, force: false } });
  door.submit(caller, 3, { type: "write", command: { ...set, expiry: { type: "clear" } } });
  await cell.until(() => caller.replies.length === 3);
};

describe("replicas whose states are equal", () => {
  test("detect this, under load and when the log is idle", async () => {
    const reports: DivergenceReport[] = [];
    const cell = new TestCell(3, { onDivergence: (report) => reports.push(report) });
    await cell.startAll();
    for (let i = 0; i < 5; i++) {
      await cell.add(1 + (i % 3), "a");
      await cell.run(700);
    }
    await cell.run(5_000);
    for (const number of [1, 2, 3]) {
      const { machine } = cell.host(number).up;
      expect(agreementOf(cell, number)).toMatchObject({ comparedUpTo: machine.appliedLsn, divergences: 0 });
    }
    expect(reports).toEqual([]);
    allFine(cell);
  });
});

describe("a replica whose state differs from that of a majority", () => {
  test("stops serving and storing, fetches the state of the others and continues", async () => {
    const reports: DivergenceReport[] = [];
    const cell = new TestCell(3, { onDivergence: (report) => reports.push(report) });
    // It receives the others' hashes before it has sent its own.
    startFaulty(cell);
    void cell.start(1);
    void cell.start(2);
    await cell.until(() => cell.hosts.every(({ node }) => node?.isServing === true));
    await cell.add(1, "a");
    await diverge(cell);
    await cell.add(1, "a");
    await cell.until(() => agreementOf(cell, 3).divergences === 1);
    await cell.until(() => cell.host(3).up.isServing);
    expect(cell.host(3).up.shard.status).toMatchObject({ snapshotsInstalled: 1, lives: 2, storesRejected: 0 });
    expect(await cell.read(3, "a")).toBe("1:2");
    expect(new Set(await cell.hashes()).size).toBe(1);
    expect(reports.some(({ whose }) => whose === "ours")).toBe(true);
    await cell.until(() => reports.some(({ whose, members }) => whose === "another's" && members.includes(3 as never)));
    // A restart finds the fetched state.
    cell.crash(3);
    void cell.start(3);
    await cell.until(() => cell.host(3).up.isServing);
    expect(cell.host(3).up.shard.status.storesRejected).toBe(0);
    allFine(cell);
  });

  test("does not return with the wrong state after a crash, even if it could not fetch another one", async () => {
    const cell = new TestCell(3);
    await startWithFault(cell);
    await cell.add(1, "a");
    await diverge(cell);
    await cell.host(3).up.checkpoint();
    await cell.add(1, "a");
    // Hashes pass, snapshots do not: type 39 is a snapshot chunk.
    cell.passes = (_, to, frame) => to !== 3 || frame[26] !== 39;
    await cell.until(() => cell.host(3).up.shard.status.phase === "fetching");
    await cell.run(1_000);
    cell.crash(3);
    void cell.start(3);
    await cell.run(3_000);
    expect(cell.host(3).up.isServing).toBe(false);
    cell.passes = () => true;
    await cell.until(() => cell.host(3).up.isServing);
    expect(cell.host(3).up.shard.status).toMatchObject({ storesRejected: 1, snapshotsInstalled: 1 });
    expect(await cell.read(3, "a")).toBe("1:2");
    expect(new Set(await cell.hashes()).size).toBe(1);
    allFine(cell);
  });

  test("finds the fetched state after a crash, although the store had its own state at the same position", async () => {
    const cell = new TestCell(3);
    await startWithFault(cell);
    await diverge(cell);
    const { machine } = cell.host(3).up;
    await cell.until(() => machine.appliedLsn === cell.host(1).up.machine.appliedLsn);
    const position = machine.appliedLsn;
    await cell.host(3).up.checkpoint();
    await cell.until(() => cell.host(3).up.shard.status.snapshotsInstalled === 1);
    expect(cell.host(3).up.machine.appliedLsn).toBe(position);
    cell.crash(3);
    void cell.start(3);
    await cell.until(() => cell.host(3).up.isServing);
    expect(cell.host(3).up.shard.status).toMatchObject({ storesRejected: 0, snapshotsInstalled: 0 });
    expect(new Set(await cell.hashes()).size).toBe(1);
    allFine(cell);
  });

  test("stops permanently if the fetched state differs too", async () => {
    const cell = new TestCell(3);
    await startWithFault(cell);
    for (const times of [1, 2]) {
      await diverge(cell);
      await cell.until(() => agreementOf(cell, 3).divergences === times);
      if (times === 1) await cell.until(() => cell.host(3).up.isServing);
    }
    await cell.until(() => cell.host(3).fatal.length > 0);
    expect(cell.host(3).fatal).toMatchObject([{ code: "STATE_DIVERGED" }]);
    expect(cell.host(3).up.isServing).toBe(false);
    expect(cell.host(1).fatal).toEqual([]);
  });
});

test("two replicas that differ while the third is down report this; when it returns, the wrong one is identified", async () => {
  const reports: DivergenceReport[] = [];
  const cell = new TestCell(3, { onDivergence: (report) => reports.push(report) });
  await startWithFault(cell);
  await cell.add(1, "a");
  cell.crash(2);
  await diverge(cell);
  await cell.add(1, "a");
  await cell.until(() => agreementOf(cell, 1).undecided !== undefined && agreementOf(cell, 3).undecided !== undefined);
  expect(reports.map(({ whose }) => whose)).toEqual(["undecided", "undecided"]);
  await cell.run(20_000);
  expect(reports).toHaveLength(2);
  expect(cell.host(3).up.isServing).toBe(true);
  void cell.start(2);
  await cell.until(() => agreementOf(cell, 3).divergences === 1 && cell.host(3).up.isServing);
  await cell.until(() => agreementOf(cell, 1).undecided === undefined);
  expect(await cell.read(3, "a")).toBe("1:2");
  expect(new Set(await cell.hashes()).size).toBe(1);
  allFine(cell);
});

describe("feature levels", () => {
  test("are raised when all members support them; older versions are refused from then on", async () => {
    const cell = new TestCell(3);
    void cell.start(1, false, { featureLevelMax: 2 });
    void cell.start(2, false, { featureLevelMax: 2 });
    void cell.start(3, false, { featureLevelMax: 1 });
    await cell.until(() => cell.hosts.every(({ node }) => node?.isServing === true));
    await cell.run(10_000);
    await cell.add(3, "a");
    for (const number of [1, 2, 3]) expect(agreementOf(cell, number).featureLevel).toBe(1);
    await cell.stop(3);
    const before = cell.host(1).up.machine.appliedLsn;
    void cell.start(3, false, { featureLevelMax: 2 });
    await cell.until(() => [1, 2, 3].every((number) => agreementOf(cell, number).featureLevel === 2));
    await cell.run(10_000);
    // The log contains the new node's announcement, a tick, and the record that raised the level.
    expect(cell.host(1).up.machine.appliedLsn).toBe(before + 3);
    for (const number of [1, 2, 3]) await cell.add(number, "a");
    expect(new Set(await cell.hashes()).size).toBe(1);
    await cell.run(3_000);
    expect(agreementOf(cell, 2)).toMatchObject({ divergences: 0, comparedUpTo: cell.host(2).up.machine.appliedLsn });
    // The level is found in the store, or, after a crash without a checkpoint of it, in the log.
    await cell.stop(3);
    await expect(outcome(cell, cell.start(3, false, { featureLevelMax: 1 }))).resolves.toMatchObject({
      code: "VERSION_TOO_OLD",
    });
    cell.crash(2);
    await expect(outcome(cell, cell.start(2, false, { featureLevelMax: 1 }))).resolves.toMatchObject({
      code: "VERSION_TOO_OLD",
    });
    expect(cell.host(1).fatal).toEqual([]);
  });
});

async function outcome(cell: TestCell, started: Promise<void>): Promise<unknown> {
  let result: unknown;
  started.then(
    () => (result = "started"),
    (error: unknown) => (result = error),
  );
  await cell.until(() => result !== undefined);
  return result;
}
