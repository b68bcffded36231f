/** HGETALL, HKEYS, HVALS: array of fields, values, or both in turn, in the order of the fields. */
import { codec } from "@quipu/core";
import { listSteps, lookSteps } from "../access/key-search.ts";
import { findForRead } from "../access/overdue.ts";
import { SortedFields } from "../access/sorted-fields.ts";
import { keyFields } from "../common/codec-fields.ts";
import { fieldStartOf } from "../common/field-name.ts";
import type { KeyName } from "../common/keys.ts";
import type { OutcomeValue } from "../common/outcome.ts";
import { array, bytes, failure, itemBytes, valueOutcome } from "../common/outcomes.ts";
import type { CounterStore } from "../tables/counters/counter-store.ts";
import { oneKey, type ReadKind } from "./kind.ts";

export interface Fields extends KeyName {
  readonly type: "fields";
  readonly what: "all" | "names" | "values";
}

/**
 * Returns the size of the items in the outcome, and the steps for long names. `start` is the offset at which each field
 * begins in its name.
 */
function measure(
  counters: CounterStore,
  ids: Int32Array,
  start: number,
  what: Fields["what"],
): { readonly size: number; readonly steps: number } {
  let [size, steps] = [0, 0];
  for (let at = 0; at < ids.length; at++) {
    const id = ids[at] as number;
    const length = counters.keyLength(id) - start;
    // Also for HVALS, which sorts by the names.
    steps += length >> 6;
    if (what !== "values") size += itemBytes + length;
    if (what !== "names") size += itemBytes + counters.textBytes(id);
  }
  return { size, steps };
}

export const fields: ReadKind<Fields> = {
  opcode: 101,
  level: 1,
  mode: "read",
  stepsMax: Infinity,
  on: "hashes",
  keys: oneKey,
  encoding: { ...keyFields, what: codec.oneOf(["all", "names", "values"]) },
  evaluate(state, { database, key, what }, bytesMax) {
    const { counters } = state;
    const hash = findForRead(state, database, key);
    if (hash < 0) return array([]);
    const count = counters.fields.count(hash);
    if (count > state.limits.hashFieldsReadMax) {
      return failure("VALUE_TOO_LARGE", { type: "largeHash", key: key.slice(), max: state.limits.hashFieldsReadMax });
    }
    // This check needs no access to the fields.
    if (count * itemBytes > bytesMax) return failure("VALUE_TOO_LARGE");
    state.budget.spend(count * (lookSteps + listSteps));
    // Sort the ids into memory order, because the entries are read several times.
    const ids = new Int32Array(counters.fields.lists.idsOf(counters.fields.listOf(hash))).sort();
    const { size, steps } = measure(counters, ids, fieldStartOf(key.length), what);
    state.budget.spend(steps);
    if (size > bytesMax) return failure("VALUE_TOO_LARGE");
    const sorted = new SortedFields(counters, ids, key.length);
    const items: OutcomeValue[] = [];
    for (let index = 0; index < sorted.length; index++) {
      if (what !== "values") items.push(bytes(sorted.name(index)));
      if (what !== "names") items.push(valueOutcome(counters.value(sorted.id(index))));
    }
    return array(items);
  },
  hits: (outcome) => (outcome.type === "array" && outcome.items.length > 0 ? 1 : 0),
};
