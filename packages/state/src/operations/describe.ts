/**
 * Reads value, version, bounds and expiry at once: nil, or array [value, position text, min | nil, max | nil, expiry ms
 * or -1, own min | nil, own max | nil]. The own bounds are those that override the rule, in the form that `putEntry`
 * takes.
 */
import type { Int64 } from "@quipu/core";
import { findForRead } from "../access/overdue.ts";
import { keyFields } from "../common/codec-fields.ts";
import { maximumEnd, minimumEnd } from "../common/counter-entry.ts";
import { type KeyName, positionText } from "../common/keys.ts";
import type { OutcomeValue } from "../common/outcome.ts";
import { array, integer, nil, textOutcome, valueOutcome } from "../common/outcomes.ts";
import { expiresAt } from "../tables/rules/window-entry.ts";
import { oneKey, type ReadKind } from "./kind.ts";

export interface Describe extends KeyName {
  readonly type: "describe";
}

export const describe: ReadKind<Describe> = {
  opcode: 73,
  level: 1,
  mode: "read",
  keys: oneKey,
  encoding: keyFields,
  evaluate(state, { database, key }) {
    const { counters } = state;
    const id = findForRead(state, database, key);
    if (id < 0) return nil;
    return array([
      valueOutcome(counters.value(id)),
      textOutcome(positionText(counters.versionLsn(id), counters.versionIndex(id))),
      ...boundsOutcome(counters.bound(id, minimumEnd), counters.bound(id, maximumEnd)),
      integer(expiresAt(state, id)),
      ...boundsOutcome(counters.ownBound(id, minimumEnd), counters.ownBound(id, maximumEnd)),
    ]);
  },
  hits: (outcome) => (outcome.type === "nil" ? 0 : 1),
};

/** Returns the two items of a reply for a pair of bounds: min | nil, max | nil. */
export function boundsOutcome(minimum: Int64 | null, maximum: Int64 | null): readonly OutcomeValue[] {
  return [minimum, maximum].map((bound) => (bound === null ? nil : integer(bound)));
}
