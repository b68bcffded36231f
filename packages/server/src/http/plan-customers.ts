/** The routes for one customer of plans: its plan, what is left of its limits, and its recent refusals. */
import { readNow, submit } from "@quipu/shard";
import { z } from "zod";
import { errorOf, fieldsOf, integerText, textOf } from "../common/outcome-values.ts";
import { readPlans } from "../plans/apply-plans.ts";
import { decidedLimitOf } from "../plans/decisions.ts";
import { encodeText } from "./counter-commands.ts";
import {
  customerKey,
  customerName,
  customerParameters,
  limitRowOf,
  limitSchema,
  prefixParameters,
  refusalVerdict,
} from "./plan-schemas.ts";
import { requireReading } from "./request-user.ts";
import { database, databaseQuery, int64Text, namedObject, repeatable, type Route, route, timeText } from "./route.ts";

const attribute = z.string().regex(/^[^:]+:/, "expected an attribute, a colon and its value, such as key:k1");

const limitsQuery = z.strictObject({
  database,
  per: repeatable(attribute)
    .optional()
    .describe("An attribute and its value, such as key:k1; can be repeated. Limits that need another are omitted"),
});

const limitsReply = namedObject("CustomerPlan", {
  customer: z.string(),
  plan: z.string(),
  isOwnPlan: z.boolean().describe("False if the customer has the default plan"),
  limits: z.array(
    limitSchema.omit({ refusal: true }).extend({
      wouldHaveRefused: int64Text.describe("The requests that it would have refused while it was not enforced"),
    }),
  ),
});

const refusalsReply = namedObject("RecentRefusals", {
  refusals: z
    .array(
      z.object({
        command: z.enum(["admit", "report"]).describe("For a report, only the growth of its estimate was refused"),
        verdict: refusalVerdict,
        plan: z.string(),
        limits: z.array(z.string()).describe("The limits that refused"),
        per: z.record(z.string(), z.string()).describe("The attributes by which those limits count"),
        count: int64Text.describe("The number of such refusals"),
        firstAtMs: timeText,
        lastAtMs: timeText,
      }),
    )
    .describe("Up to ten, latest first"),
});

export const planCustomerRoutes: readonly Route[] = [
  route({
    method: "GET",
    url: "/v1/plans/:prefix/customers/:customer",
    operationId: "getCustomerPlan",
    summary: "Read a customer's plan, and what is left of each limit",
    params: prefixParameters.extend({
      customer: customerName(/^(?:[^{}:]+|:shared)$/).describe("The customer, or :shared for the shared limits"),
    }),
    querystring: limitsQuery,
    reply: limitsReply,
    async handle({ params, query, handler }) {
      const attributes = (query.per ?? []).map((text) => {
        const colon = text.indexOf(":");
        return { name: encodeText(text.slice(0, colon)), value: encodeText(text.slice(colon + 1)) };
      });
      const operation = { type: "limits", database: query.database, key: customerKey(params), attributes } as const;
      const { plan, isOwnPlan, rest } = fieldsOf("limits", (await readNow(handler, operation)).outcome);
      const limits = rest.map((item) => ({
        ...limitRowOf(decidedLimitOf(item)),
        wouldHaveRefused: integerText(fieldsOf("decidedLimit", item).rest[0]) ?? "0",
      }));
      return { customer: params.customer, plan: textOf(plan) ?? "", isOwnPlan: integerText(isOwnPlan) === "1", limits };
    },
  }),
  route({
    method: "PUT",
    url: "/v1/plans/:prefix/customers/:customer",
    operationId: "setCustomerPlan",
    summary: "Move a customer to a plan, keeping its usage. Safe to repeat",
    params: customerParameters,
    querystring: databaseQuery,
    body: z.strictObject({
      plan: z
        .string()
        .max(100)
        .nullable()
        .meta({ description: "null for the default plan", examples: ["pro"] }),
    }),
    reply: namedObject("ChangedPlan", {
      customer: z.string(),
      previousPlan: z.string().nullable().describe("The plan that applied before, which may have been the default"),
    }),
    async handle({ params, query, body, handler }) {
      const plan = body.plan === null ? null : encodeText(body.plan);
      const { outcome } = await submit(handler, { type: "setPlan", ...query, key: customerKey(params), plan });
      if (outcome.type === "error") throw errorOf(outcome);
      return { customer: params.customer, previousPlan: textOf(outcome) };
    },
  }),
  route({
    method: "GET",
    url: "/v1/plans/:prefix/customers/:customer/refusals",
    operationId: "listRefusals",
    summary: "List the latest refusals that this node has given a customer since it started",
    params: customerParameters,
    querystring: databaseQuery,
    reply: refusalsReply,
    async handle({ params, query, node, request }) {
      requireReading(request, node.users, encodeText(params.prefix));
      const recent = node.metrics.decisions.refusals.of(query.database, customerKey(params));
      const file = recent.length === 0 ? null : await readPlans(node, query.database, params.prefix);
      const definitions = [...Object.values(file?.plans ?? {}), file?.shared ?? {}].flatMap((plan) =>
        Object.entries(plan),
      );
      const refusals = recent.map(({ attributes, verdict, count, firstAtMs, lastAtMs, ...others }) => {
        // A value may be an API key. Only these are part of a counter's name, which the user may read.
        const counted = definitions.flatMap(([name, { per }]) => (others.limits.includes(name) ? [per] : []));
        return {
          ...others,
          verdict: verdict as z.infer<typeof refusalVerdict>,
          per: Object.fromEntries(attributes.filter(([name]) => counted.includes(name))),
          ...{ count: String(count), firstAtMs: String(firstAtMs), lastAtMs: String(lastAtMs) },
        };
      });
      return { refusals };
    },
  }),
];
