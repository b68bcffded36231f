/**
 * Counts the customers of each plan before plans change, and finds counters that stand in the way of new limits. The search
 * reads one replica in slices, outside the log.
 */
import { keySlot } from "@quipu/routing";
import { maximumEnd } from "@quipu/tables/common/counter-entry";
import { planDatabaseOf, windowDatabaseOf } from "@quipu/tables/common/field-name";
import { ContentHash } from "@quipu/tables/common/hash";
import { beginsWith, compareBytes } from "@quipu/tables/common/store-key";
import type { PlannedCounters } from "@quipu/tables/rules/book";
import { isSharedTag } from "@quipu/tables/rules/customer-plans";
import { hasEnded } from "@quipu/tables/rules/window-entry";
import type { State } from "@quipu/tables/state";

export interface LoweredLimit {
  /** The `planNumber` of the plan, and the number of the limit. */
  readonly plan: number;
  readonly limit: number;
  readonly size: number;
}

export interface CensusRequest {
  readonly database: number;
  /** The prefix of the plans. */
  readonly prefix: Uint8Array;
  /** Prefixes under which no key or closed window should exist. */
  readonly claimed: readonly Uint8Array[];
  /** If true, also reads the counters, to find the customers without a plan of their own and those above `lowered`. */
  readonly readsCounters: boolean;
  readonly lowered: readonly LoweredLimit[];
}

export interface Census {
  /** The version of the shard's rules when the search began. */
  readonly rulesVersion: number;
  /** The customers who were given each plan, by its `planNumber`. */
  readonly plans: readonly { readonly plan: number; readonly customers: number }[];
  /** The customers who have counters, but no plan of their own. */
  readonly unplanned: number;
  /** For each lowered limit: the customers who are above it. */
  readonly above: readonly number[];
  /** The first key under a claimed prefix. */
  readonly obstacle: Uint8Array | null;
}

/** The work of one slice, in entries that are only skipped: a few milliseconds. */
const sliceWork = 60_000;
const planWork = 10;
const counterWork = 20;

const openBrace = 0x7b;
const closeBrace = 0x7d;

/** Counts different customers by a hash of their names. There is a set for each slot, because a large one grows in a long step. */
class Customers {
  size = 0;
  readonly #bySlot = new Map<number, Set<number>>();
  readonly #hash = new ContentHash();

  /** Takes the hash tag `bytes[from, to)`. */
  add(bytes: Uint8Array, from: number, to: number): void {
    const slot = keySlot(bytes, from, to);
    const known = this.#bySlot.get(slot) ?? new Set<number>();
    this.#bySlot.set(slot, known);
    this.#hash.start(0);
    this.#hash.bytes(bytes, from, to);
    this.#hash.finish();
    const before = known.size;
    this.size += known.add(this.#hash.low >> 1).size - before;
  }
}

export class CustomerSearch {
  readonly #request: CensusRequest;
  readonly #plans = new Map<number, number>();
  readonly #unplanned = new Customers();
  readonly #above: readonly Customers[];
  /** The indexes of the lowered limits, by plan. */
  readonly #lowered = new Map<number, number[]>();
  #obstacle: Uint8Array | null = null;
  #rulesVersion: number | undefined;
  #defaultPlan: number | undefined;
  #id = 0;
  /** Begins with the key of the present entry. A copy of each key, and a view of its tag, would take most of the time. */
  #key = new Uint8Array(0);

  constructor(request: CensusRequest) {
    this.#request = request;
    this.#above = request.lowered.map(() => new Customers());
    for (const [at, { plan }] of request.lowered.entries())
      this.#lowered.set(plan, [...(this.#lowered.get(plan) ?? []), at]);
  }

  get census(): Census {
    return {
      rulesVersion: this.#rulesVersion ?? 0,
      plans: [...this.#plans].map(([plan, customers]) => ({ plan, customers })),
      unplanned: this.#unplanned.size,
      above: this.#above.map(({ size }) => size),
      obstacle: this.#obstacle,
    };
  }

  /** Reads the next slice. Returns true if there are more. */
  scan(state: State): boolean {
    const { counters } = state;
    const { database, prefix, claimed, readsCounters } = this.#request;
    const [ofPlans, ofWindows] = [planDatabaseOf(database), windowDatabaseOf(database)];
    const readsKeys = readsCounters || claimed.length > 0;
    this.#rulesVersion ??= counters.rules.list.version;
    for (let work = 0; work < sliceWork && this.#id < counters.idLimit; work++) {
      const id = this.#id++;
      const space = counters.database(id);
      if (space !== ofPlans && !(readsKeys && (space === database || space === ofWindows))) continue;
      work += space === ofPlans ? planWork : counterWork + claimed.length;
      if (!state.owns(id)) continue;
      const length = counters.keyLength(id);
      if (length > this.#key.length) this.#key = new Uint8Array(2 * length);
      counters.copyKey(id, this.#key);
      if (!this.#beginsWith(prefix, length)) continue;
      if (space === ofPlans) {
        const plan = counters.value(id) as number;
        this.#plans.set(plan, (this.#plans.get(plan) ?? 0) + 1);
        continue;
      }
      if (claimed.length > 0) this.#noteIfClaimed(length);
      if (readsCounters) this.#readKey(state, id, length, space === database);
    }
    return this.#id < counters.idLimit;
  }

  #beginsWith(prefix: Uint8Array, length: number): boolean {
    return length >= prefix.length && beginsWith(this.#key, prefix);
  }

  #noteIfClaimed(length: number): void {
    if (!this.#request.claimed.some((prefix) => this.#beginsWith(prefix, length))) return;
    const key = this.#key.slice(0, length);
    if (this.#obstacle === null || compareBytes(key, this.#obstacle) < 0) this.#obstacle = key;
  }

  #readKey(state: State, id: number, length: number, isCounter: boolean): void {
    const { counters } = state;
    const { database } = this.#request;
    const key = this.#key;
    const { planned } = isCounter ? counters.inheritedRuleOf(id) : counters.rules.inherited(database, key, 0, length);
    if (planned === null) return;
    let from = 0;
    while (from < length && key[from] !== openBrace) from++;
    let to = from + 1;
    while (to <= length && key[to - 1] !== closeBrace) to++;
    if (to > length || to <= from + 2 || isSharedTag(key, from, to)) return;
    const own = counters.plans.numberOf(database, planned.book, key, from, to);
    if (own === undefined) this.#unplanned.add(key, from, to);
    if (isCounter && planned.part === "own")
      this.#exceededBy(state, id, length, planned, own ?? this.#defaultOf(planned))?.add(key, from, to);
  }

  #defaultOf({ book }: PlannedCounters): number {
    return (this.#defaultPlan ??= [...book.plans].find(([, plan]) => plan === book.defaultPlan)?.[0] ?? -1);
  }

  /** Returns the customers of the lowered limit that the counter is above, if any. */
  #exceededBy(
    state: State,
    id: number,
    length: number,
    { limit }: PlannedCounters,
    plan: number,
  ): Customers | undefined {
    const { counters } = state;
    const { database, lowered } = this.#request;
    const at = this.#lowered.get(plan)?.find((each) => lowered[each]?.limit === limit.number);
    if (at === undefined || hasEnded(state, id)) return undefined;
    const value = counters.value(id);
    const used = Number(value) + (limit.kind === "slots" ? Number(counters.held.sum(id, maximumEnd)) : 0);
    if (typeof value === "object" || used <= (lowered[at] as LoweredLimit).size) return undefined;
    // A maximum from a key rule or a longer prefix overrides the plan, so the change does not concern this counter.
    const source = counters.inheritedRuleOf(id).sources.maximum?.prefix.length ?? 0;
    const hasKeyRule = counters.keyRules.get(database, this.#key.subarray(0, length)).maximum !== undefined;
    return source > limit.heads.own.length || hasKeyRule ? undefined : this.#above[at];
  }
}
