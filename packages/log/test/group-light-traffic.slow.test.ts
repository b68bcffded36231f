/** A group stays quiesced under light traffic, and handles faults as fast as one that is awake. */
import type { MemberId } from "@quipu/consensus";
import { decodePeerFrame, type PeerMessage } from "@quipu/protocol";
import { describe, expect, test } from "vitest";
import { groupSettings } from "../src/mod.ts";
import { bothEngines, bytesOf, type ClusterOptions, Reading, TestCluster } from "./group-harness.ts";

const typeOf = (message: PeerMessage): string =>
  message.type === "raft" || message.type === "paxos" ? message.message.type : message.type;

/** The heartbeats of production, and a fast network. */
const realistic = { core: groupSettings.core, delayMsMax: 1 };

async function quiesced(options: ClusterOptions) {
  const cluster = await TestCluster.open({ settings: { quiesceAfterTicks: 20 }, ...options });
  const leader = await cluster.untilLeader();
  const areQuiesced = (): boolean[] => [...cluster.nodes.keys()].map((member) => cluster.group(member).isQuiesced);
  await cluster.until(() => areQuiesced().every(Boolean));
  const sent: string[] = [];
  /** The next frames of these types are lost. */
  const toLose: string[] = [];
  cluster.onSent = (bytes) => {
    const type = typeOf((decodePeerFrame(bytes) ?? expect.unreachable()).message);
    sent.push(type);
    cluster.lossPercent = toLose[0] === type && toLose.shift() ? 100 : 0;
  };
  const append = (member: MemberId) => cluster.until(cluster.node(member).log.append([bytesOf("x")]));
  const timeUntil = async (what: (() => boolean) | Promise<unknown>): Promise<number> => {
    const startMs = cluster.nowMs;
    await cluster.until(what);
    return cluster.nowMs - startMs;
  };
  return { cluster, leader, follower: cluster.follower(), areQuiesced, sent, toLose, append, timeUntil };
}

describe.each(bothEngines)("%s:", (engine) => {
  const [entries, commit] = engine === "raft" ? ["appendEntries", "appendEntries"] : ["accept", "chosen"];

  test("appends, reads and checkpoints on all members wake none", async () => {
    const { cluster, areQuiesced, sent, append } = await quiesced({ engine });
    for (let round = 0; round < 30; round++) {
      const member = cluster.initialMembers[round % 3] as MemberId;
      const { last } = await append(member);
      expect((await cluster.until(cluster.node(member).log.tail())).tail).toBe(last + 1);
      await cluster.node(member).log.trim(last);
      await cluster.forMs(130);
      expect(areQuiesced()).toEqual([true, true, true]);
    }
    expect(sent).not.toContain("wake");
    for (const member of cluster.initialMembers)
      expect(cluster.group(member).inspect().start.index).toBeGreaterThan(20);
  });

  test("a member that has missed the reports of checkpoints trims although the group stays quiesced", async () => {
    const { cluster, leader, follower, areQuiesced, toLose, append } = await quiesced({ engine });
    const { last } = await append(leader);
    await cluster.forMs(500);
    // Two members each tell two others twice.
    toLose.push(...Array<string>(8).fill("checkpointed"));
    for (const member of cluster.initialMembers) if (member !== follower) await cluster.node(member).log.trim(last);
    await cluster.until(() => toLose.length === 0);
    await cluster.node(follower).log.trim(last);
    await cluster.until(() => cluster.group(follower).inspect().start.index > 0, 60_000);
    expect(areQuiesced()).toEqual([true, true, true]);
  });

  test("many records wake all members, and keep them awake", async () => {
    const { cluster, leader, areQuiesced, sent, append } = await quiesced({ engine, delayMsMax: 1 });
    for (const endMs = cluster.nowMs + 2_500; cluster.nowMs < endMs;) await append(leader);
    expect(areQuiesced()).toEqual([false, false, false]);
    expect(sent).not.toContain("quiesce");
  });

  test.each([
    ["a forward", ["forward"]],
    ["the entries", [entries, entries]],
    ["the commit position", ["forwardReply", commit, commit]],
    ["a forward, and the first calls to wake", ["forward", "wake", "wake"]],
  ])("the loss of %s is made up for without an election", async (_what, types) => {
    const { cluster, follower, sent, toLose, append, timeUntil } = await quiesced({ engine });
    await append(follower);
    await cluster.forMs(100);
    const { term } = cluster.group(follower).leadership;
    const readings = [...cluster.nodes.values()].map(({ log }) => new Reading(log));
    toLose.push(...types);
    void cluster.node(follower).log.append([bytesOf("y")]);
    expect(await timeUntil(() => readings.every(({ all }) => all.includes("y")))).toBeLessThan(700);
    await cluster.forMs(2_000);
    expect([toLose, cluster.group(follower).leadership.term]).toEqual([[], term]);
    expect(sent).not.toContain("requestVote");
  });

  // A group that is awake repeats entries with its next heartbeat, and requests after four ticks.
  test.each([
    [entries, 60],
    ["forward", 175],
    ["barrier", 175],
  ])("a lost %s is repeated within %i ms, wherever the beat is", async (type, limitMs) => {
    for (const seed of [1, 2, 3, 4, 5]) {
      const { cluster, leader, follower, sent, toLose, append, timeUntil } = await quiesced({
        engine,
        seed,
        ...realistic,
      });
      await append(follower);
      await cluster.forMs(50 * seed);
      sent.length = 0;
      const lost = type === entries ? [type, type] : [type];
      toLose.push(...lost);
      const { log } = cluster.node(type === entries ? leader : follower);
      const done = type === "barrier" ? log.tail() : log.append([bytesOf("y")]);
      const isRepeated = (): boolean => sent.filter((each) => each === type).length > lost.length;
      expect(await timeUntil(isRepeated)).toBeLessThan(limitMs);
      await cluster.until<unknown>(done);
    }
  });

  // Quiescence under traffic must not make failover slower than these means.
  test.each([
    ["a silent", "idle", engine === "raft" ? 610 : 745],
    ["a silent", "in use", engine === "raft" ? 650 : 665],
    ["a deaf", "idle", engine === "raft" ? 1_300 : 750],
    ["a deaf", "in use", engine === "raft" ? 1_300 : 665],
  ])("%s leader of a group that is %s is replaced within %i ms on average", async (fault, use, limitMs) => {
    const seeds = 12;
    let totalMs = 0;
    for (let seed = 1; seed <= seeds; seed++) {
      const { cluster, leader, timeUntil } = await quiesced({ engine, seed, ...realistic });
      const others = cluster.initialMembers.filter((member) => member !== leader);
      const add = (count: number): void => {
        const node = cluster.nodes.get(cluster.initialMembers[count % 3] as MemberId);
        node?.log.append([bytesOf("x")]).catch(() => undefined);
        cluster.schedule(200, undefined, () => add(count + 1));
      };
      if (use === "in use") add(seed);
      await cluster.until(new Promise<void>((resolve) => cluster.schedule(500 + 21 * seed, undefined, resolve)));
      if (fault === "a silent") cluster.crash(leader);
      else for (const other of others) cluster.cut(other, leader);
      totalMs += await timeUntil(() => others.some((member) => cluster.group(member).leadership.role === "leader"));
    }
    expect(totalMs / seeds).toBeLessThan(limitMs);
  });

  test("followers that miss the notice wake their leader instead of replacing it", async () => {
    const { cluster, leader, areQuiesced, sent, toLose } = await quiesced({ engine });
    const { term } = cluster.group(leader).leadership;
    toLose.push("quiesce", "quiesce");
    cluster.group(leader).transferLeadership(leader);
    await cluster.until(() => toLose.length === 0 && areQuiesced().every(Boolean));
    expect(cluster.group(leader).leadership).toMatchObject({ role: "leader", term });
    expect(sent).not.toContain("requestVote");
  });

  test("an append that wakes a follower early does not delay the failover", async () => {
    // Here all nodes tick at the same moments, so some seeds split the vote.
    const seeds = Array.from({ length: 24 }, (_, at) => at + 1);
    let totalMs = 0;
    for (const seed of seeds) {
      const { cluster, leader, follower, timeUntil } = await quiesced({ engine, seed });
      await cluster.forMs(30 * (1 + ((seed - 1) % 8)));
      cluster.crash(leader);
      const appended = cluster.node(follower).log.append([bytesOf("y")]);
      appended.catch(() => undefined);
      totalMs += await timeUntil(() => cluster.leader() !== undefined);
    }
    expect(totalMs / seeds.length).toBeLessThan(650);
  });

  // A leader that sends but hears nothing is not replaced until then.
  test("a leader without a quorum steps down as soon as one that is awake: after 1.5 election timeouts on average", async () => {
    const timesMs: number[] = [];
    for (const seed of [1, 2, 3, 4, 5, 6, 7, 8]) {
      const { cluster, leader, timeUntil } = await quiesced({ engine, seed });
      await cluster.forMs(30 * seed);
      cluster.isolate(leader);
      timesMs.push(await timeUntil(() => cluster.group(leader).leadership.role !== "leader"));
    }
    expect(timesMs.reduce((sum, each) => sum + each) / timesMs.length).toBeLessThan(750);
    expect(Math.min(...timesMs)).toBeGreaterThan(450);
    expect(Math.max(...timesMs)).toBeLessThan(1_000);
  });

  test("a member of version 1.0 gets heartbeats as a follower, and consent to quiesce as the leader", async () => {
    const { cluster, leader, follower, areQuiesced, sent } = await quiesced({ engine });
    const { hub } = cluster.node(follower);
    const send = hub.send.bind(hub);
    hub.send = (to, message) => send(to, message.type === "nodeHeartbeat" ? { ...message, incarnation: 5 } : message);
    await cluster.forMs(3_000);
    expect(areQuiesced()).toEqual([false, false, false]);
    expect(sent).not.toContain("quiesce");
    cluster.group(leader).transferLeadership(follower);
    await cluster.until(() => areQuiesced().every(Boolean));
    expect(sent.filter((type) => type === "quiesceReply")).toHaveLength(2);
  });
});

test("the end of the leader's process is acted on before the next tick", async () => {
  const { cluster, leader, timeUntil } = await quiesced({ delayMsMax: 1 });
  cluster.crash(leader);
  for (const { hub } of cluster.nodes.values()) (hub as unknown as { onDown(member: MemberId): void }).onDown(leader);
  expect(await timeUntil(() => cluster.leader() !== undefined)).toBeLessThan(25);
});

test("a Multi-Paxos leader that pauses for 450 ms is replaced in at most 3 of 100 runs", async () => {
  let elections = 0;
  for (let seed = 1; seed <= 100; seed++) {
    const { cluster, leader } = await quiesced({ engine: "multi-paxos", seed, ...realistic });
    const { hub, incarnation } = cluster.node(leader);
    const [schedule, onFrame] = [cluster.schedule.bind(cluster), hub.onFrame.bind(hub)];
    const wait = (ms) => cluster.until(new Promise((resolve) => schedule(ms, undefined, resolve)));
    let held;
    const unlessPaused = (action) => (held === undefined ? action() : held.push(action));
    cluster.schedule = (ms, owner, action) =>
      schedule(ms, owner, owner === incarnation ? () => unlessPaused(action) : action);
    hub.onFrame = (from, bytes) => unlessPaused(() => onFrame(from, bytes));
    await wait(500 + 21 * seed);
    const { term } = cluster.group(leader).leadership;
    const paused = (held = []);
    await wait(450);
    held = undefined;
    for (const action of paused) action();
    await wait(1_200);
    if (cluster.group(leader).leadership.term !== term) elections++;
  }
  expect(elections).toBeLessThanOrEqual(3);
});
