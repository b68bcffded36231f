/** /v1/holds: reserves amounts of counters for a limited time. Each request maps to one Redis command. */
import { QuipuError } from "@quipu/core";
import { readNow } from "@quipu/shard";
import { defaultLimits, type OutcomeValue } from "@quipu/state";
import { z } from "zod";
import { findHold } from "../common/find-hold.ts";
import { fieldsOf, integerText, itemsOf, listedHold, numberOf, textOf } from "../common/outcome-values.ts";
import { commandRoute, counterName } from "./counter-commands.ts";
import { userOf } from "./request-user.ts";
import { database, databaseQuery, int64Text, type Route, route, timeText } from "./route.ts";

const amount = z.strictObject({
  key: z.string().min(1).describe("The counter"),
  delta: int64Text.describe("How much to add; negative to take from it"),
});

const amounts = z.array(amount).max(defaultLimits.holdCountersMax);

const forMs = int64Text.meta({
  description: "How long the amounts are held, in milliseconds from now; at most 366 days",
  examples: ["600000"],
});

const holdParameters = z.object({
  id: z.string().min(1).describe("The id of the hold, UTF-8, percent-encoded"),
});

const holdBody = z.strictObject({
  id: z
    .string()
    .min(1)
    .meta({
      description: "A new one for each hold. While the hold is open, the same request gets the same reply",
      examples: ["basket-17"],
    }),
  forMs,
  amounts: amounts.min(1).describe("All of them are held, or none"),
  owner: z.string().min(1).optional().describe("Who holds it; for lists"),
  upTo: z.boolean().default(false).describe("Hold less where a counter has less, but not nothing"),
});

const settleBody = z.strictObject({
  amounts: amounts
    .min(1)
    .optional()
    .describe("The totals to book since the hold opened; the rest comes back. More is taken if it is available"),
  isPart: z.boolean().default(false).describe("Book the totals so far, and leave the hold open. Needs amounts"),
});

const growBody = z.strictObject({
  amounts: amounts.min(1).describe("The new totals since the hold opened. All of them are raised, or none"),
});

const extendBody = z.strictObject({ forMs });

const heldAmounts = z.array(z.object({ key: z.string(), delta: int64Text }));

const holdReply = z.object({ id: z.string(), amounts: heldAmounts.describe("What is held") }).meta({ id: "Hold" });

const settledReply = z
  .object({
    id: z.string(),
    isLate: z.boolean().describe("True: the hold had expired, and its amounts were taken anew"),
    values: z.array(int64Text).describe("The new values in the order of the amounts"),
    pastWindows: z
      .array(z.object({ key: z.string(), amount: int64Text, windowEndMs: timeText }))
      .describe("The amounts that count for the window that admitted the hold, which has ended; they changed no value"),
    unbooked: heldAmounts.describe("What a part has used beyond the hold, and found no room for; stop the job"),
  })
  .meta({ id: "SettledHold" });

type Settled = z.infer<typeof settledReply>;

const releasedReply = z
  .object({ id: z.string(), counters: z.number().int().describe("How many counters got something back") })
  .meta({ id: "ReleasedHold" });

const extendedReply = z.object({ id: z.string(), expiresAtMs: timeText }).meta({ id: "ExtendedHold" });

const listedMax = 10_000;

const holdsQuery = z.strictObject({
  database,
  counter: z.string().min(1).optional().describe("Only holds on this counter, with only their amount of it"),
  owner: z.string().min(1).optional().describe("Only holds of this owner"),
  olderThanMs: z.coerce.number().int().min(0).default(0).describe("Only holds that have been open for this time"),
  limit: z.coerce.number().int().min(1).max(listedMax).default(100),
});

const holdsReply = z
  .object({
    holds: z.array(
      z.object({
        id: z.string(),
        owner: z.string().nullable(),
        openedAtMs: timeText,
        expiresAtMs: timeText,
        amounts: heldAmounts,
      }),
    ),
  })
  .meta({ id: "HoldList" });

const statusReply = z
  .object({
    id: z.string(),
    state: z.enum(["open", "expired", "settled", "released"]),
    owner: z.string().nullable(),
    openedAtMs: timeText.nullable(),
    expiresAtMs: timeText.describe("When it ends, or has ended"),
    amounts: heldAmounts.describe("What it still holds. Empty once it is settled or released"),
    booked: heldAmounts.describe("The totals that its parts have booked so far"),
  })
  .meta({ id: "HoldStatus" });

export const holdRoutes: readonly Route[] = [
  commandRoute({
    url: "/v1/holds",
    operationId: "hold",
    summary: "Take amounts of counters for a while: they come back unless the hold is settled",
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
    summary: "Book what is held, or other totals instead; a part leaves the hold open",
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
    summary: "Raise the totals of an open hold; a lower total changes nothing",
    params: holdParameters,
    body: growBody,
    reply: holdReply,
    words: ({ params, query, body }) => ["Q.GROW", params.id, ...amountWords(query.database, body.amounts)],
    answer: ({ outcome }, { params, body }) => heldOf(params.id, body.amounts, fieldsOf("settle", outcome).rest),
  }),
  commandRoute({
    url: "/v1/holds/:id(.+)::release",
    operationId: "releaseHold",
    summary: "Give back what is held",
    params: holdParameters,
    reply: releasedReply,
    words: ({ params }) => ["Q.RELEASE", params.id],
    answer: ({ outcome }, { params: { id } }) => ({ id, counters: numberOf(outcome) }),
  }),
  commandRoute({
    url: "/v1/holds/:id(.+)::extend",
    operationId: "extendHold",
    summary: "Let a hold last longer, counted from now; never shorter",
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
    summary: "List open holds, the oldest first. Looks at every hold",
    querystring: holdsQuery,
    reply: holdsReply,
    async handle({ query: { database, counter, owner, olderThanMs, limit }, handler }) {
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
    summary: "Look up a hold, until an hour after its end",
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
