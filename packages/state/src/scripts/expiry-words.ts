/** Parses the expiry options of commands that a script calls. */
import type { ExpiryChange } from "../common/codec-fields.ts";
import type { ExpireConditions } from "../operations/expire.ts";
import { CallError, syntaxError, type Words } from "./words.ts";

type Unit = "EX" | "PX" | "EXAT" | "PXAT";
type TimedExpiry = Extract<ExpiryChange, { readonly ms: number }>;

/** The longest expiry in ms, as for clients. Its sum with log time is still exact in a double. */
const expiryMsMax = 2 ** 52;

export function isUnit(keyword: string): keyword is Unit {
  return keyword === "EX" || keyword === "PX" || keyword === "EXAT" || keyword === "PXAT";
}

function invalid(command: string): CallError {
  return new CallError(`ERR invalid expire time in '${command}' command`);
}

/** Parses an expiry that may be in the past, which deletes the key. */
export function expiryAt(words: Words, at: number, unit: Unit, command: string): TimedExpiry {
  const ms = Number(words.int64(at)) * (unit === "EX" || unit === "EXAT" ? 1000 : 1);
  if (Math.abs(ms) > expiryMsMax) throw invalid(command);
  return unit === "EX" || unit === "PX" ? { type: "in", ms } : { type: "at", ms };
}

/** Parses an expiry that must be positive. */
export function expiryAfter(words: Words, at: number, unit: Unit, command: string): TimedExpiry {
  const expiry = expiryAt(words, at, unit, command);
  if (expiry.ms <= 0) throw invalid(command);
  return expiry;
}

/** Parses the expiry options at `places`, which must all be of one kind. `other` is the option that takes no time. */
export function expiryOptions(
  words: Words,
  places: readonly number[],
  command: string,
  other: "KEEPTTL" | "PERSIST",
): ExpiryChange | undefined {
  let chosen: { readonly option: string; readonly at: number } | undefined;
  for (const at of places) {
    const option = words.keyword(at);
    if (!isUnit(option) && option !== other) throw syntaxError();
    if (chosen !== undefined && chosen.option !== option) throw syntaxError();
    if (isUnit(option) && at + 1 >= words.count) throw syntaxError();
    chosen = { option, at: at + 1 };
  }
  if (chosen === undefined) return undefined;
  if (isUnit(chosen.option)) return expiryAfter(words, chosen.at, chosen.option, command);
  return other === "KEEPTTL" ? { type: "keep" } : { type: "clear" };
}

export function readConditions(words: Words, from: number): ExpireConditions {
  const given = new Set<string>();
  for (let at = from; at < words.count; at++) {
    const option = words.keyword(at);
    if (!["NX", "XX", "GT", "LT"].includes(option)) throw new CallError(`ERR Unsupported option ${words.text(at)}`);
    given.add(option);
  }
  if (given.has("NX") && given.size > 1) {
    throw new CallError("ERR NX and XX, GT or LT options at the same time are not compatible");
  }
  if (given.has("GT") && given.has("LT")) {
    throw new CallError("ERR GT and LT options at the same time are not compatible");
  }
  return { ifNone: given.has("NX"), ifSome: given.has("XX"), ifLater: given.has("GT"), ifEarlier: given.has("LT") };
}
