/** If only one node of a cluster has the data, its damaged log is not moved aside. */
import { memberId } from "@quipu/consensus";
import { TestCluster } from "@quipu/simulator/testing";
import { describe, expect, test } from "vitest";

function damageLog(cluster: TestCluster, number: number): void {
  const { disk } = cluster.host(number);
  const path = disk.paths().find((name) => name.startsWith("wal/") && disk.bytes(name).some((byte) => byte !== 0));
  disk.flipBit(path as string, 8 * 200);
}

const isAside = (cluster: TestCluster, number: number): boolean =>
  cluster
    .host(number)
    .disk.paths()
    .some((path) => path.startsWith("wal.damaged-"));

async function refusedToStart(cluster: TestCluster, number: number): Promise<void> {
  const before = cluster.host(number).disk.paths();
  let failure: unknown;
  cluster.start(number).catch((error: unknown) => (failure = error));
  await cluster.until(() => failure !== undefined);
  // The error names file and offset, like that of a single server.
  const message = expect.stringMatching(/^wal\/.* at offset \d+: .*No other node has/u) as unknown;
  expect(failure).toMatchObject({ code: "LOG_CORRUPT", message });
  expect(cluster.host(number).disk.paths()).toEqual(before);
}

async function changeVoters(cluster: TestCluster, number: number, voters: readonly number[]): Promise<void> {
  const group = cluster.host(number).up.logGroup;
  let isDone = false;
  void group
    ?.changeMembers(
      voters.map((voter) => memberId(voter)),
      [],
    )
    .then(() => (isDone = true));
  await cluster.until(() => isDone);
}

describe("a damaged log", () => {
  test("of the only voter stays in place at every start, until a copy of the directory is restored", async () => {
    const cluster = new TestCluster(1);
    await cluster.startAll();
    for (let i = 0; i < 5; i++) await cluster.add(1, "a");
    cluster.crash(1);
    const copy = cluster.host(1).disk.clone();
    damageLog(cluster, 1);
    await refusedToStart(cluster, 1);
    await refusedToStart(cluster, 1);
    cluster.host(1).disk = copy;
    await cluster.startAll();
    expect(await cluster.add(1, "a")).toBe("1:6");
  });

  test("of an initial member is moved aside after others have joined, and reported before there is a quorum", async () => {
    const cluster = new TestCluster(3, {}, 1);
    void cluster.start(1);
    await cluster.until(() => cluster.host(1).node?.isServing === true);
    for (const joiner of [2, 3]) void cluster.start(joiner, true);
    await cluster.until(() => cluster.host(1).up.logGroup?.inspect().configuration.voters.length === 3);
    await cluster.add(1, "a");
    await cluster.run(100);
    for (const { number } of cluster.hosts) cluster.crash(number);
    damageLog(cluster, 1);
    const damages: string[] = [];
    void cluster.start(1, false, { onDamage: (text) => damages.push(text) });
    await cluster.until(() => damages.length > 0);
    expect(damages).toEqual([expect.stringMatching(/^wal\/.* at offset/u)]);
    expect(cluster.host(1).up.isServing).toBe(false);
    expect(isAside(cluster, 1)).toBe(true);
    for (const number of [2, 3]) void cluster.start(number, true);
    await cluster.until(() => cluster.hosts.every(({ node }) => node?.isServing === true));
    expect(await cluster.read(1, "a")).toBe("1:1");
  });

  test("of the last voter stays in place after the other two nodes were removed", async () => {
    const cluster = new TestCluster(3);
    await cluster.startAll();
    await cluster.until(() => cluster.leader > 0);
    const last = cluster.leader;
    await cluster.add(last, "a");
    const voter = cluster.host(last).member;
    await changeVoters(cluster, last, [voter]);
    for (const host of cluster.hosts) if (host.number !== last) cluster.crash(host.number);
    await cluster.add(last, "a");
    cluster.crash(last);
    damageLog(cluster, last);
    await refusedToStart(cluster, last);
  });
});

test("a damaged state store of the only voter stays in place, and the start names the file", async () => {
  const cluster = new TestCluster(1);
  await cluster.startAll();
  await cluster.add(1, "a");
  await cluster.stop(1);
  const { disk } = cluster.host(1);
  const stored = (): readonly string[] => disk.paths().filter((path) => path.startsWith("store/"));
  const before = stored();
  disk.flipBit(before[0] as string, 100);
  await expect(cluster.result(cluster.start(1))).rejects.toThrow(`${before[0]} is damaged at offset 0`);
  expect(stored()).toEqual(before);
});
