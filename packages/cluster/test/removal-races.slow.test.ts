/** Drains and removals that meet a restart, a new leader or a move. When they answer, the node can be switched off. */
import { describe, expect, test } from "vitest";
import { count, isMember, move, remove, restart, stallLog, started } from "./operators.ts";

describe("a node that rejoins during its removal", () => {
  test("stays connected until no log needs its vote", async () => {
    const cluster = await started({ nodes: 2 });
    const log = await stallLog(cluster);
    const removal = remove(cluster, 2);
    await cluster.until(() => !isMember(cluster, 2) && !isMember(cluster, 2, 2));
    restart(cluster, 2);
    await cluster.until(() => isMember(cluster, 2));
    await cluster.run(2_000);
    expect(cluster.members(1).voters).toEqual([1, 2]);
    log.release();
    await cluster.result(removal);
    expect(await count(cluster, 1)).toBe("1:3");
  });

  test("is taken out by the next leader, although its name is gone", async () => {
    const cluster = await started({ nodes: 3, joined: 1 });
    const log = await stallLog(cluster);
    const isRegistered = (): boolean => cluster.host(1).node?.topology?.registry?.nodes.length === 4;
    void cluster.request(1, { type: "remove", name: "n4" });
    await cluster.until(() => !isMember(cluster, 4));
    cluster.holdFrames({ from: 1, log: "metadata", where: () => !isRegistered() });
    restart(cluster, 4);
    await cluster.until(() => !isRegistered());
    cluster.crash(1);
    log.release();
    await cluster.elect("metadata", 2);
    expect(isMember(cluster, 4, 2)).toBe(true);
    await cluster.result(cluster.start(1));

    // An operator who hears that the name is unknown switches the machine off.
    expect(await cluster.operate(2, { type: "remove", name: "n4" })).toContain("there are: n1, n2, n3");
    expect(cluster.members("metadata", 2).all).toEqual([1, 2, 3]);
    expect(cluster.members(1, 2).all).toEqual([1, 2, 3]);
  });
});

test("a removed node is not let in again by a new leader that has not stored the removal yet", async () => {
  const cluster = await started({ nodes: 3, joined: 1 });
  const log = await stallLog(cluster);
  const removal = cluster.request(1, { type: "remove", name: "n4" });
  await cluster.until(() => !isMember(cluster, 4));
  const requests = cluster.holdFrames({ from: 4, log: "metadata", type: "join" });
  restart(cluster, 4);
  await cluster.until(() => requests.messages.length > 0);
  cluster.host(2).disk.fault = ({ type, path }) =>
    type === "write" && path.endsWith("metadata.new") ? { type: "error", code: "ENOSPC" } : undefined;
  log.release();
  expect(await cluster.result(removal)).toContain("its process can be stopped");
  await cluster.elect("metadata", 2);
  requests.release();
  await cluster.run(50);
  expect(cluster.leads("metadata", 2)).toBe(true);
  expect(cluster.members("metadata", 2).all).toEqual([1, 2, 3]);
});

describe.each(["raft", "multi-paxos"])(
  "a node that leads a log and never hears of its removal (%s)",
  (initialEngine) => {
    test.each([
      ["busy", 0],
      ["quiesced", 8_000],
    ])("is replaced if the log is %s, and new nodes get in", async (_, idleMs) => {
      const cluster = await started({ nodes: 3, initialEngine });
      // Node 2 is the preferred leader of shard 1, so it does not hand over.
      await cluster.elect(1, 2);
      await cluster.run(idleMs);
      cluster.holdFrames({ to: 2, log: "metadata" });
      const removal = remove(cluster, 2);
      await cluster.until(() => !isMember(cluster, 2));
      expect([cluster.leads(1, 2), isMember(cluster, 2, 2)]).toEqual([true, true]);
      await cluster.result(removal);
      await cluster.result(cluster.start(4));
      expect(await count(cluster, 4)).toBe("1:2");
    });
  },
);

describe("a shard is placed for the first time while its log still needs a node that has left the cluster", () => {
  test.each([
    ["on that node too", [1, 2, 4]],
    ["on the other nodes", [1, 2, 3]],
  ])("%s: the removal waits for the log", async (_, nodes) => {
    const cluster = await started({ nodes: 4 });
    const log = await stallLog(cluster);
    // Three nodes remain, so one of them may fail.
    const removal = remove(cluster, 4, [2]);
    await cluster.until(() => !isMember(cluster, 4));
    await cluster.place(1, nodes);
    await cluster.run(1_000);
    expect(cluster.members(1).voters).toEqual([1, 2, 3, 4]);
    log.release();
    await cluster.result(removal);
    expect(await count(cluster, 1)).toBe("1:3");
  });

  test("a removal that has timed out goes on when it is repeated", async () => {
    const cluster = await started({ nodes: 4 });
    const log = await stallLog(cluster);
    const first = cluster.request(1, { type: "remove", name: "n4" });
    await cluster.until(() => !isMember(cluster, 4));
    await cluster.place(1, [1, 2, 4]);
    expect(await cluster.result(first)).toContain("n4 is out of the cluster, but do not stop it yet");
    const removal = remove(cluster, 4);
    log.release();
    await cluster.result(removal);
    expect(await count(cluster, 1)).toBe("1:3");
  });
});

describe("a learner of a log with fixed members", () => {
  test("can be removed", async () => {
    const cluster = await started({ nodes: 3, joined: 1, initialEngine: "multi-paxos" });
    expect(cluster.members(1)).toEqual({ voters: [1, 2, 3], all: [1, 2, 3, 4] });
    await cluster.result(remove(cluster, 4));
    expect(cluster.members(1).all).toEqual([1, 2, 3]);
  });

  test("gets a vote when the shard is placed on it", async () => {
    const cluster = await started({ nodes: 3, joined: 1, initialEngine: "multi-paxos" });
    expect(cluster.members(1)).toEqual({ voters: [1, 2, 3], all: [1, 2, 3, 4] });
    await move(cluster, [4, 1, 2, 3]);
    await cluster.until(() => cluster.leads(1, 4));
    expect(await count(cluster, 4)).toBe("1:2");
  });
});

test("a drain does not wait for a successor in a log where all nodes vote", async () => {
  const cluster = await started({ nodes: 3, joined: 1 });
  // Nodes 4 and 5 become voters of the logs, but the cluster does not promote a learner that seems to be down.
  cluster.holdFrames({ from: 4, log: "metadata" });
  await cluster.run(2_000);
  await cluster.result(cluster.start(5));
  await cluster.until(() => [0, 1].every((shard) => cluster.members(shard).voters.length === 5));
  expect(cluster.members("metadata").voters).toEqual([1, 2, 3]);
  expect(await cluster.operate(1, { type: "drain", name: "n4", isCancelled: false })).toContain(
    "it still votes, since no other node can take its place",
  );
});
