/** Reads the parts of outcomes, for JSON documents, and converts refusals to errors, for callers that throw them. */
import { errorCatalogue, int64Format, QuipuError } from "@quipu/core";
import type { OutcomeValue } from "@quipu/state";
import { detailText } from "./error-detail.ts";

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

/** An open hold. Its integers are decimal strings. */
export interface ListedHold {
  readonly id: string;
  readonly owner: string | null;
  readonly openedAtMs: string;
  readonly endsAtMs: string;
  readonly amounts: readonly { readonly key: string; readonly delta: string }[];
}

/** Converts an outcome of the form [id, owner | nil, opened at, ends at, key, amount, key, amount, …]. */
export function listedHold(hold: OutcomeValue): ListedHold {
  const [id, owner, openedAtMs, endsAtMs, ...rest] = itemsOf(hold);
  const amounts: ListedHold["amounts"][number][] = [];
  for (let at = 0; at + 1 < rest.length; at += 2) {
    amounts.push({ key: textOf(rest[at]) ?? "", delta: integerText(rest[at + 1]) ?? "0" });
  }
  return {
    id: textOf(id) ?? "",
    owner: textOf(owner),
    openedAtMs: integerText(openedAtMs) ?? "0",
    endsAtMs: integerText(endsAtMs) ?? "0",
    amounts,
  };
}

export function errorOf({ code, detail }: Extract<OutcomeValue, { readonly type: "error" }>): QuipuError {
  return new QuipuError(code, detail === undefined ? errorCatalogue[code].summary : detailText(code, detail));
}

export function unexpected(outcome: OutcomeValue): Error {
  return new Error(`unexpected outcome: ${outcome.type}`);
}
