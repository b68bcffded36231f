/** Reads the outcome of an admission or a report. */
import type { ShownLimit } from "@quipu/core";
import type { OutcomeValue } from "@quipu/state";
import type { Decision } from "quipudb-client/internal";
import { itemsOf, textOf } from "../common/outcome-values.ts";

/** Amounts of plans are safe integers. */
export interface DecidedLimit extends ShownLimit {
  readonly size: number | null;
  readonly left: number | null;
  readonly credit: number | null;
  readonly refusal: "WAIT" | "PAY" | "NEVER" | null;
}

export interface NodeDecision extends Omit<Decision, "limits"> {
  readonly limits: readonly DecidedLimit[];
}

const numberOf = (item: OutcomeValue | undefined): number | null =>
  item?.type === "integer" ? Number(item.value) : null;

/** Throws the error if the outcome is one. It reads by position, because naming the items costs as much as the decision. */
export function decisionOf(outcome: OutcomeValue): NodeDecision {
  const [verdict, plan, isOpen, retryAfterMs, ...rows] = itemsOf(outcome);
  return {
    verdict: textOf(verdict) as Decision["verdict"],
    plan: textOf(plan),
    isOpen: numberOf(isOpen) === 1,
    retryAfterMs: numberOf(retryAfterMs),
    limits: rows.map(decidedLimitOf),
    isRepeated: false,
  };
}

export function decidedLimitOf(row: OutcomeValue): DecidedLimit {
  const [name, size, left, resetAfterMs, windowMs, credit, refusal, isEnforced, isShared] = itemsOf(row);
  return {
    name: textOf(name) ?? "",
    size: numberOf(size),
    left: numberOf(left),
    resetAfterMs: numberOf(resetAfterMs),
    windowMs: numberOf(windowMs),
    credit: numberOf(credit),
    refusal: textOf(refusal) as DecidedLimit["refusal"],
    isEnforced: numberOf(isEnforced) === 1,
    isShared: numberOf(isShared) === 1,
  };
}
