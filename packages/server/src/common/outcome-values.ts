/** Reads the parts of outcomes, for JSON documents, and converts refusals to errors, for callers that throw them. */
import {
  errorCatalogue,
  type Int64,
  int64Format,
  type NamedResult,
  namedResult,
  QuipuError,
  type ResultName,
} from "@quipu/core";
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

/** Names the items of an array. Throws the error if the outcome is a refusal. */
export function fieldsOf<Name extends ResultName>(name: Name, outcome: OutcomeValue): NamedResult<Name, OutcomeValue> {
  return namedResult(name, itemsOf(outcome));
}

/** Returns the value in an outcome of `describe`, or undefined if there is no such key or it is not an integer. */
export function describedInteger(description: OutcomeValue | undefined): Int64 | undefined {
  const value = description?.type === "array" ? fieldsOf("describe", description).value : undefined;
  return value?.type === "integer" ? value.value : undefined;
}

const strictDecoder = new TextDecoder("utf-8", { fatal: true });

/** Decodes a key. Returns undefined if it is not UTF-8, and so cannot be named over HTTP. */
export function exactText(key: Uint8Array): string | undefined {
  try {
    return strictDecoder.decode(key);
  } catch {
    return undefined;
  }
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

/** Converts an open hold to the form in which the HTTP interface and the web page list it. */
export function listedHold(hold: OutcomeValue): ListedHold {
  const { id, owner, openedAtMs, endsAtMs, rest } = fieldsOf("listedHold", hold);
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
