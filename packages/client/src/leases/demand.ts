/** Measures what one customer has recently used: in the present second, and in the one before. */
import type { Pairs } from "../passes/decision.ts";
import { amountMax, metersMax } from "../passes/input.ts";

const intervalMs = 1_000;

interface Tally {
  readonly meter: string;
  present: number;
  last: number;
}

/** It never extrapolates, because a crash costs what was leased, and a burst may be over. */
const perSecond = ({ present, last }: Tally): number => Math.min(amountMax, Math.max(present, last));

export class Demand {
  readonly #requests: Tally = { meter: "", present: 0, last: 0 };
  #tallies: Tally[] = [];
  #sinceMs: number;
  #isFirst = true;

  constructor(nowMs: number) {
    this.#sinceMs = nowMs;
  }

  add(amounts: Pairs, requests: number, nowMs: number): void {
    this.#roll(nowMs);
    this.#requests.present += requests;
    for (let at = 0; at < amounts.length; at += 2) {
      const meter = amounts[at] as string;
      const amount = amounts[at + 1] as number;
      const tally = this.#tallies.find((each) => each.meter === meter);
      if (tally !== undefined) tally.present += amount;
      else if (this.#tallies.length < metersMax) this.#tallies.push({ meter, present: amount, last: 0 });
    }
  }

  /** True if either second has at least this many requests. */
  isAbove(nowMs: number, requests: number): boolean {
    this.#roll(nowMs);
    return perSecond(this.#requests) >= requests;
  }

  /** True if a whole second has passed with fewer requests than this. */
  isQuiet(nowMs: number, requests: number): boolean {
    return !this.isAbove(nowMs, requests) && !this.#isFirst;
  }

  /** Returns the requests of a second, and their amounts of these meters. */
  of(
    meters: ReadonlySet<string>,
    nowMs: number,
  ): { readonly requests: number; readonly amounts: ReadonlyMap<string, number> } {
    this.#roll(nowMs);
    const tallies = this.#tallies.filter(({ meter }) => meters.has(meter));
    return {
      requests: perSecond(this.#requests),
      amounts: new Map(tallies.map((each) => [each.meter, perSecond(each)])),
    };
  }

  #roll(nowMs: number): void {
    const elapsedMs = nowMs - this.#sinceMs;
    if (elapsedMs < intervalMs) return;
    for (const tally of [this.#requests, ...this.#tallies]) {
      tally.last = elapsedMs < 2 * intervalMs ? tally.present : 0;
      tally.present = 0;
    }
    this.#tallies = this.#tallies.filter(({ last }) => last > 0);
    this.#sinceMs = nowMs;
    this.#isFirst = false;
  }
}
