/**
 * Q.INFO: nil if the counter does not exist, or array [value, version text, min | nil, max | nil, expiry ms or -1,
 * held, available, amount that open holds will add, room below the maximum | nil, open holds]. The amounts are nil for
 * a byte string.
 */
import { findForRead } from "../access/overdue.ts";
import { keyFields } from "../common/codec-fields.ts";
import { maximumEnd, minimumEnd } from "../common/counter-entry.ts";
import { type KeyName, positionText } from "../common/keys.ts";
import { array, integer, nil, textOutcome, valueOutcome } from "../common/outcomes.ts";
import { amountHeld } from "../tables/counters/held-counters.ts";
import { expiresAt } from "../tables/rules/window-entry.ts";
import { availableOf, roomOf } from "./available.ts";
import { boundsOutcome } from "./describe.ts";
import { oneKey, type ReadKind } from "./kind.ts";

export interface Info extends KeyName {
  readonly type: "info";
}

export const info: ReadKind<Info> = {
  opcode: 91,
  level: 1,
  mode: "read",
  keys: oneKey,
  encoding: keyFields,
  evaluate(state, { database, key }) {
    const { counters } = state;
    const id = findForRead(state, database, key);
    if (id < 0) return nil;
    const { held } = counters;
    const amounts = counters.isInteger(id)
      ? [
          amountHeld(held, id, minimumEnd),
          availableOf(counters, id),
          amountHeld(held, id, maximumEnd),
          roomOf(counters, id),
        ]
      : [null, null, null, null];
    return array([
      valueOutcome(counters.value(id)),
      textOutcome(positionText(counters.versionLsn(id), counters.versionIndex(id))),
      ...boundsOutcome(counters.bound(id, minimumEnd), counters.bound(id, maximumEnd)),
      integer(expiresAt(state, id)),
      ...amounts.map((amount) => (amount === null ? nil : integer(amount))),
      integer(held.holds(id)),
    ]);
  },
  hits: (outcome) => (outcome.type === "nil" ? 0 : 1),
};
