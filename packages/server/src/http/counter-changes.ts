/**
 * /v1/counters/{key}:…: the changes other than a new value: adding within limits, bounds, expiry and renaming. Each
 * maps to a Redis command, so a retry may use either protocol.
 */
import { invariant } from "@quipu/core";
import { type Answer, type RequestHandler, submit } from "@quipu/shard";
import type { OutcomeValue } from "@quipu/state";
import type { FastifyReply } from "fastify";
import { problems } from "../clients/http-problem.ts";
import { onceOf, parseIdempotencyKey } from "../common/idempotency-key.ts";
import { errorOf, integerText } from "../common/outcome-values.ts";
import type { HttpApplication } from "./application.ts";
import { type Changed, counterName, expiryWords, makeChange, planCommand } from "./counter-commands.ts";
import { type IntegerOutcome, markReplay, sendChanged } from "./counters.ts";
import { fencesOf, onlyOutcome, withFences } from "./fence.ts";
import { handlerOf } from "./request-user.ts";
import {
  addedWithinReply,
  addWithinBody,
  boundsBody,
  boundsReply,
  changeHeaders,
  databaseQuery,
  type ExpireBody,
  expireBody,
  keyHeader,
  keyParameters,
  renameBody,
  type WhetherChangedReply,
  whetherChangedReply,
} from "./schemas.ts";

/** The schema parts that all these routes share. */
const common = { tags: ["counters"], params: keyParameters, querystring: databaseQuery } as const;

export function registerCounterChanges(application: HttpApplication, replica: RequestHandler): void {
  registerAddWithin(application, replica);
  registerBounds(application, replica);
  registerExpire(application, replica);
  registerPersist(application, replica);
  registerRename(application, replica);
}

function registerAddWithin(application: HttpApplication, replica: RequestHandler): void {
  application.route({
    method: "POST",
    url: "/v1/counters/:key(.+)::addWithin",
    schema: {
      summary: "Add to a counter if the result is within limits, and set its expiry: for rate limits and quotas",
      operationId: "addWithin",
      ...common,
      headers: changeHeaders,
      body: addWithinBody,
      response: { 200: addedWithinReply, ...problems },
    },
    handler: async (request, reply) => {
      const { delta, min, max, saturate, onlyIfNoExpiry, ...expiry } = request.body;
      const name = counterName(request.query.database, request.params.key);
      const { operation } = planCommand(name.database, [
        ...["INCREX", name.key, "BYINT", delta],
        ...(min === undefined ? [] : ["LBOUND", min]),
        ...(max === undefined ? [] : ["UBOUND", max]),
        ...(saturate ? ["SATURATE"] : []),
        ...expiryWords(expiry),
        ...(onlyIfNoExpiry ? ["ENX"] : []),
      ]);
      const changed = await makeChange(handlerOf(request, replica), name, operation, request.headers);
      const [value, applied] = integersOf(changed);
      return { ...sendChanged(reply, name, value ?? "", changed), applied: applied ?? "" };
    },
  });
}

function registerBounds(application: HttpApplication, replica: RequestHandler): void {
  application.route({
    method: "POST",
    url: "/v1/counters/:key(.+)::bound",
    schema: {
      summary: "Set or remove the bounds of a counter; one that does not exist is created with the value 0",
      operationId: "boundCounter",
      ...common,
      headers: changeHeaders,
      body: boundsBody,
      response: { 200: boundsReply, ...problems },
    },
    handler: async (request, reply) => {
      const { min, max, force } = request.body;
      const name = counterName(request.query.database, request.params.key);
      const { operation } = planCommand(name.database, [
        ...["Q.BOUND", name.key],
        ...(min === undefined ? [] : ["MIN", min ?? "NONE"]),
        ...(max === undefined ? [] : ["MAX", max ?? "NONE"]),
        ...(force ? ["FORCE"] : []),
      ]);
      const changed = await makeChange(handlerOf(request, replica), name, operation, request.headers);
      markReplay(reply, changed);
      const [minimum = null, maximum = null] = integersOf(changed);
      return { key: name.text, min: minimum, max: maximum, ...placeOf(changed.answer) };
    },
  });
}

const expiryConditions: Readonly<Record<NonNullable<ExpireBody["onlyIf"]>, string>> = {
  none: "NX",
  some: "XX",
  later: "GT",
  earlier: "LT",
};

function registerExpire(application: HttpApplication, replica: RequestHandler): void {
  application.route({
    method: "POST",
    url: "/v1/counters/:key(.+)::expire",
    schema: {
      summary: "Set when a counter expires; it is deleted then, with its bounds",
      operationId: "expireCounter",
      ...common,
      headers: changeHeaders,
      body: expireBody,
      response: { 200: whetherChangedReply, ...problems },
    },
    handler: async (request, reply) => {
      const { onlyIf, ...expiry } = request.body;
      const name = counterName(request.query.database, request.params.key);
      const [unit, time] = expiryWords(expiry);
      const { operation } = planCommand(name.database, [
        ...[unit === "PXAT" ? "PEXPIREAT" : "PEXPIRE", name.key],
        ...(time === undefined ? [] : [time]),
        ...(onlyIf === undefined ? [] : [expiryConditions[onlyIf]]),
      ]);
      return sendWhether(
        reply,
        name.text,
        await makeChange(handlerOf(request, replica), name, operation, request.headers),
      );
    },
  });
}

function registerPersist(application: HttpApplication, replica: RequestHandler): void {
  application.route({
    method: "POST",
    url: "/v1/counters/:key(.+)::persist",
    schema: {
      summary: "Remove the expiry of a counter",
      operationId: "persistCounter",
      ...common,
      headers: changeHeaders,
      response: { 200: whetherChangedReply, ...problems },
    },
    handler: async (request, reply) => {
      const name = counterName(request.query.database, request.params.key);
      const { operation } = planCommand(name.database, ["PERSIST", name.key]);
      return sendWhether(
        reply,
        name.text,
        await makeChange(handlerOf(request, replica), name, operation, request.headers),
      );
    },
  });
}

function registerRename(application: HttpApplication, replica: RequestHandler): void {
  application.route({
    method: "POST",
    url: "/v1/counters/:key(.+)::rename",
    schema: {
      summary: "Rename a counter, with its bounds and expiry",
      operationId: "renameCounter",
      ...common,
      // No preconditions: the two keys may be on different shards.
      headers: keyHeader,
      body: renameBody,
      response: { 200: whetherChangedReply, ...problems },
    },
    handler: async (request) => {
      const { to, onlyIfAbsent } = request.body;
      const { database, key } = counterName(request.query.database, request.params.key);
      const target = counterName(database, to);
      const { operation } = planCommand(database, [onlyIfAbsent ? "RENAMENX" : "RENAME", key, target.key]);
      const header = request.headers["idempotency-key"];
      const fences = fencesOf(request.headers, database);
      const fenced = withFences(operation, fences);
      const command = header === undefined ? fenced : { ...onceOf(parseIdempotencyKey(header)), command: fenced };
      const answer = await submit(handlerOf(request, replica), command);
      if (answer.outcome.type === "error") throw errorOf(answer.outcome);
      return { key: to, changed: isDone(onlyOutcome(answer.outcome, fences)), ...placeOf(answer) };
    },
  });
}

/** True if the command changed something. RENAME replies with OK, the others with 1 or 0. */
function isDone(outcome: OutcomeValue): boolean {
  return outcome.type === "ok" || (outcome as IntegerOutcome).value === 1;
}

function sendWhether(reply: FastifyReply, key: string, changed: Changed): WhetherChangedReply {
  markReplay(reply, changed);
  return { key, changed: isDone(changed.outcome), ...placeOf(changed.answer) };
}

function placeOf({ shard, position }: Answer): Pick<WhetherChangedReply, "shard" | "position"> {
  return { shard, position: String(position) };
}

function integersOf({ outcome }: Changed): readonly (string | null)[] {
  invariant(outcome.type === "array", `a command with two results has the outcome ${outcome.type}`);
  return outcome.items.map(integerText);
}
