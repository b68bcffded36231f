/**
 * Counters under a rule with a rate (docs/design/state-machine.md#rates). Such an entry stores its value at its last
 * change, and here are the time of that change and the fraction that had drained. Time alone changes nothing that is
 * stored. The rate always comes from the rule, so a new one counts from the last change, and no counter is visited.
 */
import { type Int64, int64Saturate } from "@quipu/core";
import type { Drain } from "../common/counter-entry.ts";
import { msToDrain, type Rate, remainderAfter, unitsIn } from "../rules/rate.ts";
import type { EffectiveRule } from "../rules/rule-set.ts";
import { timeMsMax } from "../rules/window.ts";
import type { EntryChunks } from "../storage/byte-table.ts";
import { Float64Column, Int32Column } from "../storage/columns.ts";
import { fieldFlags, hasGrants, isDraining, kindBytes, kindMask } from "../storage/counter-fields.ts";

/** The members of the counter table that this module uses. */
interface Counters {
  readonly tracker: { beforeChange(id: number): void };
  readonly rules: { readonly windowsSinceMs: number };
  readonly held: { holdsByMark(id: number): number };
  ruleOf(id: number): EffectiveRule;
  storedValue(id: number): Int64 | Uint8Array;
  expiresAt(id: number): number;
  setExpiry(id: number, timeMs: number): void;
}

export interface DrainClock {
  /** The time up to which counters have drained. */
  readonly drainTimeMs: number;
}

/** How often an empty counter is checked again while holds from before its rate depend on it. */
const heldCheckMs = 1_000;

const sizeOf = (value: Int64): number | bigint => (value < 0 ? -value : value);

export class DrainingCounters {
  readonly #counters: Counters;
  readonly #words: EntryChunks;
  readonly #clock: DrainClock;
  readonly #changedAtMs = new Float64Column();
  /** Unsigned. */
  readonly #remainders = new Int32Column();

  constructor(counters: Counters, words: EntryChunks, clock: DrainClock) {
    this.#counters = counters;
    this.#words = words;
    this.#clock = clock;
  }

  /** True if the entry has a {@link Drain}. It keeps that until its next change if its rule loses the rate. */
  has(id: number): boolean {
    return (this.#words.word(id, fieldFlags) & isDraining) !== 0;
  }

  get(id: number): Drain | undefined {
    if (!this.has(id)) return undefined;
    return { changedAtMs: this.#changedAtMs.get(id), remainder: this.#remainders.get(id) >>> 0 };
  }

  /** Replaces what is stored, and leaves the expiry alone. */
  set(id: number, drain: Drain | undefined): void {
    if (drain === undefined && !this.has(id)) return;
    this.#counters.tracker.beforeChange(id);
    const flags = this.#words.word(id, fieldFlags);
    this.#words.setWord(id, fieldFlags, drain === undefined ? flags & ~isDraining : flags | isDraining);
    if (drain === undefined) return;
    this.#changedAtMs.ensure(id);
    this.#remainders.ensure(id);
    this.#changedAtMs.set(id, drain.changedAtMs);
    this.#remainders.set(id, drain.remainder);
  }

  /** Returns the rate of a live key. Null also for a string, a collection or credit that is older than its rule. */
  rateOf(id: number): Rate | null {
    const flags = this.#words.word(id, fieldFlags);
    return (flags & kindMask) === kindBytes || (flags & hasGrants) !== 0 ? null : this.#counters.ruleOf(id).rate;
  }

  /** True if a live key drains, so that its rule controls its expiry. */
  drains(id: number): boolean {
    return this.has(id) && this.rateOf(id) !== null;
  }

  /** Lets a live key drain from `fromMs` on, if its rule has a rate and it does not yet. */
  start(id: number, fromMs: number = this.#clock.drainTimeMs): void {
    if (this.has(id) || this.#counters.ruleOf(id).rate === null) return;
    this.set(id, { changedAtMs: fromMs, remainder: 0 });
    if (this.rateOf(id) !== null) this.#counters.setExpiry(id, this.#emptyAtMs(id));
  }

  /** A counter that has not been started is older than its rule, and drains since that came. */
  #sinceMs(id: number): number {
    return this.has(id) ? this.#changedAtMs.get(id) : this.#counters.rules.windowsSinceMs;
  }

  /** The remainder may be that of a longer interval. */
  #remainder(id: number, { intervalMs }: Rate): number {
    return this.has(id) ? Math.min(this.#remainders.get(id) >>> 0, intervalMs - 1) : 0;
  }

  /** Returns the present value of a live key. A unit counts until all of it has drained. */
  value(id: number): Int64 | Uint8Array {
    const stored = this.#counters.storedValue(id);
    const elapsedMs = this.#clock.drainTimeMs - this.#sinceMs(id);
    const rate = elapsedMs > 0 ? this.rateOf(id) : null;
    if (rate === null || typeof stored === "object") return stored;
    const units = unitsIn(rate, elapsedMs, this.#remainder(id, rate));
    if (units >= sizeOf(stored)) return 0;
    if (typeof stored === "number") return stored - Math.sign(stored) * Number(units);
    return int64Saturate(stored < 0 ? stored + BigInt(units) : stored - BigInt(units));
  }

  /** Moves the last change to the present. Call it before an entry that {@link DrainingCounters.has} gets `next`. */
  beforeWrite(id: number, next: Int64 | Uint8Array): void {
    const { rate } = this.#counters.ruleOf(id);
    if (rate === null) return this.set(id, undefined);
    const sinceMs = this.#changedAtMs.get(id);
    // A script over several shards may run at a time that this shard has passed.
    const nowMs = Math.max(sinceMs, this.#clock.drainTimeMs);
    const drains = typeof next !== "object" && (this.#words.word(id, fieldFlags) & hasGrants) === 0;
    const present = this.value(id);
    // An empty counter saves nothing up, so its first unit takes its full time.
    const goesOn = drains && typeof present !== "object" && (next > 0 ? present > 0 : next < 0 && present < 0);
    const remainder = goesOn ? remainderAfter(rate, nowMs - sinceMs, this.#remainder(id, rate)) : 0;
    this.#changedAtMs.set(id, nowMs);
    this.#remainders.set(id, remainder);
    if (drains) this.#counters.setExpiry(id, emptyAtMs(rate, next, nowMs, remainder));
  }

  /** Gives a counter that was just written the fraction with which it is empty at `endMs`, if there is one. */
  alignEnd(id: number, endMs: number): void {
    const [rate, changedAtMs] = [this.rateOf(id) as Rate, this.#sinceMs(id)];
    const parts = BigInt(sizeOf(this.#counters.storedValue(id) as Int64)) * BigInt(rate.intervalMs);
    const remainder = Number(parts - BigInt(endMs - changedAtMs) * BigInt(rate.amount));
    const fits = endMs > changedAtMs && remainder > 0 && remainder < rate.intervalMs;
    this.set(id, { changedAtMs, remainder: fits ? remainder : 0 });
    this.#counters.setExpiry(id, this.#emptyAtMs(id));
  }

  /** Returns the ms from now until a live counter has drained to at most `value`: 0 if it has, Infinity if it never will. */
  msUntil(id: number, value: number): number {
    const [present, rate] = [this.value(id), this.rateOf(id)];
    if (typeof present !== "object" && present <= value) return 0;
    if (rate === null || value < 0) return Infinity;
    const stored = this.#counters.storedValue(id) as Int64;
    const units = typeof stored === "number" ? stored - value : stored - BigInt(value);
    const atMs = this.#sinceMs(id) + msToDrain(rate, units, this.#remainder(id, rate));
    return Math.min(atMs, timeMsMax) - this.#clock.drainTimeMs;
  }

  #emptyAtMs(id: number): number {
    const rate = this.rateOf(id) as Rate;
    return emptyAtMs(rate, this.#counters.storedValue(id) as Int64, this.#sinceMs(id), this.#remainder(id, rate));
  }

  /** Returns the time at which a counter with a rate goes. It is later than its expiry if the rate has become lower. */
  endMs(id: number): number {
    return Math.max(this.#emptyAtMs(id), this.has(id) ? this.#counters.expiresAt(id) : 0);
  }

  /** True if a counter with a rate stays beyond `timeMs`, whatever its expiry says. */
  outlasts(id: number, timeMs: number): boolean {
    return this.#emptyAtMs(id) > timeMs || this.#counters.held.holdsByMark(id) > 0;
  }

  /** Gives a live key whose expiry has come a later one, and returns true, if it drains and has to stay. */
  postpone(id: number, logTimeMs: number): boolean {
    if (!this.drains(id) || !this.outlasts(id, logTimeMs)) return false;
    const endMs = this.#emptyAtMs(id);
    this.#counters.setExpiry(id, endMs > logTimeMs ? endMs : logTimeMs + heldCheckMs);
    return true;
  }
}

/** A counter that is set to 0 stays for a millisecond, because no key may become due in the middle of a record. */
function emptyAtMs(rate: Rate, value: Int64, sinceMs: number, remainder: number): number {
  return Math.min(sinceMs + (value === 0 ? 1 : msToDrain(rate, sizeOf(value), remainder)), timeMsMax);
}
