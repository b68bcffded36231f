/** An idle group quiesces on all members, wakes for any request, and misses nothing. */
import { memberOf } from "@quipu/consensus";
import { describe, expect, test } from "vitest";
import { encodeGroupParameters } from "../src/mod.ts";
import type { AnyGroup } from "../src/engines/group/group.ts";
import { bothEngines, bytesOf, type ClusterOptions, Reading, TestCluster } from "./group-harness.ts";

/** 0.5 s above the shortest election timeout. */
const settings = { quiesceAfterTicks: 20 };

function sleeps(cluster: TestCluster, member: number): boolean {
  return (cluster.group(member as never) as AnyGroup).quiesce.isQuiesced;
}

const sleeping = (cluster: TestCluster): readonly boolean[] =>
  [...cluster.nodes.keys()].map((member) => sleeps(cluster, member));

async function quiescedCluster(options: ClusterOptions): Promise<TestCluster> {
  const cluster = await TestCluster.open({ settings, ...options });
  const leader = await cluster.untilLeader();
  await cluster.until(cluster.node(leader).log.append([bytesOf("before")]));
  await cluster.until(() => sleeping(cluster).every(Boolean));
  return cluster;
}

const ends = (promise: Promise<unknown>): Promise<string> =>
  promise.then(
    () => "ok",
    (error: { readonly code: string }) => error.code,
  );

describe.each(bothEngines)("%s:", (engine) => {
  test("all members fall asleep, and stay so: same leader, same term, nothing but node heartbeats on the network", async () => {
    const cluster = await quiescedCluster({ engine });
    const before = cluster.group(cluster.follower()).inspect();
    const sent = cluster.framesSent;
    await cluster.forMs(60_000);
    expect(sleeping(cluster)).toEqual([true, true, true]);
    expect(cluster.group(cluster.follower()).inspect()).toEqual(before);
    // Three nodes with two peers each. Every two ticks of 50 ms there is a node heartbeat and a link report.
    expect(cluster.framesSent - sent).toBeLessThanOrEqual(2 * 3 * 2 * 10 * 60 + 6);
  });

  test("an append on any member is as fast as in a group that is awake, and reaches all members", async () => {
    for (const place of [0, 1, 2]) {
      const cluster = await quiescedCluster({ engine, seed: place + 1 });
      const { log } = cluster.node(cluster.initialMembers[place] as never);
      const readings = [...cluster.nodes.values()].map((node) => new Reading(node.log));
      const sinceMs = cluster.nowMs;
      await cluster.until(log.append([bytesOf("x")]));
      expect(cluster.nowMs - sinceMs).toBeLessThan(50);
      await cluster.until(() => readings.every(({ all }) => all.includes("x")), 500);
      await cluster.until(() => sleeping(cluster).every(Boolean), 10_000);
    }
  });

  test("a tail on any member covers what was appended", async () => {
    const cluster = await quiescedCluster({ engine });
    for (const { log } of cluster.nodes.values()) {
      const { last } = await cluster.until(cluster.node(cluster.follower()).log.append([bytesOf("y")]));
      await cluster.until(() => sleeping(cluster).every(Boolean));
      expect((await cluster.until(log.tail())).tail).toBe(Number(last) + 1);
    }
  });

  test("a leader that was cut off in its sleep answers no read, whatever the others have written since", async () => {
    const cluster = await quiescedCluster({ engine });
    const leader = await cluster.untilLeader();
    cluster.isolate(leader);
    const others = [...cluster.nodes.keys()].filter((member) => member !== leader);
    const stale = ends(cluster.node(leader).log.tail());
    await cluster.until(() => cluster.leader() !== leader && cluster.leader() !== undefined);
    await cluster.until(cluster.node(others[0] as never).log.append([bytesOf("since")]));
    expect(await cluster.until(stale)).toBe("NOQUORUM");
  });

  test("a leader's death is noticed in sleep, and the others elect another within seconds", async () => {
    const cluster = await quiescedCluster({ engine });
    const leader = await cluster.untilLeader();
    cluster.crash(leader);
    await cluster.until(() => cluster.leader() !== undefined && cluster.leader() !== leader, 5_000);
  });

  test("a leader that returns before its absence is noticed finds the others awake", async () => {
    const cluster = await quiescedCluster({ engine });
    await cluster.restart(await cluster.untilLeader());
    await cluster.until(() => cluster.leader() !== undefined, 5_000);
    await cluster.until(ends(cluster.node(cluster.follower()).log.append([bytesOf("z")])));
    await cluster.until(() => sleeping(cluster).every(Boolean), 10_000);
  });

  test("a sleeping leader reports that a member has failed, so that no operator relies on it", async () => {
    const cluster = await quiescedCluster({ engine });
    const leader = await cluster.untilLeader();
    const dead = cluster.follower();
    const isActive = (): boolean | undefined =>
      cluster
        .group(leader)
        .inspect()
        .progress.find(({ member }) => member === dead)?.active;
    expect(isActive()).toBe(true);
    cluster.crash(dead);
    await cluster.until(() => isActive() === false, 2_000);
    expect(sleeps(cluster, leader)).toBe(true);
  });

  test("with one member dead the others sleep; it gets what it missed when it is back", async () => {
    const cluster = await quiescedCluster({ engine });
    const follower = cluster.follower();
    const leader = await cluster.untilLeader();
    cluster.isolate(follower);
    await cluster.forMs(2_000);
    await cluster.until(cluster.node(leader).log.append([bytesOf("missed")]));
    await cluster.until(() => sleeps(cluster, leader), 10_000);
    cluster.heal();
    const reading = new Reading(cluster.node(follower).log);
    await cluster.until(() => reading.all.includes("missed"), 5_000);
    await cluster.until(() => sleeping(cluster).every(Boolean), 20_000);
  });

  test("no member sleeps while one lacks entries", async () => {
    const cluster = await quiescedCluster({ engine });
    const follower = cluster.follower();
    // Its disk stops answering.
    cluster.node(follower).wal.write = () => undefined;
    await cluster.until(cluster.node(await cluster.untilLeader()).log.append([bytesOf("x")]));
    await cluster.forMs(20_000);
    expect(sleeping(cluster)).toEqual([false, false, false]);
  });
});

test("the groups of a node that is gone wake one after another", async () => {
  const cluster = await TestCluster.open({ settings: { ...settings, wakesPerTick: 1 } });
  for (let group = 2; group <= 12; group++) {
    const parameters = encodeGroupParameters({ group, members: cluster.initialMembers });
    for (const member of cluster.initialMembers) await cluster.openGroup(member, "raft", parameters);
  }
  const groupsOf = (member: number): readonly AnyGroup[] =>
    cluster.node(member as never).engines.groups() as readonly AnyGroup[];
  const all = (): readonly AnyGroup[] => cluster.initialMembers.flatMap((member) => groupsOf(member));
  await cluster.until(() => all().every(({ quiesce }) => quiesce.isQuiesced));
  const leader = memberOf(1, 0);
  const elsewhere = (): readonly AnyGroup[] =>
    all().filter(({ leadership: { role, leader: known } }) => role === "leader" && known !== leader);
  while (elsewhere().length > 0) {
    for (const group of elsewhere()) group.transferLeadership(leader);
    await cluster.forMs(1000);
  }
  await cluster.until(() =>
    all().every(({ quiesce, leadership }) => quiesce.isQuiesced && leadership.leader === leader),
  );
  cluster.crash(leader);
  const [left] = [...cluster.nodes.keys()];
  const awake = (): number => groupsOf(left as number).filter(({ quiesce }) => !quiesce.isQuiesced).length;
  await cluster.until(() => awake() > 0);
  expect(awake()).toBeLessThanOrEqual(2);
  await cluster.until(() => groupsOf(left as number).every(({ leadership }) => leadership.leader !== leader), 10_000);
  expect(cluster.node(left as never).fatal).toEqual([]);
});

test.each(bothEngines)(
  "%s: a leader that wakes does not take a member for active that died meanwhile",
  async (engine) => {
    const cluster = await TestCluster.open({ engine, seed: 4, settings });
    const [leader, lost] = [await cluster.untilLeader(), cluster.follower()];
    await cluster.until(() => cluster.group(leader).isQuiesced);
    await cluster.forMs(500);
    cluster.crash(lost);
    await cluster.forMs(2_000);
    expect(cluster.group(leader).isQuiesced).toBe(true);
    await cluster.until(cluster.node(leader).log.tail());
    for (let passedMs = 0; passedMs < 1_500; passedMs += 50) {
      const { progress } = cluster.group(leader).inspect();
      expect(progress.find(({ member }) => member === lost)?.active).toBe(false);
      await cluster.forMs(50);
    }
  },
);

test.each(bothEngines)("%s: a leader that wakes gives the others time to answer, and still leads", async (engine) => {
  // An election timeout that is little longer than two heartbeats.
  const core = { electionTicks: 5, heartbeatTicks: 2 };
  const cluster = await TestCluster.open({ engine, core, settings: { quiesceAfterTicks: 6 } });
  const leader = await cluster.untilLeader();
  const group = cluster.group(leader) as AnyGroup;
  const { leadership } = group;
  const forTicks = (count: number): Promise<void> => {
    const endTicks = group.nowTicks + count;
    return cluster.until(() => group.nowTicks >= endTicks, 2_000);
  };
  // Each round quiesces in another tick of the election timeout, soon after an entry that replaces a heartbeat.
  for (let round = 0; round < 12; round++) {
    group.wake();
    await forTicks(1);
    group.wake();
    await forTicks(3);
    await cluster.until(cluster.node(leader).log.append([bytesOf("x")]));
    await cluster.until(() => group.isQuiesced, 2_000);
    await cluster.forMs(20);
    group.wake();
    expect(group.leadership).toEqual(leadership);
  }
});
