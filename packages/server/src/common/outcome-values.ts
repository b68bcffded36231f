/** Reads the parts of an outcome, for JSON documents. */
import { int64Format } from "@quipu/core";
import type { OutcomeValue } from "@quipu/state";
import { errorOf, unexpected } from "./outcome-error.ts";

export function integerText(outcome: OutcomeValue | undefined): string | null {
  return outcome?.type === "integer" ? int64Format(outcome.value) : null;
}

export function itemsOf(outcome: OutcomeValue): readonly OutcomeValue[] {
  if (outcome.type === "error") throw errorOf(outcome);
  if (outcome.type !== "array") throw unexpected(outcome);
  return outcome.items;
}

export function textOf(outcome: OutcomeValue | undefined): string | null {
  return outcome?.type === "bytes" ? new TextDecoder().decode(outcome.value) : null;
}

export function numberOf(outcome: OutcomeValue): number {
  if (outcome.type !== "integer") throw unexpected(outcome);
  return Number(int64Format(outcome.value));
}
