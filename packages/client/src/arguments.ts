/**
 * Checks arguments before anything is sent, because one invalid argument would make the server refuse the whole batch.
 * Types are checked too: JavaScript has no compiler that does it.
 */
import { checkOptions, type Int64, int64FromBigInt, isRecord, QuipuError } from "@quipu/core";
import { utf8Length } from "@quipu/protocol/resp";
import { keyBytesMax, wordBytesMax } from "./limits.ts";

/**
 * Checks that `key` can be sent as a key.
 * @throws QuipuError KEY_TOO_LARGE, INVALID_ARGUMENT (not a string, or has a lone surrogate)
 */
export function checkKey(key: string): void {
  if (typeof key === "string" && isLonger(key, keyBytesMax)) {
    throw new QuipuError("KEY_TOO_LARGE", `a key must be at most ${keyBytesMax} bytes in UTF-8`);
  }
  checkText(key, "a key");
}

export function isLonger(word: string | Uint8Array, bytesMax: number): boolean {
  return typeof word === "string" ? word.length * 3 > bytesMax && utf8Length(word) > bytesMax : word.length > bytesMax;
}

/**
 * Checks the size of one argument. `what` names it in the error.
 * @throws QuipuError VALUE_TOO_LARGE
 */
export function checkSize(word: string | Uint8Array, what: string): void {
  if (isLonger(word, wordBytesMax))
    throw new QuipuError("VALUE_TOO_LARGE", `${what} must be at most ${wordBytesMax} bytes`);
}

/** For a call that takes no options, although similar calls do. */
export function refuseOptions(options: object | undefined): void {
  if (options !== undefined) checkOptions(options, {});
}

export function checkRecord(value: object, what: string): void {
  if (!isRecord(value)) throw new QuipuError("INVALID_ARGUMENT", `${what} must be an object, as in { name: value }`);
}

/**
 * Checks that `text` is a string of valid size without lone surrogates. UTF-8 would turn each of them into U+FFFD, so
 * different keys would become equal.
 */
export function checkText(text: string, what: string): void {
  if (typeof text !== "string")
    throw new QuipuError("INVALID_ARGUMENT", `${what} must be a string, not ${typeof text}`);
  checkSize(text, what);
  // Node.js 20 has this method, which is faster than a regular expression. The types of ES2023 lack it.
  if (!(text as string & { isWellFormed(): boolean }).isWellFormed()) {
    throw new QuipuError("INVALID_ARGUMENT", `${what} must be valid Unicode, without lone surrogates`);
  }
}

/**
 * Converts a word of a command to text. Numbers are written in decimal; a number beyond the safe integer range is
 * refused.
 */
export function wordText(word: string | bigint | number): string {
  if (typeof word === "bigint") return word.toString();
  if (typeof word === "number") {
    if (Math.abs(word) <= Number.MAX_SAFE_INTEGER) return word.toString();
    throw new QuipuError("INVALID_ARGUMENT", `the number ${word} is not exact: pass a bigint or a string`);
  }
  checkText(word, "a command argument");
  return word;
}

/** Converts an argument to a signed 64-bit integer. Returns undefined if it is not one: see {@link notInt64}. */
export function toInt64(value: bigint | number): Int64 | undefined {
  if (typeof value === "bigint") return int64FromBigInt(value);
  return Number.isSafeInteger(value) ? value : undefined;
}

export function notInt64(): QuipuError {
  return new QuipuError(
    "INVALID_ARGUMENT",
    "an amount is not a signed 64-bit integer: pass a bigint, or a number that is a safe integer",
  );
}

export function exactInt64(value: bigint | number): Int64 {
  const exact = toInt64(value);
  if (exact === undefined) throw notInt64();
  return exact;
}
