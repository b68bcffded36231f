/**
 * Q.AVAILABLE: how much can be taken of each counter: its value, less what is held, less its minimum. array; nil for a
 * counter that is not an integer.
 */
import { type Int64, int64Saturate } from "@quipu/core";
import { findForRead } from "../access/overdue.ts";
import { maximumEnd, minimumEnd } from "../common/counter-entry.ts";
import type { KeyName } from "../common/keys.ts";
import { array, failure, integer, itemBytes, nil } from "../common/outcomes.ts";
import type { CounterStore } from "../tables/counters/counter-store.ts";
import { allKeys, type KeyNames, keysFields, type ReadKind } from "./kind.ts";

export interface Available extends KeyNames {
  readonly type: "available";
}

export const available: ReadKind<Available> = {
  opcode: 90,
  level: 1,
  mode: "read",
  keys: allKeys,
  encoding: keysFields,
  evaluate(state, { database, keys }, bytesMax) {
    if (keys.length * itemBytes > bytesMax) return failure("VALUE_TOO_LARGE");
    return array(
      keys.map((key) => {
        const id = findForRead(state, database, key);
        const amount = id < 0 ? availableOfNone(state.counters, { database, key }) : availableOf(state.counters, id);
        return amount === null ? nil : integer(amount);
      }),
    );
  },
};

/**
 * Returns the available amount of a missing counter. The rule may have a minimum below 0, and holds may have reserved
 * under the name.
 */
function availableOfNone(counters: CounterStore, { database, key }: KeyName): Int64 {
  const id = counters.lookup(database, key, 0, key.length);
  const held = id < 0 ? 0 : counters.heldNames.amounts.sum(id, minimumEnd);
  return int64Saturate(BigInt(held) - BigInt(counters.rules.find(database, key).minimum ?? 0));
}

/** Returns the available amount of a live counter, or null if its value is not an integer. */
export function availableOf(counters: CounterStore, id: number): Int64 | null {
  const value = counters.value(id);
  if (typeof value === "object") return null;
  // The sum held towards the minimum is negative.
  const left = BigInt(value) + BigInt(counters.held.sum(id, minimumEnd));
  return int64Saturate(left - BigInt(counters.bound(id, minimumEnd) ?? 0));
}

/** Returns how much can be added to a live counter, or null if it has no maximum. */
export function roomOf(counters: CounterStore, id: number): Int64 | null {
  const maximum = counters.bound(id, maximumEnd);
  if (maximum === null) return null;
  return int64Saturate(
    BigInt(maximum) - BigInt(counters.value(id) as Int64) - BigInt(counters.held.sum(id, maximumEnd)),
  );
}
