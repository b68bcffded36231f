/** Models the reply to each read. */
import { unreachable } from "@quipu/core";
import { fieldOf } from "@quipu/tables/common/field-name";
import { encodeRules, type Rule, type RuleList } from "@quipu/tables/rules/rule";
import { encodeWindow } from "@quipu/tables/rules/window";
import { hashText } from "@quipu/tables/scripts/script-store";
import { literalStart } from "../common/glob.ts";
import type { ReadOperation } from "../operations/operations.ts";
import { keyWindows, scanWindows, wasEverKept } from "./model-books.ts";
import { customer, shownPeriod } from "./model-customers.ts";
import { withoutEndedGrants } from "./model-grants.ts";
import { available, headOf, holdInfo, info, listHolds } from "./model-holds.ts";
import { listLocks } from "./model-locks.ts";
import { longestWith } from "./model-rules.ts";
import { readLimits } from "./model-passes.ts";
import { callScript } from "./model-scripts.ts";
import { readSet } from "./model-sets.ts";
import { type ModelState, slotOf } from "./model-state.ts";
import { hasWrongType } from "./model-types.ts";
import { array, error, type Expected, integer, nil, text, valueReply } from "./replies.ts";
import { bytesOf, textOf } from "./text.ts";

type Variant<Type extends ReadOperation["type"]> = Extract<ReadOperation, { readonly type: Type }>;

const typeNumbers = { string: 1, hash: 2, set: 3, zset: 4 } as const;

const boundReply = (bound: bigint | undefined): Expected => (bound === undefined ? nil : integer(bound));

export function answerRead(state: ModelState, operation: ReadOperation): Expected {
  return withoutEndedGrants(state, operation, () => answer(state, operation));
}

function answer(state: ModelState, operation: ReadOperation): Expected {
  if (hasWrongType(state, operation)) return error("WRONG_TYPE");
  const { database } = operation;
  const get = (key: Uint8Array): Expected => {
    const found = state.get(database, textOf(key));
    return found === undefined || found.type !== undefined ? nil : valueReply(found.value);
  };
  const exists = (key: Uint8Array): boolean => state.get(database, textOf(key)) !== undefined;
  switch (operation.type) {
    case "get":
      return get(operation.key);
    case "lengthOf": {
      const found = state.get(database, textOf(operation.key));
      return found === undefined ? nil : integer(String(found.value).length);
    }
    case "getMany":
      return array(...operation.keys.map(get));
    case "exists":
      return integer(operation.keys.filter(exists).length);
    case "typeOf":
      return integer(
        exists(operation.key) ? typeNumbers[state.get(database, textOf(operation.key))?.type ?? "string"] : 0,
      );
    case "measure":
      return measured(state, operation);
    case "countFields":
      return integer(state.fieldsOf(database, textOf(operation.key)).length);
    case "fields":
      return array(...fieldsOf(state, operation, operation.what));
    case "scanFields": {
      const what = operation.withValues ? "all" : "names";
      const isWanted = (field: string): boolean => operation.pattern === null || matches(operation.pattern, field);
      // The model's hashes are small enough for one page, so only cursor 0 returns fields.
      return array(integer(0), array(...(operation.cursor === 0 ? fieldsOf(state, operation, what, isWanted) : [])));
    }
    case "timeToLive":
      return timeToLive(state, operation);
    case "databaseSize":
      return integer(state.in(database).length);
    case "scan":
      if (operation.range === undefined) return scan(state, operation);
      if (!wasEverKept(state, operation.database, textOf(literalStart(operation.pattern))))
        return error("INVALID_ARGUMENT");
      return scanWindows(
        state,
        operation.database,
        operation.range,
        (key) => operation.pattern === null || matches(operation.pattern, key),
      );
    case "windows":
      return keyWindows(state, operation);
    case "customer":
      return customer(state, operation);
    case "keys":
      return { type: "keysInAnyOrder", keys: matching(state, database, operation.pattern) };
    case "randomKey": {
      const keys = state.in(database).map((counter) => counter.key);
      return keys.length === 0 ? nil : { type: "oneOfKeys", keys };
    }
    case "describe":
      return describeCounter(state, operation);
    case "available":
      return available(state, operation);
    case "info":
      return info(state, operation);
    case "locksList":
      return listLocks(state, operation);
    case "holdsList":
      return listHolds(state, operation);
    case "holdInfo":
      return holdInfo(state, operation);
    case "holdHead":
      return headOf(state, operation);
    case "listRules":
      return { type: "bytes", value: encodeRules(listRules(state, operation)) };
    case "ruleOf":
      return ruleOf(state, operation);
    case "readScript":
      return callScript(state, operation, true, (each) => answerRead(state, each as ReadOperation));
    case "countMembers":
    case "findMember":
    case "members":
    case "scanMembers":
      return readSet(state, operation);
    case "compareImage":
    case "dump":
    case "getRange":
    case "randomFields":
      throw new Error(
        `the model has no ${operation.type}: the generated test compares it with one shard, or with Redis`,
      );
    case "knownScripts":
      return array(...operation.hashes.map((hash) => integer(state.scripts.has(hashText(hash)) ? 1 : 0)));
    case "versionOf":
      return text(state.version(database, textOf(operation.key)));
    case "limits":
      return readLimits(state, operation);
    case "passHead":
      throw new Error("the model has no tickets: it decides under the shared limits at once");
    default:
      return unreachable(operation);
  }
}

/** Returns the reply to `measure`. */
function measured(state: ModelState, { database, key }: Variant<"measure">): Expected {
  const found = state.get(database, textOf(key));
  if (found === undefined) return nil;
  const lengthOf = (value: typeof found.value): number => (typeof value === "bigint" ? 0 : bytesOf(value).length);
  const numbers = (...values: readonly number[]): Expected => array(...values.map(integer));
  if (found.members !== undefined) return { type: "anything" };
  if (found.type === undefined) {
    const bytes = lengthOf(found.value);
    return numbers(typeof found.value === "bigint" ? 0 : 1, 0, 0, bytes, bytes);
  }
  const fields = state.fieldsOf(database, textOf(key));
  const lengths = fields.flatMap((field) => [fieldOf(bytesOf(field.key)).length, lengthOf(field.value)]);
  const bytes = lengths.reduce((sum, each) => sum + each, 0);
  return numbers(2, fields.length, fields.length, bytes, Math.max(...lengths));
}

function fieldsOf(
  state: ModelState,
  { database, key }: { readonly database: number; readonly key: Uint8Array },
  what: Variant<"fields">["what"],
  isWanted: (field: string) => boolean = () => true,
): Expected[] {
  return state
    .fieldsOf(database, textOf(key))
    .map((field) => ({ name: textOf(fieldOf(bytesOf(field.key))), value: field.value }))
    .filter(({ name }) => isWanted(name))
    .flatMap(({ name, value }) => [
      ...(what === "values" ? [] : [text(name)]),
      ...(what === "names" ? [] : [valueReply(value)]),
    ]);
}

function timeToLive(state: ModelState, operation: Extract<ReadOperation, { readonly type: "timeToLive" }>): Expected {
  const found = state.get(operation.database, textOf(operation.key));
  if (found === undefined) return integer(-2);
  if (found.expiresAtMs === undefined) return integer(-1);
  const ms = operation.absolute ? found.expiresAtMs : found.expiresAtMs - state.logTimeMs;
  return integer(operation.unit === "ms" ? ms : Math.floor((ms + 500) / 1000));
}

function matching(state: ModelState, database: number, pattern: Uint8Array | null): string[] {
  const keys = state.in(database).map((counter) => counter.key);
  return pattern === null ? keys : keys.filter((key) => matches(pattern, key));
}

/** Patterns of `*`, `?` and simple classes. */
function matches(pattern: Uint8Array, key: string): boolean {
  const source = textOf(pattern)
    .replace(/[{}()^$.|+\\]/g, "\\$&")
    .replaceAll("?", ".")
    .replaceAll("*", ".*");
  return new RegExp(`^${source}$`, "s").test(key);
}

/** Scans whole slots from the cursor on, until it has seen `count` keys. */
function scan(state: ModelState, operation: Extract<ReadOperation, { readonly type: "scan" }>): Expected {
  const bySlot = new Map<number, string[]>();
  const isOf = (key: string): boolean => {
    const type = state.get(operation.database, key)?.type ?? "string";
    return operation.of === undefined || operation.of === "rule" || operation.of === "period" || operation.of === type;
  };
  const { database, of } = operation;
  for (const key of of === "rule" || of === "period" ? state.namesWith(of, database) : matching(state, database, null))
    bySlot.set(slotOf(key), [...(bySlot.get(slotOf(key)) ?? []), key]);
  const seen: string[] = [];
  let slot = operation.cursor;
  for (; slot < 16_384 && seen.length < operation.count; slot++) seen.push(...(bySlot.get(slot) ?? []));
  const { pattern } = operation;
  const keys = seen.filter((key) => isOf(key) && (pattern === null || matches(pattern, key)));
  return array(integer(slot < 16_384 ? slot : 0), { type: "keysInAnyOrder", keys });
}

function describeCounter(
  state: ModelState,
  operation: Extract<ReadOperation, { readonly type: "describe" }>,
): Expected {
  const found = state.get(operation.database, textOf(operation.key));
  if (found === undefined) return nil;
  const { minimum, maximum } = state.boundsOf(found.database, found.key);
  return array(
    valueReply(found.value),
    text(found.version),
    boundReply(minimum),
    boundReply(maximum),
    integer(found.expiresAtMs ?? -1),
  );
}

function listRules({ rules: { version, rules } }: ModelState, operation: Variant<"listRules">): RuleList {
  const { database } = operation;
  const isWanted = (rule: Rule): boolean =>
    (database === 16 || rule.database === database) && textOf(rule.prefix).startsWith(textOf(operation.prefix));
  return { version, rules: rules.filter(isWanted) };
}

function ruleOf(state: ModelState, { database, key }: Variant<"ruleOf">): Expected {
  const name = textOf(key);
  const own = state.keyRule(database, name);
  const bounds = state.boundsOf(database, name);
  const lines = (["minimum", "maximum"] as const).flatMap((property) => {
    const isOwn = own[property] !== undefined;
    const rule = longestWith(state.rules, database, name, property);
    if (!isOwn && rule === undefined) return [];
    const bound = bounds[property];
    const value = bound === undefined ? text("NONE") : integer(bound);
    const word = { minimum: "MIN", maximum: "MAX" }[property];
    return [array(text(word), value, isOwn || rule === undefined ? nil : text(textOf(rule.prefix)))];
  });
  const ofRate = longestWith(state.rules, database, name, "rate");
  const rate = own.rate ?? ofRate?.rate;
  const rateText = text(rate ? `${rate.amount}/${rate.intervalMs}ms` : "NONE");
  if (rate !== undefined)
    lines.push(array(text("RATE"), rateText, own.rate || !ofRate ? nil : text(textOf(ofRate.prefix))));
  const others = {
    onlyUp: "ONLYUP",
    overdraft: "OVERDRAFT",
    keep: "KEEP",
    retentionMs: "RETENTION",
    refusalRetentionMs: "REFUSALS",
  };
  for (const [property, word] of Object.entries(others) as [keyof typeof others, string][]) {
    const rule = longestWith(state.rules, database, name, property);
    const value = rule?.[property];
    if (rule === undefined) continue;
    const shown = typeof value === "number" ? integer(value) : text(value === true ? "YES" : "NONE");
    lines.push(array(text(word), shown, text(textOf(rule.prefix))));
  }
  for (const [property, word] of [
    ["warnBelow", "WARN BELOW"],
    ["warnAbove", "WARN ABOVE"],
  ] as const) {
    const warning = longestWith(state.rules, database, name, property);
    const source = own[property] === undefined ? warning && text(textOf(warning.prefix)) : nil;
    if (source === undefined) continue;
    const level = state.warningLevel(database, name, property);
    const shown = level === null ? "NONE" : `${level.amount}${level.isPercent ? "%" : ""}`;
    lines.push(array(text(word), text(shown), source));
  }
  const rule = longestWith(state.rules, database, name, "window");
  if (rule !== undefined) {
    const { window = null } = rule;
    const value: Expected = window === null ? text("NONE") : { type: "bytes", value: encodeWindow(window) };
    lines.push(array(text("EVERY"), value, text(textOf(rule.prefix))));
  }
  const owner = state.followedBy(database, name);
  if (owner !== "") lines.push(array(text("PERIOD"), shownPeriod(state, database, owner), text(owner)));
  return array(...lines);
}
