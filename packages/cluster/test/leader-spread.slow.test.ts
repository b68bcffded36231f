/** The spread of shard leaders over the nodes, and the choice of their successors. */
import { bootstrapConfiguration, type MemberId, memberOf } from "@quipu/consensus";
import { TestCluster } from "@quipu/simulator/testing";
import { describe, expect, test } from "vitest";
import { everywhere, withMembers } from "../src/topology/placement.ts";
import { register } from "./leader-admin.ts";

const settings = { wal: { segmentBytes: 512 * 1024, frameBytesMax: 64 * 1024, groupsMax: 24 } };

/** Number of shards that each node leads, by its own report. */
const leads = (cluster: TestCluster): readonly number[] =>
  cluster.hosts.map(({ node }) => {
    const shards = node?.openShards === undefined ? [] : node.shards.map.shards;
    return shards.filter((shard) => node?.logOf(shard).group?.inspect().role === "leader").length;
  });

describe("the order of voters", () => {
  const voters = [memberOf(3, 9), memberOf(1, 0), memberOf(2, 500), memberOf(4, 0)];
  const preferenceOf = (shard: number, members: readonly MemberId[]): readonly number[] =>
    withMembers(everywhere, shard, bootstrapConfiguration(members)).nodes;

  test("puts each voter first equally often, and second equally often after each first", () => {
    const places = new Map<string, number>();
    for (let shard = 0; shard < 48; shard++) {
      const order = preferenceOf(shard, voters);
      expect(new Set(order)).toEqual(new Set([1, 2, 3, 4]));
      for (const key of [`${order[0]}`, `${order[0]} ${order[1]}`]) places.set(key, (places.get(key) ?? 0) + 1);
    }
    expect([...places].filter(([key]) => !key.includes(" ")).map(([, count]) => count)).toEqual([12, 12, 12, 12]);
    expect(new Set([...places].filter(([key]) => key.includes(" ")).map(([, count]) => count))).toEqual(new Set([4]));
  });

  test("does not depend on the generation of a node's disk", () => {
    const renewed = voters.map((member, i) => (i === 2 ? memberOf(2, 7) : member));
    for (let shard = 0; shard < 24; shard++) {
      expect(preferenceOf(shard, renewed)).toEqual(preferenceOf(shard, voters));
    }
  });
});

test("leaders are spread evenly: over all nodes, over the remaining ones after a failure, and again when the node returns", async () => {
  const cluster = new TestCluster(3, { shards: 6, settings });
  await cluster.startAll();
  await cluster.until(() => leads(cluster).join() === "2,2,2");
  // An even spread may be a coincidence, so wait until it is stable.
  await cluster.run(20_000);
  const reigns = (): readonly string[] => {
    const { member } = cluster.host(2);
    const leaderships = cluster.host(1).up.shards.map.shards.map((shard) => cluster.host(1).up.leadershipOf(shard));
    return leaderships.map(({ leader, term }) => (leader === member ? "of 2" : `${leader} in ${term}`));
  };
  const others = reigns();
  cluster.crash(2);
  await cluster.until(() => leads(cluster).join() === "3,0,3");
  // The remaining leaders keep their shards, although the nodes briefly disagree about which ones are alive.
  expect(reigns().map((reign, shard) => (others[shard] === "of 2" ? "of 2" : reign))).toEqual(others);
  void cluster.start(2);
  await cluster.until(() => leads(cluster).join() === "2,2,2");
  // The leadership stays there.
  const terms = (): readonly number[] =>
    cluster.host(1).up.shards.map.shards.map((shard) => cluster.host(1).up.logOf(shard).group?.inspect().term ?? 0);
  const before = terms();
  await cluster.run(30_000);
  expect(terms()).toEqual(before);
  for (const { fatal } of cluster.hosts) expect(fatal).toEqual([]);
});

test("a drained leader hands over to a node that runs, also if no other one reaches all", async () => {
  const cluster = new TestCluster(5, { shards: 5, settings });
  await cluster.startAll();
  await register(cluster);
  cluster.crash(1);
  // Only node 5 hears all others.
  cluster.passes = (from, to) => from === 5 || to === 5;
  await cluster.until(() => leads(cluster)[4] === 5, 60_000);
  void cluster.host(5).up.topology?.change({ type: "drainNode", node: 5 });
  await cluster.until(() => leads(cluster)[4] === 0, 60_000);
});

test("if two nodes cannot reach each other, the node that reaches both leads until the link is repaired", async () => {
  const cluster = new TestCluster(3, { shards: 3, settings });
  await cluster.startAll();
  await register(cluster);
  await cluster.until(() => leads(cluster).join() === "1,1,1");
  cluster.passes = (from, to) => from + to !== 3;
  await cluster.until(() => leads(cluster).join() === "0,0,3", 20_000);
  await cluster.run(10_000);
  expect(leads(cluster)).toEqual([0, 0, 3]);
  // But not if it is being drained.
  void cluster.host(3).up.topology?.change({ type: "drainNode", node: 3 });
  await cluster.until(() => leads(cluster)[2] === 0);
  void cluster.host(3).up.topology?.change({ type: "cancelDrain", node: 3 });
  await cluster.until(() => leads(cluster).join() === "0,0,3");
  cluster.passes = () => true;
  await cluster.until(() => leads(cluster).join() === "1,1,1");
  for (const { fatal } of cluster.hosts) expect(fatal).toEqual([]);
});
