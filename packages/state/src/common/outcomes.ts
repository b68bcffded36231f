/** Creates outcomes. Those without own data are shared objects. */
import { type ErrorCode, type Int64, isInt64 } from "@quipu/core";
import type { ErrorDetail, OutcomeValue } from "./outcome.ts";

export const ok: OutcomeValue = { type: "ok" };
export const nil: OutcomeValue = { type: "nil" };
export const zero: OutcomeValue = { type: "integer", value: 0 };
export const one: OutcomeValue = { type: "integer", value: 1 };

export function integer(value: Int64): OutcomeValue {
  return { type: "integer", value };
}

export function failure(code: ErrorCode, detail?: ErrorDetail): OutcomeValue {
  return detail === undefined ? { type: "error", code } : { type: "error", code, detail };
}

export function array(items: readonly OutcomeValue[]): OutcomeValue {
  return { type: "array", items };
}

export function valueOutcome(value: Int64 | Uint8Array): OutcomeValue {
  return typeof value === "object" ? { type: "bytes", value } : { type: "integer", value };
}

export function bytes(value: Uint8Array): OutcomeValue {
  return { type: "bytes", value };
}

export function isZero(outcome: OutcomeValue | undefined): boolean {
  return outcome?.type === "integer" && outcome.value === 0;
}

/** False if the outcome has an integer that does not fit into 64 bits. Such an outcome cannot be stored or sent. */
export function isEncodable(outcome: OutcomeValue): boolean {
  if (outcome.type === "integer") return isInt64(outcome.value);
  return outcome.type !== "array" || outcome.items.every(isEncodable);
}

/** Approximate size of a stored outcome: its byte strings, and a little for each item. */
export function outcomeBytes(outcome: OutcomeValue): number {
  if (outcome.type === "bytes") return itemBytes + outcome.value.length;
  if (outcome.type !== "array") return itemBytes;
  return outcome.items.reduce((sum, item) => sum + outcomeBytes(item), itemBytes);
}

/** Longest encoding of an integer, with its tag. */
export const itemBytes = 10;

/** An outcome of ASCII text. */
export function textOutcome(text: string): { readonly type: "bytes"; readonly value: Uint8Array } {
  const value = new Uint8Array(text.length);
  for (let at = 0; at < text.length; at++) value[at] = text.charCodeAt(at);
  return { type: "bytes", value };
}
