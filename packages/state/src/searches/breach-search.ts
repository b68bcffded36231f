/**
 * Finds the counters that break new rules. Either they are outside their bounds, or will be once their open holds are
 * settled; or they may only grow, but expire or have a held amount that will be subtracted; or they have grants,
 * which the rules would end early or never. The search reads one replica in slices, outside the log, because a record
 * must not visit all keys.
 */
import type { Int64 } from "@quipu/core";
import { type KeyType, maximumEnd, minimumEnd } from "@quipu/tables/common/counter-entry";
import { clientDatabaseOf, isLeftoverDatabase, isCompanionDatabase, shownKey } from "@quipu/tables/common/field-name";
import type { KeyName } from "@quipu/tables/common/keys";
import { compareBytes } from "@quipu/tables/common/store-key";
import type { KeyStore } from "@quipu/tables/counters/key-store";
import type { RuleList } from "@quipu/tables/rules/rule";
import { RuleSet } from "@quipu/tables/rules/rule-set";
import type { State } from "@quipu/tables/state";

export interface Breach {
  readonly key: Uint8Array;
  readonly type: KeyType;
  readonly value: Int64 | Uint8Array;
  /** The sums that open holds will subtract (negative) and add when they are settled. */
  readonly held: readonly [down: Int64, up: Int64];
  readonly expires: boolean;
  readonly hasGrants: boolean;
}

/** Entries in one slice: a few milliseconds. */
const sliceEntries = 5_000;
/** The most breaches that an error shows; enough to see what is wrong. */
const examplesMax = 5;

/** The examples for an error: the first ones by key, so that they do not depend on tables and shards. */
export function firstBreaches(breaches: readonly Breach[]): readonly Breach[] {
  return breaches.toSorted((left, right) => compareBytes(left.key, right.key)).slice(0, examplesMax);
}

export class BreachSearch {
  count = 0;
  examples: readonly Breach[] = [];
  readonly #database: number;
  readonly #present: RuleSet;
  readonly #next: RuleSet;
  #id = 0;

  constructor(database: number, present: RuleList, next: RuleList) {
    this.#database = database;
    this.#present = new RuleSet(present);
    this.#next = new RuleSet(next);
  }

  /** Checks the next slice. Returns false when it has seen all counters. */
  scan(state: State): boolean {
    const { counters } = state;
    const end = Math.min(this.#id + sliceEntries, counters.idLimit);
    for (; this.#id < end; this.#id++) {
      const id = this.#id;
      const database = counters.database(id);
      const isOther =
        clientDatabaseOf(database) !== this.#database || isLeftoverDatabase(database) || isCompanionDatabase(database);
      if (isOther || !state.owns(id)) continue;
      // A set counts once, not with each of its pages. The fields of a deleted hash do not count at all.
      const owner = counters.fields.ownerOf(id);
      if (owner >= 0 && counters.collections.typeOf(owner) !== "hash") continue;
      const key = counters.key(id);
      if (!this.#leaves(counters, id, { database, key })) continue;
      this.count++;
      const shown = shownKey({ database, key });
      const last = this.examples[examplesMax - 1];
      if (last !== undefined && compareBytes(last.key, shown) < 0) continue;
      const held = [counters.held.sum(id, minimumEnd), counters.held.sum(id, maximumEnd)] as const;
      const [expires, hasGrants] = [counters.expiresAt(id) >= 0, counters.grants.has(id)];
      const breach = {
        key: shown,
        type: counters.collections.typeOf(id),
        value: counters.value(id),
        held,
        expires,
        hasGrants,
      };
      this.examples = firstBreaches([...this.examples, breach]);
    }
    return this.#id < counters.idLimit;
  }

  /**
   * True if the counter breaks the new rules. A counter that is already outside its bounds does not count if the change
   * leaves those bounds as they are.
   */
  #leaves(counters: KeyStore, id: number, { database, key }: KeyName): boolean {
    const before = this.#present.ruleFor(database, key);
    const after = this.#next.ruleFor(database, key);
    const getsRate = after.rate !== null && before.rate === null;
    if (getsRate && (!counters.isInteger(id) || counters.grants.has(id))) return true;
    // The fields of a hash count for it, and a counter that is above a lower burst drains by itself.
    if (counters.collections.typeOf(id) === "hash" || (after.rate !== null && !getsRate)) return false;
    const isNew = (end: "minimum" | "maximum"): boolean =>
      after[end] !== before[end] && counters.keyRules.get(database, key)[end] === undefined;
    const value = counters.value(id);
    const down = counters.held.sum(id, minimumEnd);
    const mustGrow = after.onlyUp && !before.onlyUp;
    // An expiry that comes from a window or a rate does not count, because it is removed with them.
    const expires =
      after.window === null && before.window === null && before.rate === null && counters.expiresAt(id) >= 0;
    if (mustGrow && (typeof value === "object" || expires || down !== 0)) return true;
    const minimum = isNew("minimum") ? after.minimum : null;
    const maximum = isNew("maximum") ? after.maximum : null;
    const getsWindows = after.window !== null && before.window === null;
    if (counters.grants.has(id) && (getsWindows || mustGrow || (minimum ?? 0) > 0)) return true;
    if (minimum === null && maximum === null) return false;
    if (typeof value === "object") return true;
    // A held amount must always fit when it is settled, so it must fit the new bounds.
    const lowest = BigInt(value) + BigInt(down);
    const highest = BigInt(value) + BigInt(counters.held.sum(id, maximumEnd));
    return (minimum !== null && lowest < minimum) || (maximum !== null && highest > maximum);
  }
}
