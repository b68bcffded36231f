/**
 * /v1/rules: the settings for all counters with a prefix. Every user can read the rules of their own keys; only admins
 * can change rules.
 */
import type { Frozen } from "@quipu/core";
import { encodeUtf8 } from "@quipu/protocol";
import { readNow } from "@quipu/shard";
import { decodeRules } from "@quipu/state";
import { z } from "zod";
import { errorOf, unexpected } from "../common/outcome-values.ts";
import { applyRules, documentOf, ruleSchema } from "../rules/rule-document.ts";
import { databaseQuery, namedObject, route, type Route } from "./route.ts";

const flag = (what: string): z.ZodDefault<z.ZodBoolean> => z.boolean().default(false).describe(what);

const listSchema = namedObject("RuleList", { rules: z.array(ruleSchema) });
const requestSchema = z.strictObject({
  rules: z
    .array(ruleSchema)
    .meta({ description: "The complete rule for each prefix", examples: [[{ prefix: "stock:", min: "0" }]] }),
  prune: z
    .string()
    .optional()
    .meta({ description: "Delete all other rules under this prefix", examples: ["stock:"] }),
  force: flag("Apply the rules even if existing counters violate them; their values are unchanged"),
  dryRun: flag("Only report what would change"),
});
const changesSchema = namedObject("RuleChanges", {
  changes: z.array(
    z.object({
      prefix: z.string(),
      before: z.string().nullable().describe("As shown by Q.RULE LIST; null if there was no rule"),
      after: z.string().nullable(),
    }),
  ),
});

export type RuleListReply = Frozen<z.infer<typeof listSchema>>;

export type RuleChangesReply = Frozen<z.infer<typeof changesSchema>>;

/** The limit of a request body, which is enough for the rules of 1,000 prefixes. */
const bodyBytesMax = 1024 * 1024;

export const ruleRoutes: readonly Route[] = [
  route({
    method: "GET",
    url: "/v1/rules",
    operationId: "listRules",
    summary: "List the rules under a prefix",
    querystring: z.intersection(databaseQuery, z.object({ prefix: z.string().default("") })),
    reply: listSchema,
    handle: async ({ query: { database, prefix }, handler }) => {
      const operation = { type: "listRules", database, prefix: encodeUtf8(prefix) } as const;
      const { outcome } = await readNow(handler, operation);
      if (outcome.type === "error") throw errorOf(outcome);
      if (outcome.type !== "bytes") throw unexpected(outcome);
      return { rules: decodeRules(outcome.value).rules.map(documentOf) };
    },
  }),
  route({
    method: "PUT",
    url: "/v1/rules",
    bodyLimit: bodyBytesMax,
    operationId: "putRules",
    summary: "Set some or all prefix rules atomically",
    querystring: databaseQuery,
    body: requestSchema,
    reply: changesSchema,
    handle: async ({ query, body, node: { replica }, clock }) => ({
      changes: await applyRules({ replica, clock }, query.database, body),
    }),
  }),
];
