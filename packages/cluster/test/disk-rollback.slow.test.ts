/** Rolled-back disks: a machine was reset to a snapshot, or a data directory was replaced by an older copy. */
import { nodeOf } from "@quipu/consensus";
import type { SimulatedDisk } from "@quipu/simulator";
import { TestCluster } from "@quipu/simulator/testing";
import { describe, expect, test } from "vitest";

/** Returns the disk as a power failure would leave it now, while the node continues to run. */
function imageOf(cluster: TestCluster, number: number): SimulatedDisk {
  return cluster.host(number).disk.clone().crash("none");
}

function rollback(cluster: TestCluster, number: number, image: SimulatedDisk): void {
  cluster.crash(number);
  cluster.host(number).disk = image.clone();
}

async function restart(cluster: TestCluster, number: number): Promise<void> {
  cluster.crash(number);
  await serves(cluster, number);
}

async function serves(cluster: TestCluster, number: number): Promise<void> {
  void cluster.start(number);
  await cluster.until(() => cluster.host(number).node?.isServing === true);
}

async function count(cluster: TestCluster, number: number, times: number): Promise<void> {
  for (let i = 0; i < times; i++) await cluster.add(number, "a");
}

const isVoter = (cluster: TestCluster, at: number, number: number): boolean =>
  cluster.host(at).up.metadataGroup?.configuration.voters.some((voter) => voter === cluster.host(number).member) ===
  true;

const allFine = (cluster: TestCluster): void => {
  for (const { fatal } of cluster.hosts) expect(fatal).toEqual([]);
};

describe.each(["raft", "multi-paxos"])("of a cluster on %s, a node whose disk was rolled back", (initialEngine) => {
  test("returns as a new member, catches up, and votes again", async () => {
    const cluster = new TestCluster(3, { initialEngine });
    await cluster.startAll();
    await count(cluster, 1, 3);
    const image = imageOf(cluster, 3);
    const before = cluster.host(3).member;
    await restart(cluster, 3);
    await count(cluster, 1, 20);
    rollback(cluster, 3, image);
    const told: string[] = [];
    void cluster.start(3, false, { onDamage: (text) => told.push(text) });
    await cluster.until(() => cluster.host(3).up.isServing);
    expect(told).toEqual([expect.stringMatching(/rolled back to an earlier state/u)]);
    expect(cluster.host(3).member).not.toBe(before);
    expect(nodeOf(cluster.host(3).member as never)).toBe(3);
    expect(await cluster.read(3, "a")).toBe("1:23");
    await cluster.until(() => isVoter(cluster, 1, 3));
    expect(await cluster.add(3, "a")).toBe("1:24");
    expect(new Set(await cluster.hashes()).size).toBe(1);
    allFine(cluster);
  });

  test("causes no loss if the only other node with all data is away", async () => {
    const cluster = new TestCluster(3, { initialEngine });
    await cluster.startAll();
    const image = imageOf(cluster, 2);
    await restart(cluster, 2);
    await cluster.run(100);
    cluster.crash(3);
    await count(cluster, 1, 50);
    cluster.crash(1);
    rollback(cluster, 2, image);
    void cluster.start(2);
    void cluster.start(3);
    await cluster.run(10_000);
    // They are two of three nodes, but lack acknowledged changes.
    expect([2, 3].map((number) => cluster.host(number).up.isServing)).toEqual([false, false]);
    void cluster.start(1);
    await cluster.until(() => cluster.hosts.every(({ node }) => node?.isServing === true));
    for (const number of [1, 2, 3]) expect(await cluster.read(number, "a")).toBe("1:50");
    expect(new Set(await cluster.hashes()).size).toBe(1);
    allFine(cluster);
  });

  test("is also detected by the length of its log, if the copy was made after the last start", async () => {
    const cluster = new TestCluster(3, { initialEngine });
    await cluster.startAll();
    await count(cluster, 1, 3);
    const image = imageOf(cluster, 3);
    const before = cluster.host(3).member;
    await count(cluster, 1, 20);
    await cluster.run(2_000);
    rollback(cluster, 3, image);
    await serves(cluster, 3);
    expect(cluster.host(3).member).not.toBe(before);
    expect(await cluster.read(3, "a")).toBe("1:23");
    allFine(cluster);
  });
});

describe("a disk that was set back", () => {
  test("is detected even if its node has started and written more often since then than before", async () => {
    const cluster = new TestCluster(3);
    await cluster.startAll();
    const image = imageOf(cluster, 3);
    const before = cluster.host(3).member;
    await restart(cluster, 3);
    await count(cluster, 1, 3);
    await cluster.run(2_000);
    for (const { number } of cluster.hosts) cluster.crash(number);
    rollback(cluster, 3, image);
    // Alone, it holds elections that it cannot win.
    for (let incarnations = 0; incarnations < 4; incarnations++) {
      void cluster.start(3);
      await cluster.run(5_000);
      cluster.crash(3);
    }
    await cluster.startAll();
    expect(cluster.host(3).member).not.toBe(before);
    expect(await cluster.read(3, "a")).toBe("1:3");
    allFine(cluster);
  });

  test("causes no loss in any shard of its node", async () => {
    const cluster = new TestCluster(3, { shards: 3 });
    await cluster.startAll();
    const image = imageOf(cluster, 3);
    await restart(cluster, 3);
    rollback(cluster, 3, image);
    await serves(cluster, 3);
    await cluster.until(() => isVoter(cluster, 1, 3));
    const { member } = cluster.host(3);
    await cluster.until(() =>
      cluster.host(1).up.groups.every(({ configuration }) => configuration.voters.some((voter) => voter === member)),
    );
    allFine(cluster);
  });

  test("from a time when its node was the whole cluster does not make it a cluster again", async () => {
    const cluster = new TestCluster(3, {}, 1);
    await serves(cluster, 1);
    await count(cluster, 1, 2);
    const image = imageOf(cluster, 1);
    for (const joiner of [2, 3]) void cluster.start(joiner, true);
    await cluster.until(() => cluster.hosts.every(({ node }) => node?.isServing === true));
    await cluster.until(() => [2, 3].every((number) => isVoter(cluster, 1, number)));
    await count(cluster, 2, 10);
    await cluster.run(2_000);
    rollback(cluster, 1, image);
    await serves(cluster, 1);
    expect(await cluster.read(1, "a")).toBe("1:12");
    allFine(cluster);
  });

  test("of the only voter is refused, because no other node has the lost data, until the newer disk is back", async () => {
    const raft = { promoteLearners: false };
    const cluster = new TestCluster(2, { settings: { raft } }, 1);
    await serves(cluster, 1);
    const image = imageOf(cluster, 1);
    void cluster.start(2, true);
    await cluster.until(() => cluster.host(2).node?.isServing === true);
    await count(cluster, 1, 10);
    await cluster.run(2_000);
    const newer = imageOf(cluster, 1);
    rollback(cluster, 1, image);
    let failure: unknown;
    cluster.start(1).catch((error: unknown) => (failure = error));
    await cluster.until(() => failure !== undefined);
    const message = expect.stringMatching(/rolled back to an earlier state.*quipu cluster recover/u) as unknown;
    expect(failure).toMatchObject({ code: "LOG_CORRUPT", message });
    rollback(cluster, 1, newer);
    await serves(cluster, 1);
    expect(await cluster.add(2, "a")).toBe("1:11");
  });

  test("is accepted as a restore if all nodes were set back: the cluster continues from there", async () => {
    const cluster = new TestCluster(3);
    await cluster.startAll();
    await count(cluster, 1, 3);
    await cluster.run(2_000);
    const images = cluster.hosts.map(({ number }) => imageOf(cluster, number));
    await count(cluster, 1, 10);
    await cluster.run(2_000);
    images.forEach((image, i) => rollback(cluster, i + 1, image));
    const members = cluster.hosts.map(({ member }) => member);
    await cluster.startAll();
    expect(await cluster.add(2, "a")).toBe("1:4");
    expect(cluster.hosts.map(({ member }) => member)).toEqual(members);
    expect(new Set(await cluster.hashes()).size).toBe(1);
    allFine(cluster);
  });

  test("ends the process if it is detected while the node serves, and the next start repairs it", async () => {
    const cluster = new TestCluster(3);
    await cluster.startAll();
    const image = imageOf(cluster, 2);
    const before = cluster.host(2).member;
    // Only node 1 learns of the next start, and forgets it when its disk is rolled back.
    cluster.host(1).isCut = true;
    await restart(cluster, 2);
    await count(cluster, 2, 5);
    cluster.host(3).isCut = true;
    cluster.host(1).isCut = false;
    rollback(cluster, 2, image);
    await serves(cluster, 2);
    expect(cluster.host(2).member).toBe(before);
    cluster.host(3).isCut = false;
    await cluster.until(() => cluster.host(2).fatal.length > 0);
    const message = expect.stringMatching(/rolled back to an earlier state.*next start/u) as unknown;
    expect(cluster.host(2).fatal).toEqual([expect.objectContaining({ message })]);
  });
});
