/** Liveness: cases in which a group could get stuck although a quorum is connected. */
import { logIndex, memberId, type MultiPaxosSettings, term } from "@quipu/consensus";
import { describe, expect, test } from "vitest";
import { elect, leaderOf, newCluster, type PaxosCluster, propose, run } from "./cluster.ts";
import { PaxosInvariants } from "./invariants.ts";
import { Lone, sentOf } from "./lone.ts";

const electionTicks = 10;

/**
 * The last of `size` members missed slots that all others have chosen and trimmed, and is back. The former leader 1 is
 * gone.
 */
function clusterWithLaggard(size: number, settings: Partial<MultiPaxosSettings> = {}): PaxosCluster {
  const invariants = new PaxosInvariants();
  const cluster = newCluster({
    size,
    settings: { electionTicks, ...settings },
    watch: (event) => invariants.watch(event),
  });
  const last = memberId(size);
  elect(cluster, 1);
  for (const { member } of cluster.seats) {
    if (member === last) continue;
    cluster.cut(member, last);
    cluster.cut(last, member);
  }
  for (const text of ["a", "b", "c", "d"]) propose(cluster, memberId(1), text);
  run(cluster, 1);
  for (const { member } of cluster.seats)
    if (member !== last) cluster.step(member, { type: "trim", upTo: logIndex(3) });
  cluster.stabilize();
  cluster.crash(memberId(1));
  cluster.heal();
  return cluster;
}

/** All members are isolated for a while; then this one times out first. */
function stand(cluster: PaxosCluster, member: number): void {
  for (let tick = 0; tick < 2 * electionTicks; tick++) {
    for (const seat of cluster.seats) if (seat.core !== undefined) cluster.step(seat.member, { type: "tick" });
    cluster.network = [];
  }
  for (let tick = 0; tick < electionTicks && cluster.core(memberId(member)).inspect().role !== "candidate"; tick++) {
    cluster.step(memberId(member), { type: "tick" });
    cluster.stabilize();
  }
  expect(cluster.core(memberId(member)).inspect().role).toBe("candidate");
}

describe("a candidate that lacks slots that all others have trimmed", () => {
  test("offers its role to others in every round while it is a candidate", () => {
    const one = new Lone({ promised: [4, 2], settings: { electionTicks, heartbeatTicks: 1 } });
    one.campaign();
    let offers = 0;
    for (let tick = 0; tick < 2 * electionTicks && one.view.role === "candidate"; tick++) {
      const asked = one.tick();
      const sent = sentOf(asked, "prepare", 2).flatMap(() =>
        one.receive(2, one.promised({ start: 5, last: 7, through: 0 })),
      );
      offers += sentOf(sent, "takeOver", 2).length;
      for (const { round } of sentOf(asked, "electionRequest", 2)) {
        one.receive(2, { type: "electionReply", round, ballot: term(0), leader: one.view.term, happy: true });
      }
    }
    expect(offers).toBe(2);
    expect(one.effectsOf("needSnapshot").length).toBeGreaterThan(0);
    expect(one.view.role).toBe("follower");
  });

  test("does not prevent others from leading, even if every offer is lost and no snapshot arrives", () => {
    const cluster = clusterWithLaggard(3);
    cluster.loses = "takeOver";
    stand(cluster, 3);
    run(cluster, 4 * electionTicks);
    expect(leaderOf(cluster)).toBe(2);
  });

  test("still becomes the leader once it can, if no other member does", () => {
    // The member that has trimmed does not know that it could lead: only the candidate's offer tells it that it reaches
    // a quorum.
    const cluster = clusterWithLaggard(5);
    cluster.loses = "takeOver";
    for (const one of [2, 3, 4]) {
      for (const other of [2, 3, 4]) cluster.cut(memberId(one), memberId(other));
    }
    stand(cluster, 5);
    run(cluster, 8 * electionTicks);
    expect(leaderOf(cluster)).toBe(undefined);
    const start = cluster.core(memberId(2)).startAt(logIndex(4));
    cluster.step(memberId(5), { type: "installed", start: start as NonNullable<typeof start> });
    run(cluster, 2 * electionTicks);
    expect(leaderOf(cluster)).toBe(5);
  });
});

test("the leader reports a member as active right after a round has ended, and until it is silent for a whole one", () => {
  const cluster = newCluster({ size: 3, settings: { electionTicks } });
  const leader = memberId(1);
  elect(cluster, leader);
  cluster.crash(memberId(3));
  run(cluster, 2 * electionTicks);
  for (let tick = 0; tick < 3 * electionTicks; tick++) {
    for (const member of [2, 1]) cluster.step(memberId(member), { type: "tick" });
    const { progress } = cluster.core(leader).inspect();
    expect(progress.filter(({ active }) => active).map(({ member }) => member)).toEqual([2]);
    cluster.stabilize();
  }
});
