/** MSET: ok. MSETNX (ifNoneExists): integer 1 or 0. All or nothing: if a bound refuses one value, none is set. */
import { codec } from "@quipu/core";
import { changeExpiry, clearExpiry } from "../access/apply-expiry.ts";
import { refusalOfStep } from "../access/bounds.ts";
import { refusalOfValue } from "../access/hold-refusal.ts";
import { storedForm } from "../access/steps.ts";
import { ensureCounter } from "../access/windows.ts";
import { databaseCodec, listOf } from "../common/codec-fields.ts";
import type { Database } from "../common/keys.ts";
import type { OutcomeValue } from "../common/outcome.ts";
import { failure, isZero, ok, one, zero } from "../common/outcomes.ts";
import { entriesOfNew, type State } from "../tables/state.ts";
import type { WriteKind } from "./kind.ts";

export interface SetMany {
  readonly type: "setMany";
  readonly database: Database;
  readonly pairs: readonly { readonly key: Uint8Array; readonly value: Uint8Array }[];
  readonly ifNoneExists: boolean;
}

export const setMany: WriteKind<SetMany> = {
  opcode: 19,
  level: 1,
  mode: "write",
  keys: ({ pairs }, take) => pairs.forEach(({ key }) => take(key)),
  // MSETNX checks ONLYUP itself, after it has checked that the keys are missing, because that is the order on several
  // shards.
  growsOnly: ({ ifNoneExists }) => ifNoneExists,
  encoding: {
    database: databaseCodec,
    ifNoneExists: codec.flag,
    pairs: listOf(codec.struct({ key: codec.bytes, value: codec.bytes })),
  },
  apply(state, operation) {
    const { counters } = state;
    const { database, pairs, ifNoneExists } = operation;
    if (ifNoneExists && pairs.some(({ key }) => counters.find(database, key) >= 0)) return zero;
    if (ifNoneExists && pairs.some(({ key }) => counters.rules.find(database, key).onlyUp)) return failure("ONLY_UP");
    const refusal = refusalOf(state, operation);
    if (refusal !== null) return refusal;
    // Each pair was checked against the key's old value. If a key appears twice, the last value counts.
    for (const { key, value } of pairs) {
      const id = ensureCounter(state, database, key);
      counters.write(id, storedForm(value), state.lsn, state.index);
      changeExpiry(state, id, clearExpiry);
    }
    return ifNoneExists ? one : ok;
  },
  isRefusal: ({ ifNoneExists }, outcome) => ifNoneExists && isZero(outcome),
};

/** Checks each pair separately. Memory that other pairs free is not counted. */
function refusalOf(state: State, { database, pairs }: SetMany): OutcomeValue | null {
  const { counters } = state;
  let created = 0;
  let grownBytes = 0;
  for (const { key, value } of pairs) {
    const id = counters.find(database, key);
    const next = storedForm(value);
    const refusal = state.refusalOfLength(key, value) ?? refusalOfStep(counters, { database, key }, id, next);
    if (refusal !== null) return refusalOfValue(counters, { database, key }, next, refusal);
    const valueBytes = typeof next === "object" ? next.length : 0;
    const entries = id < 0 ? entriesOfNew(database) : 0;
    created += entries;
    grownBytes += id < 0 ? entries * key.length + valueBytes : Math.max(0, valueBytes - counters.textBytes(id));
  }
  return state.hasRoomForKeys(created) && state.hasRoomFor(grownBytes) ? null : failure("OVERLOADED");
}
