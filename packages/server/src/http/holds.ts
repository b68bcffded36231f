/** /v1/holds: reserves amounts of counters for a limited time. Each request maps to one Redis command. */
import { QuipuError } from "@quipu/core";
import { readNow } from "@quipu/shard";
import { defaultLimits, type OutcomeValue } from "@quipu/state";
import { z } from "zod";
import { findHold } from "../common/find-hold.ts";
import { fieldsOf, integerText, itemsOf, listedHold, numberOf, textOf } from "../common/outcome-values.ts";
import { commandRoute, counterName } from "./counter-commands.ts";
import { userOf } from "./request-user.ts";
import {
  database,
  databaseQuery,
  int64Text,
  integerBetween,
  namedObject,
  type Route,
  route,
  timeText,
} from "./route.ts";

const amount = z.strictObject({
  key: z.string().min(1).describe("The counter"),
  delta: int64Text.describe("The amount to add; negative to subtract"),
});

const amounts = z.array(amount).max(defaultLimits.holdCountersMax);

const forMs = int64Text.meta({
  description: "How long to hold the amounts, in milliseconds from now; at most 366 days",
  examples: ["600000"],
});

const holdParameters = z.object({
  id: z.string().min(1).describe("The hold ID, as percent-encoded UTF-8"),
});

const holdBody = z.strictObject({
  id: z
    .string()
    .min(1)
    .meta({
      description: "A unique ID. While the hold is open, the same request returns the same response",
      examples: ["basket-17"],
    }),
  forMs,
  amounts: amounts.min(1).describe("Either all amounts are held or none is"),
  owner: z.string().min(1).optional().describe("The owner, shown in lists"),
  upTo: z.boolean().default(false).describe("Hold a smaller, nonzero amount if a counter has less available"),
});

const settleBody = z.strictObject({
  amounts: amounts
    .min(1)
    .optional()
    .describe(
      "The totals to settle since the hold opened. Any remainder is released, and any excess is taken if available",
    ),
  isPart: z.boolean().default(false).describe("Settle the totals so far and keep the hold open. Requires amounts"),
});

const growBody = z.strictObject({
  amounts: amounts.min(1).describe("The new totals since the hold opened. Either all are raised or none is"),
});

const extendBody = z.strictObject({ forMs });

const heldAmounts = z.array(z.object({ key: z.string(), delta: int64Text }));

const holdReply = namedObject("Hold", { id: z.string(), amounts: heldAmounts.describe("The held amounts") });

const settledReply = namedObject("SettledHold", {
  id: z.string(),
  isLate: z.boolean().describe("True if the hold had expired and its amounts were taken again"),
  values: z.array(int64Text).describe("The new values in the order of the amounts"),
  pastWindows: z
    .array(z.object({ key: z.string(), amount: int64Text, windowEndMs: timeText }))
    .describe("Amounts charged to the closed window that admitted the hold; they changed no current value"),
  unbooked: heldAmounts.describe(
    "Amounts of counters that are gone, and usage beyond the hold that a partial settlement could not cover",
  ),
});

type Settled = z.infer<typeof settledReply>;

const releasedReply = namedObject("ReleasedHold", {
  id: z.string(),
  counters: z.number().int().describe("The number of counters that had an amount released"),
});

const extendedReply = namedObject("ExtendedHold", { id: z.string(), expiresAtMs: timeText });

const listedMax = 10_000;

const holdsQuery = z.strictObject({
  database,
  key: z.string().min(1).optional().describe("Only holds on this counter, showing only its amount"),
  owner: z.string().min(1).optional().describe("Only holds with this owner"),
  olderThanMs: z.coerce.number().int().min(0).default(0).describe("Only holds that have been open at least this long"),
  limit: integerBetween(1, listedMax).default(100),
});

const holdsReply = namedObject("HoldList", {
  holds: z.array(
    z.object({
      id: z.string(),
      owner: z.string().nullable(),
      openedAtMs: timeText,
      expiresAtMs: timeText,
      amounts: heldAmounts,
    }),
  ),
});

const statusReply = namedObject("HoldStatus", {
  id: z.string(),
  state: z.enum(["open", "expired", "settled", "released"]),
  owner: z.string().nullable(),
  openedAtMs: timeText.nullable(),
  expiresAtMs: timeText.describe("When the hold ends or ended"),
  amounts: heldAmounts.describe("The amounts still held. Empty once settled or released"),
  booked: heldAmounts.describe("The totals of its partial settlements so far"),
});

export const holdRoutes: readonly Route[] = [
  commandRoute({
    url: "/v1/holds",
    operationId: "hold",
    summary: "Reserve amounts temporarily; they are released unless you settle the hold",
    body: holdBody,
    reply: holdReply,
    words: ({ query, body }) => [
      ...["Q.HOLD", body.id, body.forMs],
      ...(body.owner === undefined ? [] : ["OWNER", body.owner]),
      ...(body.upTo ? ["UPTO"] : []),
      ...amountWords(query.database, body.amounts),
    ],
    answer: ({ outcome }, { body }) => heldOf(body.id, body.amounts, itemsOf(outcome)),
  }),
  commandRoute({
    url: "/v1/holds/:id(.+)::settle",
    operationId: "settleHold",
    summary: "Settle a hold with its held amounts or other totals; a partial settlement keeps it open",
    params: holdParameters,
    body: settleBody.nullish(),
    reply: settledReply,
    words: ({ params, query, body }) => [
      ...["Q.SETTLE", params.id, ...(body?.isPart === true ? ["PART"] : [])],
      ...amountWords(query.database, body?.amounts ?? []),
    ],
    answer({ outcome }, { params: { id } }) {
      const { state, rest } = fieldsOf("settle", outcome);
      const values = rest.flatMap((item) => integerText(item) ?? []);
      const [pastWindows, unbooked] = [[], []] as [Settled["pastWindows"], Settled["unbooked"]];
      for (const item of rest.slice(values.length)) {
        const booking = fieldsOf("pastBooking", item);
        const [key, amount] = [textOf(booking.key) ?? "", integerText(booking.amount) ?? "0"];
        const windowEndMs = integerText(booking.windowEndMs);
        if (windowEndMs === null) unbooked.push({ key, delta: amount });
        else pastWindows.push({ key, amount, windowEndMs });
      }
      return { id, isLate: textOf(state) === "LATE", values, pastWindows, unbooked };
    },
  }),
  commandRoute({
    url: "/v1/holds/:id(.+)::grow",
    operationId: "growHold",
    summary: "Increase an open hold's totals; a lower total changes nothing",
    params: holdParameters,
    body: growBody,
    reply: holdReply,
    words: ({ params, query, body }) => ["Q.GROW", params.id, ...amountWords(query.database, body.amounts)],
    answer: ({ outcome }, { params, body }) => heldOf(params.id, body.amounts, fieldsOf("settle", outcome).rest),
  }),
  commandRoute({
    url: "/v1/holds/:id(.+)::release",
    operationId: "releaseHold",
    summary: "Release a hold's amounts",
    params: holdParameters,
    reply: releasedReply,
    words: ({ params }) => ["Q.RELEASE", params.id],
    answer: ({ outcome }, { params: { id } }) => ({ id, counters: numberOf(outcome) }),
  }),
  commandRoute({
    url: "/v1/holds/:id(.+)::extend",
    operationId: "extendHold",
    summary: "Extend a hold, measured from now; never shortens it",
    params: holdParameters,
    body: extendBody,
    reply: extendedReply,
    words: ({ params, body }) => ["Q.EXTEND", params.id, body.forMs],
    answer: ({ outcome }, { params: { id } }) => ({ id, expiresAtMs: String(numberOf(outcome)) }),
  }),
  route({
    method: "GET",
    url: "/v1/holds",
    operationId: "listHolds",
    summary: "List open holds, oldest first. Scans every hold",
    querystring: holdsQuery,
    reply: holdsReply,
    async handle({ query: { database, key: counter, owner, olderThanMs, limit }, handler }) {
      const { outcome } = await readNow(handler, {
        type: "holdsList",
        database,
        counter: counter === undefined ? null : counterName(database, counter).key,
        owner: owner === undefined ? null : new TextEncoder().encode(owner),
        olderThanMs,
        count: limit,
      });
      return { holds: itemsOf(outcome).map(listedHold) };
    },
  }),
  route({
    method: "GET",
    url: "/v1/holds/:id",
    operationId: "getHold",
    summary: "Look up a hold, up to an hour after it ends",
    params: holdParameters,
    querystring: databaseQuery,
    reply: statusReply,
    async handle({ params: { id }, query, handler, request }) {
      const hold = await findHold(handler, userOf(request), counterName(query.database, id));
      if (hold === null) throw new QuipuError("NO_HOLD", `there is no hold ${id}, or it ended more than an hour ago`);
      const decoder = new TextDecoder();
      return {
        id,
        state: hold.state,
        owner: hold.owner === null ? null : decoder.decode(hold.owner),
        openedAtMs: hold.openedAtMs?.toString() ?? null,
        expiresAtMs: String(hold.expiresAtMs),
        amounts: hold.amounts.map(({ key, delta }) => ({ key: decoder.decode(key), delta: String(delta) })),
        booked: hold.amounts
          .filter(({ booked }) => booked !== 0)
          .map(({ key, booked }) => ({ key: decoder.decode(key), delta: String(booked) })),
      };
    },
  }),
];

function heldOf(id: string, given: z.infer<typeof amounts>, held: readonly OutcomeValue[]): z.infer<typeof holdReply> {
  return { id, amounts: given.map(({ key }, index) => ({ key, delta: integerText(held[index]) ?? "0" })) };
}

function amountWords(database: number, given: z.infer<typeof amounts>): readonly (string | Uint8Array)[] {
  return given.flatMap(({ key, delta }) => ["ADD", counterName(database, key).key, delta]);
}
