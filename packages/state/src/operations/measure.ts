/**
 * Measures the size of a value, for tools that search for large keys: nil, or array [kind, fields, measured fields,
 * their bytes, the longest]. Kind 0 is an integer, 1 a string (only its bytes are reported), and 2 a hash. Only some
 * fields of a large hash are measured.
 */
import { listSteps, pageEndSteps, pageOf, slotPageKeys } from "../access/key-search.ts";
import { findForRead } from "../access/overdue.ts";
import { keyFields } from "../common/codec-fields.ts";
import { fieldOf } from "../common/field-name.ts";
import type { KeyName } from "../common/keys.ts";
import type { OutcomeValue } from "../common/outcome.ts";
import { array, integer, nil } from "../common/outcomes.ts";
import type { CounterStore } from "../tables/counters/counter-store.ts";
import { oneKey, type ReadKind } from "./kind.ts";
import { pageBytesMax } from "./scan.ts";

export interface Measure extends KeyName {
  readonly type: "measure";
}

export const measure: ReadKind<Measure> = {
  opcode: 103,
  level: 1,
  mode: "read",
  on: "anything",
  stepsMax: pageEndSteps + slotPageKeys * listSteps,
  keys: oneKey,
  encoding: keyFields,
  evaluate(state, { database, key }) {
    const { counters } = state;
    const id = findForRead(state, database, key);
    if (id < 0) return nil;
    if (!counters.fields.isHash(id)) {
      const bytes = valueBytes(counters, id);
      return numbers(counters.isInteger(id) ? 0 : 1, 0, 0, bytes, bytes);
    }
    const { fields } = counters;
    const room = { keys: slotPageKeys, bytes: pageBytesMax, isEmpty: true };
    const { ids } = pageOf(state, fields.lists, fields.listOf(id), 0, room);
    state.budget.spend(ids.length * listSteps);
    let [bytes, longest] = [0, 0];
    for (const each of ids) {
      const [name, value] = [fieldOf(counters.key(each)).length, valueBytes(counters, each)];
      bytes += name + value;
      longest = Math.max(longest, name, value);
    }
    return numbers(2, fields.count(id), ids.length, bytes, longest);
  },
  hits: (outcome) => (outcome.type === "nil" ? 0 : 1),
};

/** Integers are stored in the entry itself. */
function valueBytes(counters: CounterStore, id: number): number {
  const value = counters.value(id);
  return typeof value === "object" ? value.length : 0;
}

function numbers(...values: readonly number[]): OutcomeValue {
  return array(values.map(integer));
}
