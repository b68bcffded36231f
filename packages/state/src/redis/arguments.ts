/** Reads the arguments of a command: numbers, keywords, keys and expiries. Errors have the same texts as in Redis. */
import { type Int64, int64Parse, redisErrorText } from "@quipu/core";
import type { ExpiryChange, TimedExpiry } from "@quipu/tables/common/codec-fields";
import { expiryMsMax, keyBytesMax, valueBytesMax } from "./limits.ts";

/** The words of a command, starting with its name. The bytes do not change while the command exists. */
export type CommandArguments = readonly Uint8Array[];

/** Thrown if the arguments of a command are invalid. `text` is the error reply, including its first word. */
export class Refusal extends Error {
  override readonly name = "Refusal";
  readonly text: string;
  constructor(text: string) {
    super(text);
    this.text = text;
  }
}

export const notAnIntegerText: string = redisErrorText("NOT_AN_INTEGER");
export const notAFloatText: string = redisErrorText("NOT_A_FLOAT");
export const syntaxErrorText = "ERR syntax error";

export function syntaxError(): Refusal {
  return new Refusal(syntaxErrorText);
}

export function wrongArity(name: string): string {
  return `ERR wrong number of arguments for '${name}' command`;
}

const decoder = new TextDecoder("utf-8", { ignoreBOM: true });

/** The maximum length of the name of a command or option. */
const nameBytesMax = 32;

export function textAt(args: CommandArguments, index: number): string {
  return shortAsciiOf(args[index]) ?? decoder.decode(args[index]);
}

/** Decodes a short ASCII word much faster than a TextDecoder. Returns undefined for any other word. */
function shortAsciiOf(word: Uint8Array | undefined): string | undefined {
  if (word === undefined || word.length > nameBytesMax) return undefined;
  let text = "";
  for (let at = 0; at < word.length; at++) {
    const byte = word[at] as number;
    if (byte > 0x7f) return undefined;
    text += String.fromCharCode(byte);
  }
  return text;
}

/** Returns the name of a command or subcommand in lower case, or undefined if the word cannot be a name. */
export function nameAt(args: CommandArguments, index: number): string | undefined {
  return shortAsciiOf(args[index])?.toLowerCase();
}

/** Returns the name of an option, in upper case. */
export function keywordAt(args: CommandArguments, index: number): string {
  // Only ASCII is converted, because the case of other letters depends on the version of Unicode.
  return shortAsciiOf(args[index])?.toUpperCase() ?? textAt(args, index);
}

export function int64At(args: CommandArguments, index: number, refusal: string = notAnIntegerText): Int64 {
  const bytes = args[index];
  const value = bytes === undefined ? undefined : int64Parse(bytes);
  if (value === undefined) throw new Refusal(refusal);
  return value;
}

/** Reads an integer that a double can hold exactly. A larger one is refused like a non-integer. */
export function integerAt(args: CommandArguments, index: number, refusal: string = notAnIntegerText): number {
  const value = int64At(args, index, refusal);
  if (typeof value === "bigint") throw new Refusal(refusal);
  return value;
}

/** Reads an offset, rank or count. Beyond the exact doubles they all mean the same, so it returns the nearest of those. */
export function indexAt(args: CommandArguments, index: number): number {
  const value = int64At(args, index);
  return typeof value === "number" ? value : value < 0 ? Number.MIN_SAFE_INTEGER : Number.MAX_SAFE_INTEGER;
}

export function keyAt(args: CommandArguments, index: number): Uint8Array {
  const key = args[index] as Uint8Array;
  if (key.length > keyBytesMax) throw new Refusal(`ERR the key is longer than ${keyBytesMax} bytes`);
  return key;
}

export function valueAt(args: CommandArguments, index: number): Uint8Array {
  const value = args[index] as Uint8Array;
  if (value.length > valueBytesMax) throw new Refusal(`ERR the value is longer than ${valueBytesMax} bytes`);
  return value;
}

/** Returns the arguments from index `from` on as keys. */
export function keysFrom(args: CommandArguments, from: number): readonly Uint8Array[] {
  return args.slice(from).map((_, offset) => keyAt(args, from + offset));
}

export const expiryCleared: ExpiryChange = { type: "clear" };
export const expiryKept: ExpiryChange = { type: "keep" };

export type ExpiryUnit = "EX" | "PX" | "EXAT" | "PXAT";

export function isExpiryUnit(keyword: string): keyword is ExpiryUnit {
  return keyword === "EX" || keyword === "PX" || keyword === "EXAT" || keyword === "PXAT";
}

/** Reads the expiry of SET, SETEX, GETEX or INCREX, which must be positive. */
export function expiryAt(args: CommandArguments, index: number, unit: ExpiryUnit, command: string): ExpiryChange {
  const expiry = anyExpiryAt(args, index, unit, command);
  if (expiry.ms <= 0) throw invalidExpiry(command);
  return expiry;
}

/**
 * Redis refuses a lifetime that overflows 64 bits when the current time is added. A parser has no clock, so it assumes
 * this time, in the year 2109.
 */
const currentMsMax = 2 ** 42;

/** Reads the expiry of EXPIRE and similar commands. An expiry in the past deletes the key. */
export function anyExpiryAt(args: CommandArguments, index: number, unit: ExpiryUnit, command: string): TimedExpiry {
  const scale = unit === "EX" || unit === "EXAT" ? 1000 : 1;
  const givenMs = Number(int64At(args, index)) * scale;
  const isRelative = unit === "EX" || unit === "PX";
  if (givenMs <= -(2 ** 63) || givenMs + (isRelative ? currentMsMax : 0) >= 2 ** 63) throw invalidExpiry(command);
  // Programs write the largest safe integer for "never", and Redis accepts it.
  const ms = Math.max(-expiryMsMax, Math.min(givenMs, expiryMsMax));
  return isRelative ? { type: "in", ms } : { type: "at", ms };
}

function invalidExpiry(command: string): Refusal {
  return new Refusal(`ERR invalid expire time in '${command}' command`);
}

/** Returns the index of the value of the option at `index`. Throws a syntax error if there is none. */
export function requireOptionValue(args: CommandArguments, index: number): number {
  if (index + 1 >= args.length) throw syntaxError();
  return index + 1;
}

/** Compares two words without regard to case. `word` must be in lower case. */
export function isWord(bytes: Uint8Array, word: string): boolean {
  if (bytes.length !== word.length) return false;
  for (let index = 0; index < word.length; index++) {
    let byte = bytes[index] as number;
    if (byte >= 65 && byte <= 90) byte |= 0x20;
    if (byte !== word.charCodeAt(index)) return false;
  }
  return true;
}
