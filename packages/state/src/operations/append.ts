/**
 * APPEND: integer, the new length. A key that does not exist counts as empty. Keeps the expiry. Text that is an integer
 * is stored as one, as by SET.
 */
import { codec } from "@quipu/core";
import { refusalOfWrite } from "../access/bounds.ts";
import { storedForm } from "../access/steps.ts";
import { ensureCounter } from "../access/windows.ts";
import { keyFields } from "../common/codec-fields.ts";
import { formatDecimal } from "../common/decimal.ts";
import type { KeyName } from "../common/keys.ts";
import { failure, integer } from "../common/outcomes.ts";
import { oneKey, type WriteKind } from "./kind.ts";

export interface Append extends KeyName {
  readonly type: "append";
  readonly value: Uint8Array;
}

/**
 * The length in bytes up to which copying the current value costs no steps, so that no transaction is refused for a
 * short value.
 */
const shortBytesMax = 4_096;

export const append: WriteKind<Append> = {
  opcode: 30,
  level: 1,
  mode: "write",
  stepsMax: 8_192,
  keys: oneKey,
  encoding: { ...keyFields, value: codec.bytes },
  apply(state, { database, key, value }) {
    const { counters } = state;
    const found = counters.find(database, key);
    const present = found < 0 ? new Uint8Array(0) : counters.value(found);
    const before = typeof present === "object" ? present : formatDecimal({ digits: BigInt(present), scale: 0 });
    if (before.length > shortBytesMax) state.budget.spend(before.length >> 7);
    const text = new Uint8Array(before.length + value.length);
    text.set(before);
    text.set(value, before.length);
    const next = storedForm(text);
    const refusal = state.refusalOfLength(key, text) ?? refusalOfWrite(state, { database, key }, found, next);
    if (refusal !== null) return failure(refusal);
    counters.write(found >= 0 ? found : ensureCounter(state, database, key), next, state.lsn, state.index);
    return integer(text.length);
  },
};
