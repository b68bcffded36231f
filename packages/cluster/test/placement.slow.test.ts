/** Replicas on some nodes of a cluster, which move while clients write. */
import { decodePeerFrame } from "@quipu/protocol";
import { RecordingCaller } from "@quipu/shard/testing";
import { PlacedCluster } from "@quipu/simulator/testing";
import { describe, expect, test } from "vitest";
import { isMoving } from "../src/topology/placement.ts";

describe.each(["raft", "multi-paxos"])("on %s", (initialEngine) => {
  test("a shard moves to other nodes and back, and nothing of it stays behind", async () => {
    const cluster = new PlacedCluster(5, { initialEngine });
    await cluster.startAll();
    const key = cluster.keyOf(1);
    expect(await cluster.count(1, key)).toBe("1:1");
    await cluster.place(1, [1, 2, 3]);
    await cluster.untilMoved(1, [1, 2, 3]);
    expect(await cluster.count(2, key)).toBe("1:2");
    await cluster.place(1, [4, 5, 3]);
    await cluster.untilMoved(1, [3, 4, 5]);
    expect(await cluster.count(4, key)).toBe("1:3");
    // Through a node that has the shard.
    expect(await cluster.count(1, key)).toBe("1:4");
    await cluster.place(1, [1, 4]);
    await cluster.untilMoved(1, [1, 4]);
    expect(await cluster.count(1, key)).toBe("1:5");
    for (const { number } of cluster.hosts) cluster.crash(number);
    await cluster.startAll();
    expect(cluster.remains(1)).toEqual([1, 4]);
    expect(await cluster.count(4, key)).toBe("1:6");
  });

  test("clients that read and write all the time hear no error from any node", async () => {
    const cluster = new PlacedCluster(3, { initialEngine });
    await cluster.startAll();
    const caller = new RecordingCaller();
    const key = new TextEncoder().encode(cluster.keyOf(1));
    const requests = [
      { type: "read", operation: { type: "databaseSize", database: 1 } },
      { type: "add", database: 0, bytes: key, start: 0, end: key.length, delta: 0 },
    ] as const;
    let sent = 0;
    for (const node of [2, 1, 3, 1, 2]) {
      await cluster.place(1, [node]);
      for (; cluster.remains(1).join() !== String(node); await cluster.run(2)) {
        for (const { up } of cluster.hosts)
          for (const request of requests) up.shards.handler(1).submit(caller, 1, request);
        sent += cluster.hosts.length * requests.length;
      }
    }
    await cluster.until(() => caller.replies.length === sent);
    expect(new Set(caller.replies)).toEqual(new Set(["1:0"]));
  });

  test("clients that write all the time hear no error from nodes that stay", async () => {
    const cluster = new PlacedCluster(4, { initialEngine });
    await cluster.startAll();
    const key = cluster.keyOf(2);
    let value = 0;
    await cluster.place(2, [1, 2, 3]);
    const isMoved = (): boolean => cluster.remains(2).join() === "1,2,3";
    for (; !isMoved(); await cluster.run(5)) expect(await cluster.count(1, key)).toBe(`1:${++value}`);
    await cluster.place(2, [1, 2, 4]);
    const isSwapped = (): boolean => cluster.remains(2).join() === "1,2,4";
    for (; !isSwapped(); await cluster.run(5)) expect(await cluster.count(1, key)).toBe(`1:${++value}`);
    await cluster.untilMoved(2, [1, 2, 4]);
    expect(await cluster.count(4, key)).toBe(`1:${++value}`);
    cluster.allFine();
  });
});

test("a node that was down while its replica moved away gets it again", async () => {
  const cluster = new PlacedCluster(4);
  await cluster.startAll();
  const key = cluster.keyOf(1);
  await cluster.place(1, [1, 2, 4]);
  await cluster.untilMoved(1, [1, 2, 4]);
  expect(await cluster.count(1, key)).toBe("1:1");
  cluster.crash(4);
  await cluster.place(1, [1, 2, 3]);
  await cluster.until(() => {
    const placement = cluster.placement(1);
    return placement !== undefined && !isMoving(placement);
  });
  expect(await cluster.count(3, key)).toBe("1:2");
  await cluster.place(1, [1, 2, 4]);
  void cluster.start(4);
  await cluster.untilMoved(1, [1, 2, 4]);
  expect(await cluster.count(4, key)).toBe("1:3");
});

test("a cluster knows from its bootstrap how many replicas a shard is to have", async () => {
  const cluster = new PlacedCluster(3, { replicas: 5 });
  await cluster.startAll();
  await cluster.until(() => cluster.hosts.every(({ node }) => node?.topology?.replicas === 5));
  for (const { number } of cluster.hosts) cluster.crash(number);
  for (const { number } of cluster.hosts) void cluster.start(number, false, { replicas: 1 });
  await cluster.until(() => cluster.hosts.every(({ node }) => node?.isServing === true));
  expect(cluster.host(1).up.topology?.replicas).toBe(5);
});

test("a node soon stops forwarding to a replica that answers, but is cut off from the other replicas", async () => {
  const cluster = new PlacedCluster(5, { shards: 2 });
  await cluster.startAll();
  await cluster.place(1, [1, 2, 3]);
  await cluster.untilMoved(1, [1, 2, 3]);
  const key = cluster.keyOf(1);
  const isForwarding = (frame: Uint8Array): boolean =>
    decodePeerFrame(frame)?.message.type.startsWith("shardRe") === true;
  let service = 0;
  cluster.passes = (from, to, frame) => {
    if (from === 5 && isForwarding(frame)) service = to;
    return true;
  };
  await cluster.count(5, key);
  cluster.passes = (from, to, frame) => (from !== service && to !== service) || isForwarding(frame);
  const cutMs = cluster.clock.monotonicMs();
  expect(await cluster.count(5, key)).toBe("1:2");
  expect(cluster.clock.monotonicMs() - cutMs).toBeLessThan(4_000);
});

test("leaving replicas that wait for the archive serve on if the staying one dies", async () => {
  const cluster = new PlacedCluster(3);
  await cluster.startAll();
  for (const { up } of cluster.hosts) up.openShards?.archiveWith({ mayDrop: () => true, requestLeave: () => false });
  await cluster.place(1, [3]);
  await cluster.until(() => cluster.placement(1).phase !== "copying");
  await cluster.run(1_000);
  cluster.crash(3);
  await cluster.run(3_000);
  expect(await cluster.count(1, cluster.keyOf(1))).toBe("1:1");
});
