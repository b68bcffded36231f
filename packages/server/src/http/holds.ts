/** /v1/holds: reserves amounts of counters for a limited time. Each request maps to one Redis command. */
import { readNow, type RequestHandler } from "@quipu/shard";
import { problems } from "../clients/http-problem.ts";
import { integerText, itemsOf, listedHold, numberOf, textOf } from "../common/outcome-values.ts";
import type { HttpApplication } from "./application.ts";
import { counterName } from "./counter-commands.ts";
import {
  type AmountBody,
  extendBody,
  extendedReply,
  holdBody,
  holdParameters,
  holdReply,
  holdsQuery,
  holdsReply,
  releasedReply,
  settleBody,
  settledReply,
} from "./hold-schemas.ts";
import { handlerOf } from "./request-user.ts";
import { runCommand } from "./run-command.ts";
import { databaseQuery, keyHeader } from "./schemas.ts";

const tags: readonly string[] = ["holds"];
/** The schema parts that all routes on one hold share. */
const ofHold = { tags, params: holdParameters, querystring: databaseQuery } as const;

export function registerHolds(application: HttpApplication, replica: RequestHandler): void {
  registerHold(application, replica);
  registerSettle(application, replica);
  registerRelease(application, replica);
  registerExtend(application, replica);
  registerList(application, replica);
}

function registerHold(application: HttpApplication, replica: RequestHandler): void {
  application.route({
    method: "POST",
    url: "/v1/holds",
    schema: {
      summary: "Take amounts of counters for a while: they come back unless the hold is settled",
      operationId: "hold",
      tags,
      querystring: databaseQuery,
      headers: keyHeader,
      body: holdBody,
      response: { 200: holdReply, ...problems },
    },
    handler: async (request) => {
      const { id, forMs, amounts, owner, upTo } = request.body;
      const { database } = request.query;
      const options = [...(owner === undefined ? [] : ["OWNER", owner]), ...(upTo ? ["UPTO"] : [])];
      const words = ["Q.HOLD", id, forMs, ...options, ...amountWords(database, amounts)];
      const held = itemsOf(await runCommand(request, replica, database, words));
      return { id, amounts: amounts.map(({ key }, index) => ({ key, delta: integerText(held[index]) ?? "0" })) };
    },
  });
}

function registerSettle(application: HttpApplication, replica: RequestHandler): void {
  application.route({
    method: "POST",
    url: "/v1/holds/:id(.+)::settle",
    schema: {
      summary: "Book what is held, or other amounts instead",
      operationId: "settleHold",
      ...ofHold,
      headers: keyHeader,
      body: settleBody.nullish(),
      response: { 200: settledReply, ...problems },
    },
    handler: async (request) => {
      const { id } = request.params;
      const { database } = request.query;
      const words = ["Q.SETTLE", id, ...amountWords(database, request.body?.amounts ?? [])];
      const [state, ...values] = itemsOf(await runCommand(request, replica, database, words));
      const word = textOf(state);
      return {
        id,
        isLate: word === "LATE",
        isGone: word === "GONE",
        values: values.map((value) => integerText(value)),
      };
    },
  });
}

function registerRelease(application: HttpApplication, replica: RequestHandler): void {
  application.route({
    method: "POST",
    url: "/v1/holds/:id(.+)::release",
    schema: {
      summary: "Give back what is held",
      operationId: "releaseHold",
      ...ofHold,
      headers: keyHeader,
      response: { 200: releasedReply, ...problems },
    },
    handler: async (request) => {
      const { id } = request.params;
      return { id, counters: numberOf(await runCommand(request, replica, request.query.database, ["Q.RELEASE", id])) };
    },
  });
}

function registerExtend(application: HttpApplication, replica: RequestHandler): void {
  application.route({
    method: "POST",
    url: "/v1/holds/:id(.+)::extend",
    schema: {
      summary: "Let a hold last longer, counted from now; never shorter",
      operationId: "extendHold",
      ...ofHold,
      headers: keyHeader,
      body: extendBody,
      response: { 200: extendedReply, ...problems },
    },
    handler: async (request) => {
      const { id } = request.params;
      const words = ["Q.EXTEND", id, request.body.forMs];
      const endsAtMs = numberOf(await runCommand(request, replica, request.query.database, words));
      return { id, endsAtMs: String(endsAtMs) };
    },
  });
}

function registerList(application: HttpApplication, replica: RequestHandler): void {
  application.route({
    method: "GET",
    url: "/v1/holds",
    schema: {
      summary: "List open holds, the oldest first. Looks at every hold",
      operationId: "listHolds",
      tags,
      querystring: holdsQuery,
      response: { 200: holdsReply, ...problems },
    },
    handler: async (request) => {
      const { database, counter, owner, olderMs, limit } = request.query;
      const { outcome } = await readNow(handlerOf(request, replica), {
        type: "holdsList",
        database,
        counter: counter === undefined ? null : counterName(database, counter).key,
        owner: owner === undefined ? null : new TextEncoder().encode(owner),
        olderMs,
        count: limit,
      });
      return { holds: itemsOf(outcome).map(listedHold) };
    },
  });
}

function amountWords(database: number, amounts: readonly AmountBody[]): readonly (string | Uint8Array)[] {
  return amounts.flatMap(({ key, delta }) => ["ADD", counterName(database, key).key, delta]);
}
