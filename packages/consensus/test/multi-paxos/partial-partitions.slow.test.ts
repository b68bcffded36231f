/**
 * The partial partitions of OmniPaxos (EuroSys 2023): some member reaches a quorum, but many protocols do not make it
 * the leader, or replace it again. raft/partial-partitions.slow.test.ts shows the behaviour of Raft with PreVote and
 * CheckQuorum in the same cases: it finds no leader if the only member that reaches a quorum has an old log. Here,
 * every case ends within four election timeouts with a leader that can choose values.
 */
import { memberId, type MemberId } from "@quipu/consensus";
import { describe, expect, test } from "vitest";
import { bootstrapState } from "../cluster.ts";
import { Cluster as RaftCluster } from "../raft/cluster.ts";
import { newRaft, settingsOf } from "../raft/cores.ts";
import { Invariants } from "../raft/invariants.ts";
import { SeededRandom } from "@quipu/core";
import { type ClusterEvent, elect, leaderOf, newCluster, type PaxosCluster, propose, run } from "./cluster.ts";
import { PaxosInvariants } from "./invariants.ts";

const electionTicks = 10;
const seeds = [1, 2, 3, 4, 5, 6, 7, 8];
type Link = readonly [number, number];

class Net {
  readonly cluster: PaxosCluster;
  readonly invariants = new PaxosInvariants();
  leaderships = 0;
  #records = 0;

  constructor(size: number, seed: number) {
    this.cluster = newCluster({ size, seed, settings: { electionTicks }, watch: (event) => this.#watch(event) });
  }

  /** Connects only these links, in both directions. */
  link(...pairs: readonly Link[]): void {
    link(this.cluster, pairs);
  }

  run(timeouts: number): void {
    run(this.cluster, timeouts * electionTicks);
  }

  propose(): void {
    const leader = leaderOf(this.cluster);
    if (leader !== undefined) propose(this.cluster, leader, `x${++this.#records}`);
    this.cluster.stabilize();
  }

  /** Returns whether new values can be chosen now. */
  isAvailable(): boolean {
    const before = this.invariants.committedMax;
    this.propose();
    return this.invariants.committedMax > before;
  }

  #watch(event: ClusterEvent): void {
    this.invariants.watch(event);
    if (event.type === "effect" && event.effect.type === "role" && event.effect.role === "leader") this.leaderships++;
  }
}

function link(
  cluster: Pick<PaxosCluster, "heal" | "cut"> & { readonly seats: readonly { readonly member: MemberId }[] },
  pairs: readonly Link[],
): void {
  cluster.heal();
  for (const { member: from } of cluster.seats) {
    for (const { member: to } of cluster.seats) {
      const isUp = pairs.some(([a, b]) => (a === from && b === to) || (a === to && b === from));
      if (!isUp) cluster.cut(from, to);
    }
  }
}

/** Checks that the cluster is available within four timeouts, and that the leader stays. */
function expectStable(net: Net): void {
  net.run(4);
  expect(net.isAvailable()).toBe(true);
  const before = net.leaderships;
  net.run(20);
  expect(net.isAvailable()).toBe(true);
  expect(net.leaderships).toBe(before);
}

describe("partial partitions", () => {
  test.each(seeds)("quorum loss: only 2 reaches a quorum, and another member leads (seed %i)", (seed) => {
    const net = new Net(5, seed);
    elect(net.cluster, 1);
    net.link([2, 1], [2, 3], [2, 4], [2, 5]);
    expectStable(net);
    expect(leaderOf(net.cluster)).toBe(2);
  });

  test.each(seeds)(
    "constrained election: the only member that reaches a quorum has an old log, and becomes leader (seed %i)",
    (seed) => {
      const net = new Net(5, seed);
      elect(net.cluster, 1);
      net.link([1, 3], [1, 4], [1, 5], [3, 4], [3, 5], [4, 5]);
      net.propose();
      net.link([2, 3], [2, 4], [2, 5]);
      expectStable(net);
      expect(leaderOf(net.cluster)).toBe(2);
      expect(net.cluster.core(memberId(2)).inspect().committed).toBeGreaterThanOrEqual(3);
    },
  );

  test.each(seeds)("the same for Raft, for comparison: no leader until the network is repaired (seed %i)", (seed) => {
    const chance = new SeededRandom(seed);
    const invariants = new Invariants();
    const settings = settingsOf({ electionTicks: String(electionTicks) });
    const members = [1, 2, 3, 4, 5].map(memberId);
    const cluster = new RaftCluster({
      create: (member, restored) => newRaft({ member, random: new SeededRandom(chance.uint32()), settings, restored }),
      watch: (event) => invariants.watch(event),
    });
    for (const member of members) cluster.add(member, bootstrapState(members));
    const leader = (): MemberId | undefined =>
      members.find((member) => cluster.core(member).inspect().role === "leader");
    const runRaft = (ticks: number): void => {
      for (let tick = 0; tick < ticks; tick++) {
        for (const member of members) cluster.step(member, { type: "tick" });
        cluster.stabilize();
      }
    };
    runRaft(40);
    const old = members.find((member) => member !== leader()) as MemberId;
    const others = members.filter((member) => member !== old);
    const pairs = others.flatMap((a) => others.map((b): Link => [a, b]));
    link(cluster, pairs);
    cluster.step(leader() as MemberId, { type: "propose", request: 1, records: [new Uint8Array(1)] });
    cluster.stabilize();
    const first = leader() as MemberId;
    link(
      cluster,
      others.filter((member) => member !== first).map((member): Link => [old, member]),
    );
    runRaft(40);
    expect(leader()).toBeUndefined();
  });

  test.each(seeds)("chain of three: the member that cannot reach the leader causes no election (seed %i)", (seed) => {
    const net = new Net(3, seed);
    elect(net.cluster, 1);
    net.link([1, 2], [2, 3]);
    const before = net.leaderships;
    net.run(30);
    expect([leaderOf(net.cluster), net.leaderships]).toEqual([1, before]);
    expect(net.isAvailable()).toBe(true);
  });

  test.each(seeds)(
    "chain of five: the leader at the end loses its quorum, and a member in the middle becomes a stable leader (seed %i)",
    (seed) => {
      const net = new Net(5, seed);
      elect(net.cluster, 1);
      net.link([1, 2], [2, 3], [3, 4], [4, 5]);
      expectStable(net);
      expect([2, 3, 4]).toContain(leaderOf(net.cluster));
    },
  );

  test.each(seeds)(
    "one-way: the leader receives nothing but reaches all members. Another member takes over (seed %i)",
    (seed) => {
      const net = new Net(5, seed);
      elect(net.cluster, 1);
      for (const other of [2, 3, 4, 5]) net.cluster.cut(memberId(other), memberId(1));
      expectStable(net);
      expect(leaderOf(net.cluster)).not.toBe(1);
    },
  );

  test.each(seeds)(
    "one-way: a member receives nothing but reaches all others. It does not replace the leader (seed %i)",
    (seed) => {
      const net = new Net(3, seed);
      elect(net.cluster, 1);
      for (const other of [1, 2]) net.cluster.cut(memberId(other), memberId(3));
      const before = net.leaderships;
      net.run(30);
      expect([leaderOf(net.cluster), net.leaderships]).toEqual([1, before]);
      expect(net.isAvailable()).toBe(true);
    },
  );

  test.each(seeds)("a leader without a quorum steps down, and accepts no more proposals (seed %i)", (seed) => {
    const net = new Net(5, seed);
    elect(net.cluster, 1);
    net.link([1, 2], [3, 4], [4, 5], [3, 5]);
    net.run(3);
    expect(net.cluster.core(memberId(1)).inspect().role).toBe("follower");
    expect(propose(net.cluster, memberId(1), "late")).toBe(false);
  });
});
