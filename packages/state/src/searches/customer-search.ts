/**
 * Counts the customers of each plan before plans change, and finds counters that stand in the way of new limits. The search
 * reads one replica in slices, outside the log.
 */
import { keySlot } from "@quipu/routing";
import { maximumEnd } from "@quipu/tables/common/counter-entry";
import { tagOf } from "@quipu/tables/common/customer-name";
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
const counterWork = 40;

/** Counts different customers by a hash of their names. There is a set for each slot, because a large one grows in a long step. */
class Customers {
  size = 0;
  readonly #bySlot = new Map<number, Set<number>>();
  readonly #hash = new ContentHash();

  add(tag: Uint8Array): void {
    const slot = keySlot(tag);
    const known = this.#bySlot.get(slot) ?? new Set<number>();
    this.#bySlot.set(slot, known);
    this.#hash.start(0);
    this.#hash.bytes(tag);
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
      const key = counters.key(id);
      if (!beginsWith(key, prefix)) continue;
      if (space === ofPlans) {
        const plan = counters.value(id) as number;
        this.#plans.set(plan, (this.#plans.get(plan) ?? 0) + 1);
      } else this.#readKey(state, id, key, space === database);
    }
    return this.#id < counters.idLimit;
  }

  #readKey(state: State, id: number, key: Uint8Array, isCounter: boolean): void {
    const { database, claimed, readsCounters } = this.#request;
    const isFirst = this.#obstacle === null || compareBytes(key, this.#obstacle) < 0;
    if (isFirst && claimed.some((prefix) => beginsWith(key, prefix))) this.#obstacle = key.slice();
    if (!readsCounters) return;
    const { planned } = state.counters.rules.inherited(database, key);
    const tag = tagOf(key);
    if (!planned || tag === undefined || isSharedTag(tag, 0, tag.length)) return;
    const own = state.counters.plans.numberOf(database, planned.book, tag, 0, tag.length);
    if (own === undefined) this.#unplanned.add(tag);
    if (isCounter && planned.part === "own") this.#compare(state, id, tag, planned, own ?? this.#defaultOf(planned));
  }

  #defaultOf({ book }: PlannedCounters): number {
    return (this.#defaultPlan ??= [...book.plans].find(([, plan]) => plan === book.defaultPlan)?.[0] ?? -1);
  }

  #compare(state: State, id: number, tag: Uint8Array, { limit }: PlannedCounters, plan: number): void {
    const { counters } = state;
    const { database, lowered } = this.#request;
    const at = this.#lowered.get(plan)?.find((each) => lowered[each]?.limit === limit.number);
    if (at === undefined || hasEnded(state, id)) return;
    const value = counters.value(id);
    const used = Number(value) + (limit.kind === "slots" ? Number(counters.held.sum(id, maximumEnd)) : 0);
    if (typeof value === "object" || used <= (lowered[at] as LoweredLimit).size) return;
    // A maximum from a key rule or a longer prefix overrides the plan, so the change does not concern this counter.
    const key = counters.key(id);
    const source = counters.rules.inherited(database, key).sources.maximum?.prefix.length ?? 0;
    const isOverridden = source > limit.heads.own.length || counters.keyRules.get(database, key).maximum !== undefined;
    if (!isOverridden) this.#above[at]?.add(tag);
  }
}
