/** The operations on rules, and on the windows and warnings that follow from them. */
import { isWarningLevel } from "@quipu/tables/rules/warning-level";
import type { State } from "@quipu/tables/state";
import { ruleDatabaseOf } from "@quipu/tables/common/field-name";
import {
  changedRule,
  isEmptyRule,
  type KeyRule,
  keyRuleCodec,
  packKeyRule,
  warns,
  withKeyRule,
} from "@quipu/tables/rules/key-rule";
import { codec, int64Format, resultItems } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import {
  databaseCodec,
  databaseOrAll,
  keyFields,
  positionCodec,
  systemDatabase,
} from "@quipu/tables/common/codec-fields";
import type { KeyName } from "@quipu/tables/common/keys";
import {
  array,
  bytes,
  failure,
  integer,
  nil,
  ok,
  one,
  type OutcomeValue,
  refusedName,
  textOutcome,
  zero,
} from "@quipu/tables/common/outcome";
import { compareBytes } from "@quipu/tables/common/store-key";
import { encodeRules, rulesCodec } from "@quipu/tables/rules/rule";
import { encodeWindow } from "@quipu/tables/rules/window";
import { endDueKeys } from "../access/end-some.ts";
import { timeInDoubt } from "../access/time-in-doubt.ts";
import { shownPeriod } from "./customers.ts";
import { allKeys, define, keysFields, oneKey } from "./kind.ts";

/**
 * Replaces the list of rules if this one is newer: integer 1, otherwise 0 | error INVALID_ARGUMENT, or
 * OVERLOADED until the windows of the last change are settled, while very many windows are closing, or at the end of a
 * merge. Nodes send it, not clients. On `systemDatabase` it goes to the first shard, which decides which of two changes
 * comes first; on all databases (null) it goes to every shard.
 */
const adoptRules = define("adoptRules", { database: databaseOrAll, list: rulesCodec }).writes({
  opcode: 32,
  needsVersion2: ({ list }) =>
    list.rules.some(
      ({ rate, window, plans }) => rate !== undefined || plans !== undefined || window?.fromFirstUse === true,
    ),
  // It covers a whole database, so it waits for all transactions that were prepared under the old rules.
  keys: null,
  apply(state, { list }) {
    const { counters, lsn, index, logTimeMs, clockMs, limits } = state;
    // A frozen source cannot follow, and its windows would close under rules that came after their end.
    if (list.version > Math.max(counters.rules.list.version, state.merge.progress.rulesVersionMax ?? Infinity))
      return failure("OVERLOADED");
    // New windows begin now, and those that have ended by now must first close under the old rules.
    const changesKept = counters.rules.changesKept(list);
    if (state.context.doubtedMs !== 0 && (changesKept || counters.rules.changesEnds(list))) return timeInDoubt;
    if (changesKept && !endDueKeys(state)) return failure("OVERLOADED");
    const result = counters.rules.adopt(list, { lsn, index }, logTimeMs, clockMs + limits.idempotencyBornAheadMaxMs);
    state.noteOverdue();
    if (result === "invalid") return failure("INVALID_ARGUMENT");
    if (result === "unsettled") return failure("OVERLOADED");
    return result === "adopted" ? one : zero;
  },
});

/**
 * The rules of a database whose prefix begins with `prefix`, as bytes that `decodeRules` reads. On `systemDatabase`:
 * those of all databases.
 */
const listRules = define("listRules", { database: databaseCodec, prefix: codec.bytes }).reads({
  opcode: 75,
  stepsMax: Infinity,
  keys: null,
  evaluate({ counters, budget }, { database, prefix }, bytesMax) {
    const { version, rules } = counters.rules.list;
    budget.spend(rules.length * (4 + (prefix.length >> 5)));
    const isWanted = (rule: (typeof rules)[number]): boolean =>
      (database === systemDatabase || rule.database === database) &&
      compareBytes(rule.prefix.subarray(0, prefix.length), prefix) === 0;
    const encoded = encodeRules({ version, rules: rules.filter(isWanted) });
    budget.spend(encoded.length >> 2);
    return encoded.length > bytesMax ? failure("VALUE_TOO_LARGE") : bytes(encoded);
  },
});

/**
 * Q.RULE SET … EXACT and Q.BOUND: changes the rule of one key, which need not exist. The result `keyRule` of
 * `resultFields` | error INVALID_ARGUMENT, NOT_AN_INTEGER, OVERLOADED. The value stays, also outside the new bounds.
 */
const setKeyRule = define("setKeyRule", { ...keyFields, change: keyRuleCodec }).writes({
  opcode: 25,
  needsVersion2: ({ change }) => change.rate !== undefined,
  keys: oneKey,
  growsOnly: () => true,
  apply(state, operation) {
    const { counters } = state;
    const { database, key, change } = operation;
    const tooLarge = state.refusalOfLength(key);
    if (tooLarge !== null) return failure(tooLarge);
    const id = counters.find(database, key);
    const value = id < 0 ? 0 : counters.value(id);
    if (typeof value === "object") return failure("NOT_AN_INTEGER");
    const own = changedRule(counters.keyRules.get(database, key), change);
    const isValid = isWarningLevel(own.warnBelow) && isWarningLevel(own.warnAbove);
    if (database >= systemDatabase || !isValid) return failure("INVALID_ARGUMENT");
    const { minimum, maximum, rate } = withKeyRule(counters.rules.withoutKeyRule(database, key), own);
    if (typeof change.rate === "object" && rate === null)
      return failure("INVALID_ARGUMENT", { type: "noRate", key: refusedName(key) });
    if (!isEmptyRule(change)) {
      if (minimum !== null && maximum !== null && minimum > maximum)
        return failure("INVALID_ARGUMENT", { type: "crossedBounds", minimum, maximum });
      if (!putKeyRule(state, operation, own)) return failure("OVERLOADED");
    }
    const times = counters.periods.timesFor(database, key);
    const windowEndMs = times && (id < 0 ? times.at(state.logTimeMs).endMs : counters.expiresAt(id));
    const items = resultItems("keyRule", { min: minimum, max: maximum, value, windowEndMs });
    return array(items.map((item) => (item === null ? nil : integer(item))));
  },
});

/** Q.RULE DEL … EXACT: integer 1, or 0 if the key has no rule of its own. */
const deleteKeyRule = define("deleteKeyRule", keyFields).writes({
  opcode: 37,
  on: "anything",
  keys: oneKey,
  growsOnly: () => true,
  apply(state, name) {
    if (state.counters.keyRules.idOf(name.database, name.key) < 0) return zero;
    putKeyRule(state, name, {});
    return one;
  },
});

/** Replaces the rule of a key; an empty one is not stored. Returns false, and changes nothing, if there is no room. */
function putKeyRule(state: State, { database, key }: KeyName, own: KeyRule): boolean {
  const { counters, lsn, index } = state;
  const [id, ruleId] = [counters.find(database, key), counters.keyRules.idOf(database, key)];
  const hadWarnings = id >= 0 && warns(counters.ruleOf(id));
  if (!isEmptyRule(own)) {
    const stored = packKeyRule(own);
    if (state.refusalOfStoring(ruleId, database, key.length, stored) !== null) return false;
    counters.write(counters.ensure(ruleDatabaseOf(database), key), stored, lsn, index);
  } else if (ruleId >= 0) counters.remove(ruleId, lsn, index);
  if (id < 0) return true;
  // The marks of warnings that were switched off must not silence new ones.
  if (!hadWarnings) counters.setWarned(id, 0);
  counters.setVersion(id, lsn, index);
  return true;
}

const others = [
  ["onlyUp", "ONLYUP"],
  ["overdraft", "OVERDRAFT"],
  ["keep", "KEEP"],
  ["retentionMs", "RETENTION"],
  ["refusalRetentionMs", "REFUSALS"],
] as const;

const warningsOfRules = [
  ["warnBelow", "WARN BELOW"],
  ["warnAbove", "WARN ABOVE"],
] as const;

/**
 * Q.RULE SHOW: the settings that apply to a key, and their sources. array of [property, value, prefix of the rule | nil
 * for the key's own rule]. The values of EVERY and PERIOD are windows that `decodeWindow` reads; the source of PERIOD is a customer.
 */
const ruleOf = define("ruleOf", keyFields).reads({
  opcode: 76,
  on: "anything",
  keys: oneKey,
  evaluate(state, { database, key }) {
    const { counters } = state;
    const rule = counters.rules.find(database, key);
    const own = counters.keyRules.get(database, key);
    const lines: OutcomeValue[] = [];
    const addLine = (name: keyof KeyRule, word: string, value: OutcomeValue): void => {
      const source = rule.sources[name];
      if (own[name] !== undefined) lines.push(array([textOutcome(word), value, nil]));
      else if (source !== undefined) lines.push(array([textOutcome(word), value, bytes(source.prefix)]));
    };
    addLine("minimum", "MIN", rule.minimum === null ? textOutcome("NONE") : integer(rule.minimum));
    addLine("maximum", "MAX", rule.maximum === null ? textOutcome("NONE") : integer(rule.maximum));
    const rate = own.rate ?? rule.rate;
    addLine("rate", "RATE", textOutcome(rate === null ? "NONE" : `${rate.amount}/${rate.intervalMs}ms`));
    for (const [name, word] of others) {
      const source = rule.sources[name];
      const value = rule[name];
      if (source === undefined) continue;
      const shown = typeof value === "number" ? integer(value) : textOutcome(value === true ? "YES" : "NONE");
      lines.push(array([textOutcome(word), shown, bytes(source.prefix)]));
    }
    for (const [name, word] of warningsOfRules) {
      const level = rule[name];
      const shown = level === null ? "NONE" : `${int64Format(level.amount)}${level.isPercent ? "%" : ""}`;
      addLine(name, word, textOutcome(shown));
    }
    const { window, sources } = counters.rules.given.ruleFor(database, key);
    if (sources.window !== undefined) {
      const what = window === null ? textOutcome("NONE") : bytes(encodeWindow(window));
      lines.push(array([textOutcome("EVERY"), what, bytes(sources.window.prefix)]));
    }
    const { times } = counters.rules.inherited(database, key);
    const period = times === null ? -1 : counters.periods.followedBy(database, key, times);
    if (period >= 0)
      lines.push(
        array([textOutcome("PERIOD"), shownPeriod(counters.periods.get(period)), bytes(counters.key(period))]),
      );
    return array(lines);
  },
});

/**
 * Gives their windows to counters that are older than their rules (`access/windows.ts`): integer, the number of them
 * that are live. Nodes send it, not clients.
 */
const enterWindows = define("enterWindows", keysFields).writes({
  opcode: 33,
  on: "anything",
  keys: allKeys,
  growsOnly: () => true,
  // Nothing is left to do: like the keys of every command, these got their windows before `apply`.
  apply: ({ counters }, { database, keys }) => integer(keys.filter((key) => counters.find(database, key) >= 0).length),
});

/** Records that all counters have the windows of the rules in `version`: ok. Nodes send it, not clients. */
const settleWindows = define("settleWindows", { database: databaseOrAll, version: codec.varint }).writes({
  opcode: 34,
  keys: null,
  apply(state, { version }) {
    state.counters.rules.settleWindows(version);
    state.noteOverdue();
    return ok;
  },
});

/**
 * Records that the webhook has received all warnings of the shard up to a position: ok. Nodes send it, not clients.
 *
 * `key` is any key of the shard; it only routes the command.
 */
const deliverWarnings = define("deliverWarnings", { ...keyFields, upTo: positionCodec }).writes({
  opcode: 35,
  on: "anything",
  keys: oneKey,
  growsOnly: () => true,
  isFinal: true,
  apply(state, { key, upTo }) {
    // After a merge, a late confirmation may name a position of the source, which says nothing about these warnings.
    if (!state.merge.progress.hasImported || state.warnings.has(upTo, keySlot(key))) state.warnings.delivered(upTo);
    return ok;
  },
});

export const ruleKinds = [
  adoptRules,
  listRules,
  setKeyRule,
  deleteKeyRule,
  ruleOf,
  enterWindows,
  settleWindows,
  deliverWarnings,
];
