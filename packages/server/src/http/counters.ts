/** /v1/counters: the routes that read, add to, set and delete a counter. */
import { int64Format } from "@quipu/core";
import { readNow, type RequestHandler } from "@quipu/shard";
import type { OutcomeValue } from "@quipu/state";
import type { FastifyReply } from "fastify";
import { z } from "zod";
import { problems } from "../clients/http-problem.ts";
import type { HttpApplication } from "./application.ts";
import { registerCounterAmounts } from "./counter-amounts.ts";
import {
  type Changed,
  type CounterName,
  counterName,
  describeChange,
  describeCounter,
  makeChange,
  planAdd,
  planDelete,
  planSet,
  versionText,
} from "./counter-commands.ts";
import { isKnown } from "./preconditions.ts";
import { handlerOf } from "./request-user.ts";
import {
  addBody,
  changedReply,
  type ChangedReply,
  changeHeaders,
  counterReply,
  deleteReply,
  fieldQuery,
  keyParameters,
  readHeaders,
  setBody,
} from "./schemas.ts";

const changeReplies = { 200: changedReply, ...problems } as const;
const tags: readonly string[] = ["counters"];

export function registerCounters(application: HttpApplication, replica: RequestHandler): void {
  registerRead(application, replica);
  registerCounterAmounts(application, replica);
  registerAdd(application, replica);
  registerSet(application, replica);
  registerDelete(application, replica);
}

interface CounterRequest {
  readonly query: { readonly database: number; readonly field?: string | undefined };
  readonly params: { readonly key: string };
}

function nameOf({ query, params }: CounterRequest): CounterName {
  return counterName(query.database, params.key, query.field);
}

function registerRead(application: HttpApplication, replica: RequestHandler): void {
  application.route({
    method: "GET",
    url: "/v1/counters/:key",
    schema: {
      summary: "Read a counter (linearizable)",
      operationId: "getCounter",
      tags,
      params: keyParameters,
      querystring: fieldQuery,
      headers: readHeaders,
      response: {
        200: counterReply,
        304: z.undefined().describe("The caller has the present version"),
        ...problems,
      },
    },
    handler: async (request, reply) => {
      const name = nameOf(request);
      const answer = await readNow(handlerOf(request, replica), {
        type: "describe",
        database: name.database,
        key: name.key,
      });
      const counter = describeCounter(name, answer.outcome, answer);
      void reply.header("etag", `"${counter.version}"`);
      if (isKnown(request.headers["if-none-match"], counter.version)) return reply.status(304).send();
      return counter;
    },
  });
}

function registerAdd(application: HttpApplication, replica: RequestHandler): void {
  application.route({
    method: "POST",
    url: "/v1/counters/:key(.+)::add",
    schema: {
      summary: "Add to a counter; one that does not exist counts as 0",
      operationId: "addToCounter",
      tags,
      params: keyParameters,
      querystring: fieldQuery,
      headers: changeHeaders,
      body: addBody,
      response: changeReplies,
    },
    handler: async (request, reply) => {
      const name = nameOf(request);
      const { operation } = planAdd(name, request.body.delta);
      const changed = await makeChange(handlerOf(request, replica), name, operation, request.headers);
      return sendChanged(reply, name, int64Format((changed.outcome as IntegerOutcome).value), changed);
    },
  });
}

function registerSet(application: HttpApplication, replica: RequestHandler): void {
  application.route({
    method: "PUT",
    url: "/v1/counters/:key",
    schema: {
      summary: "Set a counter. Its bounds stay, and its expiry if the request has none",
      operationId: "setCounter",
      tags,
      params: keyParameters,
      querystring: fieldQuery,
      headers: changeHeaders,
      body: setBody,
      response: changeReplies,
    },
    handler: async (request, reply) => {
      const name = nameOf(request);
      const { value, ...expiry } = request.body;
      const { operation } = planSet(name, value, expiry);
      const changed = await makeChange(handlerOf(request, replica), name, operation, request.headers);
      return sendChanged(reply, name, value, changed);
    },
  });
}

function registerDelete(application: HttpApplication, replica: RequestHandler): void {
  application.route({
    method: "DELETE",
    url: "/v1/counters/:key",
    schema: {
      summary: "Delete a counter with its bounds and expiry",
      operationId: "deleteCounter",
      tags,
      params: keyParameters,
      querystring: fieldQuery,
      headers: changeHeaders,
      response: { 200: deleteReply, ...problems },
    },
    handler: async (request, reply) => {
      const name = nameOf(request);
      const { operation } = planDelete(name);
      const changed = await makeChange(handlerOf(request, replica), name, operation, request.headers);
      markReplay(reply, changed);
      const { shard, position } = changed.answer;
      const deleted = (changed.outcome as IntegerOutcome).value === 1;
      return { key: name.text, deleted, shard, position: String(position) };
    },
  });
}

export type IntegerOutcome = Extract<OutcomeValue, { readonly type: "integer" }>;

export function sendChanged(reply: FastifyReply, name: CounterName, value: string, changed: Changed): ChangedReply {
  markReplay(reply, changed);
  const counter = describeChange(name, value, changed);
  if (counter.version !== null) void reply.header("etag", `"${counter.version}"`);
  return counter;
}

/**
 * Sets the ETag of a first reply, or the header that marks a replayed one. A replay has no ETag, since the counter may
 * have changed.
 */
export function markReplay(reply: FastifyReply, { isReplay, description }: Changed): void {
  const version = description.type === "array" ? description.items[1] : undefined;
  if (isReplay) void reply.header("idempotency-replayed", "true");
  else if (version !== undefined) void reply.header("etag", `"${versionText(version)}"`);
}
