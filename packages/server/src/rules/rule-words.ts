/** Parses and formats the properties of a rule, as `Q.RULE SET` takes them and `Q.RULE LIST` shows them. */
import { type Int64, int64Format } from "@quipu/core";
import {
  bookLimits,
  firstMondayMs,
  isWarningLevel,
  type KeyRuleChange,
  localAnchorOf,
  namedLengths,
  parseRate,
  parseWindowWords,
  type Period,
  type Rate,
  rateText,
  retentionMsMax,
  type RuleProperties,
  type WarningLevel,
  type Window,
  windowMeant,
  type WindowWords,
  withLaterOffsets,
} from "@quipu/state";
import { type CommandArguments, int64At, keywordAt, Refusal, requireOptionValue, textAt } from "@quipu/state/redis";
import { formatDuration, parseDuration } from "./durations.ts";
import { rulesOfZone, zones } from "./zones.ts";

const warningSyntax = "[WARN BELOW|ABOVE limit|percent%|NONE]";

type Warnings = Pick<RuleProperties, "warnBelow" | "warnAbove">;

const ends = [
  ["BELOW", "warnBelow"],
  ["ABOVE", "warnAbove"],
] as const;

/** Parses the words after the `WARN` at `index`. `next` is the index after them. */
function warningsAt(args: CommandArguments, index: number): { readonly given: Warnings; readonly next: number } {
  const first = keywordAt(args, requireOptionValue(args, index));
  if (first === "NONE") return { given: { warnBelow: null, warnAbove: null }, next: index + 2 };
  const end = ends.find(([word]) => word === first);
  if (end === undefined) throw new Refusal(`ERR WARN takes BELOW or ABOVE and a limit, or NONE, not ${first}`);
  return { given: { [end[1]]: levelAt(args, requireOptionValue(args, index + 1)) }, next: index + 3 };
}

function levelAt(args: CommandArguments, index: number): WarningLevel | null {
  const text = textAt(args, index);
  if (text.toUpperCase() === "NONE") return null;
  const percent = /^(\d{1,3})%$/.exec(text)?.[1];
  const level = percent === undefined ? undefined : { amount: Number(percent), isPercent: true };
  if (level !== undefined && isWarningLevel(level)) return level;
  const refusal = `ERR ${keywordAt(args, index - 1)} takes an integer, or 1% to 100% of the maximum, not ${text}`;
  return { amount: int64At(args, index, refusal), isPercent: false };
}

export function levelText(level: WarningLevel | null): string {
  return level === null ? "NONE" : `${int64Format(level.amount)}${level.isPercent ? "%" : ""}`;
}

function wordsOfWarnings(properties: RuleProperties): readonly string[] {
  if (properties.warnBelow === null && properties.warnAbove === null) return ["WARN", "NONE"];
  return ends.flatMap(([word, name]) => {
    const level = properties[name];
    return level === undefined ? [] : ["WARN", word, levelText(level)];
  });
}

export const rulePropertySyntax: string = `[MIN minimum] [MAX maximum] [RATE amount/interval] [EVERY window [ZONE zone] [FROM date|first-use]] [KEEP periods] ${warningSyntax} [ONLYUP [NONE]] [OVERDRAFT [NONE]] [RETENTION duration] [REFUSALS duration]`;

export interface RuleWords {
  readonly properties: RuleProperties;
  /** The words of the rule's window, if it has one. */
  readonly window: WindowWords | undefined;
  /** True if counters that break the rule are left as they are. */
  readonly force: boolean;
}

type Value = Int64 | boolean | Rate | Window | WarningLevel | null;

interface Word {
  readonly name: Exclude<keyof RuleProperties, "plans">;
  /** Parses the keyword's value. Absent for a flag. */
  readonly read?: (args: CommandArguments, index: number) => Int64 | Rate;
  show?(value: Int64 | Rate): string;
}

/**
 * The minimum retention of idempotency keys. A retry that comes later is applied a second time, and clients retry for
 * some minutes: first with growing pauses, then after a restart, or when a job queue delivers the job again.
 */
const retentionMsMin = 600_000;
/**
 * The minimum retention of refusals. A client that was told "sold out" relies on it, so a copy of its request that a
 * proxy or connection pool still sends must find the refusal. Their timeouts make such copies arrive within a minute.
 */
const refusalRetentionMsMin = 60_000;

const bound = { read: int64At, show: int64Format } as const;
const duration = (msMin: number): Required<Omit<Word, "name">> => ({
  read: (args, index) => durationAt(args, index, msMin),
  show: (ms) => formatDuration(Number(ms)),
});

const words: Readonly<Record<string, Word>> = {
  MIN: { name: "minimum", ...bound },
  MAX: { name: "maximum", ...bound },
  RATE: { name: "rate", read: rateAt, show: rateText },
  ONLYUP: { name: "onlyUp" },
  OVERDRAFT: { name: "overdraft" },
  KEEP: { name: "keep", read: periodsAt, show: int64Format },
  RETENTION: { name: "retentionMs", ...duration(retentionMsMin) },
  REFUSALS: { name: "refusalRetentionMs", ...duration(refusalRetentionMsMin) },
};

/**
 * Parses the words from index `from` on. `nowMs` is needed for the offsets of time zones. `NONE` switches a property
 * off, even if a shorter prefix sets it.
 */
export function readRuleWords(args: CommandArguments, from: number, nowMs: number): RuleWords {
  const properties: Partial<Record<Exclude<keyof RuleProperties, "plans">, Value>> = {};
  let force = false;
  let windowWords: WindowWords | undefined;
  for (let index = from; index < args.length; index++) {
    const keyword = keywordAt(args, index);
    if (keyword === "FORCE" && !force) {
      force = true;
      continue;
    }
    if (keyword === "EVERY" && properties.window === undefined) {
      const { words: given, next } = windowAt(args, index);
      properties.window = given === null ? null : windowOf(given, nowMs);
      windowWords = given ?? undefined;
      index = next - 1;
      continue;
    }
    if (keyword === "WARN") {
      const { given, next } = warningsAt(args, index);
      if (Object.keys(given).some((name) => name in properties)) throw new Refusal("ERR a WARN limit is given twice");
      Object.assign(properties, given);
      index = next - 1;
      continue;
    }
    const word = words[keyword];
    if (word === undefined) throw unknownWord(keyword);
    if (properties[word.name] !== undefined) throw new Refusal(`ERR ${keyword} is given twice`);
    const isOff = index + 1 < args.length && keywordAt(args, index + 1) === "NONE";
    if (word.read === undefined) {
      properties[word.name] = !isOff;
      if (isOff) index += 1;
    } else {
      index = requireOptionValue(args, index);
      properties[word.name] = isOff ? null : word.read(args, index);
    }
  }
  if (Object.keys(properties).length === 0) throw sayingNothing(rulePropertySyntax);
  return { properties: properties as RuleProperties, window: windowWords, force };
}

export function sayingNothing(syntax: string): Refusal {
  return new Refusal(`ERR the rule is empty; give at least one property: ${syntax}`);
}

export const keyRuleSyntax: string = `[MIN minimum] [MAX maximum] [RATE amount/interval] ${warningSyntax}`;

/** Parses a change of the rule for one key, from index `from` on. `RULE` leaves a property to the prefixes again. */
export function readKeyRuleWords(args: CommandArguments, from: number): KeyRuleChange {
  const change: KeyRuleChange = {};
  for (let index = from; index < args.length;) {
    const { given, next } = keyPropertyAt(args, index);
    if (Object.keys(given).some((name) => name in change))
      throw new Refusal(`ERR ${keywordAt(args, index)} is given twice`);
    Object.assign(change, given);
    index = next;
  }
  return change;
}

function keyPropertyAt(
  args: CommandArguments,
  index: number,
): { readonly given: KeyRuleChange; readonly next: number } {
  const keyword = keywordAt(args, index);
  if (["EVERY", "ZONE", "FROM"].includes(keyword))
    throw new Refusal(
      "ERR a billing period is set per customer, for example: Q.PERIOD use:{acme} EVERY month FROM 2027-01-17",
    );
  if (!["MIN", "MAX", "RATE", "WARN"].includes(keyword)) {
    throw new Refusal(`ERR ${keyword} is not a property of a key rule; expected ${keyRuleSyntax}`);
  }
  const [word, next] = [keywordAt(args, requireOptionValue(args, index)), index + 2];
  if (keyword === "WARN") {
    const end = ends.find(([each]) => each === word);
    const isReset = end !== undefined && keywordAt(args, requireOptionValue(args, index + 1)) === "RULE";
    return isReset ? { given: { [end[1]]: "rule" }, next: next + 1 } : warningsAt(args, index);
  }
  if (keyword === "RATE") {
    if (word === "NONE")
      throw new Refusal(
        "ERR a key rule cannot turn a rate off; use MAX NONE for no limit, or RATE RULE for the rate of the prefix",
      );
    return { given: { rate: word === "RULE" ? "rule" : rateAt(args, index + 1) }, next };
  }
  const value = word === "RULE" ? "rule" : word === "NONE" ? null : int64At(args, index + 1);
  return { given: keyword === "MIN" ? { minimum: value } : { maximum: value }, next };
}

function rateAt(args: CommandArguments, index: number): Rate {
  const rate = parseRate(textAt(args, index));
  if (typeof rate === "string") throw new Refusal(`ERR ${rate}`);
  return rate;
}

function periodsAt(args: CommandArguments, index: number): number {
  const refusal = `ERR KEEP takes a number of periods from 1 to ${bookLimits.keepMax}, or NONE, not ${textAt(args, index)}`;
  const periods = Number(int64At(args, index, refusal));
  if (periods < 1 || periods > bookLimits.keepMax) throw new Refusal(refusal);
  return periods;
}

/** Parses `EVERY window [ZONE zone] [FROM date]`, from index `from` to the end. The result does not depend on the time. */
export function readPeriodWords(args: CommandArguments, from: number): Period {
  const { words: given, next } = keywordAt(args, from) === "EVERY" ? windowAt(args, from) : { words: null, next: from };
  if (given === null || next < args.length) throw new Refusal("ERR expected EVERY window [ZONE zone] [FROM date]");
  if (given.from?.toLowerCase() === "first-use")
    throw new Refusal("ERR a billing period begins on a date, not at first use");
  const parsed = parseWindowWords(given, zones);
  if (typeof parsed === "string") throw new Refusal(`ERR ${parsed}`);
  const { unit, count, zone, localMs } = parsed;
  if (unit !== "ms") {
    return {
      unit,
      count,
      anchorMs: localMs,
      zone,
      // Computed when the command is encoded, which is after the check of its user's rights.
      get zoneRules() {
        return rulesOfZone(zone);
      },
    };
  }
  const { anchorMs, offsets } = windowMeant(parsed, localMs, zones);
  return { unit, count, anchorMs, zone, zoneRules: { offsets, yearly: [] } };
}

/** Parses `EVERY window [ZONE zone] [FROM date]` at `index`. `next` is the index after it. */
function windowAt(args: CommandArguments, index: number): { words: WindowWords | null; next: number } {
  const every = textAt(args, requireOptionValue(args, index));
  if (every.toUpperCase() === "NONE") return { words: null, next: index + 2 };
  const found: { zone?: string; from?: string } = {};
  let next = index + 2;
  for (; next < args.length; next += 2) {
    const keyword = keywordAt(args, next).toLowerCase();
    if ((keyword !== "zone" && keyword !== "from") || found[keyword] !== undefined) break;
    found[keyword] = textAt(args, requireOptionValue(args, next));
  }
  return { words: { every, ...found }, next };
}

export function windowOf(words: WindowWords, nowMs: number): Window {
  const window = parseWindow(words, nowMs);
  if (typeof window === "string") throw new Refusal(`ERR ${window}`);
  return window;
}

function unknownWord(keyword: string): Refusal {
  if (keyword === "EXACT") return new Refusal("ERR EXACT must come right after the key");
  const belongsToEvery = keyword === "ZONE" || keyword === "FROM";
  if (belongsToEvery)
    return new Refusal(`ERR ${keyword} must come after EVERY, for example: EVERY day ZONE Europe/Berlin`);
  return new Refusal(`ERR ${keyword} is not a property of a rule; expected ${rulePropertySyntax}`);
}

/**
 * Throws a Refusal if a prefix ends in `*`. Redis users are used to patterns, but such a rule would protect nothing.
 */
export function checkPrefix(prefix: string): void {
  if (prefix.endsWith("*")) throw new Refusal(`ERR ${prefix} is not a prefix: write it without *`);
}

function durationAt(args: CommandArguments, index: number, msMin: number): number {
  const text = textAt(args, index);
  const ms = parseDuration(text);
  if (ms !== undefined && ms >= msMin && ms <= retentionMsMax) return ms;
  const keyword = keywordAt(args, index - 1);
  const range = `from ${formatDuration(msMin)} to ${formatDuration(retentionMsMax)}`;
  throw new Refusal(`ERR ${keyword} takes a duration ${range} with a unit (d, h, m or s), such as 7d, not ${text}`);
}

/** Formats the properties of a rule, such as `MIN 0 MAX NONE`. */
export function ruleText(properties: RuleProperties): string {
  return wordsOfRule(properties).join(" ");
}

/** Returns the words from which {@link readRuleWords} would parse these properties. */
export function wordsOfRule(properties: RuleProperties): readonly string[] {
  const { window } = properties;
  const every = window === undefined ? [] : ["EVERY", ...(window === null ? ["NONE"] : windowText(window).split(" "))];
  const others = Object.entries(words).flatMap(([keyword, word]) => {
    const value = properties[word.name];
    if (value === undefined) return [];
    if (value === null || value === false) return [keyword, "NONE"];
    return word.show === undefined ? [keyword] : [keyword, word.show(value as Int64 | Rate)];
  });
  return [...others, ...every, ...wordsOfWarnings(properties)];
}

// Parses and formats the window of a rule: `EVERY day ZONE Europe/Berlin FROM 2027-01-17`.

/** Returns the window, or an error text. */
export function parseWindow(given: WindowWords, nowMs: number): Window | string {
  const meaning = parseWindowWords(given, zones);
  return typeof meaning === "string" ? meaning : windowMeant(meaning, nowMs, zones);
}

export function windowText(window: Window): string {
  const { unit, count, zone } = window;
  const name = [...namedLengths].find(([, length]) => length.unit === unit && length.count === count)?.[0];
  const localMs = localAnchorOf(window);
  const isUsual = localMs === 0 || (name === "week" && localMs === firstMondayMs);
  const from = new Date(localMs)
    .toISOString()
    .slice(0, localMs % 60_000 === 0 ? 16 : 19)
    .replace(/T00:00$/, "");
  const length = name ?? (unit === "day" ? `${count}d` : formatDuration(count));
  if (window.fromFirstUse === true) return `${length} FROM first-use`;
  return `${length}${zone === "UTC" ? "" : ` ZONE ${zone}`}${isUsual ? "" : ` FROM ${from}`}`;
}

/** Returns the window with offsets for the coming years, or undefined if its offsets still reach far enough. */
export function renewedWindow(window: Window, nowMs: number): Window | undefined {
  return withLaterOffsets(window, nowMs, zones);
}
