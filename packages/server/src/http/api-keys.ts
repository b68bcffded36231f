/** The routes that give customers their API keys. They take only hashes, so that no key reaches a log. */
import { QuipuError } from "@quipu/core";
import { decodeUtf8 } from "@quipu/protocol";
import { readNow, submit } from "@quipu/shard";
import { z } from "zod";
import { errorOf, integerText, itemsOf } from "../common/outcome-values.ts";
import { readPlans } from "../plans/apply-plans.ts";
import { apiKeyPrefix, customerIn } from "../plans/api-keys.ts";
import { encodeText, planCommand } from "./counter-commands.ts";
import { listQuery, scanKeys } from "./counters.ts";
import { customerParameters, prefixParameters } from "./plan-schemas.ts";
import { databaseQuery, namedObject, nextCursor, type Route, route } from "./route.ts";

const hash = z
  .string()
  .regex(/^[\da-f]{64}$/, "expected the SHA-256 of the API key, as 64 hexadecimal digits in lower case")
  .meta({ description: "The SHA-256 of the API key, in hexadecimal", examples: ["0123456789abcdef".repeat(4)] });

const { customer } = customerParameters.shape;

const apiKey = namedObject("ApiKey", { hash: z.string(), customer: z.string() });

const oneKey = {
  url: "/v1/plans/:prefix/keys/:hash",
  params: prefixParameters.extend({ hash }),
  querystring: databaseQuery,
} as const;

const keyOf = (params: z.infer<typeof oneKey.params>): Uint8Array =>
  encodeText(apiKeyPrefix(params.prefix) + params.hash);

export const apiKeyRoutes: readonly Route[] = [
  route({
    method: "PUT",
    ...oneKey,
    operationId: "addApiKey",
    summary: "Give a customer an API key, by which forward-auth recognizes it. Safe to repeat",
    body: z.strictObject({ customer: customer.meta({ description: "The customer", examples: ["acme"] }) }),
    reply: apiKey,
    async handle({ params, query: { database }, body, handler, node }) {
      const { operation } = planCommand(database, ["SET", keyOf(params), body.customer, "NX", "GET"]);
      if ((await readPlans(node, database, params.prefix)) === null)
        throw new QuipuError("NOT_FOUND", `there are no plans with the prefix "${params.prefix}"; apply them first`);
      const owner = customerIn((await submit(handler, operation)).outcome) ?? body.customer;
      if (owner === body.customer) return { hash: params.hash, customer: owner };
      throw new QuipuError("PRECONDITION_FAILED", `the API key belongs to the customer ${owner}; remove it first`);
    },
  }),
  route({
    method: "DELETE",
    ...oneKey,
    operationId: "removeApiKey",
    summary: "Revoke an API key. Safe to repeat",
    reply: namedObject("RemovedApiKey", { deleted: z.boolean().describe("False if it did not exist") }),
    async handle({ params, query: { database }, handler }) {
      const { outcome } = await submit(handler, { type: "delete", database, keys: [keyOf(params)] });
      if (outcome.type === "error") throw errorOf(outcome);
      return { deleted: integerText(outcome) === "1" };
    },
  }),
  route({
    method: "GET",
    url: "/v1/plans/:prefix/keys",
    operationId: "listApiKeys",
    summary: "List the hashes of API keys and their customers, unordered",
    params: prefixParameters,
    querystring: listQuery
      .pick({ database: true, cursor: true, limit: true })
      .extend({ customer: customer.optional().describe("Only the keys of this customer") }),
    reply: namedObject("ApiKeyList", { keys: z.array(apiKey), cursor: nextCursor }),
    async handle({ params, query, handler }) {
      const prefix = apiKeyPrefix(params.prefix);
      const { keys, cursor } = await scanKeys(handler, { ...query, prefix, contains: "" });
      if (keys.length === 0) return { keys: [], cursor };
      const values = itemsOf((await readNow(handler, { type: "getMany", database: query.database, keys })).outcome);
      const found = values.flatMap((value, at) => {
        const owner = customerIn(value);
        if (owner === null || owner !== (query.customer ?? owner)) return [];
        return { hash: decodeUtf8(keys[at] as Uint8Array).slice(prefix.length), customer: owner };
      });
      return { keys: found, cursor };
    },
  }),
];
