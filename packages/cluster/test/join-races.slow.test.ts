/** A joining node meets nodes that know too little, a new leader or a move, and serves in the end. */
import { expect, test } from "vitest";
import { count, isMember, started } from "./operators.ts";

test("a node returns to a log whose leader has dropped it before hearing that it had joined", async () => {
  const cluster = await started({ nodes: 3 });
  await cluster.elect(1, 1);
  const news = cluster.holdFrames({ to: 2, log: "metadata" });
  await cluster.result(cluster.start(4));
  await cluster.until(() => cluster.members(1, 2).all.includes(4));
  await cluster.run(1_000);
  await cluster.elect(1, 2);
  await cluster.until(() => !cluster.members(1).all.includes(4));
  news.release();
  await cluster.until(() => cluster.members(1).all.includes(4));
  expect(await count(cluster, 4)).toBe("1:2");
});

test("a node asks again if the leader whose metadata it has copied dies before admitting it", async () => {
  const cluster = await started({ nodes: 3 });
  const requests = cluster.holdFrames({ from: 4, log: "metadata", type: "join" });
  const serving = cluster.start(4);
  await cluster.until(() => requests.messages.length > 0);
  cluster.holdFrames({ from: 1, to: [2, 3], log: "metadata" });
  const copy = cluster.holdFrames({ to: 4, type: "snapshotChunk" });
  requests.release();
  await cluster.until(() => copy.messages.length > 0);
  cluster.crash(1);
  cluster.holdFrames({ from: 1, type: "raft" });
  copy.release();
  await cluster.until(() => isMember(cluster, 1, 4));
  expect([2, 3, 4].filter((number) => isMember(cluster, 4, number))).toEqual([]);
  await cluster.result(serving);
  expect(await count(cluster, 4)).toBe("1:2");
});

test("a node tries its other addresses if it has asked a removed node", async () => {
  const cluster = await started({ nodes: 3 });
  expect(await cluster.operate(1, { type: "remove", name: "n3" })).toContain("you can stop its process");
  await cluster.run(8_000);
  cluster.joinsThrough = [3, 1];
  await cluster.result(cluster.start(4));
  expect(cluster.waits.join()).toContain("Use another node in the cluster");
  expect(await count(cluster, 4)).toBe("1:2");
});

test("a node serves although a shard is placed elsewhere before a log with fixed members has taken it in", async () => {
  const cluster = await started({ nodes: 3, initialEngine: "multi-paxos" });
  // The move cannot end while node 3 is down.
  cluster.crash(3);
  const serving = cluster.start(4);
  await cluster.until(() => isMember(cluster, 4));
  await cluster.place(1, [1, 2, 3]);
  await cluster.result(serving);
  expect(cluster.placement(1)).toMatchObject({ leaving: [4], phase: "copying" });
  expect(cluster.members(1).all).toEqual([1, 2, 3]);
  expect(await count(cluster, 4)).toBe("1:2");
});
