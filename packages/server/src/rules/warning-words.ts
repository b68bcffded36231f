/** Parses and formats the warning thresholds of a rule: `WARN BELOW 10`, `WARN ABOVE 90%`, `WARN NONE`. */
import { int64Format } from "@quipu/core";
import { isWarningLevel, type RuleProperties, type WarningLevel } from "@quipu/state";
import { type CommandArguments, int64At, keywordAt, Refusal, requireOptionValue, textAt } from "@quipu/state/redis";

export const warningSyntax = "[WARN BELOW|ABOVE limit|percent%|NONE]";

type Warnings = Pick<RuleProperties, "warnBelow" | "warnAbove">;

const ends = [
  ["BELOW", "warnBelow"],
  ["ABOVE", "warnAbove"],
] as const;

/** Parses the words after the `WARN` at `index`. `next` is the index after them. */
export function warningsAt(args: CommandArguments, index: number): { readonly given: Warnings; readonly next: number } {
  const first = keywordAt(args, requireOptionValue(args, index));
  if (first === "NONE") return { given: { warnBelow: null, warnAbove: null }, next: index + 2 };
  const end = ends.find(([word]) => word === first);
  if (end === undefined) throw new Refusal(`ERR WARN takes BELOW or ABOVE and a limit, or NONE, and not ${first}`);
  return { given: { [end[1]]: levelAt(args, requireOptionValue(args, index + 1)) }, next: index + 3 };
}

function levelAt(args: CommandArguments, index: number): WarningLevel | null {
  const text = textAt(args, index);
  if (text.toUpperCase() === "NONE") return null;
  const percent = /^(\d{1,3})%$/.exec(text)?.[1];
  const level = percent === undefined ? undefined : { amount: Number(percent), isPercent: true };
  if (level !== undefined && isWarningLevel(level)) return level;
  const refusal = `ERR ${keywordAt(args, index - 1)} takes an integer, or 1% to 100% of the maximum, and not ${text}`;
  return { amount: int64At(args, index, refusal), isPercent: false };
}

export function levelText(level: WarningLevel | null): string {
  return level === null ? "NONE" : `${int64Format(level.amount)}${level.isPercent ? "%" : ""}`;
}

export function wordsOfWarnings(properties: RuleProperties): readonly string[] {
  if (properties.warnBelow === null && properties.warnAbove === null) return ["WARN", "NONE"];
  return ends.flatMap(([word, name]) => {
    const level = properties[name];
    return level === undefined ? [] : ["WARN", word, levelText(level)];
  });
}
