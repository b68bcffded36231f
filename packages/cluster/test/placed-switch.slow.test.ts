/** The log of a placed shard switches engines, even if the request goes to a node without a replica. */
import { PlacedCluster } from "@quipu/simulator/testing";
import { expect, test } from "vitest";

test("any node begins a switch, and one with a replica completes it", async () => {
  const cluster = new PlacedCluster(4);
  await cluster.startAll();
  const key = cluster.keyOf(1);
  await cluster.count(1, key);
  await cluster.place(1, [1, 2, 3]);
  await cluster.untilMoved(1, [1, 2, 3]);
  let counted = 1;
  for (const engine of ["multi-paxos", "raft"]) {
    const { log } = cluster.host(4).up.logOf(1);
    const before = log.chain().version;
    void log.reconfigure(engine);
    await cluster.until(() => log.chain().version > before && log.chain().next === undefined);
    expect(log.chain().segments.at(-1)?.engine).toBe(engine);
    for (const node of [4, 1]) expect(await cluster.count(node, key)).toBe(`1:${++counted}`);
  }
  expect(cluster.serving(1)).toEqual([1, 2, 3]);
  cluster.allFine();
});

test("the group of a switch whose node has died is removed from all disks, and later switches work", async () => {
  const cluster = new PlacedCluster(3, { shards: 1 });
  await cluster.startAll();
  const groups = (): string => cluster.hosts.map(({ node }) => node?.groupsMade.length).join();
  const before = groups();
  cluster
    .host(1)
    .up.log.reconfigure("raft")
    .catch(() => undefined);
  await cluster.until(() => groups() !== before);
  cluster.crash(1);
  void cluster.start(1);
  await cluster.run(5_000);
  expect(cluster.host(2).up.log.chain().version).toBe(1);
  expect(groups()).not.toBe(before);
  await cluster.until(() => groups() === before);
  const { log } = cluster.host(2).up;
  void log.reconfigure("multi-paxos");
  await cluster.until(() => log.chain().segments.at(-1)?.engine === "multi-paxos");
  cluster.allFine();
});
