/** Reads the arguments of a command: numbers, keywords, keys and expiries. Errors have the texts of Redis. */
import { type Int64, int64Parse } from "@quipu/core";
import type { RespRequestParser } from "@quipu/protocol";
import type { ExpiryChange } from "@quipu/state";
import { expiryMsMax, keyBytesMax, namesMax, patternBytesMax, valueBytesMax } from "../common/limits.ts";
import { copyOf } from "./byte-slices.ts";
import { notAnIntegerText, Refusal, syntaxError } from "./refusal.ts";

/** A command as its words, the name first. The bytes do not change while the command exists. */
export type CommandArguments = readonly Uint8Array[];

const decoder = new TextDecoder();

/** No name of a command or option is longer. */
const nameBytesMax = 32;

export function textAt(args: CommandArguments, index: number): string {
  return shortAsciiOf(args[index]) ?? decoder.decode(args[index]);
}

/** For short words this takes a fraction of the time of a TextDecoder. */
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

/** The name of a command or subcommand, in lower case; undefined if it cannot be one. */
export function nameAt(args: CommandArguments, index: number): string | undefined {
  return shortAsciiOf(args[index])?.toLowerCase();
}

/** The name of an option, in upper case. */
export function keywordAt(args: CommandArguments, index: number): string {
  return textAt(args, index).toUpperCase();
}

export function int64At(args: CommandArguments, index: number, refusal: string = notAnIntegerText): Int64 {
  const bytes = args[index];
  const value = bytes === undefined ? undefined : int64Parse(bytes);
  if (value === undefined) throw new Refusal(refusal);
  return value;
}

/** An integer that a double can hold exactly. A larger one gets the same error. */
export function integerAt(args: CommandArguments, index: number, refusal: string = notAnIntegerText): number {
  const value = int64At(args, index, refusal);
  if (typeof value === "bigint") throw new Refusal(refusal);
  return value;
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

/** All arguments from `from` on, as names of things in the server. */
export function namesFrom(args: CommandArguments, from: number): readonly string[] {
  if (args.length - from > namesMax) throw new Refusal(`OVERLOADED ask for at most ${namesMax} names at a time`);
  return args.slice(from).map((_, offset) => textAt(args, from + offset));
}

/** A pattern that is matched without a budget of steps. */
export function shortPattern(pattern: Uint8Array): Uint8Array {
  if (pattern.length > patternBytesMax) throw new Refusal(`ERR a pattern has at most ${patternBytesMax} bytes`);
  return pattern;
}

/** All arguments from `from` on, as keys. */
export function keysFrom(args: CommandArguments, from: number): readonly Uint8Array[] {
  return args.slice(from).map((_, offset) => keyAt(args, from + offset));
}

export const expiryCleared: ExpiryChange = { type: "clear" };
export const expiryKept: ExpiryChange = { type: "keep" };

export type ExpiryUnit = "EX" | "PX" | "EXAT" | "PXAT";

export function isExpiryUnit(keyword: string): keyword is ExpiryUnit {
  return keyword === "EX" || keyword === "PX" || keyword === "EXAT" || keyword === "PXAT";
}

/** The expiry of SET, SETEX, GETEX and INCREX, which must be in the future. */
export function expiryAt(args: CommandArguments, index: number, unit: ExpiryUnit, command: string): ExpiryChange {
  const expiry = anyExpiryAt(args, index, unit, command);
  if (expiry.ms <= 0) throw invalidExpiry(command);
  return expiry;
}

/** The expiry of EXPIRE and similar commands. One in the past deletes the key. */
export function anyExpiryAt(
  args: CommandArguments,
  index: number,
  unit: ExpiryUnit,
  command: string,
): Extract<ExpiryChange, { readonly ms: number }> {
  const scale = unit === "EX" || unit === "EXAT" ? 1000 : 1;
  const ms = Number(int64At(args, index)) * scale;
  if (Math.abs(ms) > expiryMsMax) throw invalidExpiry(command);
  return unit === "EX" || unit === "PX" ? { type: "in", ms } : { type: "at", ms };
}

function invalidExpiry(command: string): Refusal {
  return new Refusal(`ERR invalid expire time in '${command}' command`);
}

/** The index of the value of the option at `index`. */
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

/** The words of the parser's present command, copied together, because the command may be queued or wait. */
export function copyWords(parser: RespRequestParser): CommandArguments {
  const start = parser.argumentStart(0);
  const copy = copyOf(parser.bytes, start, parser.argumentEnd(parser.argumentCount - 1));
  const words: Uint8Array[] = [];
  for (let index = 0; index < parser.argumentCount; index++) {
    words.push(copy.subarray(parser.argumentStart(index) - start, parser.argumentEnd(index) - start));
  }
  return words;
}
