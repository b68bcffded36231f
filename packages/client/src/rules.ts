/** Rules: settings for all counters whose key begins with a prefix. */
import type { ReplyValue } from "@quipu/protocol";
import { checkText } from "./arguments.ts";
import { digitsOf, sendAlone } from "./commands.ts";
import { everyKey, type Lanes } from "./lanes.ts";
import { invalidReply, type Operation, operation } from "./operations.ts";

/**
 * The properties of a rule. An omitted property stays as it is. Null means no value, even if the rule of a shorter
 * prefix has one.
 */
export interface RuleProperties {
  readonly min?: bigint | number | null;
  readonly max?: bigint | number | null;
  /**
   * Resets the counter at the start of each window: `day`, `month`, `90s` and others. `zone` and `from` position the
   * windows.
   */
  readonly every?: string | null;
  /** Time zone of the windows, such as `Europe/Berlin`. Default: UTC. */
  readonly zone?: string;
  /** A date on which a window begins, such as `2027-01-17`. */
  readonly from?: string;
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
  /** The time for which idempotency keys are remembered, such as `7d`; at least `10m`. */
  readonly retention?: string | null;
  /**
   * The time for which a refused request with an idempotency key gets the same refusal again, such as `5m`; at least
   * `1m`.
   */
  readonly refusals?: string | null;
}

export interface RuleOptions {
  /** If true, the rule is changed even if existing counters break it, and they keep their values. */
  readonly force?: boolean;
}

export interface ListedRule {
  readonly prefix: string;
  /** The properties as `Q.RULE LIST` shows them: `MIN 0 EVERY day`. */
  readonly properties: string;
}

const none = "NONE";
const setCommand: Operation = operation("Q.RULE", (reply) => (reply === "OK" ? undefined : invalidReply));
const deleteCommand: Operation = operation("Q.RULE", (reply) =>
  reply === 0 || reply === 1 ? reply === 1 : invalidReply,
);
const listCommand: Operation = {
  ...operation("Q.RULE", (reply) => (Array.isArray(reply) ? (reply as readonly ReplyValue[]) : invalidReply)),
  isRead: true,
};

/** Sets a rule. `rule` is its properties, or their text as in {@link ListedRule}. */
export function setRule(
  lanes: Lanes,
  prefix: string,
  rule: RuleProperties | string,
  { force = false }: RuleOptions,
): Promise<void> {
  checkText(prefix, "a prefix");
  const words = typeof rule === "string" ? rule.split(" ") : wordsOf(rule);
  // Setting a rule twice is harmless.
  return sendAlone(lanes, setCommand, everyKey, ["Q.RULE", "SET", prefix, ...words, ...(force ? ["FORCE"] : [])]);
}

function wordsOf(rule: RuleProperties): readonly string[] {
  const value = (word: string, given: bigint | number | string | null | undefined): readonly string[] => {
    if (given === undefined) return [];
    return [...word.split(" "), given === null ? none : typeof given === "string" ? given : digitsOf(given)];
  };
  const flag = (word: string, given: boolean | undefined): readonly string[] =>
    given === undefined ? [] : given ? [word] : [word, none];
  return [
    ...value("MIN", rule.min),
    ...value("MAX", rule.max),
    ...value("EVERY", rule.every),
    ...value("ZONE", rule.zone),
    ...value("FROM", rule.from),
    ...flag("ONLYUP", rule.onlyUp),
    ...flag("OVERDRAFT", rule.overdraft),
    ...value("WARN BELOW", rule.warnBelow),
    ...value("WARN ABOVE", rule.warnAbove),
    ...value("RETENTION", rule.retention),
    ...value("REFUSALS", rule.refusals),
  ];
}

export function deleteRule(lanes: Lanes, prefix: string, { force = false }: RuleOptions): Promise<boolean> {
  checkText(prefix, "a prefix");
  return sendAlone(lanes, deleteCommand, everyKey, ["Q.RULE", "DEL", prefix, ...(force ? ["FORCE"] : [])]);
}

export async function listRules(lanes: Lanes, prefix: string): Promise<readonly ListedRule[]> {
  // Changes of rules keep their order with every key, so any one key keeps the list in order with them.
  const rules = await sendAlone<readonly ReplyValue[]>(lanes, listCommand, [prefix], ["Q.RULE", "LIST", prefix]);
  const decoder = new TextDecoder();
  return rules.map((rule) => {
    const [name, properties] = (rule as readonly Uint8Array[]).map((text) => decoder.decode(text));
    return { prefix: name ?? "", properties: properties ?? "" };
  });
}
