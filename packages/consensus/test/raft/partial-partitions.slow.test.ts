/**
 * Partial partitions: clusters in which single links fail, as in Cloudflare's six-hour outage of 2020 and the cases of
 * OmniPaxos (EuroSys 2023). Shows in which cases this Raft finds a leader and how soon, and in which it does not, which
 * is a limit of Raft that PreVote and CheckQuorum do not remove. Safety holds in all cases.
 */
import { describe, expect, test } from "vitest";
import { type MemberId, memberId } from "@quipu/consensus";
import { SeededRandom } from "@quipu/core";
import { Cluster, bootstrapState } from "./cluster.ts";
import { newRaft, settingsOf } from "./cores.ts";
import { Invariants } from "./invariants.ts";

const electionTicks = 10;
const seeds = [1, 2, 3, 4, 5, 6, 7, 8];

class Net {
  readonly cluster: Cluster;
  readonly invariants = new Invariants();
  readonly members: readonly MemberId[];
  leaderships = 0;
  #requests = 0;

  constructor(size: number, seed: number) {
    const chance = new SeededRandom(seed);
    const settings = settingsOf({ electionTicks: String(electionTicks) });
    this.cluster = new Cluster({
      create: (member, restored) => newRaft({ member, random: new SeededRandom(chance.uint32()), settings, restored }),
      watch: (event) => {
        this.invariants.watch(event);
        if (event.type === "effect" && event.effect.type === "role" && event.effect.role === "leader")
          this.leaderships++;
      },
    });
    this.members = Array.from({ length: size }, (_, index) => memberId(index + 1));
    for (const member of this.members) this.cluster.add(member, bootstrapState(this.members));
  }

  /** Advances the time of all members, and delivers everything on connected links at once. */
  run(timeouts: number): void {
    for (let tick = 0; tick < timeouts * electionTicks; tick++) {
      for (const member of this.members) this.cluster.step(member, { type: "tick" });
      this.cluster.stabilize();
    }
  }

  /** Makes this member the leader, with all members connected. */
  elect(member: number): void {
    this.cluster.heal();
    this.run(4);
    const leader = this.leader();
    if (leader !== undefined && leader !== member) {
      this.cluster.step(leader, { type: "transferLeadership", to: memberId(member) });
    }
    this.run(1);
    expect(this.leader()).toBe(member);
  }

  /** Only these links are up, both ways. */
  link(...pairs: readonly (readonly [number, number])[]): void {
    this.cluster.heal();
    for (const from of this.members) {
      for (const to of this.members) {
        const isUp = pairs.some(([a, b]) => (a === from && b === to) || (a === to && b === from));
        if (!isUp) this.cluster.cut(from, to);
      }
    }
  }

  /** Returns the leader of the latest term. */
  leader(): MemberId | undefined {
    const leaders = this.members
      .map((member) => this.cluster.core(member).inspect())
      .filter(({ role }) => role === "leader");
    return leaders.sort((a, b) => b.term - a.term)[0]?.member;
  }

  propose(): void {
    const leader = this.leader();
    if (leader === undefined) return;
    this.cluster.step(leader, { type: "propose", request: ++this.#requests, records: [new Uint8Array(1)] });
    this.cluster.stabilize();
  }

  /** Returns true if a new entry can be committed now. */
  isAvailable(): boolean {
    const before = this.invariants.committedMax;
    this.propose();
    return this.invariants.committedMax > before;
  }
}

describe("partial partitions", () => {
  test.each(seeds)("quorum loss: only one member reaches a quorum, and the leader is another (seed %i)", (seed) => {
    const net = new Net(5, seed);
    net.elect(1);
    net.link([2, 1], [2, 3], [2, 4], [2, 5]);
    // 2 hears 1 until 1 steps down for lack of a quorum; then only 2 can win.
    net.run(6);
    expect(net.leader()).toBe(2);
    expect(net.isAvailable()).toBe(true);
    const before = net.leaderships;
    net.run(20);
    expect(net.leaderships).toBe(before);
  });

  test.each(seeds)("chain of three: the end that does not hear the leader causes no election (seed %i)", (seed) => {
    const net = new Net(3, seed);
    net.elect(1);
    net.link([1, 2], [2, 3]);
    const before = net.leaderships;
    net.run(30);
    expect([net.leader(), net.leaderships]).toEqual([1, before]);
    expect(net.isAvailable()).toBe(true);
  });

  test.each(seeds)(
    "chain of five: its leader at the end loses its quorum, and one in the middle stays (seed %i)",
    (seed) => {
      const net = new Net(5, seed);
      net.elect(1);
      net.link([1, 2], [2, 3], [3, 4], [4, 5]);
      // Without pre-votes 2, 3 and 4, each with a quorum of its own, would depose one another for ever.
      net.run(12);
      expect([2, 3, 4]).toContain(net.leader());
      expect(net.isAvailable()).toBe(true);
      const before = net.leaderships;
      net.run(30);
      expect(net.leaderships).toBe(before);
    },
  );

  test.each(seeds)(
    "constrained election: who reaches a quorum has an old log. No leader until it heals (seed %i)",
    (seed) => {
      const net = new Net(5, seed);
      net.elect(1);
      // 2 misses what all others have.
      net.link([1, 3], [1, 4], [1, 5], [3, 4], [3, 5], [4, 5]);
      net.propose();
      net.link([2, 3], [2, 4], [2, 5]);
      net.run(30);
      // 2 cannot win, its log is too old; 3, 4, 5 have the log but reach only 2. Raft has no way to get the log to 2
      // without being elected: the documented limit.
      expect(net.leader()).toBeUndefined();
      net.cluster.heal();
      net.run(6);
      expect(net.isAvailable()).toBe(true);
    },
  );

  test.each(seeds)("one-way: the leader hears no member but is heard by all. It steps down (seed %i)", (seed) => {
    const net = new Net(5, seed);
    net.elect(1);
    for (const other of [2, 3, 4, 5]) net.cluster.cut(memberId(other), memberId(1));
    net.run(8);
    expect(net.leader()).not.toBe(1);
    expect(net.isAvailable()).toBe(true);
  });

  test.each(seeds)(
    "one-way: a member hears no other but is heard by all. It does not depose the leader (seed %i)",
    (seed) => {
      const net = new Net(3, seed);
      net.elect(1);
      for (const other of [1, 2]) net.cluster.cut(memberId(other), memberId(3));
      const before = net.leaderships;
      net.run(30);
      expect([net.leader(), net.leaderships]).toEqual([1, before]);
      expect(net.isAvailable()).toBe(true);
    },
  );
});
