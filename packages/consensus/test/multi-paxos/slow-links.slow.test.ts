/**
 * Links whose round trips take longer than an election round, up to two election timeouts. Answers are late, and a new leader
 * needs many of them before it has recovered (simulator, seed 30285).
 */
import { memberId } from "@quipu/consensus";
import { type Random, SeededRandom } from "@quipu/core";
import { describe, expect, test } from "vitest";
import { deliveredTexts, elect, type Flight, leaderOf, newCell, type PaxosCell, propose } from "./cell.ts";
import { PaxosInvariants } from "./invariants.ts";

const settings = { electionTicks: 5, heartbeatTicks: 1, messageEntriesMax: 1 };
const inDoubt = Array.from({ length: 12 }, (_, place) => `r${place}`);

/** Advances the time. Each message takes from `least` to `most` ticks, and may overtake others. */
class SlowTime {
  readonly #cell: PaxosCell;
  readonly #random: Random;
  readonly #least: number;
  readonly #most: number;
  readonly #due = new Map<Flight, number>();
  #now = 0;

  constructor(cell: PaxosCell, seed: number, least: number, most: number) {
    this.#cell = cell;
    this.#random = new SeededRandom(seed);
    this.#least = least;
    this.#most = most;
  }

  tick(): void {
    this.#now += 1;
    for (const { member, core } of this.#cell.seats) {
      if (core === undefined) continue;
      this.#cell.step(member, { type: "tick" });
      this.#cell.persist(member);
    }
    for (const flight of this.#cell.network) {
      if (this.#due.has(flight)) continue;
      this.#due.set(flight, this.#now + this.#least + this.#random.below(this.#most - this.#least + 1));
    }
    for (const [flight, due] of this.#due) {
      if (due > this.#now) continue;
      this.#due.delete(flight);
      this.#cell.deliver(flight);
      this.#cell.persist(flight.to);
    }
  }
}

/** Five members with slots of unknown outcome, whose leader is gone. */
function headlessCell(seed: number): PaxosCell {
  const invariants = new PaxosInvariants();
  const cell = newCell({ size: 5, seed, settings, watch: (event) => invariants.watch(event) });
  elect(cell, 1);
  for (const text of inDoubt) propose(cell, memberId(1), text);
  // All others have accepted them, but do not know that they are chosen.
  for (const { member } of cell.seats) cell.cut(member, memberId(1));
  cell.stabilize();
  cell.crash(memberId(1));
  cell.heal();
  return cell;
}

describe("a stable leader is elected, and the slots of unknown outcome are chosen", () => {
  test.each([
    ["less than an election round", 0, 0],
    ["more than an election round", 1, 2],
    ["more than an election timeout", 2, 3],
  ])("with a round trip of %s", (_, least, most) => {
    for (let seed = 1; seed <= 10; seed++) {
      const cell = headlessCell(seed);
      const time = new SlowTime(cell, seed, least, most);
      for (let tick = 0; tick < 300; tick++) time.tick();
      const leader = leaderOf(cell);
      const ballot = cell.core(memberId(2)).inspect().term;
      for (let tick = 0; tick < 100; tick++) time.tick();
      expect(leader, `seed ${seed}`).toBeDefined();
      expect(cell.core(memberId(2)).inspect().term, `seed ${seed}: the leader was replaced`).toBe(ballot);
      for (const seat of cell.seats) {
        if (seat.core !== undefined) expect(deliveredTexts(seat), `seed ${seed}`).toEqual(inDoubt);
      }
    }
  });
});
