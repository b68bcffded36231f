/**
 * Groups that are created while the cluster runs: announcement, election, opening, dropping, and members that were
 * absent.
 */
import { memberOf, type MemberId } from "@quipu/consensus";
import type { GroupEngine } from "@quipu/protocol";
import { describe, expect, test } from "vitest";
import { decodeGroupParameters, encodeGroupParameters, type Loglet } from "../src/mod.ts";
import { bothEngines, bytesOf, engineOf, Reading, TestCluster } from "./group-harness.ts";

const members = (...nodes: readonly number[]): MemberId[] => nodes.map((node) => memberOf(node, 0));
const [one, two, three, four] = members(1, 2, 3, 4) as [MemberId, MemberId, MemberId, MemberId];

function prepare(cluster: TestCluster, member: MemberId, engine: GroupEngine): Promise<string> {
  return engineOf(cluster.node(member).engines, engine).prepare();
}

async function refused(cluster: TestCluster, call: Promise<unknown>): Promise<unknown> {
  return await cluster.until(call.catch((error: unknown) => error));
}

const made = (cluster: TestCluster, member: MemberId): readonly number[] => cluster.node(member).engines.made();

describe.each(bothEngines)("%s: a group that is prepared", (engine) => {
  test("has a leader when it is there, and a part on every bootstrap voter; each opens it by its parameters", async () => {
    const cluster = await TestCluster.open({ seed: 1 });
    await cluster.untilLeader();
    const parameters = await cluster.until(prepare(cluster, two, engine));
    expect(decodeGroupParameters(parameters)).toEqual({ group: 2, members: cluster.initialMembers });
    const views = cluster.initialMembers.flatMap((member) =>
      cluster
        .node(member)
        .engines.groups()
        .filter(({ group }) => group === 2)
        .map((group) => [group.engine, group.inspect().role === "leader"]),
    );
    expect(views.filter(([, leads]) => leads === true)).toEqual([[engine, true]]);
    await cluster.until(() => cluster.initialMembers.every((member) => made(cluster, member).includes(2)));
    const logs: Loglet[] = [];
    for (const member of cluster.initialMembers) logs.push(await cluster.openGroup(member, engine, parameters));
    expect(logs.map((log) => log.engine)).toEqual([engine, engine, engine]);
    for (const [i, log] of logs.entries()) await cluster.until(log.append([bytesOf(`from ${i}`)]));
    const readings = logs.map((log) => new Reading(log));
    await cluster.until(() => readings.every(({ all }) => all.join() === "from 0,from 1,from 2"));
  });

  test("is open for a member that was down at the announcement, by its parameters", async () => {
    const cluster = await TestCluster.open({ seed: 2 });
    await cluster.untilLeader();
    cluster.crash(three);
    const parameters = await cluster.until(prepare(cluster, one, engine));
    const log = await cluster.openGroup(one, engine, parameters);
    await cluster.until(log.append([bytesOf("a")]));
    await cluster.start(three);
    await cluster.forMs(1000);
    // The announcements are over.
    expect(made(cluster, three)).toEqual([1]);
    const late = await cluster.openGroup(three, engine, parameters);
    const reading = new Reading(late);
    await cluster.until(() => reading.all.includes("a"));
    await cluster.until(late.append([bytesOf("b")]));
  });

  test("waits for a majority; a member that was down meanwhile finds its part again when it is announced", async () => {
    const cluster = await TestCluster.open({
      seed: 3,
      initialMembers: [1, 2, 3],
      settings: { prepareDeadlineTicks: 2000 },
    });
    cluster.plannedMembers = members(1, 2, 3, 4, 5);
    cluster.crash(three);
    const prepared = prepare(cluster, one, engine);
    await cluster.until(() => made(cluster, two).includes(2));
    await cluster.restart(two);
    expect(made(cluster, two)).toEqual([1, 2]);
    expect(cluster.node(two).engines.groups()).toHaveLength(1);
    await cluster.until(() => cluster.node(two).engines.groups().length === 2);
    await cluster.start(three);
    const parameters = await cluster.until(prepared);
    const log = await cluster.openGroup(three, engine, parameters);
    await cluster.until(log.append([bytesOf("a")]));
  });

  test("on a node without a vote is ready when a voter reports it", async () => {
    const cluster = await TestCluster.open({ seed: 4 });
    await cluster.untilLeader();
    await cluster.start(four, "join");
    const parameters = await cluster.until(prepare(cluster, four, engine));
    const leads = cluster.initialMembers.filter((member) =>
      cluster
        .node(member)
        .engines.groups()
        .some((group) => group.group === 2 && group.inspect().role === "leader"),
    );
    expect(leads).toHaveLength(1);
    expect(made(cluster, four)).not.toContain(2);
    const log = await cluster.until(engineOf(cluster.node(four).engines, engine).open(parameters));
    if (engine === "raft") {
      await cluster.until((log as Loglet).append([bytesOf("a")]));
    } else {
      expect(log).toBeUndefined();
      expect(made(cluster, four)).not.toContain(2);
    }
  });

  test("that finds no majority in time is dropped; unreachable members drop it as soon as they send a message", async () => {
    const cluster = await TestCluster.open({ seed: 5 });
    await cluster.untilLeader();
    cluster.plannedMembers = members(1, 2, 3, 4, 5, 6, 7);
    const prepared = prepare(cluster, one, engine);
    await cluster.until(() => made(cluster, two).includes(2) && made(cluster, three).includes(2));
    cluster.isolate(three);
    expect(await refused(cluster, prepared)).toMatchObject({ code: "NOQUORUM", outcome: "definite" });
    expect(made(cluster, one)).toEqual([1]);
    await cluster.until(() => made(cluster, two).length === 1);
    expect(made(cluster, three)).toEqual([1, 2]);
    cluster.heal();
    await cluster.until(() => made(cluster, three).length === 1);
    // A number that was given out is not given out again.
    cluster.plannedMembers = undefined;
    const parameters = await cluster.until(prepare(cluster, one, engine));
    expect(decodeGroupParameters(parameters).group).toBe(3);
  });

  test("and never opened is dropped by all members when it is discarded, except where it is in a chain", async () => {
    const cluster = await TestCluster.open({ seed: 6 });
    await cluster.untilLeader();
    const parameters = await cluster.until(prepare(cluster, one, engine));
    await cluster.until(() => cluster.initialMembers.every((member) => made(cluster, member).includes(2)));
    const log = await cluster.openGroup(three, engine, parameters);
    await cluster.until(engineOf(cluster.node(one).engines, engine).discard(parameters));
    await cluster.until(() => made(cluster, two).length === 1);
    expect(made(cluster, one)).toEqual([1]);
    await cluster.forMs(1000);
    expect(made(cluster, three)).toEqual([1, 2]);
    expect(cluster.node(three).engines.groups()).toHaveLength(2);
    await log.close();
  });

  test("and opened is given back by this node alone: the others may need it", async () => {
    const cluster = await TestCluster.open({ seed: 7 });
    await cluster.untilLeader();
    const parameters = await cluster.until(prepare(cluster, one, engine));
    const logs: Loglet[] = [];
    for (const member of cluster.initialMembers) logs.push(await cluster.openGroup(member, engine, parameters));
    await cluster.until(engineOf(cluster.node(one).engines, engine).discard(parameters));
    await cluster.forMs(1000);
    expect(cluster.initialMembers.map((member) => made(cluster, member).length)).toEqual([1, 2, 2]);
    await cluster.until((logs[2] as Loglet).append([bytesOf("a")]));
  });

  test("is not made again by an announcement that is late, nor where its number has passed", async () => {
    const cluster = await TestCluster.open({ seed: 8 });
    await cluster.untilLeader();
    const announce = async (group: number): Promise<void> => {
      cluster
        .node(one)
        .hub.send(two, { type: "groupMade", group, engine, members: cluster.initialMembers, learners: [] });
      await cluster.forMs(1000);
    };
    await announce(7);
    expect(made(cluster, two)).toEqual([1, 7]);
    await cluster.until(cluster.node(two).engines.discardGroup(7));
    await announce(7);
    expect(made(cluster, two)).toEqual([1]);
    await cluster.restart(two);
    await announce(7);
    expect(made(cluster, two)).toEqual([1]);
    cluster.node(one).hub.send(two, { type: "groupMade", group: 8, engine, members: [one, three], learners: [] });
    await cluster.forMs(1000);
    expect(made(cluster, two)).toEqual([1]);
    // The same where the node that prepared the group has dropped it.
    await announce(9);
    cluster.node(one).hub.send(two, { type: "groupDropped", group: 9 });
    await cluster.until(() => !made(cluster, two).includes(9));
    await cluster.restart(two);
    await announce(9);
    expect(made(cluster, two)).toEqual([1]);
  });

  test("and dropped while a member still writes it to its disk is removed there, and ends no process", async () => {
    const cluster = await TestCluster.open({ seed: 11, delayMsMax: 1 });
    await cluster.untilLeader();
    const { hub } = cluster.node(one);
    const { operations } = cluster.node(two).disk;
    hub.send(two, { type: "groupMade", group: 7, engine, members: cluster.initialMembers, learners: [] });
    hub.send(two, { type: "groupDropped", group: 7 });
    await cluster.forMs(100);
    expect(cluster.node(two).disk.operations).toBeGreaterThan(operations);
    expect(cluster.node(two).fatal).toEqual([]);
    expect(made(cluster, two)).toEqual([1]);
  });

  test("ends with the engines", async () => {
    const cluster = await TestCluster.open({ seed: 9 });
    cluster.plannedMembers = members(1, 8, 9);
    const { engines } = cluster.node(one);
    const prepared = prepare(cluster, one, engine);
    await cluster.until(() => engines.groups().length === 2);
    await engines.close();
    expect(await refused(cluster, prepared)).toMatchObject({ code: "SHUTTING_DOWN" });
    expect(await refused(cluster, prepare(cluster, one, engine))).toMatchObject({ code: "SHUTTING_DOWN" });
  });
});

test("a group of one engine is not opened as one of the other", async () => {
  const cluster = await TestCluster.open({ seed: 10 });
  const parameters = encodeGroupParameters({ group: 1, members: cluster.initialMembers });
  const opened = cluster.node(one).engines.multiPaxos.open(parameters);
  expect(await refused(cluster, opened)).toMatchObject({ code: "LOG_CORRUPT" });
});

test("a node refuses to prepare more groups than its write-ahead log may have, and goes on", async () => {
  const cluster = await TestCluster.open({ seed: 1 });
  await cluster.untilLeader();
  let result: unknown = "";
  while (typeof result === "string") result = await refused(cluster, prepare(cluster, one, "raft"));
  expect(result).toMatchObject({ code: "OVERLOADED" });
  await cluster.untilLeader();
});
