/** /v1/customers: reads and erases all keys of a customer, and sets their period. Each request maps to one Redis command. */
import type { Answer } from "@quipu/shard";
import type { OutcomeValue } from "@quipu/state";
import { z } from "zod";
import { fieldsOf, integerText, itemsOf, numberOf, textOf } from "../common/outcome-values.ts";
import { periodText } from "../resp/commands/customers.ts";
import { commandRoute, optionWords } from "./counter-commands.ts";
import { amountFields, amountsOf, limitFields, limitsOf } from "./counters.ts";
import { int64Text, onceHeader, type Route, route, timeText } from "./route.ts";
import { keyWindowsOf, keyWindowsSchema, rangeQuery, readInRange } from "./windows.ts";

const customerParameters = z.object({
  customer: z.string().min(1).describe("A percent-encoded hash tag with an optional prefix, such as use:{acme}"),
});

const word = z.string().max(100);

const periodBody = z.strictObject({
  every: word.meta({ description: "month, quarter, year, or any other rule window", examples: ["month"] }),
  zone: word.optional().describe("A time zone, such as Europe/Berlin. Default: UTC"),
  from: word.optional().describe("A local time at which a period begins, such as 2027-01-17 or 2027-01-17T09:30"),
});

const newPeriodBody = z.strictObject({
  id: z
    .string()
    .min(1)
    .meta({
      description: "A unique ID, such as that of the plan change. Each ID starts one period",
      examples: ["upgrade-7"],
    }),
});

const currentWindow = { startMs: timeText.describe("The start of the current window"), endMs: timeText };

const periodReply = z
  .object({ customer: z.string(), isNew: z.boolean().describe("False if nothing changed"), ...currentWindow })
  .meta({ id: "CurrentPeriod" });

const keySchema = keyWindowsSchema.extend({
  type: z.string().describe("As returned by TYPE; none if the key has only a rule or closed windows"),
  counter: z
    .object({ value: int64Text, ...limitFields, ...amountFields })
    .nullable()
    .describe("null if the key is not a counter"),
});

const customerReply = z
  .object({
    customer: z.string(),
    period: z
      .object({
        of: z.string().describe("The customer that the period was set for"),
        ...periodBody.shape,
        ...currentWindow,
      })
      .nullable()
      .describe("null if the keys use their rules' windows"),
    keys: z.array(keySchema).describe("Sorted by name, all read at the same point in time"),
  })
  .meta({ id: "Customer" });

const erasedReply = z
  .object({ customer: z.string(), keys: z.int().describe("The number of keys erased") })
  .meta({ id: "ErasedCustomer" });

/** These commands cannot be in a transaction, so they take no fence. */
const onCustomer = { params: customerParameters, headers: onceHeader } as const;

export const customerRoutes: readonly Route[] = [
  route({
    method: "GET",
    url: "/v1/customers/:customer",
    operationId: "getCustomer",
    summary: "Read a customer's period, keys, limits, grants and windows",
    params: customerParameters,
    querystring: rangeQuery,
    reply: customerReply,
    async handle({ params: { customer }, query, handler, nextTurn }) {
      const outcome = await readInRange(handler, "Q.CUSTOMER", customer, query);
      const { keys } = fieldsOf("customer", outcome);
      await nextTurn();
      return { customer, period: periodOf(outcome), keys: keys === undefined ? [] : itemsOf(keys).map(keyOf) };
    },
  }),
  commandRoute({
    ...onCustomer,
    method: "PUT",
    url: "/v1/customers/:customer/period",
    operationId: "setPeriod",
    summary: "Set one billing period for all of a customer's windowed keys, keeping current usage",
    body: periodBody,
    reply: periodReply,
    words: ({ params, body: { every, zone, from } }) => [
      ...["Q.PERIOD", params.customer],
      ...optionWords({ EVERY: every, ZONE: zone, FROM: from }),
    ],
    answer: (answer, { params }) => currentPeriod(params.customer, answer),
  }),
  commandRoute({
    ...onCustomer,
    url: "/v1/customers/:customer(.+)::newPeriod",
    operationId: "startNewPeriod",
    summary: "Close a customer's windows and start the next period, once per ID",
    body: newPeriodBody,
    reply: periodReply,
    words: ({ params, body }) => ["Q.NEWPERIOD", params.customer, body.id],
    answer: (answer, { params }) => currentPeriod(params.customer, answer),
  }),
  commandRoute({
    ...onCustomer,
    method: "DELETE",
    url: "/v1/customers/:customer",
    operationId: "eraseCustomer",
    summary: "Delete a customer's keys, grants, rules, windows and period",
    reply: erasedReply,
    words: ({ params }) => ["Q.ERASE", params.customer],
    answer: ({ outcome }, { params: { customer } }) => ({ customer, keys: numberOf(outcome) }),
  }),
];

function currentPeriod(customer: string, { outcome }: Answer): z.infer<typeof periodReply> {
  const { isNew, startMs, endMs } = fieldsOf("period", outcome);
  const window = { startMs: integerText(startMs) ?? "0", endMs: integerText(endMs) ?? "0" };
  return { customer, isNew: integerText(isNew) === "1", ...window };
}

function periodOf(outcome: OutcomeValue): z.infer<typeof customerReply>["period"] {
  const { periodOf: name, period, startMs, endMs } = fieldsOf("customer", outcome);
  const [, every, zone = "UTC", from] = /^(\S+)(?: ZONE (\S+))?(?: FROM (\S+))?$/.exec(periodText(period) ?? "") ?? [];
  if (every === undefined) return null;
  const window = { startMs: integerText(startMs) ?? "0", endMs: integerText(endMs) ?? "0" };
  return { of: textOf(name) ?? "", every, zone, from, ...window };
}

function keyOf(item: OutcomeValue): z.infer<typeof keySchema> {
  const { type, info } = fieldsOf("customerKey", item);
  const counter =
    info?.type === "array"
      ? { value: integerText(fieldsOf("info", info).value) ?? "0", ...limitsOf(info), ...amountsOf(info) }
      : null;
  return { ...keyWindowsOf(item), type: textOf(type) ?? "none", counter };
}
