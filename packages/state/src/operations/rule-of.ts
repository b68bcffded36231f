/**
 * Q.RULE SHOW: the settings that apply to a key, and their sources. array of [property, value, prefix of the rule | nil
 * for the counter's own bound]. The value of EVERY is a window that `decodeWindow` reads.
 */
import { int64Format } from "@quipu/core";
import { effectiveBound } from "../access/bounds.ts";
import { findForRead } from "../access/overdue.ts";
import { keyFields } from "../common/codec-fields.ts";
import { type BoundEnd, maximumEnd, minimumEnd } from "../common/counter-entry.ts";
import type { KeyName } from "../common/keys.ts";
import type { OutcomeValue } from "../common/outcome.ts";
import { array, bytes, integer, nil, textOutcome } from "../common/outcomes.ts";
import { encodeWindow } from "../tables/rules/window.ts";
import { oneKey, type ReadKind } from "./kind.ts";

export interface RuleOf extends KeyName {
  readonly type: "ruleOf";
}

const others = [
  ["onlyUp", "ONLYUP"],
  ["overdraft", "OVERDRAFT"],
  ["retentionMs", "RETENTION"],
  ["refusalRetentionMs", "REFUSALS"],
] as const;

const warningsOfRules = [
  ["warnBelow", "WARN BELOW"],
  ["warnAbove", "WARN ABOVE"],
] as const;

export const ruleOf: ReadKind<RuleOf> = {
  opcode: 76,
  level: 1,
  mode: "read",
  on: "anything",
  keys: oneKey,
  encoding: keyFields,
  evaluate(state, { database, key }) {
    const { counters } = state;
    const rule = counters.rules.find(database, key);
    const id = findForRead(state, database, key);
    const lines: OutcomeValue[] = [];
    const addBound = (name: "minimum" | "maximum", end: BoundEnd, word: string): void => {
      const own = id < 0 ? null : counters.ownBound(id, end);
      const source = own === null ? rule.sources[name] : undefined;
      if (own === null && source === undefined) return;
      const bound = effectiveBound(rule, end, own);
      const from = source === undefined ? nil : bytes(source.prefix);
      lines.push(array([textOutcome(word), bound === null ? textOutcome("NONE") : integer(bound), from]));
    };
    addBound("minimum", minimumEnd, "MIN");
    addBound("maximum", maximumEnd, "MAX");
    for (const [name, word] of others) {
      const source = rule.sources[name];
      const value = rule[name];
      if (source === undefined) continue;
      const shown = typeof value === "number" ? integer(value) : textOutcome(value === true ? "YES" : "NONE");
      lines.push(array([textOutcome(word), shown, bytes(source.prefix)]));
    }
    for (const [name, word] of warningsOfRules) {
      const source = rule.sources[name];
      const level = rule[name];
      if (source === undefined) continue;
      const shown = level === null ? "NONE" : `${int64Format(level.amount)}${level.isPercent ? "%" : ""}`;
      lines.push(array([textOutcome(word), textOutcome(shown), bytes(source.prefix)]));
    }
    const { window, sources } = rule;
    if (sources.window !== undefined) {
      const what = window === null ? textOutcome("NONE") : bytes(encodeWindow(window));
      lines.push(array([textOutcome("EVERY"), what, bytes(sources.window.prefix)]));
    }
    return array(lines);
  },
};
