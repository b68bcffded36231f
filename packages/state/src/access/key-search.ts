/**
 * Finds keys of a database for SCAN, KEYS and RANDOMKEY. The results do not depend on the order or layout of tables.
 */
import type { KeyType } from "@quipu/tables/common/counter-entry";
import { resultItems } from "@quipu/core";
import { maximumEnd } from "@quipu/tables/common/counter-entry";
import { array, bytes, integer, itemBytes, nil, one, type OutcomeValue, zero } from "@quipu/tables/common/outcome";
import type { State } from "@quipu/tables/state";
import { listKeysMax } from "@quipu/tables/storage/slot-lists";
import { globMatches } from "../common/glob.ts";
import { sortBytes } from "../common/sort-bytes.ts";
import { amountAvailable, amountReserved, balanceOf, isFull, usedEnd } from "./amount-left.ts";
import { isOverdue } from "./overdue.ts";

/**
 * Number of keys of one slot that a SCAN may return above its COUNT. A slot with fewer keys is returned as a whole,
 * which saves requests.
 */
export const slotPageKeys: number = listKeysMax;

/**
 * Steps charged to check a key or a field (`checkSteps`) and to sort it into a reply (`listSteps`). Its length and a
 * pattern cost extra.
 */
export const checkSteps = 3;
export const listSteps = 6;

/** Reusable buffers, one for each length of a short key. */
const scratches: readonly Uint8Array[] = Array.from({ length: 128 }, (_, length) => new Uint8Array(length));

/** The keys that one SCAN or KEYS has found. */
export class Search {
  /** Number of keys that were checked, whether they match or not. */
  keys = 0;
  /** Size of all keys that were checked. */
  bytes = 0;
  readonly #state: State;
  readonly #pattern: Uint8Array | null;
  readonly #of: KeyType | undefined;
  #bytesLeft: number;
  /** The keys that match, by slot. They are copied only if the search succeeds. */
  readonly #matching: (readonly number[])[] = [];

  /** `of` restricts the search to hashes, or to counters and strings. */
  constructor(state: State, pattern: Uint8Array | null, bytesMax: number, of?: KeyType) {
    this.#of = of;
    this.#state = state;
    this.#pattern = pattern;
    this.#bytesLeft = bytesMax;
  }

  /** Checks the keys of one slot. Returns false if the reply would be too long. Throws OutOfSteps. */
  take(ids: readonly number[]): boolean {
    const { counters, budget } = this.#state;
    const matching: number[] = [];
    for (const id of ids) {
      const length = counters.keyLength(id);
      budget.spend(checkSteps + (length >> 6));
      this.keys++;
      this.bytes += itemBytes + length;
      if (this.#state.hasOverdue && isOverdue(this.#state, id)) continue;
      if (this.#pattern !== null && !globMatches(this.#pattern, this.#shown(id, length), budget)) continue;
      if (this.#of !== undefined && counters.collections.typeOf(id) !== this.#of) continue;
      this.#bytesLeft -= itemBytes + length;
      budget.spend(listSteps + (length >> 5));
      matching.push(id);
    }
    // Checked only after the loop, because the steps spent must not depend on the order of `ids`.
    if (this.#bytesLeft < 0) return false;
    if (matching.length > 0) this.#matching.push(matching);
    return true;
  }

  /** The keys that match, slot by slot. */
  found(): readonly OutcomeValue[] {
    const { counters } = this.#state;
    const found: OutcomeValue[] = [];
    const copy = (id: number): Uint8Array => counters.key(id);
    for (const ids of this.#matching) for (const key of sortBytes(ids.map(copy))) found.push(bytes(key));
    return found;
  }

  /** Like {@link found}, but with a `listedBalance` for each key. */
  balances(database: number): readonly OutcomeValue[] {
    return this.found().map((key) => {
      const { counters } = this.#state;
      const id = key.type === "bytes" ? counters.find(database, key.value) : -1;
      if (id < 0 || !counters.isInteger(id)) return array([key]);
      const balance = balanceOf(this.#state, id);
      const { value, minimum, maximum } = balance;
      const end = usedEnd(balance);
      const left = minimum === null && maximum === null ? null : amountAvailable(balance);
      return array(
        resultItems("listedBalance", {
          key,
          value: integer(value),
          left: left === null ? nil : integer(left),
          held: integer(amountReserved(balance, end)),
          limit: maximum !== null && end === maximumEnd ? integer(maximum) : nil,
          isFull: isFull(balance) ? one : zero,
          isQuota: end === maximumEnd ? one : zero,
          windowEndMs: balance.windowEndMs > 0 ? integer(balance.windowEndMs) : nil,
        }),
      );
    });
  }

  /**
   * Returns the key in a buffer that is valid until the next call. Allocating an array for each key would cost more
   * than matching the pattern.
   */
  #shown(id: number, length: number): Uint8Array {
    const { counters } = this.#state;
    if (length >= scratches.length) return counters.key(id);
    const scratch = scratches[length] as Uint8Array;
    counters.copyKey(id, scratch);
    return scratch;
  }
}
