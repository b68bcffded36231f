/**
 * The error codes with which each method can fail, besides those of every call. TypeScript does not know what a promise
 * rejects with, so `isFailureOf` tells it:
 *
 *   catch (error) {
 *     if (isFailureOf("add", error) && error.code === "OUT_OF_BOUNDS") return "sold out";
 *     throw error;
 *   }
 */
import { QuipuError } from "@quipu/core";

/** The codes with which any call can fail. FENCED occurs only with the option `fence`. */
export const commonFailureCodes = [
  "INVALID_ARGUMENT",
  "KEY_TOO_LARGE",
  "VALUE_TOO_LARGE",
  "TOO_MANY_STEPS",
  "UNAUTHENTICATED",
  "NOT_PERMITTED",
  "READ_ONLY",
  "ABORTED",
  "OVERLOADED",
  "NOQUORUM",
  "NOT_READY",
  "INDOUBT",
  "CONNECTION_LOST",
  "CANCELED",
  "SESSION_EXPIRED",
  "IDEMPOTENCY_MISMATCH",
  "IDEMPOTENCY_EXPIRED",
  "FENCED",
] as const;

/** The codes with which each method can fail, in addition to {@link commonFailureCodes}. */
export const failureCodes = {
  admit: ["NOT_AN_INTEGER", "HOLD_ENDED"],
  /** Of a pass, or by its id. */
  finish: ["NOT_AN_INTEGER", "HOLD_ENDED", "NO_HOLD"],
  get: ["NOT_AN_INTEGER"],
  info: ["NOT_AN_INTEGER"],
  available: ["NOT_AN_INTEGER"],
  grant: ["OUT_OF_BOUNDS", "OVERFLOW", "NOT_AN_INTEGER"],
  revoke: ["OVERFLOW", "NOT_AN_INTEGER"],
  windows: [],
  setPeriod: [],
  newPeriod: ["ONLY_UP"],
  erase: ["HELD", "ONLY_UP"],
  history: ["NOT_FOUND"],
  add: ["OUT_OF_BOUNDS", "OVERFLOW", "NOT_AN_INTEGER", "ONLY_UP"],
  addWithin: ["OUT_OF_BOUNDS", "OVERFLOW", "NOT_AN_INTEGER", "ONLY_UP"],
  throttle: ["OUT_OF_BOUNDS", "NOT_AN_INTEGER", "ONLY_UP", "KEPT"],
  set: ["OUT_OF_BOUNDS", "ONLY_UP", "KEPT"],
  compareAndSet: ["OUT_OF_BOUNDS", "NOT_AN_INTEGER", "ONLY_UP", "KEPT"],
  delete: ["HELD", "ONLY_UP", "KEPT"],
  expire: ["HELD", "ONLY_UP"],
  persist: [],
  renameTo: ["NOT_FOUND", "HELD", "OUT_OF_BOUNDS", "ONLY_UP", "KEPT"],
  getMany: ["NOT_AN_INTEGER"],
  list: [],
  watch: [],
  setRule: ["BOUND_EXCLUDES_VALUE", "NOT_AN_INTEGER"],
  deleteRule: ["BOUND_EXCLUDES_VALUE"],
  rules: [],
  rule: [],
  keyRules: [],
  hold: ["OUT_OF_BOUNDS", "OVERFLOW", "NOT_AN_INTEGER", "ONLY_UP", "HOLD_ENDED"],
  settle: ["OUT_OF_BOUNDS", "OVERFLOW", "NOT_AN_INTEGER", "ONLY_UP", "GONE", "HOLD_ENDED", "NO_HOLD"],
  settlePart: ["GONE", "HOLD_ENDED", "NO_HOLD"],
  grow: ["OUT_OF_BOUNDS", "OVERFLOW", "GONE", "HOLD_ENDED", "NO_HOLD"],
  release: ["HOLD_ENDED", "NO_HOLD"],
  extend: ["HOLD_ENDED", "NO_HOLD"],
  holds: [],
  lock: [],
  locks: [],
  presence: ["OUT_OF_BOUNDS", "ONLY_UP", "KEPT"],
  lead: [],
  transaction: [
    "PRECONDITION_FAILED",
    "OUT_OF_BOUNDS",
    "OVERFLOW",
    "NOT_AN_INTEGER",
    "HELD",
    "ONLY_UP",
    "KEPT",
    "GONE",
    "HOLD_ENDED",
    "NO_HOLD",
  ],
} as const;

export type Method = keyof typeof failureCodes;

/** The error codes with which the method `Of` can fail. */
export type FailureCode<Of extends Method> = (typeof failureCodes)[Of][number] | (typeof commonFailureCodes)[number];

export type Failure<Of extends Method> = QuipuError & { readonly code: FailureCode<Of> };

/** True if `error` is one that `method` can fail with. */
export function isFailureOf<Of extends Method>(method: Of, error: unknown): error is Failure<Of> {
  if (!(error instanceof QuipuError)) return false;
  const codes: readonly string[] = [...commonFailureCodes, ...failureCodes[method]];
  return codes.includes(error.code);
}

/** For `catch`: ignores a call that has failed, but not a bug. */
export function ignoreFailure(error: unknown): void {
  if (!(error instanceof QuipuError)) throw error;
}
