/** /v1/plans: applies, reads and deletes the plans under a prefix. */
import { QuipuError } from "@quipu/core";
import { z } from "zod";
import { applyPlans, deletePlans, listPlans, readPlans } from "../plans/apply-plans.ts";
import { encodeText } from "./counter-commands.ts";
import { prefixParameters } from "./plan-schemas.ts";
import { requireReading, userOf } from "./request-user.ts";
import { databaseQuery, namedObject, type Route, route } from "./route.ts";

const text = (description: string): z.ZodOptional<z.ZodString> => z.string().optional().describe(description);

const size = (description: string) => z.union([z.number(), z.string()]).optional().describe(description);

// These objects are loose, because applying the plans has the better message for an unknown field.
const limitSchema = z
  .looseObject({
    meter: text("What the limit counts, such as tokens. Required, except with concurrent"),
    per: text("An attribute of requests, such as key. Each of its values has the limit to itself"),
    rate: text("A rate, such as 600/minute"),
    burst: size("The most that a rate admits at once. Default: the amount of one interval"),
    max: size("A quota: the most in each window, or unlimited"),
    included: size("An allowance: the usage that the plan includes in each window, or unlimited"),
    // oxlint-disable-next-line unicorn/no-thenable -- The plans file has this field.
    then: text("The name of the credit that pays for usage beyond the allowance"),
    paidMax: size("The most that credit pays in each window"),
    concurrent: size("The most passes that may be open at once, or unlimited"),
    every: text("The window, such as day or 5h, or period for the customer's billing period"),
    zone: text("The time zone of the window. Default: UTC"),
    from: text("A date on which a window starts, or first-use"),
    keep: size("The number of closed windows that are kept"),
    enforce: z.boolean().optional().describe("If false, the limit counts whom it would have refused, and admits"),
  })
  .meta({ id: "PlanLimit" });

const planSchema = z.record(z.string(), limitSchema);

const fileSchema = z
  .looseObject({
    prefix: text("The start of the keys of all counters. It must be that of the path"),
    default: text("The plan of customers who have none of their own"),
    period: z
      .looseObject({ every: z.string(), zone: z.string().optional(), from: z.string().optional() })
      .optional()
      .describe("The billing period of customers who have none of their own. Default: calendar months in UTC"),
    plans: z.record(z.string(), planSchema).describe("The plans by name, each with its limits by name"),
    shared: planSchema.optional().describe("The limits that all customers share, by name"),
  })
  .meta({ id: "Plans" });

type FileDocument = z.infer<typeof fileSchema>;

const changesReply = namedObject("PlanChanges", {
  prefix: z.string(),
  isChanged: z.boolean().describe("False if these plans were already in force"),
  changes: z.array(
    z.object({
      subject: z.enum(["default", "period", "plan", "limit", "shared"]),
      plan: z.string().nullable(),
      limit: z.string().nullable(),
      before: z.string().nullable().describe("The old definition as text; null if it is added"),
      after: z.string().nullable().describe("The new definition as text; null if it is removed"),
      customers: z.int().nullable().describe("The customers whom it concerns, if they were counted, as in a preview"),
      customersAbove: z.int().nullable().describe("In the preview of a lowered limit: those who are already above it"),
    }),
  ),
});

const flag = (description: string) => z.stringbool().default(false).describe(description);

/** Enough for the most plans and limits that a prefix can have. */
const bodyBytesMax = 1024 * 1024;

export const planRoutes: readonly Route[] = [
  route({
    method: "GET",
    url: "/v1/plans",
    operationId: "listPlans",
    summary: "Read the plans of every prefix that the user may read",
    querystring: databaseQuery,
    reply: namedObject("PlansList", { prefixes: z.array(fileSchema) }),
    async handle({ query: { database }, node, request }) {
      const prefixes = (await listPlans(node, database)).filter((each) => userOf(request).mayRead(encodeText(each)));
      const files = await Promise.all(prefixes.map((prefix) => readPlans(node, database, prefix)));
      return { prefixes: files.filter((file) => file !== null) as FileDocument[] };
    },
  }),
  route({
    method: "GET",
    url: "/v1/plans/:prefix",
    operationId: "getPlans",
    summary: "Read the plans under a prefix, as they were applied",
    params: prefixParameters,
    querystring: databaseQuery,
    reply: fileSchema,
    async handle({ params: { prefix }, query, node, request }) {
      requireReading(request, node.users, encodeText(prefix));
      const file = await readPlans(node, query.database, prefix);
      if (file === null) throw new QuipuError("NOT_FOUND", `there are no plans with the prefix ${prefix}`);
      return file as FileDocument;
    },
  }),
  route({
    method: "PUT",
    url: "/v1/plans/:prefix",
    bodyLimit: bodyBytesMax,
    operationId: "applyPlans",
    summary: "Replace the plans under a prefix for all customers at once, or preview that. Safe to repeat",
    params: prefixParameters,
    querystring: databaseQuery.extend({ preview: flag("Only report what would change, and for how many customers") }),
    body: fileSchema,
    reply: changesReply,
    handle({ params: { prefix }, query: { database, preview }, body, node: { replica }, clock }) {
      if ((body.prefix ?? prefix) !== prefix)
        throw new QuipuError("INVALID_ARGUMENT", `prefix: it differs from that of the path, which is ${prefix}`);
      return applyPlans({ replica, clock }, database, { ...body, prefix }, { preview });
    },
  }),
  route({
    method: "DELETE",
    url: "/v1/plans/:prefix",
    operationId: "deletePlans",
    summary: "Delete the plans under a prefix, and their rules, if no customer has one",
    params: prefixParameters,
    querystring: databaseQuery.extend({ force: flag("Delete them even if counters or closed windows remain") }),
    reply: z.object({ prefix: z.string(), deleted: z.boolean().describe("False if the prefix had no plans") }),
    handle: async ({ params: { prefix }, query: { database, force }, node: { replica }, clock }) => ({
      prefix,
      deleted: await deletePlans({ replica, clock }, database, prefix, { force }),
    }),
  }),
];
