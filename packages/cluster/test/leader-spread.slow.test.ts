/** Which node leads which shard, and which node takes over. */
import { memberOf } from "@quipu/consensus";
import { TestCell } from "@quipu/simulator/testing";
import { describe, expect, test } from "vitest";
import { preferenceOf } from "../src/controllers/leader-spread.ts";

const settings = { wal: { segmentBytes: 512 * 1024, frameBytesMax: 64 * 1024, groupsMax: 24 } };

/** Number of shards that each node leads, by its own report. */
const leads = (cell: TestCell): readonly number[] =>
  cell.hosts.map(({ node }) => {
    const shards = node?.openShards === undefined ? [] : node.shards.map.shards;
    return shards.filter((shard) => node?.logOf(shard).group?.inspect().role === "leader").length;
  });

describe("the order of voters", () => {
  const voters = [memberOf(3, 9), memberOf(1, 0), memberOf(2, 500), memberOf(4, 0)];

  test("puts each voter first equally often, and second equally often after each first", () => {
    const places = new Map<string, number>();
    for (let shard = 0; shard < 48; shard++) {
      const order = preferenceOf(shard, voters);
      expect(new Set(order)).toEqual(new Set(voters));
      for (const key of [`${order[0]}`, `${order[0]} ${order[1]}`]) places.set(key, (places.get(key) ?? 0) + 1);
    }
    expect([...places].filter(([key]) => !key.includes(" ")).map(([, count]) => count)).toEqual([12, 12, 12, 12]);
    expect(new Set([...places].filter(([key]) => key.includes(" ")).map(([, count]) => count))).toEqual(new Set([4]));
  });

  test("does not depend on the generation of a node's disk", () => {
    const nodes = (members: readonly number[]): readonly number[] =>
      members.map((member) => voters.indexOf(member as never));
    const renewed = voters.map((member, i) => (i === 2 ? memberOf(2, 7) : member));
    for (let shard = 0; shard < 24; shard++) {
      expect(preferenceOf(shard, renewed).map((member) => renewed.indexOf(member))).toEqual(
        nodes(preferenceOf(shard, voters)),
      );
    }
  });
});

test("leaders are spread evenly: over all nodes, over the remaining ones after a failure, and again when the node returns", async () => {
  const cell = new TestCell(3, { shards: 6, settings });
  await cell.startAll();
  await cell.until(() => leads(cell).join() === "2,2,2");
  // An even spread may be a coincidence, so wait until it is stable.
  await cell.run(20_000);
  const reigns = (): readonly string[] => {
    const { member } = cell.host(2);
    const leaderships = cell.host(1).up.shards.map.shards.map((shard) => cell.host(1).up.leadershipOf(shard));
    return leaderships.map(({ leader, term }) => (leader === member ? "of 2" : `${leader} in ${term}`));
  };
  const others = reigns();
  cell.crash(2);
  await cell.until(() => leads(cell).join() === "3,0,3");
  // The remaining leaders keep their shards, although the nodes briefly disagree about which ones are alive.
  expect(reigns().filter((reign) => others.includes(reign))).toEqual(others.filter((reign) => reign !== "of 2"));
  void cell.start(2);
  await cell.until(() => leads(cell).join() === "2,2,2");
  // The leadership stays there.
  const terms = (): readonly number[] =>
    cell.host(1).up.shards.map.shards.map((shard) => cell.host(1).up.logOf(shard).group?.inspect().term ?? 0);
  const before = terms();
  await cell.run(30_000);
  expect(terms()).toEqual(before);
  for (const { fatal } of cell.hosts) expect(fatal).toEqual([]);
});

test("a drained leader hands over to a node that runs, also if no other one reaches all", async () => {
  const cell = new TestCell(5, { shards: 5, settings });
  await cell.startAll();
  cell.crash(1);
  // Only node 5 hears all others.
  cell.passes = (from, to) => from === 5 || to === 5;
  await cell.until(() => leads(cell)[4] === 5, 60_000);
  void cell.host(5).up.placements?.setDraining([5]);
  await cell.until(() => leads(cell)[4] === 0, 60_000);
});

test("if two nodes cannot reach each other, the node that reaches both leads until the link is repaired", async () => {
  const cell = new TestCell(3, { shards: 3, settings });
  await cell.startAll();
  await cell.until(() => leads(cell).join() === "1,1,1");
  cell.passes = (from, to) => from + to !== 3;
  await cell.until(() => leads(cell).join() === "0,0,3", 20_000);
  await cell.run(10_000);
  expect(leads(cell)).toEqual([0, 0, 3]);
  // But not if it is to be switched off.
  void cell.host(3).up.placements?.setDraining([3]);
  await cell.until(() => leads(cell)[2] === 0);
  void cell.host(3).up.placements?.setDraining([]);
  await cell.until(() => leads(cell).join() === "0,0,3");
  cell.passes = () => true;
  await cell.until(() => leads(cell).join() === "1,1,1");
  for (const { fatal } of cell.hosts) expect(fatal).toEqual([]);
});
