/** The history of a shard's rules: what they remember of earlier ones, and what an export therefore needs besides the list. */
import { type Codec, codec } from "@quipu/core";
import { compareBytes } from "../common/store-key.ts";
import { type Floors, floorsCodec, higherFloors } from "./floors.ts";
import { type KeptSince, keptSinceCodec, laterOf } from "./kept-since.ts";
import { type Rule, type RuleList, rulesCodec, rulesMax } from "./rule.ts";
import { RuleSet } from "./rule-set.ts";
import { isSameWindow } from "./window.ts";

export interface EarlierRetention {
  /**
   * `shortestMs` applies to idempotency keys whose time is before this one. 0 if retention has never depended on rules.
   */
  readonly untilMs: number;
  readonly shortestMs: number;
}

export interface RuleHistory {
  readonly earlierRetention: EarlierRetention;
  /** The present retentions, as rules without other properties. A target with other rules counts them as earlier ones. */
  readonly retentionRules: RuleList;
  readonly keptSince: KeptSince;
  readonly floors: Floors;
  /** If some windows remember a change, all windows, as rules without other properties. */
  readonly windows: RuleList;
}

export const ruleHistoryCodec: Codec<RuleHistory> = codec.struct<RuleHistory>({
  earlierRetention: codec.struct<EarlierRetention>({ untilMs: codec.varint, shortestMs: codec.varint }),
  retentionRules: rulesCodec,
  keptSince: keptSinceCodec,
  floors: floorsCodec,
  windows: rulesCodec,
});

/** Returns the history of two shards together. They have the same rules, so the retentions and windows of either will do. */
export function joinedHistory(one: RuleHistory, other: RuleHistory): RuleHistory {
  const earlier = [one.earlierRetention, other.earlierRetention].filter(({ untilMs }) => untilMs > 0);
  const untilMs = Math.max(0, ...earlier.map((each) => each.untilMs));
  return {
    earlierRetention:
      untilMs === 0
        ? one.earlierRetention
        : { untilMs, shortestMs: Math.min(...earlier.map((each) => each.shortestMs)) },
    retentionRules: one.retentionRules,
    keptSince: laterOf(one.keptSince, other.keptSince),
    floors: higherFloors(one.floors, other.floors),
    windows: one.windows,
  };
}

export function retentionsOf({ rules }: RuleList): RuleList {
  const timed = rules.flatMap(({ database, prefix, retentionMs }) =>
    retentionMs === undefined ? [] : { database, prefix, retentionMs },
  );
  return { version: 0, rules: timed };
}

const remembersChange = ({ window }: Rule): boolean => (window?.previous ?? window?.forgottenAtMs) !== undefined;

export function changedWindowsOf({ rules }: RuleList): RuleList {
  const hasChanges = rules.some(remembersChange);
  // An entry that remembers no change keeps its keys from inheriting one.
  const changed = rules.filter(({ window }) => hasChanges && window !== undefined);
  return { version: 0, rules: changed.map(({ database, prefix, window = null }) => ({ database, prefix, window })) };
}

/**
 * Returns the rules in force with the changes that `windows` remember, wherever they have the same windows. If `keepsOwn`,
 * a window that remembers none replaces nothing.
 */
export function withChangedWindows(inForce: RuleSet, windows: RuleList, keepsOwn: boolean): RuleSet {
  const rules: Rule[] = [...inForce.list.rules];
  for (const { database, prefix, window = null } of keepsOwn ? windows.rules.filter(remembersChange) : windows.rules) {
    const present = window?.forgottenAtMs === undefined ? window : null;
    if (!isSameWindow(inForce.ruleFor(database, prefix).window, present)) continue;
    const at = rules.findIndex((rule) => rule.database === database && compareBytes(rule.prefix, prefix) === 0);
    if (at >= 0) rules[at] = { ...(rules[at] as Rule), window };
    else if (rules.length < rulesMax) rules.push({ database, prefix: prefix.slice(), window });
  }
  const next = new RuleSet({ version: inForce.list.version, rules });
  return windows.rules.length === 0 || next.problem !== undefined ? inForce : next;
}
