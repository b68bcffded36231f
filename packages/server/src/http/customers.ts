/** /v1/customers: reads and erases all keys of a customer, and sets their period. Each request maps to one Redis command. */
import { QuipuError } from "@quipu/core";
import { type Answer, readNow, type RequestHandler } from "@quipu/shard";
import type { OutcomeValue } from "@quipu/state";
import { z } from "zod";
import { fieldsOf, integerText, itemsOf, numberOf, textOf } from "../common/outcome-values.ts";
import { periodText } from "../resp/commands/customers.ts";
import { ruleLines } from "../resp/commands/rules.ts";
import type { User } from "../users/rights.ts";
import { commandRoute, encodeText, optionWords } from "./counter-commands.ts";
import { amountFields, amountsOf, limitFields, limitsOf } from "./counters.ts";
import { userOf } from "./request-user.ts";
import { type Call, int64Text, namedObject, onceHeader, type Route, route, timeText } from "./route.ts";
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

const periodReply = namedObject("CurrentPeriod", {
  customer: z.string(),
  isNew: z.boolean().describe("False if nothing changed"),
  ...currentWindow,
});

const keySchema = keyWindowsSchema.extend({
  type: z.string().describe("As returned by TYPE; none if the key has only a rule or closed windows"),
  counter: z
    .object({ value: int64Text, ...limitFields, ...amountFields })
    .nullable()
    .describe("null if the key is not a counter"),
  resets: z
    .object({
      ...periodBody.shape,
      periodOf: z.string().nullable().describe("The customer whose period applies; null if the key follows its rule"),
    })
    .nullable()
    .describe("The windows that apply to the key; null if it has none"),
  hasRate: z.boolean().describe("True if its value is draining at a rate"),
});

const customerQuery = rangeQuery.extend({
  onlyReadable: z
    .stringbool()
    .default(false)
    .describe("Omit the keys that the user may not read. Otherwise the user needs the right to all of them"),
});

const customerReply = namedObject("Customer", {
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
});

const erasedReply = namedObject("ErasedCustomer", {
  customer: z.string(),
  keys: z.int().describe("The number of keys erased"),
});

/** These commands cannot be in a transaction, so they take no fence. */
const onCustomer = { params: customerParameters, headers: onceHeader } as const;

export const customerRoutes: readonly Route[] = [
  route({
    method: "GET",
    url: "/v1/customers/:customer",
    operationId: "getCustomer",
    summary: "Read a customer's period, keys, limits, grants and windows",
    params: customerParameters,
    querystring: customerQuery,
    reply: customerReply,
    handle: readCustomer,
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

/** The number of keys whose rules are read in one turn. */
const keysPerTurn = 200;

async function readCustomer(
  call: Call<z.infer<typeof customerParameters>, z.infer<typeof customerQuery>>,
): Promise<z.infer<typeof customerReply>> {
  const { params, query, handler, node, request, nextTurn } = call;
  const { customer } = params;
  const user = userOf(request);
  if (query.onlyReadable && !mayReadSome(user, customer))
    throw new QuipuError("NOT_PERMITTED", `user ${user.name} may not read any key of the customer ${customer}`);
  const outcome = await readInRange(query.onlyReadable ? node.replica : handler, "Q.CUSTOMER", customer, query);
  const items = itemsOf(fieldsOf("customer", outcome).keys ?? { type: "array", items: [] }).flatMap((item) => {
    const { key } = fieldsOf("customerKey", item);
    return key?.type === "bytes" && user.mayRead(key.value) ? [{ item, key: key.value }] : [];
  });
  const keys: z.infer<typeof keySchema>[] = [];
  for (let at = 0; at < items.length; at += keysPerTurn) {
    await nextTurn();
    const some = items.slice(at, at + keysPerTurn);
    keys.push(...(await Promise.all(some.map(({ item, key }) => keyOf(item, handler, query.database, key)))));
  }
  const period = periodOf(outcome);
  const isVisible =
    period !== null &&
    (!query.onlyReadable ||
      user.mayRead(encodeText(period.of)) ||
      keys.some(({ resets }) => resets?.periodOf === period.of));
  return { customer, period: isVisible ? period : null, keys };
}

/** True if one of the user's prefixes can begin a key of the customer. */
function mayReadSome({ isAdmin, readable }: User, customer: string): boolean {
  const split = (name: string): readonly [start: string, tag: string] => {
    const at = name.includes("{") ? name.indexOf("{") : name.length;
    return [name.slice(0, at), name.slice(at)];
  };
  const overlap = (one: string, other: string): boolean => one.startsWith(other) || other.startsWith(one);
  const [start, tag] = split(customer);
  return isAdmin || readable.map(split).some((own) => overlap(own[0], start) && overlap(own[1], tag));
}

/** Splits the text of a window, such as `month ZONE Europe/Berlin`. Returns undefined for none. */
function windowWords(text: string | null | undefined): z.infer<typeof periodBody> | undefined {
  const [, every, zone = "UTC", from] = /^(\S+)(?: ZONE (\S+))?(?: FROM (\S+))?$/.exec(text ?? "") ?? [];
  return every === undefined || every === "NONE" ? undefined : { every, zone, from };
}

function periodOf(outcome: OutcomeValue): z.infer<typeof customerReply>["period"] {
  const { periodOf: name, period, startMs, endMs } = fieldsOf("customer", outcome);
  const words = windowWords(periodText(period));
  if (words === undefined) return null;
  return { of: textOf(name) ?? "", ...words, startMs: integerText(startMs) ?? "0", endMs: integerText(endMs) ?? "0" };
}

async function keyOf(
  item: OutcomeValue,
  handler: RequestHandler,
  database: number,
  key: Uint8Array,
): Promise<z.infer<typeof keySchema>> {
  const { type, info } = fieldsOf("customerKey", item);
  const counter =
    info?.type === "array"
      ? { value: integerText(fieldsOf("info", info).value) ?? "0", ...limitsOf(info), ...amountsOf(info) }
      : null;
  const known = { ...keyWindowsOf(item), type: textOf(type) ?? "none", counter };
  if ((known.sinceMs ?? counter?.expiresAtMs ?? null) === null) return { ...known, resets: null, hasRate: false };
  const lines = ruleLines((await readNow(handler, { type: "ruleOf", database, key })).outcome);
  const period = lines.find(({ property }) => property === "PERIOD");
  const words = windowWords((period ?? lines.find(({ property }) => property === "EVERY"))?.value);
  const hasRate = lines.some(({ property, value }) => property === "RATE" && value !== "NONE");
  return { ...known, resets: words === undefined ? null : { ...words, periodOf: textOf(period?.prefix) }, hasRate };
}
