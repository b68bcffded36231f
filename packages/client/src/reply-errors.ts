/** Converts error replies to QuipuErrors: by their first word, or by Redis' own texts if that word is `ERR`. */
import { type ErrorCode, type Outcome, QuipuError } from "@quipu/core";
import type { ReplyError } from "@quipu/protocol";

const codeOfWord: ReadonlyMap<string, ErrorCode> = new Map([
  ["OUTOFBOUNDS", "OUT_OF_BOUNDS"],
  ["HELD", "HELD"],
  ["HOLDENDED", "HOLD_ENDED"],
  ["NOHOLD", "NO_HOLD"],
  ["ONLYUP", "ONLY_UP"],
  ["FENCED", "FENCED"],
  ["CONFLICT", "PRECONDITION_FAILED"],
  ["TRYAGAIN", "CONFLICT"],
  ["WRONGTYPE", "NOT_AN_INTEGER"],
  ["CROSSSLOT", "CROSS_SLOT"],
  ["NOSCRIPT", "NO_SCRIPT"],
  ["IDEMPOTENCYMISMATCH", "IDEMPOTENCY_MISMATCH"],
  ["IDEMPOTENCYEXPIRED", "IDEMPOTENCY_EXPIRED"],
  ["SESSIONEXPIRED", "SESSION_EXPIRED"],
  ["SESSIONNUMBER", "SESSION_NUMBER_USED"],
  ["OVERLOADED", "OVERLOADED"],
  ["NOQUORUM", "NOQUORUM"],
  ["NOAUTH", "UNAUTHENTICATED"],
  ["WRONGPASS", "UNAUTHENTICATED"],
  ["NOPERM", "NOT_PERMITTED"],
  ["READONLY", "READ_ONLY"],
  ["INDOUBT", "INDOUBT"],
  // The server's log or settings are broken. The text has the details.
  ["SERVERERROR", "NOT_READY"],
]);

const codeOfErrText: readonly (readonly [RegExp, ErrorCode])[] = [
  [/not an integer/, "NOT_AN_INTEGER"],
  [/not a valid float/, "NOT_A_FLOAT"],
  [/NaN or Infinity/, "NOT_FINITE"],
  [/overflow/, "OVERFLOW"],
  [/no such key|has no (archive|backup)/, "NOT_FOUND"],
  [/the key is longer/i, "KEY_TOO_LARGE"],
  [/the value is longer/i, "VALUE_TOO_LARGE"],
  [/takes more than \d+ steps/, "TOO_MANY_STEPS"],
  [/invalid (username|password)/i, "UNAUTHENTICATED"],
];

/** Replaces the text of NOAUTH, which refers to Redis commands. */
const noToken = "the server requires a token: put it in the address, as in quipu://shop:TOKEN@host:7379";

/** Matches the texts with which OUTOFBOUNDS means BOUND_EXCLUDES_VALUE. */
const excludesValue = /outside the new bounds|breaks? the rule/;

/** Returns the error code of an error reply. An unknown first word may mean anything, so it becomes INDOUBT. */
export function replyErrorCode(error: ReplyError): ErrorCode {
  const code = codeOfWord.get(error.code);
  if (code === "OUT_OF_BOUNDS" && excludesValue.test(error.text)) return "BOUND_EXCLUDES_VALUE";
  if (code !== undefined) return code;
  if (error.code !== "ERR") return "INDOUBT";
  return codeOfErrText.find(([text]) => text.test(error.text))?.[1] ?? "INVALID_ARGUMENT";
}

/**
 * Converts an error reply. `outcome` overrides the default outcome of the code, for when earlier attempts matter too.
 */
export function replyQuipuError(error: ReplyError, outcome?: Outcome): QuipuError {
  const text = error.code === "NOAUTH" ? noToken : error.text;
  return new QuipuError(replyErrorCode(error), text, outcome === undefined ? {} : { outcome });
}

/** True if the same batch may succeed soon, or through another endpoint. */
export function isTemporary(code: ErrorCode): boolean {
  return isRefusal(code) || code === "INDOUBT";
}

/**
 * True if the error is temporary and nothing was changed. READ_ONLY counts, because a standby cluster may be promoted
 * soon.
 */
export function isRefusal(code: ErrorCode | undefined): boolean {
  return code === "OVERLOADED" || code === "NOQUORUM" || code === "READ_ONLY";
}
