/** A removed node can be stopped as soon as the removal returns, whatever happened in the cluster just before. */
import { decodePeerFrame } from "@quipu/protocol";
import { shardsMax } from "@quipu/routing";
import { TestCluster } from "@quipu/simulator/testing";
import { describe, expect, test } from "vitest";
import { operate, register } from "./leader-admin.ts";

const votersOf = (cluster: TestCluster, number: number): number =>
  cluster.host(number).node?.metadataGroup?.inspect().configuration.voters.length ?? 0;

/** Removes a node, and returns "done" or the error. */
async function takeOut(cluster: TestCluster, node: number): Promise<string | undefined> {
  const answer = await operate(cluster, { type: "remove", name: `n${node}` });
  return answer?.includes("you can stop its process") === true ? "done" : answer;
}

async function lead(cluster: TestCluster, number: number): Promise<void> {
  await cluster.until(() => {
    const host = cluster.hosts.find(({ node }) => node?.metadataGroup?.inspect().role === "leader");
    if (host === undefined || host.number === number) return host !== undefined;
    host.up.metadataGroup?.transferLeadership(cluster.host(number).up.member);
    return false;
  });
}

/** True if the frame carries a part of a shard's state. The cluster's metadata uses a number that no shard has. */
function isChunk(frame: Uint8Array): boolean {
  const message = decodePeerFrame(frame)?.message;
  return message?.type === "snapshotChunk" && message.shard < shardsMax;
}

async function foundThree(engine: string): Promise<TestCluster> {
  // Nodes that join later need a snapshot.
  const settings = { raft: { followerPinBytesMax: 0 }, checkpoints: { intervalMs: 500 } };
  const cluster = new TestCluster(5, { initialEngine: engine, shards: 2, settings }, 3);
  for (const number of [1, 2, 3]) void cluster.start(number);
  await cluster.until(() => [1, 2, 3].every((number) => cluster.host(number).node?.isServing === true));
  await register(cluster);
  await cluster.add(1, "a");
  await cluster.run(3_000);
  return cluster;
}

describe("a removed node can be stopped at once", () => {
  for (const engine of ["raft", "multi-paxos"]) {
    test(`although two others had just joined (${engine})`, async () => {
      const cluster = await foundThree(engine);
      cluster.passes = (_, to, frame) => to <= 3 || !isChunk(frame);
      for (const number of [4, 5]) void cluster.start(number, true);
      await cluster.until(() => votersOf(cluster, 1) === 5);
      await lead(cluster, 1);
      expect(await takeOut(cluster, 3)).toContain("the log of shard 0 needs n3");
      expect(votersOf(cluster, 1)).toBe(5);
      cluster.passes = () => true;
      expect(await takeOut(cluster, 3)).toBe("done");
      cluster.crash(3);
      // Four nodes remain, and any one of them may fail.
      cluster.crash(2);
      expect(await cluster.add(1, "a")).toBe("1:2");
    });
  }

  test("although the log was only on its disk a moment ago", async () => {
    const cluster = new TestCluster(3, { initialEngine: "local", shards: 2 }, 1);
    void cluster.start(1);
    await cluster.until(() => cluster.host(1).node?.isServing === true);
    await register(cluster);
    await cluster.add(1, "a");
    for (const number of [2, 3]) void cluster.start(number, true);
    await cluster.until(() => votersOf(cluster, 1) === 3);
    await lead(cluster, 2);
    expect(await takeOut(cluster, 1)).toBe("done");
    cluster.crash(1);
    expect(await cluster.add(3, "a")).toBe("1:2");
  });
});

describe("a dead node", () => {
  test("can be removed although another node died while joining", async () => {
    const cluster = await foundThree("raft");
    cluster.passes = (_, to, frame) => to <= 3 || !isChunk(frame);
    void cluster.start(4, true);
    await cluster.until(() => cluster.host(1).up.metadataGroup?.inspect().configuration.learners.length === 1);
    cluster.crash(4);
    const dead = [3, 2].find((number) => cluster.host(number).up.metadataGroup?.inspect().role !== "leader") as number;
    await cluster.run(2_000);
    cluster.crash(dead);
    expect(await takeOut(cluster, dead)).toBe("done");
    const [remaining] = [1, 2, 3].filter((number) => number !== dead) as [number];
    expect(await cluster.add(remaining, "a")).toBe("1:2");
    expect(await takeOut(cluster, 4)).toBe("done");
  });
});

test("a node is not removed if the others need one that died while the cluster was idle, until that one is started", async () => {
  const cluster = await foundThree("raft");
  await lead(cluster, 1);
  await cluster.run(30_000);
  cluster.crash(3);
  await cluster.run(2_000);
  expect(await takeOut(cluster, 2)).toMatch(
    /only 1 of the 2 remaining voters would be running.* Start the others first/,
  );
  expect(await cluster.add(2, "a")).toBe("1:2");
  await cluster.result(cluster.start(3));
  expect(await takeOut(cluster, 2)).toBe("done");
  cluster.crash(2);
  expect(await cluster.add(3, "a")).toBe("1:3");
});

test("a removal that takes too long reports what it waits for, and goes on without another request", async () => {
  const cluster = await foundThree("multi-paxos");
  await lead(cluster, 1);
  const held = cluster.holdFrames({ type: "stored" });
  await cluster.run(6_000);
  expect(await takeOut(cluster, 3)).toContain("n3 is being removed; do not stop it yet: the log of shard 0 needs n3");
  held.release();
  await cluster.until(() => cluster.host(1).up.topology?.registry?.nodes.length === 4);
  cluster.crash(3);
  expect(await cluster.add(1, "a")).toBe("1:2");
});

describe.each(["raft", "multi-paxos"])("a cluster of three shrinks to one node (%s)", (engine) => {
  test("and back to three, without a lost change", async () => {
    const cluster = await foundThree(engine);
    await lead(cluster, 1);
    expect(await takeOut(cluster, 3)).toBe("done");
    cluster.crash(3);
    await cluster.run(3_000);
    // Both remaining nodes keep voting, so that data on two disks stays on two.
    expect(votersOf(cluster, 1)).toBe(2);
    expect(await cluster.add(2, "a")).toBe("1:2");
    expect(await takeOut(cluster, 2)).toBe("done");
    cluster.crash(2);
    expect(await cluster.add(1, "a")).toBe("1:3");
    for (const number of [4, 5]) void cluster.start(number, true);
    await cluster.until(() => votersOf(cluster, 1) === 3);
    await cluster.until(() => [4, 5].every((number) => cluster.host(number).node?.isServing === true));
    await lead(cluster, 4);
    expect(await takeOut(cluster, 1)).toBe("done");
    cluster.crash(1);
    expect(await cluster.add(5, "a")).toBe("1:4");
  });
});

test("a sealed segment is dropped even if most of its members have left, but not while a backup reads it", async () => {
  const cluster = await foundThree("multi-paxos");
  const bases = (): readonly number[] =>
    cluster
      .host(1)
      .up.log.chain()
      .segments.map(({ base }) => base);
  const first = bases().at(-1);
  const keep = (number: number): (() => void) | undefined =>
    cluster.host(number).up.openShards?.keepLog(0, cluster.host(number).up.machine.appliedLsn, "backup");
  const releases = [1, 2, 3].map(keep);
  await cluster.add(1, "a");
  for (const number of [4, 5]) void cluster.start(number, true);
  await cluster.until(() => votersOf(cluster, 1) === 5);
  await lead(cluster, 1);
  for (const number of [2, 3]) {
    expect(await takeOut(cluster, number)).toBe("done");
    cluster.crash(number);
  }
  await cluster.run(10_000);
  expect(bases()[0]).toBe(first);
  for (const release of releases) release?.();
  await cluster.until(() => bases().length === 1);
  expect(await cluster.add(4, "a")).toBe("1:3");
});
