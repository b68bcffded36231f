/**
 * Known bugs of Multi-Paxos implementations, and lessons of "Paxos Made Live" (Chandra, Griesemer, Redstone 2007), one
 * test each.
 */
import { logIndex, memberId, term } from "@quipu/consensus";
import { describe, expect, test } from "vitest";
import { quorumsOf } from "../../src/multi-paxos/state.ts";
import { defaultMultiPaxosSettings } from "../../src/multi-paxos/settings.ts";
import { bootstrapState } from "../cluster.ts";
import { deliveredTexts, elect, leaderOf, newCluster, type PaxosCluster, propose, run } from "./cluster.ts";
import { PaxosInvariants } from "./invariants.ts";
import { accept, ballot, heartbeat, heartbeatReply, Lone, prepare, sentOf, slot } from "./lone.ts";

const members = [1, 2, 3].map(memberId);

/** A cluster of three members, led by 1, in which these records are chosen and delivered everywhere. */
function clusterWith(count: number): PaxosCluster {
  const invariants = new PaxosInvariants();
  const cluster = newCluster({ size: 3, watch: (event) => invariants.watch(event) });
  elect(cluster, 1);
  for (let record = 1; record <= count; record++) propose(cluster, memberId(1), `r${record}`);
  cluster.stabilize();
  return cluster;
}

function reasonOf(one: Lone): string | undefined {
  return one.effectsOf("reply").at(-1)?.reason;
}

describe("phase 1", () => {
  test("an acceptor that has trimmed the requested slots reports this, and never returns an empty suffix", () => {
    const one = new Lone({ start: { index: 5, ballot: [1, 1] }, entries: [slot(6, [1, 1], "f")] });
    expect(one.ask(2, prepare([2, 1], 3))).toMatchObject({ type: "promised", start: 5, through: 2, entries: [] });
    expect(one.ask(2, prepare([2, 1], 6))).toMatchObject({ start: 5, through: 6, last: 6, entries: [{ index: 6 }] });
  });

  test("a candidate that lacks trimmed slots requests a snapshot, and does not lead before it has it", () => {
    const one = new Lone({ promised: [4, 2] });
    one.campaign();
    const sent = one.receive(2, one.promised({ start: 5, last: 7, through: 0 }));
    expect(one.view.role).toBe("candidate");
    expect(one.effectsOf("needSnapshot")).toMatchObject([{ from: 2, atLeast: 5 }]);
    // A member that has trimmed has the state, so it is the better leader.
    expect(sentOf(sent, "takeOver", 2)).toHaveLength(1);
    const { configuration } = one.view;
    const asked = one.step({ type: "installed", start: { index: logIndex(5), term: ballot([3, 1]), configuration } });
    expect(sentOf(asked, "prepare", 2)).toMatchObject([{ from: 6 }]);
    one.receive(2, one.promised({ start: 5, entries: [slot(6, [3, 1], "f")] }));
    expect(one.view).toMatchObject({ role: "leader", committed: 5, last: 6 });
  });

  test("values that others know as chosen are learned, not proposed again", () => {
    const one = new Lone({ promised: [4, 2] });
    one.campaign();
    const entries = [slot(1, [1, 1], "a"), slot(2, [3, 1], "b"), slot(3, [3, 1], "c")];
    one.receive(2, one.promised({ entries, chosen: 2 }));
    expect(one.view).toMatchObject({ role: "leader", committed: 2, delivered: 2 });
    const terms = [1, 2, 3].map((index) => one.core.entry(logIndex(index))?.term);
    expect(terms).toEqual([ballot([1, 1]), ballot([3, 1]), one.view.term]);
  });

  test("answers arrive in chunks within the size limit; lost ones are requested again", () => {
    const entries = Array.from({ length: 10 }, (_, itemIndex) => slot(itemIndex + 1, [1, 1], `e${itemIndex}`));
    const acceptor = new Lone({ member: 2, entries, settings: { messageEntriesMax: 4 } });
    const one = new Lone({ promised: [4, 2] });
    let asked = sentOf(one.campaign(), "prepare", 2);
    for (let round = 0; round < 10 && one.view.role === "candidate"; round++) {
      const answer = acceptor.ask(1, asked[0] as never);
      one.receive(2, answer);
      const again = one.receive(2, answer);
      expect(sentOf(again, "prepare", 2).length).toBeLessThanOrEqual(1);
      // The request is lost, and repeated after a timeout.
      if (one.view.role === "candidate") asked = sentOf(one.tick(2), "prepare", 2);
    }
    expect(one.slots).toEqual(entries.map((_, itemIndex) => `e${itemIndex}`));
  });

  test("a recovered seal is kept, and nothing is proposed after it", () => {
    const one = new Lone({ promised: [4, 2] });
    one.campaign();
    one.receive(2, one.promised({ entries: [slot(1, [1, 1], "a"), slot(2, [1, 1], "<seal>")] }));
    expect(one.slots).toEqual(["a", "<seal>"]);
    one.propose("late");
    expect(reasonOf(one)).toBe("dropped");
    one.accept(2, 1, 2);
    expect(one.view).toMatchObject({ committed: 2, sealedAt: 2 });
    one.propose("late");
    expect(reasonOf(one)).toBe("sealed");
  });

  test("a value after the seal is ignored and never delivered", () => {
    const one = new Lone({ promised: [4, 2] });
    one.campaign();
    const entries = [slot(1, [1, 1], "<seal>"), slot(2, [1, 1], "void")];
    one.receive(2, one.promised({ entries }));
    one.accept(2, 1, 2);
    expect(one.view).toMatchObject({ committed: 1, delivered: 1, sealedAt: 1 });
  });
});

describe("phase 2", () => {
  test("a rejected leader stops: it neither counts answers nor proposes in that ballot again", () => {
    const one = new Lone();
    one.lead();
    one.propose("a");
    one.receive(2, { type: "rejected", ballot: one.view.term, promised: ballot([9, 2]) });
    expect(one.view).toMatchObject({ role: "follower", leader: undefined });
    one.accept(3, 1, 1);
    expect(one.view.committed).toBe(0);
    one.propose("b");
    expect(reasonOf(one)).toBe("dropped");
  });

  test("only lost messages are sent again, at the heartbeat interval", () => {
    const one = new Lone();
    one.lead();
    one.receive(2, heartbeatReply(one.view.term, 1, 0));
    one.propose("a");
    one.propose("b");
    one.propose("c");
    one.accept(2, 3, 3, 0);
    const beat = sentOf(one.tick(), "paxosHeartbeat", 2)[0];
    const again = one.receive(2, heartbeatReply(one.view.term, beat?.number ?? 0, 0));
    expect(sentOf(again, "accept", 2).flatMap(({ entries }) => entries.map(({ index }) => index))).toContain(1);
    // A repeated or old answer contains nothing new.
    expect(sentOf(one.receive(2, heartbeatReply(one.view.term, beat?.number ?? 0, 0)), "accept")).toEqual([]);
  });

  test.each([
    ["arrives after the next heartbeat has left", 0],
    ["is lost, and only that to the next one arrives", 1],
  ])("lost slots are sent again if the answer to a heartbeat %s", (_, answered) => {
    const one = new Lone();
    one.lead();
    one.receive(2, heartbeatReply(one.view.term, 1, 0));
    one.propose("a");
    const beats = [1, 2, 3].flatMap(() => sentOf(one.tick(), "paxosHeartbeat", 2));
    expect(beats).toHaveLength(3);
    const again = one.receive(2, heartbeatReply(one.view.term, beats[answered]?.number ?? 0, 0));
    expect(sentOf(again, "accept", 2)).toMatchObject([{ entries: [{ index: 1 }] }]);
  });

  test("a slow disk does not cause repetitions of received messages", () => {
    const one = new Lone();
    one.lead();
    one.receive(2, heartbeatReply(one.view.term, 1, 0));
    one.propose("a");
    const beat = sentOf(one.tick(), "paxosHeartbeat", 2)[0];
    expect(sentOf(one.receive(2, heartbeatReply(one.view.term, beat?.number ?? 0, 0, 1)), "accept")).toEqual([]);
  });

  test("a gap is filled after a while, even without new proposals", () => {
    const cluster = clusterWith(1);
    propose(cluster, memberId(1), "lost");
    cluster.network = [];
    run(cluster, 5);
    for (const seat of cluster.seats) expect(deliveredTexts(seat)).toEqual(["r1", "lost"]);
  });

  test("a member that lacks chosen slots learns their values from the leader, not only their positions", () => {
    const cluster = clusterWith(2);
    cluster.crash(memberId(3));
    for (let record = 3; record <= 30; record++) propose(cluster, memberId(1), `r${record}`);
    run(cluster, 5);
    // A new leader: the slots were chosen in a ballot in which it does not propose them.
    cluster.step(memberId(1), { type: "transferLeadership", to: memberId(2) });
    run(cluster, 5);
    cluster.restart(memberId(3));
    run(cluster, 20);
    expect(deliveredTexts(cluster.seat(memberId(3)))).toHaveLength(30);
  });

  test("a voter takes over by itself from a leader that does not know that it has to go", () => {
    const cluster = clusterWith(2);
    cluster.step(memberId(3), { type: "transferLeadership", to: memberId(3) });
    run(cluster, 5);
    expect(cluster.core(memberId(3)).inspect().role).toBe("leader");
    propose(cluster, memberId(3), "from the new one");
    run(cluster, 5);
    for (const seat of cluster.seats) expect(deliveredTexts(seat)).toEqual(["r1", "r2", "from the new one"]);
  });

  test("a member that forgot, in a restart, which values are chosen is informed again", () => {
    const cluster = clusterWith(0);
    for (const from of [1, 2]) cluster.cut(memberId(from), memberId(3));
    propose(cluster, memberId(1), "a", "b");
    cluster.stabilize();
    cluster.step(memberId(1), { type: "transferLeadership", to: memberId(2) });
    cluster.stabilize();
    cluster.heal();
    run(cluster, 10);
    propose(cluster, memberId(2), "c");
    cluster.stabilize();
    expect(deliveredTexts(cluster.seat(memberId(3)))).toEqual(["a", "b", "c"]);
    cluster.crash(memberId(3));
    cluster.restart(memberId(3));
    // The first two slots have a lower ballot than that of the leader, so the leader's position says nothing about
    // them.
    expect(cluster.core(memberId(3)).inspect()).toMatchObject({ committed: 0, persisted: 3 });
    run(cluster, 5);
    expect(deliveredTexts(cluster.seat(memberId(3)))).toEqual(["a", "b", "c"]);
  });

  test("a position alone proves nothing about values accepted in another ballot", () => {
    const one = new Lone({ entries: [slot(1, [1, 1], "old")], accepted: { ballot: [1, 1], freeFrom: 1 } });
    one.receive(3, heartbeat([2, 2], { freeFrom: 2, chosen: 1 }));
    expect(one.view.committed).toBe(0);
    one.receive(3, accept([2, 2], 1, ["new"], { freeFrom: 2, chosen: 1 }));
    expect(one.view.committed).toBe(1);
    expect(one.slots).toEqual(["new"]);
  });

  test("P2b a value with the ballot of the chosen one is the chosen one, and is not written again", () => {
    const one = new Lone({ entries: [slot(1, [2, 1], "a")], accepted: { ballot: [2, 1], freeFrom: 1 } });
    const chosen = { ...accept([3, 2], 1, [], { freeFrom: 2, chosen: 1 }), entries: [slot(1, [1, 1], "a")] };
    one.receive(3, chosen);
    expect(one.view.committed).toBe(1);
    expect(one.effectsOf("persist").flatMap(({ append }) => append)).toEqual([]);
  });

  test("limits: slots and bytes of the window; a single proposal is always accepted", () => {
    const one = new Lone({ settings: { windowSlotsMax: 2 } });
    one.lead();
    one.propose("a", "b", "c");
    expect(one.effectsOf("proposed")).toMatchObject([{ first: 1, last: 3 }]);
    one.propose("d");
    expect(reasonOf(one)).toBe("overloaded");
    one.accept(2, 1, 3);
    one.propose("d");
    expect(one.effectsOf("proposed")).toMatchObject([{ first: 4, last: 4 }]);
    const two = new Lone({ settings: { windowBytesMax: 50 } });
    two.lead();
    two.propose("a");
    two.propose("b");
    expect(reasonOf(two)).toBe("overloaded");
  });

  test("the commit position is sent at once to members with outstanding slots, in a separate message", () => {
    const one = new Lone();
    one.lead();
    for (const other of [2, 3]) one.receive(other, heartbeatReply(one.view.term, 1, 0));
    one.propose("a");
    const sent = one.accept(2, 1, 1);
    expect(sentOf(sent, "chosen").map(({ chosen }) => chosen)).toEqual([1, 1]);
    // If other data is sent, it is included there.
    const next = one.propose("b");
    expect(sentOf(next, "accept")).toMatchObject([{ chosen: 1 }, { chosen: 1 }]);
  });

  test("a member that lost its disk is dangerous if it returns with the same id and an empty log", () => {
    // Members 1 and 2 choose "a". Then 1 loses its disk and returns under its old id, which is forbidden: 3 learns
    // nothing of "a".
    const cluster = newCluster({ size: 3 });
    elect(cluster, 1);
    cluster.crash(memberId(3));
    propose(cluster, memberId(1), "a");
    cluster.stabilize();
    expect(deliveredTexts(cluster.seat(memberId(1)))).toEqual(["a"]);
    cluster.crash(memberId(1));
    cluster.crash(memberId(2));
    const wiped = cluster.seat(memberId(1));
    wiped.disk = bootstrapState(members);
    cluster.restart(memberId(1));
    cluster.restart(memberId(3));
    run(cluster, 60);
    const leader = leaderOf(cluster);
    if (leader !== undefined) propose(cluster, leader, "b");
    cluster.stabilize();
    // The value is lost. So a node must give a member without its disk a new id (docs/design/membership.md#bootstrap).
    expect(deliveredTexts(cluster.seat(memberId(3)))).toEqual(["b"]);
  });
});

describe("reads", () => {
  test("a new leader answers no reads before all recovered values are chosen", () => {
    const one = new Lone({ promised: [4, 2] });
    one.campaign();
    one.receive(2, one.promised({ entries: [slot(1, [1, 1], "a")] }));
    one.step({ type: "readBarrier", request: 1 });
    for (const other of [2, 3]) one.receive(other, heartbeatReply(one.view.term, 0, 0, 0, 1));
    expect(one.effectsOf("barrierReady")).toEqual([]);
    one.accept(2, 1, 1);
    const sent = one.tick();
    const barrier = sentOf(sent, "paxosHeartbeat", 2)[0]?.barrier ?? 0;
    one.receive(2, heartbeatReply(one.view.term, 0, 1, 1, barrier));
    expect(one.effectsOf("barrierReady")).toMatchObject([{ request: 1, index: 1 }]);
  });

  test("an answer to an earlier barrier confirms no later one, and an answer to a future barrier confirms none", () => {
    const one = new Lone();
    one.lead();
    one.step({ type: "readBarrier", request: 1 });
    one.receive(2, heartbeatReply(one.view.term, 0, 0, 0, 1));
    expect(one.effectsOf("barrierReady")).toMatchObject([{ request: 1 }]);
    one.step({ type: "readBarrier", request: 2 });
    for (const echo of [1, 9]) one.receive(3, heartbeatReply(one.view.term, 0, 0, 0, echo));
    expect(one.effectsOf("barrierReady")).toEqual([]);
    one.receive(3, heartbeatReply(one.view.term, 0, 0, 0, 2));
    expect(one.effectsOf("barrierReady")).toMatchObject([{ request: 2 }]);
  });

  test("with flexible quorums, a phase-2 quorum must answer, because it intersects every phase-1 quorum", () => {
    const one = new Lone({ voters: [1, 2, 3, 4, 5], settings: { phase1Quorum: 2, phase2Quorum: 4 } });
    one.lead();
    one.step({ type: "readBarrier", request: 1 });
    for (const other of [2, 3]) one.receive(other, heartbeatReply(one.view.term, 0, 0, 0, 1));
    expect(one.effectsOf("barrierReady")).toEqual([]);
    one.receive(4, heartbeatReply(one.view.term, 0, 0, 0, 1));
    expect(one.effectsOf("barrierReady")).toHaveLength(1);
  });

  test("a deposed leader drops its waiting reads", () => {
    const one = new Lone();
    one.lead();
    one.step({ type: "readBarrier", request: 1 });
    one.receive(3, prepare([9, 2]));
    expect(one.effectsOf("reply")).toMatchObject([{ request: 1, reason: "dropped" }]);
  });
});

describe("quorums", () => {
  const of = (voters: number, phase1Quorum: number, phase2Quorum: number): unknown =>
    quorumsOf(
      Array.from({ length: voters }, (_, index) => memberId(index + 1)),
      {
        ...defaultMultiPaxosSettings,
        phase1Quorum,
        phase2Quorum,
      },
    );

  test("must intersect: their sizes together exceed the number of voters", () => {
    expect(of(7, 5, 3)).toEqual({ phase1: 5, phase2: 3 });
    expect(of(4, 0, 0)).toEqual({ phase1: 3, phase2: 3 });
    expect(() => of(7, 4, 3)).toThrow(/may not overlap/);
    expect(() => of(3, 4, 1)).toThrow(/may not overlap/);
  });

  test("a phase-2 quorum smaller than a majority chooses, a phase-1 quorum larger than one elects", () => {
    const one = new Lone({ voters: [1, 2, 3, 4, 5], settings: { phase1Quorum: 4, phase2Quorum: 2 } });
    one.campaign();
    for (const other of [2, 3]) one.receive(other, one.promised({}));
    expect(one.view.role).toBe("candidate");
    one.receive(4, one.promised({}));
    expect(one.view.role).toBe("leader");
    one.propose("a");
    one.accept(5, 1, 1);
    expect(one.view.committed).toBe(1);
  });
});

describe("logs", () => {
  test("after a restart, a member delivers the recorded chosen prefix without a leader", () => {
    const entries = [1, 2, 3].map((index) => slot(index, [1, 1], `e${index}`));
    const one = new Lone({ entries, chosen: 2, accepted: { ballot: [1, 1], freeFrom: 1 } });
    one.tick();
    expect(one.effectsOf("commit")).toMatchObject([{ upTo: 2 }]);
    expect(one.view).toMatchObject({ committed: 2, delivered: 2, last: 3 });
  });

  test("a stored promise below an accepted ballot is refused at the start, because it would be unsafe", () => {
    const entries = [slot(1, [2, 1], "a"), slot(3, [3, 0], "c")];
    expect(() => new Lone({ promised: [2, 2], entries })).toThrow("restored promise");
    const accepted = { ballot: [3, 1], freeFrom: 1 } as const;
    expect(() => new Lone({ promised: [3, 0], accepted, entries })).toThrow("restored promise");
    expect(new Lone({ promised: [3, 1], accepted, entries }).view.last).toBe(3);
  });

  test("the chosen prefix is stored together with another persist", () => {
    const one = new Lone({ settings: { chosenNotedSlots: 2 } });
    for (let index = 1; index <= 4; index++) one.receive(2, accept([1, 1], index, ["x"], { chosen: index }));
    const noted = one.effectsOf("persist").flatMap(({ hardState }) => hardState?.chosen ?? []);
    expect(noted).toEqual([2]);
    expect(one.disk.hardState.chosen).toBe(2);
  });

  test("the chosen prefix is stored as soon as it reaches the seal", () => {
    const one = new Lone();
    one.receive(2, accept([1, 1], 1, ["a", "b", "<seal>"], { chosen: 3 }));
    one.persist();
    expect(one.disk.hardState.chosen).toBe(3);
  });

  test("a trim keeps the seal, and the log never starts after it", () => {
    const one = new Lone();
    one.receive(2, accept([1, 1], 1, ["a", "b", "<seal>"], { chosen: 3 }));
    expect(one.view).toMatchObject({ sealedAt: 3, delivered: 3 });
    one.step({ type: "trim", upTo: logIndex(3) });
    expect(one.view.start.index).toBe(2);
    expect(one.core.startAt(logIndex(3))).toBeUndefined();
    one.restart();
    expect(one.core.entry(logIndex(3))?.kind).toBe("seal");
  });

  test("a snapshot does not delete values accepted above it", () => {
    const entries = [slot(1, [1, 1], "a"), slot(5, [1, 1], "e")];
    const one = new Lone({ entries, accepted: { ballot: [1, 1], freeFrom: 1 } });
    const { configuration } = one.view;
    one.step({ type: "installed", start: { index: logIndex(3), term: ballot([1, 1]), configuration } });
    expect([one.view.start.index, one.slots]).toEqual([3, ["-", "e"]]);
    one.restart();
    expect([one.view.start.index, one.slots]).toEqual([3, ["-", "e"]]);
  });

  test.each([
    ["its own checkpoint keeps the log below it, which an archive may still need", true, 0],
    ["the snapshot of another member replaces what it has accepted there", false, 2],
  ])("after a restart, %s", (_, isOwn, begin) => {
    const entries = [slot(1, [1, 1], "a"), slot(2, [1, 1], "b")];
    const one = new Lone({ entries, accepted: { ballot: [1, 1], freeFrom: 1 } });
    const start = { index: logIndex(2), term: ballot([1, 1]), configuration: one.view.configuration };
    one.step({ type: "installed", start, isOwn });
    expect([one.view.start.index, one.view.committed]).toEqual([begin, 2]);
  });

  test("a member that needs trimmed slots fetches a snapshot and continues from there", () => {
    const cluster = clusterWith(2);
    cluster.crash(memberId(3));
    for (let record = 3; record <= 20; record++) propose(cluster, memberId(1), `r${record}`);
    cluster.stabilize();
    for (const member of [1, 2]) cluster.step(memberId(member), { type: "trim", upTo: logIndex(15) });
    cluster.restart(memberId(3));
    run(cluster, 12);
    const progress = cluster
      .core(memberId(1))
      .inspect()
      .progress.find(({ member }) => member === 3);
    expect(progress?.state).toBe("snapshot");
    const start = cluster.core(memberId(1)).startAt(logIndex(18));
    if (start !== undefined) cluster.step(memberId(3), { type: "installed", start });
    run(cluster, 5);
    expect(deliveredTexts(cluster.seat(memberId(3)))).toEqual(["r19", "r20"]);
  });

  test("every member refuses membership changes", () => {
    const one = new Lone();
    one.step({ type: "changeMembers", request: 1, voters: members, learners: [] });
    expect(reasonOf(one)).toBe("refused");
  });
});

describe("elections", () => {
  test("a single voter leads from the first tick", () => {
    const one = new Lone({ voters: [1] });
    one.tick();
    expect(one.view.role).toBe("leader");
    one.propose("a");
    expect(one.view.delivered).toBe(1);
  });

  test("a returning member does not replace a leader that others can reach", () => {
    const cluster = clusterWith(1);
    const { term: before } = cluster.core(memberId(1)).inspect();
    cluster.crash(memberId(3));
    run(cluster, 40);
    cluster.restart(memberId(3));
    run(cluster, 40);
    expect(cluster.core(memberId(1)).inspect()).toMatchObject({ role: "leader", term: before });
  });

  test("of two candidates in a round, the one with the higher priority has the higher ballot", () => {
    const ballots = [0, 3].map((priority, index) => {
      const one = new Lone({ member: 2 - index, settings: { priority } });
      one.campaign();
      return one.view.term;
    });
    expect(ballots[1]).toBeGreaterThan(ballots[0] as number);
  });

  test("a dead leader is replaced within about one and a half election timeouts", () => {
    for (let seed = 1; seed <= 20; seed++) {
      const cluster = newCluster({ size: 3, seed });
      elect(cluster, 1);
      run(cluster, seed % 7);
      cluster.crash(memberId(1));
      let ticks = 0;
      for (; leaderOf(cluster) === undefined; ticks++) run(cluster, 1);
      expect(ticks).toBeLessThanOrEqual(20);
    }
  });

  test("leadership is transferred without delay, and proposals are refused during the transfer", () => {
    const cluster = clusterWith(3);
    cluster.step(memberId(1), { type: "transferLeadership", to: memberId(2) });
    expect(propose(cluster, memberId(1), "meanwhile")).toBe(false);
    cluster.stabilize();
    expect(leaderOf(cluster)).toBe(2);
  });

  test("a reply that is more than four rounds late, or from before a restart, is ignored", () => {
    const one = new Lone();
    const rounds: number[] = [];
    for (let ticks = 0; ticks < 60; ticks++) {
      for (const { to, message } of one.tick()) {
        if (message.type !== "electionRequest") continue;
        rounds.push(message.round);
        const none = { ballot: term(0), leader: term(0), happy: false };
        one.receive(to, { type: "electionReply", round: message.round - 5, ...none });
      }
    }
    expect(new Set(rounds).size).toBeGreaterThan(5);
    expect(one.view.role).toBe("follower");
  });

  test("a value with unknown outcome is proposed again by the next leader, in its own ballot", () => {
    const cluster = clusterWith(1);
    const first = cluster.core(memberId(1)).inspect().term;
    propose(cluster, memberId(1), "in doubt");
    cluster.persist(memberId(1));
    for (const flight of [...cluster.network]) if (flight.to === 2) cluster.deliver(flight);
    cluster.persist(memberId(2));
    cluster.crash(memberId(1));
    cluster.network = [];
    elect(cluster, 2);
    expect(deliveredTexts(cluster.seat(memberId(3)))).toEqual(["r1", "in doubt"]);
    expect(cluster.core(memberId(3)).entry(logIndex(2))?.term).toBeGreaterThan(first);
  });
});
