/**
 * Links whose round trips take longer than an election round, up to two election timeouts. Answers are late, and a new
 * leader needs many of them before it has recovered.
 */
import { memberId } from "@quipu/consensus";
import { type Random, SeededRandom } from "@quipu/core";
import { describe, expect, test } from "vitest";
import { deliveredTexts, elect, type Flight, leaderOf, newCluster, type PaxosCluster, propose } from "./cluster.ts";
import { PaxosInvariants } from "./invariants.ts";

const settings = { electionTicks: 5, heartbeatTicks: 1, messageEntriesMax: 1 };
const inDoubt = Array.from({ length: 12 }, (_, index) => `r${index}`);

/** Advances the time. Each message takes from `least` to `most` ticks, and may overtake others. */
class SlowTime {
  readonly #cluster: PaxosCluster;
  readonly #random: Random;
  readonly #least: number;
  readonly #most: number;
  readonly #due = new Map<Flight, number>();
  #now = 0;

  constructor(cluster: PaxosCluster, seed: number, least: number, most: number) {
    this.#cluster = cluster;
    this.#random = new SeededRandom(seed);
    this.#least = least;
    this.#most = most;
  }

  tick(): void {
    this.#now += 1;
    for (const { member, core } of this.#cluster.seats) {
      if (core === undefined) continue;
      this.#cluster.step(member, { type: "tick" });
      this.#cluster.persist(member);
    }
    for (const flight of this.#cluster.network) {
      if (this.#due.has(flight)) continue;
      this.#due.set(flight, this.#now + this.#least + this.#random.below(this.#most - this.#least + 1));
    }
    for (const [flight, due] of this.#due) {
      if (due > this.#now) continue;
      this.#due.delete(flight);
      this.#cluster.deliver(flight);
      this.#cluster.persist(flight.to);
    }
  }
}

/** Five members with slots of unknown outcome, whose leader is gone. */
function headlessCluster(seed: number): PaxosCluster {
  const invariants = new PaxosInvariants();
  const cluster = newCluster({ size: 5, seed, settings, watch: (event) => invariants.watch(event) });
  elect(cluster, 1);
  for (const text of inDoubt) propose(cluster, memberId(1), text);
  // All others have accepted them, but do not know that they are chosen.
  for (const { member } of cluster.seats) cluster.cut(member, memberId(1));
  cluster.stabilize();
  cluster.crash(memberId(1));
  cluster.heal();
  return cluster;
}

describe("a stable leader is elected, and the slots of unknown outcome are chosen", () => {
  test.each([
    ["less than an election round", 0, 0],
    ["more than an election round", 1, 2],
    ["more than an election timeout", 2, 3],
  ])("with a round trip of %s", (_, least, most) => {
    for (let seed = 1; seed <= 10; seed++) {
      const cluster = headlessCluster(seed);
      const time = new SlowTime(cluster, seed, least, most);
      for (let tick = 0; tick < 300; tick++) time.tick();
      const leader = leaderOf(cluster);
      const ballot = cluster.core(memberId(2)).inspect().term;
      for (let tick = 0; tick < 100; tick++) time.tick();
      expect(leader, `seed ${seed}`).toBeDefined();
      expect(cluster.core(memberId(2)).inspect().term, `seed ${seed}: the leader was replaced`).toBe(ballot);
      for (const seat of cluster.seats) {
        if (seat.core !== undefined) expect(deliveredTexts(seat), `seed ${seed}`).toEqual(inDoubt);
      }
    }
  });
});
