/**
 * Q.CAS, the SDK's compareAndSet, and HTTP's If-Match: array [1, new value] or [0, present value | nil] | error
 * (bounds). Keeps bounds and expiry.
 */
import { codec, type Int64, unreachable } from "@quipu/core";
import { refusalOfWrite } from "../access/bounds.ts";
import { refusalOfValue } from "../access/hold-refusal.ts";
import { versionAt } from "../access/version.ts";
import { ensureCounter } from "../access/windows.ts";
import { keyFields, positionCodec } from "../common/codec-fields.ts";
import { type KeyName, type Position, samePosition } from "../common/keys.ts";
import { array, failure, integer, isZero, nil, one, valueOutcome, zero } from "../common/outcomes.ts";
import type { State } from "../tables/state.ts";
import { oneKey, type WriteKind } from "./kind.ts";

type Expectation =
  | { readonly type: "absent" }
  | { readonly type: "value"; readonly value: Int64 }
  | { readonly type: "version"; readonly version: Position };

export interface CompareAndSet extends KeyName {
  readonly type: "compareAndSet";
  readonly expected: Expectation;
  readonly value: Int64;
}

const expectationCodec = codec.union<Expectation>("type", {
  absent: [0, {}],
  value: [1, { value: codec.int64 }],
  version: [2, { version: positionCodec }],
});

export const compareAndSet: WriteKind<CompareAndSet> = {
  opcode: 26,
  level: 1,
  mode: "write",
  keys: oneKey,
  encoding: { ...keyFields, expected: expectationCodec, value: codec.int64 },
  apply(state, operation) {
    const { counters } = state;
    const { database, key, value } = operation;
    const tooLarge = state.refusalOfLength(key);
    if (tooLarge !== null) return failure(tooLarge);
    const found = counters.find(database, key);
    if (!isExpected(state, operation, found)) {
      return array([zero, found < 0 ? nil : valueOutcome(counters.value(found))]);
    }
    const refusal = refusalOfWrite(state, operation, found, value);
    if (refusal !== null) return refusalOfValue(counters, operation, value, refusal);
    counters.write(found >= 0 ? found : ensureCounter(state, database, key), value, state.lsn, state.index);
    return array([one, integer(value)]);
  },
  isRefusal: (_, outcome) => outcome.type === "array" && isZero(outcome.items[0]),
};

function isExpected(state: State, { expected, ...name }: CompareAndSet, id: number): boolean {
  switch (expected.type) {
    case "absent":
      return id < 0;
    case "value":
      return id >= 0 && state.counters.value(id) === expected.value;
    case "version":
      return samePosition(versionAt(state, name), expected.version);
    default:
      return unreachable(expected);
  }
}
