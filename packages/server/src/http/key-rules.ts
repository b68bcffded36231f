/** /v1/key-rules: the rules for single keys, such as the limit of a customer. */
import { exactText } from "@quipu/protocol";
import { databaseQuery, int64Text, keyParameters, namedObject, nextCursor, type Route, route } from "./route.ts";
import { errorOf, fieldsOf, integerText } from "../common/outcome-values.ts";
import { type Frozen, QuipuError } from "@quipu/core";
import { readNow, type RequestHandler } from "@quipu/shard";
import { z } from "zod";
import { ownRuleLines } from "../resp/commands/rules.ts";
import { counterName, planCommand } from "./counter-commands.ts";
import { changeRoute, listQuery, positionText, scanKeys, shard } from "./counters.ts";

const keywords = { min: "MIN", max: "MAX", rate: "RATE", warnBelow: "WARN BELOW", warnAbove: "WARN ABOVE" } as const;
const names = Object.keys(keywords) as (keyof typeof keywords)[];

const property = (description: string, example: string): z.ZodOptional<z.ZodNullable<z.ZodString>> =>
  z
    .string()
    .max(100)
    .nullable()
    .optional()
    .meta({ description, examples: [example] });

const properties = {
  min: property("The minimum; null for none, overriding the prefix rule", "0"),
  max: property("The maximum; null for none", "500"),
  rate: property("Replaces the rate of the prefix rule; cannot be null", "600/minute"),
  warnBelow: property("Warn below this integer or share of the maximum; null to never warn", "10%"),
  warnAbove: property("Warn above this value; null to never warn", "90%"),
};

const changeBody = z
  .strictObject(properties)
  .describe('Omitted properties are unchanged, and "rule" inherits from the prefix rule again');
const ruleReply = namedObject("KeyRule", { key: z.string(), ...properties });
const listReply = namedObject("KeyRuleList", {
  rules: z.array(ruleReply),
  cursor: nextCursor,
});
const boundsReply = namedObject("Bounds", {
  key: z.string(),
  min: int64Text.nullable().describe("Lower bound"),
  max: int64Text.nullable().describe("Upper bound"),
  value: int64Text.describe("A value outside the bounds can only move toward them"),
  windowEndMs: int64Text.nullable().describe("The end of the current window"),
  shard,
  position: positionText,
});

/** The rule of one key. A missing property comes from its prefixes. */
export type KeyRuleDocument = Frozen<z.infer<typeof ruleReply>>;

export type KeyRuleList = Frozen<z.infer<typeof listReply>>;

/** Returns undefined if the key has no rule of its own, or is not UTF-8. */
async function readRule(
  handler: RequestHandler,
  database: number,
  key: Uint8Array,
): Promise<KeyRuleDocument | undefined> {
  const { outcome } = await readNow(handler, { type: "ruleOf", database, key });
  if (outcome.type === "error") throw errorOf(outcome);
  const [lines, text] = [ownRuleLines(outcome), exactText(key)];
  if (lines.length === 0 || text === undefined) return undefined;
  const entries = names.flatMap((name) =>
    lines
      .filter((line) => line.property === keywords[name])
      .map(({ value }) => [name, value === "NONE" ? null : value] as const),
  );
  return { key: text, ...Object.fromEntries(entries) };
}

export const keyRuleRoutes: readonly Route[] = [
  route({
    method: "GET",
    url: "/v1/key-rules",
    operationId: "listKeyRules",
    summary: "List key rules under a prefix, unordered",
    querystring: listQuery,
    reply: listReply,
    async handle({ query, handler }) {
      const { keys, cursor } = await scanKeys(handler, query, { of: "rule" });
      const rules = await Promise.all(keys.map((key) => readRule(handler, query.database, key)));
      return { rules: rules.filter((rule) => rule !== undefined), cursor };
    },
  }),
  changeRoute({
    method: "PATCH",
    url: "/v1/key-rules/:key",
    operationId: "setKeyRule",
    summary: "Change a key's rule, keeping its value. The rule outlives the counter",
    body: changeBody,
    reply: boundsReply,
    plan: ({ database, key }, body) =>
      planCommand(database, [
        ...["Q.BOUND", key],
        ...names.flatMap((name) =>
          body[name] === undefined ? [] : [...keywords[name].split(" "), body[name] ?? "NONE"],
        ),
      ]),
    answer({ subject, outcome }) {
      const { min, max, value, windowEndMs } = fieldsOf("keyRule", outcome);
      const bounds = { min: integerText(min), max: integerText(max) };
      return { ...subject, ...bounds, value: integerText(value) ?? "", windowEndMs: integerText(windowEndMs) };
    },
  }),
  route({
    method: "GET",
    url: "/v1/key-rules/:key",
    operationId: "getKeyRule",
    summary: "Read a key's rule",
    params: keyParameters,
    querystring: databaseQuery,
    reply: ruleReply,
    async handle({ params: { key }, query: { database }, handler }) {
      const rule = await readRule(handler, database, counterName(database, key).key);
      if (rule === undefined) throw new QuipuError("NOT_FOUND", `${key} has no rule of its own`);
      return rule;
    },
  }),
  changeRoute({
    method: "DELETE",
    url: "/v1/key-rules/:key",
    operationId: "deleteKeyRule",
    summary: "Delete a key's rule, so that its prefix rules apply",
    reply: z.object({
      key: z.string(),
      deleted: z.boolean().describe("False if the key had no rule"),
      shard,
      position: positionText,
    }),
    plan: ({ database, key }) => planCommand(database, ["Q.RULE", "DEL", key, "EXACT"]),
    answer: ({ subject, outcome }) => ({ ...subject, deleted: integerText(outcome) === "1" }),
  }),
];
