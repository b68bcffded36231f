/**
 * The outcomes of commands. On the hot path each machine reuses one mutable {@link RunOutcome}, so that no object is
 * allocated per command.
 *
 * Other commands return an immutable {@link OutcomeValue}, which is also what idempotency and session entries store and
 * replay.
 */
import { type ErrorCode, type Int64, isInt64, refusedNameBytesMax } from "@quipu/core";
import type { ErrorDetail } from "./error-detail.ts";

/** A self-contained outcome: its byte strings are never views of a buffer that changes. */
export type OutcomeValue =
  | { readonly type: "ok" }
  | { readonly type: "nil" }
  | { readonly type: "integer"; readonly value: Int64 }
  | { readonly type: "bytes"; readonly value: Uint8Array }
  /** `operation` is the index of the operation that has refused a whole transaction. It needs a detail. */
  | { readonly type: "error"; readonly code: ErrorCode; readonly detail?: ErrorDetail; readonly operation?: number }
  | { readonly type: "array"; readonly items: readonly OutcomeValue[] };

/**
 * The outcome of a run: `count` equal adds to one key (a single add is a run of one).
 * The i-th caller (from 0) got `first + i * delta` if i < admitted, else `rejection`.
 * Mutable and reused: read it before the next command is applied.
 */
export class RunOutcome {
  first: Int64 = 0;
  delta: Int64 = 0;
  count = 0;
  /** 0 <= admitted <= count. */
  admitted = 0;
  rejection: ErrorCode = "OUT_OF_BOUNDS";
  /** The detail of the rejection, which all refused callers share. */
  detail: ErrorDetail | undefined = undefined;
}

// Creates outcomes. Those without own data are shared objects.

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

/** Copies a name for a detail. It keeps one byte more than clients get, which shows that the name is longer. */
export function refusedName(name: Uint8Array): Uint8Array {
  return name.slice(0, refusedNameBytesMax + 1);
}

/** Returns the error of a transaction that its operation with this index has refused. */
export function refusedAt(outcome: OutcomeValue, operation: number): OutcomeValue {
  if (outcome.type !== "error" || outcome.detail === undefined || outcome.code === "OVERLOADED") return outcome;
  return { type: "error", code: outcome.code, detail: outcome.detail, operation };
}

export function array(items: readonly OutcomeValue[]): OutcomeValue {
  return { type: "array", items };
}

/** The result of a write whose condition was not met, so that it has done nothing. */
export interface Unmet {
  readonly type: "unmet";
  readonly outcome: OutcomeValue;
}

export function unmet(outcome: OutcomeValue): Unmet {
  return { type: "unmet", outcome };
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
  if (outcome.type === "array") for (const item of outcome.items) if (!isEncodable(item)) return false;
  return true;
}

/** Approximate size of a stored outcome: its byte strings, and a little for each item. */
export function outcomeBytes(outcome: OutcomeValue): number {
  if (outcome.type === "bytes") return itemBytes + outcome.value.length;
  if (outcome.type === "error" && outcome.detail !== undefined) return itemBytes + detailBytes(outcome.detail);
  if (outcome.type !== "array") return itemBytes;
  let sum = itemBytes;
  for (const item of outcome.items) sum += item.type === "integer" ? itemBytes : outcomeBytes(item);
  return sum;
}

function detailBytes(detail: ErrorDetail): number {
  if (detail.type === "counter") return 5 * itemBytes + detail.key.length + (detail.field?.length ?? 0);
  return itemBytes + ("key" in detail ? detail.key.length : 0) + ("id" in detail ? detail.id.length : 0);
}

/** Longest encoding of an integer, with its tag. */
export const itemBytes = 10;

/** An outcome of ASCII text. */
export function textOutcome(text: string): { readonly type: "bytes"; readonly value: Uint8Array } {
  const value = new Uint8Array(text.length);
  for (let at = 0; at < text.length; at++) value[at] = text.charCodeAt(at);
  return { type: "bytes", value };
}
