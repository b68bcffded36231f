/** Membership of a group: joining, replacing a member that lost its disk, promotion, manual changes. */
import { type MemberId, memberOf, nodeOf } from "@quipu/consensus";
import { describe, expect, test } from "vitest";
import { bytesOf, Reading, TestCluster } from "./group-harness.ts";

/** Returns the voters, or none while the configuration is joint. */
function votersOf(cluster: TestCluster, member: MemberId): readonly MemberId[] {
  const { voters, outgoing } = cluster.group(member).inspect().configuration;
  return outgoing.length === 0 ? voters : [];
}

async function withRecords(cluster: TestCluster): Promise<MemberId> {
  const leader = await cluster.untilLeader();
  for (let i = 0; i < 10; i++) await cluster.until(cluster.node(leader).log.append([bytesOf(`${i}`)]));
  return leader;
}

describe("the keeper", () => {
  test("a new node asks, is let in as a learner, and made a voter together with the next one", async () => {
    const cluster = await TestCluster.open({ seed: 1, lossPercent: 3 });
    await withRecords(cluster);
    const fourth = memberOf(4, 0);
    await cluster.start(fourth, "join");
    await cluster.until(() => cluster.group(fourth).inspect().configuration.learners.includes(fourth));
    const reading = new Reading(cluster.node(fourth).log);
    const { tail } = await cluster.until(cluster.node(fourth).log.tail());
    await cluster.until(() => Math.max(0, ...reading.texts.keys()) === tail - 1);
    expect(reading.all).toEqual(Array.from({ length: 10 }, (_, i) => `${i}`));
    await cluster.until(cluster.node(fourth).log.append([bytesOf("from the new one")]));
    await cluster.forMs(5000);
    expect(votersOf(cluster, fourth)).toHaveLength(3);
    await cluster.start(memberOf(5, 0), "join");
    const sizes = new Set<number>();
    await cluster.until(() => {
      for (const member of cluster.nodes.keys()) sizes.add(cluster.group(member).inspect().configuration.voters.length);
      return votersOf(cluster, fourth).length === 5;
    });
    // Both are promoted at once, so there are never four voters.
    expect(sizes.has(4)).toBe(false);
    await cluster.start(memberOf(6, 0), "join");
    await cluster.start(memberOf(7, 0), "join");
    await cluster.until(() => cluster.group(fourth).inspect().configuration.learners.length === 2);
    await cluster.forMs(5000);
    expect(votersOf(cluster, fourth)).toHaveLength(5);
  });

  test("of two voters that are left, both go on voting; a learner takes the third place", async () => {
    const cluster = await TestCluster.open({ seed: 10 });
    const leader = await withRecords(cluster);
    const gone = [...cluster.nodes.keys()].find((member) => member !== leader) as MemberId;
    const voters = cluster.initialMembers.filter((member) => member !== gone);
    await cluster.until(cluster.group(leader).changeMembers(voters, []));
    cluster.crash(gone);
    await cluster.forMs(5000);
    expect(votersOf(cluster, leader)).toEqual(voters);
    const fourth = memberOf(4, 0);
    await cluster.start(fourth, "join");
    await cluster.until(() => votersOf(cluster, leader).length === 3);
    expect(votersOf(cluster, leader)).toEqual([...voters, fourth]);
  });

  test("a member that was taken out by mistake asks to be let in again", async () => {
    const cluster = await TestCluster.open({ seed: 11, settings: { belongs: () => true } });
    const leader = await withRecords(cluster);
    const out = cluster.follower();
    const voters = cluster.initialMembers.filter((member) => member !== out);
    await cluster.until(cluster.group(leader).changeMembers(voters, []));
    expect(votersOf(cluster, leader)).toEqual(voters);
    await cluster.until(() => votersOf(cluster, leader).length === 3);
  });

  test("a learner takes the place of a voter that is lost, also while the group sleeps", async () => {
    const cluster = await TestCluster.open({ seed: 12, settings: { lostTicks: 400 } });
    const leader = await withRecords(cluster);
    const fourth = memberOf(4, 0);
    await cluster.start(fourth, "join");
    await cluster.until(() => cluster.group(leader).inspect().configuration.learners.includes(fourth));
    const lost = cluster.follower();
    cluster.crash(lost);
    // Long enough to quiesce; the voter may still come back.
    await cluster.forMs(15_000);
    expect(votersOf(cluster, leader)).toContain(lost);
    await cluster.forMs(10_000);
    const present = await cluster.untilLeader();
    expect(votersOf(cluster, present)).toHaveLength(3);
    expect(votersOf(cluster, present)).toContain(fourth);
    expect(cluster.group(present).inspect().configuration.learners).toEqual([lost]);
    // Another failure is survived.
    cluster.crash([...cluster.nodes.keys()].find((member) => member !== present && member !== fourth) as MemberId);
    await cluster.untilLeader();
    await cluster.until(cluster.node(fourth).log.append([bytesOf("x")]));
  });

  test("without a learner that runs, a lost voter keeps its place", async () => {
    const cluster = await TestCluster.open({ seed: 13, settings: { lostTicks: 400 } });
    const leader = await withRecords(cluster);
    const fourth = memberOf(4, 0);
    await cluster.start(fourth, "join");
    await cluster.until(() => cluster.group(leader).inspect().configuration.learners.includes(fourth));
    cluster.crash(fourth);
    cluster.crash(cluster.follower());
    await cluster.forMs(30_000);
    expect(new Set(votersOf(cluster, await cluster.untilLeader()))).toEqual(new Set(cluster.initialMembers));
  });

  test("a voter that is to be switched off gives its vote to a learner", async () => {
    const yielding = new Set<MemberId>();
    const cluster = await TestCluster.open({ seed: 14, settings: { yields: (member) => yielding.has(member) } });
    const leader = await withRecords(cluster);
    const [fourth, leaving] = [memberOf(4, 0), cluster.follower()];
    await cluster.start(fourth, "join");
    await cluster.until(() => cluster.group(leader).inspect().configuration.learners.includes(fourth));
    await cluster.forMs(15_000);
    yielding.add(leaving);
    await cluster.until(() => votersOf(cluster, leader).includes(fourth));
    expect(votersOf(cluster, leader)).not.toContain(leaving);
  });

  test("learners get their votes when one of them no longer yields, even in a quiesced group", async () => {
    const [fourth, fifth] = [memberOf(4, 0), memberOf(5, 0)];
    const yielding = new Set([fourth]);
    const cluster = await TestCluster.open({ seed: 14, settings: { yields: (member) => yielding.has(member) } });
    const leader = await withRecords(cluster);
    for (const member of [fourth, fifth]) await cluster.start(member, "join");
    await cluster.forMs(30_000);
    expect(votersOf(cluster, leader)).toHaveLength(3);
    yielding.clear();
    await cluster.forMs(10_000);
    expect(votersOf(cluster, leader)).toHaveLength(5);
  });

  test("new nodes stay outside where the policy says so", async () => {
    const cluster = await TestCluster.open({ seed: 2, settings: { admitNewNodes: false } });
    await withRecords(cluster);
    const fourth = memberOf(4, 0);
    await cluster.start(fourth, "join");
    await cluster.forMs(10_000);
    expect(votersOf(cluster, fourth)).toEqual([]);
    expect(cluster.group(fourth).inspect().leader).toBeUndefined();
  });

  test("a lost disk comes back under another id, in place of the old member, and is a voter again", async () => {
    const cluster = await TestCluster.open({ seed: 3, settings: { admitNewNodes: false } });
    await withRecords(cluster);
    const lost = cluster.follower();
    cluster.crash(lost);
    const node = lost % 1024;
    const replacement = memberOf(node, 77);
    await cluster.start(replacement, "join");
    await cluster.until(() => votersOf(cluster, replacement).includes(replacement));
    for (const member of cluster.nodes.keys()) {
      await cluster.until(() => !votersOf(cluster, member).includes(lost) && votersOf(cluster, member).length === 3);
    }
    // With the third member gone, the new one is needed for the majority of two.
    const leader = await cluster.untilLeader();
    const other = [...cluster.nodes.keys()].find((member) => member !== leader && member !== replacement);
    if (other !== undefined) cluster.crash(other);
    await cluster.untilLeader();
    await cluster.until(cluster.node(replacement).log.append([bytesOf("x")]));
  });

  test("also if the lost disk was the leader's", async () => {
    const cluster = await TestCluster.open({ seed: 4 });
    const lost = await withRecords(cluster);
    cluster.crash(lost);
    const replacement = memberOf(lost % 1024, 5);
    await cluster.start(replacement, "join");
    await cluster.until(() => votersOf(cluster, replacement).includes(replacement));
    expect(votersOf(cluster, replacement)).not.toContain(lost);
  });

  test("a new member asks again if its admission is lost with the leader", async () => {
    const cluster = await TestCluster.open({ seed: 12 });
    const deposed = await withRecords(cluster);
    const fourth = memberOf(4, 0);
    cluster.isolate(deposed);
    await cluster.start(fourth, "join");
    cluster.isolate(deposed, fourth);
    const admission = cluster.group(deposed).changeMembers(cluster.initialMembers, [fourth]);
    admission.catch(() => undefined);
    await cluster.until(() => cluster.group(fourth).configuration.learners.includes(fourth));
    cluster.crash(deposed);
    const leader = await cluster.untilLeader();
    expect(cluster.group(leader).configuration.learners).toEqual([]);
    cluster.heal();
    await cluster.until(() => cluster.group(leader).configuration.learners.includes(fourth), 10_000);
  });

  test("a member with a new disk asks to join although its snapshot lists the old member of its node", async () => {
    const cluster = await TestCluster.open({ seed: 13 });
    const leader = await withRecords(cluster);
    const lost = cluster.follower();
    const { log } = cluster.node(leader);
    const start = log.replication?.startAt((await cluster.until(log.append([bytesOf("a")]))).last);
    cluster.crash(lost);
    const replacement = memberOf(nodeOf(lost), 5);
    const { replication } = (await cluster.start(replacement, "join")).log;
    cluster.isolate(replacement);
    await cluster.until(replication?.installed(start as Uint8Array) as Promise<void>);
    for (const member of [leader, replacement]) expect(votersOf(cluster, member)).toEqual(cluster.initialMembers);
    cluster.heal();
    await cluster.until(() => votersOf(cluster, leader).includes(replacement), 10_000);
  });

  test("a late message of a member that was replaced does not bring it back", async () => {
    const cluster = await TestCluster.open({ seed: 5 });
    await withRecords(cluster);
    const lost = cluster.follower();
    cluster.crash(lost);
    const replacement = memberOf(lost % 1024, 5);
    await cluster.start(replacement, "join");
    await cluster.until(() => votersOf(cluster, replacement).includes(replacement));
    const leader = await cluster.untilLeader();
    const group = cluster.group(leader) as unknown as { receive(from: MemberId, message: object): void };
    group.receive(lost, { type: "join", group: 1 });
    await cluster.forMs(3000);
    expect(votersOf(cluster, leader)).toContain(replacement);
  });
});

describe("changes by hand", () => {
  test("resolve when the final configuration is committed", async () => {
    const cluster = await TestCluster.open({ seed: 6, settings: { promoteLearners: false } });
    const leader = await withRecords(cluster);
    const [gone] = [...cluster.nodes.keys()].filter((member) => member !== leader) as [MemberId];
    const voters = cluster.initialMembers.filter((member) => member !== gone);
    await cluster.until(cluster.group(leader).changeMembers(voters, [gone]));
    const { configuration, configurationIndex, delivered } = cluster.group(leader).inspect();
    expect(configuration).toEqual({ voters, outgoing: [], learners: [gone], learnersNext: [] });
    expect(configurationIndex).toBeLessThanOrEqual(delivered);
  });

  test("are surely not made by one that does not lead, nor beside another change", async () => {
    const cluster = await TestCluster.open({ seed: 7, settings: { promoteLearners: false } });
    const leader = await withRecords(cluster);
    const [gone] = [...cluster.nodes.keys()].filter((member) => member !== leader) as [MemberId];
    const voters = cluster.initialMembers.filter((member) => member !== gone);
    const refused = { code: "OVERLOADED", outcome: "definite" };
    await expect(cluster.group(gone).changeMembers(voters, [])).rejects.toMatchObject(refused);
    const first = cluster.group(leader).changeMembers(voters, []);
    await expect(cluster.group(leader).changeMembers(cluster.initialMembers, [])).rejects.toMatchObject(refused);
    await cluster.until(first);
  });

  test("of a leader that loses its leadership meanwhile end as unknown, or made", async () => {
    const cluster = await TestCluster.open({ seed: 8, settings: { promoteLearners: false, changeDeadlineTicks: 100 } });
    const leader = await withRecords(cluster);
    const [gone] = [...cluster.nodes.keys()].filter((member) => member !== leader) as [MemberId];
    cluster.isolate(leader);
    const change = cluster.group(leader).changeMembers(
      cluster.initialMembers.filter((member) => member !== gone),
      [],
    );
    const end = change.then(
      () => "made",
      (error: { readonly code: string }) => error.code,
    );
    expect(await cluster.until(end)).toBe("LOG_APPEND_UNKNOWN");
  });
});

test("every member refuses to change the members of a Multi-Paxos group", async () => {
  const cluster = await TestCluster.open({ engine: "multi-paxos", seed: 9 });
  const leader = await cluster.untilLeader();
  const change = cluster.group(leader).changeMembers(cluster.initialMembers.slice(0, 2), []);
  await expect(change).rejects.toMatchObject({ code: "INVALID_CONFIGURATION", outcome: "definite" });
  // A member that was never named has no replica, and is not admitted.
  await expect(cluster.start(memberOf(4, 0))).rejects.toThrow("keeps no part of the log");
});
