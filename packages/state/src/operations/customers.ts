/** Reads a customer, and lists the operations on customers (docs/design/books.md#customers). */
import { resultItems } from "@quipu/core";
import { keyFields } from "@quipu/tables/common/codec-fields";
import { ruleDatabaseOf, windowDatabaseOf } from "@quipu/tables/common/field-name";
import type { KeyName } from "@quipu/tables/common/keys";
import {
  array,
  bytes,
  failure,
  integer,
  nil,
  outcomeBytes,
  type OutcomeValue,
  textOutcome,
} from "@quipu/tables/common/outcome";
import { type StoredPeriod, windowOfPeriod } from "@quipu/tables/rules/period";
import { encodeWindow } from "@quipu/tables/rules/window";
import type { State } from "@quipu/tables/state";
import { findForRead } from "../access/overdue.ts";
import { describeWindows, holdsInClosed, rangeCodec, windowsOf } from "../access/window-history.ts";
import { info } from "./counters.ts";
import { define } from "./kind.ts";
import {
  ofCustomer,
  isValid,
  changeSteps,
  entriesOf,
  namesWithPeriod,
  keysOf,
  isKnown,
  spanOf,
} from "./customer-keys.ts";
import { erase } from "./erase.ts";
import { newPeriod, renewZone, setPeriod } from "./periods.ts";

/** Q.CUSTOMER: the result `customer` of `resultFields`. Its period is a window that `decodeWindow` reads. */
const customer = define("customer", { ...keyFields, range: rangeCodec }).reads({
  ...ofCustomer,
  opcode: 97,
  evaluate(state, operation, bytesMax, readClock) {
    const [{ counters }, { database, key: name, range }, nowMs] = [state, operation, readClock()];
    if (!isValid(operation)) return failure("INVALID_ARGUMENT");
    const ids = [database, ruleDatabaseOf(database), windowDatabaseOf(database)].flatMap((each) =>
      entriesOf(state, name, each),
    );
    state.budget.spend(ids.length * 2 * changeSteps);
    const all = keysOf(state, ids, operation)
      .map((key) => windowsOf(state, { database, key }, range, nowMs))
      .filter((each) => each.windows.length > 0 || isKnown(state, each));
    const holdIds = holdsInClosed(state, all);
    const keys = all.map((each) => {
      const id = findForRead(state, database, each.key);
      const type = id < 0 ? "none" : counters.collections.typeOf(id);
      const isCounter = id < 0 || counters.isInteger(id);
      const fields = {
        ...describeWindows(each, holdIds),
        type: textOutcome(type),
        info: isCounter ? info.evaluate(state, { type: "info", database, key: each.key }, bytesMax, () => nowMs) : nil,
      };
      return array(resultItems("customerKey", fields));
    });
    const outcome = array(resultItems("customer", { ...periodFields(state, operation, nowMs), keys: array(keys) }));
    return outcomeBytes(outcome) > bytesMax ? failure("VALUE_TOO_LARGE") : outcome;
  },
});

/** Describes the period that the customer has, or else the one of its first longer name. */
function periodFields(
  state: State,
  { database, key }: KeyName,
  nowMs: number,
): Readonly<Record<"periodOf" | "period" | "startMs" | "endMs", OutcomeValue>> {
  const { counters } = state;
  const longer = namesWithPeriod(state, { database, key });
  const [id = -1] = [key, ...longer].map((each) => counters.periods.idFor(database, each)).filter((each) => each >= 0);
  if (id < 0) return { periodOf: nil, period: nil, startMs: nil, endMs: nil };
  const stored = counters.periods.get(id);
  const { startMs, endMs } = spanOf(stored, nowMs);
  return {
    periodOf: bytes(counters.key(id)),
    period: shownPeriod(stored),
    startMs: integer(startMs),
    endMs: integer(endMs),
  };
}

/** Returns the period as a window that `decodeWindow` reads. It has only the first offset of its zone. */
export function shownPeriod(stored: StoredPeriod): OutcomeValue {
  const window = windowOfPeriod(stored);
  return bytes(encodeWindow({ ...window, offsets: window.offsets.slice(0, 1) }));
}

export const customerKinds = [setPeriod, renewZone, newPeriod, erase, customer];
