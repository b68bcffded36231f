/**
 * `GET /v1/counters/{key}/available`: reports how much can be taken from a counter, how much is held, and which rules
 * apply.
 */
import { QuipuError } from "@quipu/core";
import { readNow, type RequestHandler } from "@quipu/shard";
import { z } from "zod";
import { problems } from "../clients/http-problem.ts";
import { integerText, itemsOf, textOf } from "../common/outcome-values.ts";
import { ruleLines } from "../resp/commands/rules.ts";
import type { HttpApplication } from "./application.ts";
import { counterName, describeCounter } from "./counter-commands.ts";
import { handlerOf } from "./request-user.ts";
import { type CounterReply, counterReply, databaseQuery, keyParameters } from "./schemas.ts";

interface AmountsReply {
  readonly counter: CounterReply;
  readonly held: string;
  readonly available: string;
  readonly adding: string;
  readonly room: string | null;
  readonly holds: number;
  readonly rules: readonly { readonly property: string; readonly value: string; readonly prefix: string | null }[];
}

const amount = z.string().describe("An integer in decimal");

const amountsReply: z.ZodType<AmountsReply> = z
  .object({
    counter: counterReply,
    held: amount.describe("What open holds have taken; the value still has it"),
    available: amount.describe("The value, less what is held, less the minimum (or 0)"),
    adding: amount.describe("What open holds will add"),
    room: amount.nullable().describe("How much can be added; null: there is no maximum"),
    holds: z.number().int().describe("Open holds"),
    rules: z.array(
      z.object({
        property: z.string().describe("As in Q.RULE: MIN, MAX, ONLYUP and others"),
        value: z.string(),
        prefix: z.string().nullable().describe("Of the rule; null: an exception of this counter"),
      }),
    ),
  })
  .meta({ id: "CounterAmounts" });

export function registerCounterAmounts(application: HttpApplication, replica: RequestHandler): void {
  application.route({
    method: "GET",
    url: "/v1/counters/:key/available",
    schema: {
      summary: "How much can be taken of a counter, how much is held, and which rules hold for it",
      operationId: "getCounterAmounts",
      tags: ["counters"],
      params: keyParameters,
      querystring: databaseQuery,
      response: { 200: amountsReply, ...problems },
    },
    handler: async (request) => {
      const name = counterName(request.query.database, request.params.key);
      const { database, key, text } = name;
      const handler = handlerOf(request, replica);
      const answer = await readNow(handler, { type: "info", database, key });
      if (answer.outcome.type === "nil") throw new QuipuError("NOT_FOUND", `there is no counter ${text}`);
      const counter = describeCounter(name, answer.outcome, answer);
      const [held, available, adding, room, holds] = itemsOf(answer.outcome).slice(5).map(integerText);
      const { outcome } = await readNow(handler, { type: "ruleOf", database, key });
      return {
        counter,
        held: held ?? "0",
        available: available ?? "0",
        adding: adding ?? "0",
        room: room ?? null,
        holds: Number(holds),
        rules: ruleLines(outcome).map(({ property, value, prefix }) => ({ property, value, prefix: textOf(prefix) })),
      };
    },
  });
}
