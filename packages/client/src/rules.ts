/** Rules: settings for all counters whose key begins with a prefix, or for one key. */
import { checkOptions, namedResult, type OptionNames } from "@quipu/core";
import { RuleResult, withJson } from "./results.ts";
import { replyText, type ReplyValue } from "@quipu/protocol/resp";
import { checkText } from "./arguments.ts";
import { type ChangeOptions, digitsOf, sendAlone } from "./commands.ts";
import type { CallOptions } from "./deadline.ts";
import {
  deleteCounter,
  integersIn,
  invalidReply,
  itemsOf,
  operation,
  type Operation,
  readInteger,
  readOnly,
  set,
} from "./operations.ts";
import { everyKey, type Transport } from "./transport.ts";

/**
 * The properties of a rule. An omitted property stays as it is. Null means no value, even if the rule of a shorter
 * prefix has one.
 */
export interface RuleProperties {
  readonly min?: bigint | number | null;
  readonly max?: bigint | number | null;
  /**
   * Drains the counter toward 0 at this rate, such as `600/minute` or `5/10s`. `max` is then the burst, and defaults to
   * the amount of one interval.
   */
  readonly rate?: string | null;
  /**
   * Resets the counter at the start of each window: `day`, `month`, `quarter`, `90s` and others. `zone` and `from` position the
   * windows.
   */
  readonly every?: string | null;
  /** Time zone of the windows, such as `Europe/Berlin`. Default: UTC. */
  readonly zone?: string;
  /** A date on which a window begins, such as `2027-01-17`. With `first-use`, it begins when the counter is created. */
  readonly from?: string;
  /**
   * Keeps what was used in each window for this many periods (1 to 1,000) after it has become final: see
   * {@link Counter.windows}. Needs `every`. Calls that would overwrite or delete usage then fail with KEPT.
   */
  readonly keep?: number | null;
  /**
   * Warns when the value falls below this threshold: an integer, or a share of the maximum such as `10%`. See
   * `watch()`.
   */
  readonly warnBelow?: bigint | number | string | null;
  /** Warns when the value rises above this threshold, given in the same way as `warnBelow`. */
  readonly warnAbove?: bigint | number | string | null;
  /** If true, the counter may only grow. */
  readonly onlyUp?: boolean;
  /** If true, settling a hold may move the value beyond the bounds. */
  readonly overdraft?: boolean;
  /** How long idempotency keys are remembered, such as `7d`. At least `10m`. */
  readonly retention?: string | null;
  /** How long a rejected request with an idempotency key returns the same error, such as `5m`. At least `1m`. */
  readonly refusals?: string | null;
}

export interface RuleOptions extends CallOptions {
  /** If true, the rule is changed even if existing counters break it, and they keep their values. */
  readonly force?: boolean;
}

export interface ListedRule {
  readonly prefix: string;
  /** The properties as `Q.RULE LIST` shows them: `MIN 0 EVERY day`. */
  readonly properties: string;
}

/**
 * A change to one key's rule. An omitted property is unchanged, `"rule"` inherits from the prefix rule again, and null
 * means none, overriding the prefix rule.
 */
export interface KeyRuleOptions extends ChangeOptions, Pick<RuleProperties, "warnBelow" | "warnAbove"> {
  readonly min?: bigint | number | "rule" | null;
  readonly max?: bigint | number | "rule" | null;
  /** Replaces the rate of the prefix rule, which must have one. */
  readonly rate?: string;
}

export const keyRuleOptions: OptionNames<Omit<KeyRuleOptions, keyof ChangeOptions>> = {
  min: true,
  max: true,
  rate: true,
  warnBelow: true,
  warnAbove: true,
};

const ruleProperties: OptionNames<RuleProperties> = {
  ...keyRuleOptions,
  every: true,
  zone: true,
  from: true,
  keep: true,
  onlyUp: true,
  overdraft: true,
  retention: true,
  refusals: true,
};

/** The rule of one key. A missing property comes from its prefixes, and null means none. */
export interface KeyRule {
  readonly key: string;
  readonly min?: bigint | null;
  readonly max?: bigint | null;
  readonly rate?: string;
  readonly warnBelow?: string | null;
  readonly warnAbove?: string | null;
}

const none = "NONE";
const setCommand: Operation = operation("Q.RULE", set.read);
const deleteCommand: Operation = operation("Q.RULE", deleteCounter.read);
const listCommand: Operation = readOnly("Q.RULE", (reply) =>
  Array.isArray(reply) ? (reply as readonly ReplyValue[]) : invalidReply,
);

/** Sets a rule. `rule` is its properties, or their text as in {@link ListedRule}. */
export function setRule(
  transport: Transport,
  prefix: string,
  rule: RuleProperties | string,
  options: RuleOptions,
): Promise<void> {
  const { force = false } = options;
  checkText(prefix, "a prefix");
  if (typeof rule !== "string") checkOptions(rule, ruleProperties);
  const words = typeof rule === "string" ? rule.split(" ") : wordsOf(rule);
  // Setting a rule twice is harmless.
  return sendAlone(
    transport,
    setCommand,
    everyKey,
    ["Q.RULE", "SET", prefix, ...words, ...(force ? ["FORCE"] : [])],
    options,
  );
}

export function wordsOf(
  rule: Omit<RuleProperties, "min" | "max"> & Pick<KeyRuleOptions, "min" | "max">,
): readonly string[] {
  const value = (word: string, given: bigint | number | string | null | undefined): readonly string[] => {
    if (given === undefined) return [];
    return [...word.split(" "), given === null ? none : typeof given === "string" ? given : digitsOf(given)];
  };
  const flag = (word: string, given: boolean | undefined): readonly string[] =>
    given === undefined ? [] : given ? [word] : [word, none];
  if (rule.from !== undefined) checkText(rule.from, 'from (a day such as "2027-01-17")');
  return [
    ...value("MIN", rule.min),
    ...value("MAX", rule.max),
    ...value("RATE", rule.rate),
    ...value("EVERY", rule.every),
    ...value("ZONE", rule.zone),
    ...value("FROM", rule.from),
    ...value("KEEP", rule.keep),
    ...flag("ONLYUP", rule.onlyUp),
    ...flag("OVERDRAFT", rule.overdraft),
    ...value("WARN BELOW", rule.warnBelow),
    ...value("WARN ABOVE", rule.warnAbove),
    ...value("RETENTION", rule.retention),
    ...value("REFUSALS", rule.refusals),
  ];
}

export function deleteRule(transport: Transport, prefix: string, options: RuleOptions): Promise<boolean> {
  const { force = false } = options;
  checkText(prefix, "a prefix");
  return sendAlone(transport, deleteCommand, everyKey, ["Q.RULE", "DEL", prefix, ...(force ? ["FORCE"] : [])], options);
}

export async function listRules(
  transport: Transport,
  prefix: string,
  options: CallOptions,
): Promise<readonly ListedRule[]> {
  // Changes of rules keep their order with every key, so any one key keeps the list in order with them.
  const rules = await sendAlone<readonly ReplyValue[]>(
    transport,
    listCommand,
    [prefix],
    ["Q.RULE", "LIST", prefix],
    options,
  );
  const decoder = new TextDecoder();
  return rules.map((rule) => {
    const [name, properties] = (rule as readonly Uint8Array[]).map((text) => decoder.decode(text));
    return { prefix: name ?? "", properties: properties ?? "" };
  });
}

export const setKeyRule: Operation = operation("Q.BOUND", (reply) => {
  const { min, max, value, windowEndMs: end } = namedResult("keyRule", integersIn(reply));
  if (min === undefined || max === undefined || typeof value !== "bigint" || end === undefined) return invalidReply;
  return new RuleResult({ min, max, value, windowEndMs: end === null ? null : Number(end) });
});

const keyRuleNames: Readonly<Record<string, keyof KeyRule>> = {
  MIN: "min",
  MAX: "max",
  RATE: "rate",
  "WARN BELOW": "warnBelow",
  "WARN ABOVE": "warnAbove",
};

export async function readKeyRule(transport: Transport, key: string, options: CallOptions): Promise<KeyRule | null> {
  const lines = await sendAlone<readonly ReplyValue[]>(transport, listCommand, key, ["Q.RULE", "SHOW", key], options);
  const own = lines.flatMap((line) => {
    const { property = null, value = null, prefix } = namedResult("ruleLine", itemsOf(line));
    const [name, text] = [keyRuleNames[replyText(property) ?? ""], replyText(value)];
    if (prefix !== null || name === undefined) return [];
    return [[name, text === none ? null : name === "min" || name === "max" ? readInteger(value) : text] as const];
  });
  return own.length === 0 ? null : withJson({ key, ...Object.fromEntries(own) });
}
