/** Reads the parts of an allowance at one moment, so that a period is never final with only some of its usage. */
import { type Int64, resultItems } from "@quipu/core";
import { windowDatabaseOf } from "@quipu/tables/common/field-name";
import type { KeyName } from "@quipu/tables/common/keys";
import { array, bytes, integer, type OutcomeValue } from "@quipu/tables/common/outcome";
import type { State } from "@quipu/tables/state";
import { listWindows, type WindowRange } from "../access/window-history.ts";

interface Period {
  startMs: number;
  readonly endMs: number;
  included: Int64;
  paid: Int64;
  debt: Int64;
  unconfirmed: Int64;
  isFinal: number;
}

const parts = [
  ["own", "included"],
  ["paid", "paid"],
  ["debt", "debt"],
  ["unconfirmed", "unconfirmed"],
] as const;

/** Steps to find the rule of a key. */
const ruleSteps = 10;
/** Steps to build the key of a part, and to find that it is missing. */
const absenceSteps = 20;

/** False for a counter of the database that belongs to no allowance, as most of a customer's do. */
export function mayHaveUsage({ counters }: State, database: number, id: number): boolean {
  return counters.database(id) !== database || counters.inheritedRuleOf(id).planned?.limit.kind === "allowance";
}

/**
 * Returns the result `allowanceUsage` of `resultFields`, which is the same for the keys of all its parts. Nothing if the
 * key belongs to no allowance, or that has no windows in the range. Throws OutOfSteps.
 */
export function allowanceUsageOf(state: State, name: KeyName, range: WindowRange): readonly OutcomeValue[] {
  const { database, key } = name;
  state.budget.spend(ruleSteps);
  const { planned } = state.counters.rules.inherited(database, key);
  if (planned?.limit.kind !== "allowance" || planned.part === "refused") return [];
  const { heads, nameOutcome } = planned.limit;
  const tail = key.subarray(heads[planned.part].length);
  const periods = new Map<number, Period>();
  for (const [part, field] of parts) {
    const own = part === planned.part ? key : joined(heads[part], tail);
    // Most customers have only the included part.
    if (own !== key && isAbsent(state, database, own)) continue;
    const windows = listWindows(state, { database, key: own }, range);
    for (const { startMs, endMs, used, state: stage } of windows) {
      const period = periods.get(endMs) ?? {
        startMs,
        endMs,
        included: 0,
        paid: 0,
        debt: 0,
        unconfirmed: 0,
        isFinal: 1,
      };
      periods.set(endMs, period);
      // A part without usage in the period before does not know when that ended.
      period.startMs = Math.max(period.startMs, startMs);
      period[field] = used;
      if (stage !== "final") period.isFinal = 0;
    }
  }
  if (periods.size === 0) return [];
  const listed = [...periods.values()].map((period) => array(resultItems("periodUsage", period).map(integer)));
  return [
    array(
      resultItems("allowanceUsage", {
        key: bytes(planned.part === "own" ? key : joined(heads.own, tail)),
        limit: nameOutcome,
        periods: array(listed),
      }),
    ),
  ];
}

function isAbsent({ counters, budget }: State, database: number, key: Uint8Array): boolean {
  budget.spend(absenceSteps);
  return counters.find(database, key) < 0 && counters.find(windowDatabaseOf(database), key) < 0;
}

function joined(head: Uint8Array, tail: Uint8Array): Uint8Array {
  const key = new Uint8Array(head.length + tail.length);
  key.set(head);
  key.set(tail, head.length);
  return key;
}
