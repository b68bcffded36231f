/**
 * /v1/rules: the settings for all counters with a prefix. Every user can read the rules of their own keys; only admins
 * can change rules.
 */
import type { Clock } from "@quipu/core";
import { encodeUtf8 } from "@quipu/protocol";
import { readNow, type RequestHandler } from "@quipu/shard";
import { decodeRules } from "@quipu/state";
import { z } from "zod";
import { problems } from "../clients/http-problem.ts";
import { errorOf, unexpected } from "../common/outcome-values.ts";
import { applyRules, documentOf, type RuleDifference, type RuleDocument, ruleSchema } from "../rules/rule-document.ts";
import type { HttpApplication } from "./application.ts";
import { handlerOf } from "./request-user.ts";
import { databaseQuery } from "./schemas.ts";

const tags: readonly string[] = ["rules"];
const flag = (what: string): z.ZodDefault<z.ZodBoolean> => z.boolean().default(false).describe(what);

const listSchema = z.object({ rules: z.array(ruleSchema) }).meta({ id: "RuleList" });
const requestSchema = z.strictObject({
  rules: z
    .array(ruleSchema)
    .meta({ description: "The whole rule of each prefix", examples: [[{ prefix: "stock:", min: "0" }]] }),
  prune: z
    .string()
    .optional()
    .meta({ description: "Delete the rules of all other prefixes that begin with this", examples: ["stock:"] }),
  force: flag("Leave counters that break the rules as they are; otherwise they are a reason to refuse the request"),
  dryRun: flag("Only tell what would change"),
});
const changesSchema = z
  .object({
    changes: z.array(
      z.object({
        prefix: z.string(),
        before: z.string().nullable().describe("As Q.RULE LIST shows it; null: there was no rule"),
        after: z.string().nullable(),
      }),
    ),
  })
  .meta({ id: "RuleChanges" });

export interface RuleListReply {
  readonly rules: readonly RuleDocument[];
}

export interface RuleChangesReply {
  readonly changes: readonly RuleDifference[];
}

/** The limit of a request body, which is enough for the rules of 1,000 prefixes. */
const bodyBytesMax = 1024 * 1024;

export function registerRules(application: HttpApplication, handler: RequestHandler, clock: Clock): void {
  application.route({
    method: "GET",
    url: "/v1/rules",
    schema: {
      summary: "List the rules whose prefix begins with the given one",
      operationId: "listRules",
      tags,
      querystring: z.intersection(databaseQuery, z.object({ prefix: z.string().default("") })),
      response: { 200: listSchema, ...problems },
    },
    handler: async (request): Promise<z.infer<typeof listSchema>> => {
      const { database, prefix } = request.query;
      const operation = { type: "listRules", database, prefix: encodeUtf8(prefix) } as const;
      const { outcome } = await readNow(handlerOf(request, handler), operation);
      if (outcome.type === "error") throw errorOf(outcome);
      if (outcome.type !== "bytes") throw unexpected(outcome);
      return { rules: decodeRules(outcome.value).rules.map(documentOf) };
    },
  });
  application.route({
    method: "PUT",
    url: "/v1/rules",
    bodyLimit: bodyBytesMax,
    schema: {
      summary: "Set the rules of some prefixes, or of all, in one step",
      operationId: "putRules",
      tags,
      querystring: databaseQuery,
      body: requestSchema,
      response: { 200: changesSchema, ...problems },
    },
    handler: async ({ query: { database }, body }): Promise<z.infer<typeof changesSchema>> => ({
      changes: [...(await applyRules({ replica: handler, clock }, database, body))],
    }),
  });
}
