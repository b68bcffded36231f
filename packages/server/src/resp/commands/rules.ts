/** `Q.RULE`: manages the settings for all keys with a prefix, and reads those for single keys (key-rules.ts). */
import { int64Format } from "@quipu/core";
import { decodeUtf8 } from "@quipu/protocol";
import { changeRules, presentMsOf } from "@quipu/shard";
import { decodeRules, decodeWindow, type OutcomeValue, parseRate, rateText, type Rule } from "@quipu/state";
import {
  type CommandArguments,
  formatBulk,
  formatByContext,
  isWord,
  keyAt,
  operationRows,
  planScan,
  type ShowOutcome,
  syntaxError,
  writeReply,
} from "@quipu/state/redis";
import { fieldsOf, textOf } from "../../common/outcome-values.ts";
import { formatDuration } from "../../rules/durations.ts";
import {
  checkPrefix,
  readRuleWords,
  rulePropertySyntax,
  ruleText,
  type RuleWords,
  windowOf,
  windowText,
} from "../../rules/rule-words.ts";
import type { CommandEntry, RespConnection } from "../base/connection-interface.ts";
import { container, inTurn, ownCommand } from "../base/command-rows.ts";
import { replyAfter } from "../base/deferred-reply.ts";

const isAt =
  (prefix: Uint8Array) =>
  (rule: Rule): boolean =>
    rule.prefix.length === prefix.length && rule.prefix.every((byte, index) => byte === prefix[index]);

function setRule(connection: RespConnection, args: CommandArguments): void {
  const prefix = (args[2] as Uint8Array).slice();
  checkPrefix(decodeUtf8(prefix));
  const nowMs = presentMsOf(connection.server.replica);
  const words = readRuleWords(args, 3, nowMs);
  const { database } = connection.client;
  const change = (rules: readonly Rule[]): readonly Rule[] => withRule(rules, { database, prefix }, words, nowMs);
  const done = changeRules(connection.server, { database, change, force: words.force });
  replyAfter(
    connection,
    done.then(() => (reply) => reply.simpleString("OK")),
  );
}

/**
 * Returns the rules with the named properties of one rule changed. A window without a time zone keeps the current zone.
 */
export function withRule(
  rules: readonly Rule[],
  name: Pick<Rule, "database" | "prefix">,
  { properties, window }: Omit<RuleWords, "force">,
  nowMs: number,
): readonly Rule[] {
  const isThis = isAt(name.prefix);
  const present = rules.find(isThis);
  const zone = present?.window?.zone;
  const keepsZone =
    window !== undefined && window.zone === undefined && zone !== undefined && properties.window?.fromFirstUse !== true;
  const next = {
    ...present,
    ...name,
    ...properties,
    ...(keepsZone ? { window: windowOf({ ...window, zone }, nowMs) } : {}),
  };
  if (present !== undefined && ruleText(present) === ruleText(next)) return rules;
  return [...rules.filter((rule) => !isThis(rule)), next];
}

function deleteRule(connection: RespConnection, args: CommandArguments): void {
  const force = args.length === 4 && isWord(args[3] as Uint8Array, "force");
  if (args.length > 3 && !force) throw syntaxError();
  const isThis = isAt((args[2] as Uint8Array).slice());
  const change = (rules: readonly Rule[]): readonly Rule[] =>
    rules.some(isThis) ? rules.filter((rule) => !isThis(rule)) : rules;
  const done = changeRules(connection.server, { database: connection.client.database, change, force });
  replyAfter(
    connection,
    done.then((isChanged) => (reply) => reply.integer(isChanged ? 1 : 0)),
  );
}

/** Writes [prefix, properties] for each rule. */
const showRules: ShowOutcome = (reply, outcome) => {
  const { rules } = outcome.type === "bytes" ? decodeRules(outcome.value) : { rules: [] };
  reply.arrayHeader(rules.length);
  for (const rule of rules) {
    reply.arrayHeader(2);
    reply.bulk(rule.prefix);
    reply.bulkText(ruleText(rule));
  }
};

/** Writes [property, value, prefix] for each property. */
const showRule: ShowOutcome = (reply, outcome) => {
  const lines = ruleLines(outcome);
  reply.arrayHeader(lines.length);
  for (const { property, value, prefix } of lines) {
    reply.arrayHeader(3);
    reply.bulkText(property);
    reply.bulkText(value);
    writeReply(reply, prefix, formatBulk);
  }
};

export interface RuleLine {
  readonly property: string;
  readonly value: string;
  /** The prefix of the rule that sets the property, or nil if the key's own rule does. */
  readonly prefix: OutcomeValue;
}

/** Decodes the outcome of the operation `ruleOf` into one line per property. */
export function ruleLines(outcome: OutcomeValue): readonly RuleLine[] {
  const lines = outcome.type === "array" ? outcome.items : [];
  return lines.map((line) => {
    const { property: word, value = nil, prefix = nil } = fieldsOf("ruleLine", line);
    const property = textOf(word) ?? "";
    return { property, value: valueText(property, value), prefix };
  });
}

/** Like {@link ruleLines}, but only the properties that the key's own rule sets. */
export function ownRuleLines(outcome: OutcomeValue): readonly RuleLine[] {
  return ruleLines(outcome).filter(({ prefix }) => prefix.type === "nil");
}

const showOwnRule: ShowOutcome = (reply, outcome) => {
  const words = ownRuleLines(outcome).flatMap(({ property, value }) => [property, value]);
  if (words.length === 0) reply.null();
  else reply.bulkText(words.join(" "));
};

const nil: OutcomeValue = { type: "nil" };

function valueText(keyword: string, value: OutcomeValue): string {
  if (value.type === "integer") {
    const isDuration = keyword === "RETENTION" || keyword === "REFUSALS";
    return isDuration ? formatDuration(Number(value.value)) : int64Format(value.value);
  }
  if (value.type !== "bytes") return "";
  const text = new TextDecoder().decode(value.value);
  const rate = keyword === "RATE" ? parseRate(text) : text;
  if (typeof rate !== "string") return rateText(rate);
  const window = (keyword === "EVERY" || keyword === "PERIOD") && text !== "NONE" ? decodeWindow(value.value) : null;
  return window === null ? text : windowText(window);
}

const admin = { flags: ["admin", "write", "denyoom", "no_multi"], ...ownCommand } as const;

export const ruleCommands: readonly CommandEntry[] = [
  container(
    { name: "q.rule", group: "quipu", since: "1.0.0", summary: "Manage rules for prefixes and individual keys" },
    [
      {
        name: "q.rule|set",
        syntax: `prefix [EXACT] ${rulePropertySyntax} [FORCE]`,
        arity: -3,
        ...admin,
        summary: "Set the rule for all current and future keys with a prefix, or for one key with EXACT",
        complexity: "O(N) where N is the number of keys, read in slices; O(1) for the state machine",
        action: inTurn(setRule),
      },
      {
        name: "q.rule|del",
        syntax: "prefix [EXACT | FORCE]",
        arity: -3,
        ...admin,
        summary: "Delete a prefix rule, or a key rule with EXACT",
        complexity: "O(N) where N is the number of keys, read in slices; O(1) for the state machine",
        action: inTurn(deleteRule),
      },
      ...operationRows("quipu", [
        {
          name: "q.rule|list",
          syntax: "[prefix]",
          flags: ["readonly"],
          since: "1.0.0",
          summary: "List the rules under a prefix",
          complexity: "O(N) where N is the number of rules",
          plan: (args, { database }) => ({
            operation: { type: "listRules", database, prefix: args[2] ?? new Uint8Array(0) },
            format: formatByContext,
            show: showRules,
          }),
        },
        {
          name: "q.rule|get",
          syntax: "key",
          flags: ["readonly", "fast"],
          since: "1.0.0",
          summary: "Get a key's rule as Q.RULE SET arguments, or null",
          plan: (args, { database }) => ({
            operation: { type: "ruleOf", database, key: keyAt(args, 2) },
            format: formatByContext,
            show: showOwnRule,
          }),
        },
        {
          name: "q.rule|scan",
          syntax: "cursor [MATCH pattern] [COUNT count] [PERIODS | PLANS]",
          flags: ["readonly"],
          since: "1.0.0",
          summary: "Iterate over keys with their own rules, or customers with periods or plans",
          complexity: "O(1) for every call, O(N) for a complete iteration",
          plan(args, context) {
            // The other options come in pairs.
            const endsWith = (word: string): boolean =>
              args.length % 2 === 0 && isWord(args.at(-1) as Uint8Array, word);
            const of = endsWith("periods") ? "period" : endsWith("plans") ? "plan" : "rule";
            const { operation, format } = planScan(args.slice(1, of === "rule" ? undefined : -1), context);
            if (operation.type !== "scan" || operation.of !== undefined || format !== formatBulk) throw syntaxError();
            return { operation: { ...operation, of }, format };
          },
        },
        {
          name: "q.rule|show",
          syntax: "key",
          flags: ["readonly", "fast"],
          since: "1.0.0",
          summary: "Show a key's effective properties and the prefix that sets each (null for its own rule)",
          plan: (args, { database }) => ({
            operation: { type: "ruleOf", database, key: keyAt(args, 2) },
            format: formatByContext,
            show: showRule,
          }),
        },
      ]),
    ],
  ),
];
