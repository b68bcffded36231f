/** /v1/locks: takes, renews, releases and lists locks. Each request maps to one Redis command. */
import type { Clock } from "@quipu/core";
import { readNow, type RequestHandler } from "@quipu/shard";
import type { OutcomeValue } from "@quipu/state";
import type { FastifyReply } from "fastify";
import { problems } from "../clients/http-problem.ts";
import { onceOf, parseIdempotencyKey } from "../common/idempotency-key.ts";
import { integerText, itemsOf, numberOf, textOf } from "../common/outcome-values.ts";
import { type TakeLock, takeWaitedLock } from "../locks/take-lock.ts";
import type { Users } from "../users/users.ts";
import type { HttpApplication } from "./application.ts";
import { planCommand } from "./counter-commands.ts";
import { encodeText } from "./encoding.ts";
import {
  type ListedLock,
  lockBody,
  type LockBody,
  lockParameters,
  lockReply,
  locksQuery,
  locksReply,
  renewBody,
  renewedReply,
  unlockBody,
  unlockedReply,
} from "./lock-schemas.ts";
import { handlerOf, userOf } from "./request-user.ts";
import { runCommand } from "./run-command.ts";
import { databaseQuery, keyHeader, onceHeader } from "./schemas.ts";

const tags: readonly string[] = ["locks"];

export function registerLocks(application: HttpApplication, replica: RequestHandler, users: Users, clock: Clock): void {
  registerLock(application, replica, users, clock);
  registerRenew(application, replica);
  registerUnlock(application, replica);
  registerList(application, replica);
}

function registerLock(application: HttpApplication, replica: RequestHandler, users: Users, clock: Clock): void {
  application.route({
    method: "POST",
    url: "/v1/locks",
    schema: {
      summary: "Take a lock, perhaps after waiting for it",
      operationId: "lock",
      tags,
      querystring: databaseQuery,
      headers: onceHeader,
      body: lockBody,
      response: { 200: lockReply, ...problems },
    },
    handler: async (request, reply) => {
      const { operation } = planCommand(request.query.database, lockWords(request.body));
      const header = request.headers["idempotency-key"];
      const client = {
        handler: handlerOf(request, replica),
        clock,
        onLeave: (left: () => void) => onLeave(reply, left),
        mayLock: (name: Uint8Array) => users.renewed(userOf(request))?.mayWrite(name) === true,
      };
      const once = header === undefined ? undefined : onceOf(parseIdempotencyKey(header));
      const token = await takeWaitedLock(client, operation as TakeLock, once);
      return { name: request.body.name, token: token === undefined ? null : String(token) };
    },
  });
}

/** Calls `left` if the client closes the connection before it has the reply. */
function onLeave(reply: FastifyReply, left: () => void): () => void {
  reply.raw.once("close", left);
  return () => void reply.raw.off("close", left);
}

function lockWords({ name, forMs, waitMs, permits, isShared, owner, delayMs }: LockBody): readonly string[] {
  return [
    ...["Q.LOCK", name, forMs],
    ...(waitMs === undefined ? [] : ["WAIT", waitMs]),
    ...(permits === undefined ? [] : ["PERMITS", String(permits)]),
    ...(isShared ? ["SHARED"] : []),
    ...(owner === undefined ? [] : ["OWNER", owner]),
    ...(delayMs === undefined ? [] : ["DELAY", delayMs]),
  ];
}

function registerRenew(application: HttpApplication, replica: RequestHandler): void {
  application.route({
    method: "POST",
    url: "/v1/locks/:name(.+)::renew",
    schema: {
      summary: "Hold a lock longer, counted from now; never shorter",
      operationId: "renewLock",
      tags,
      params: lockParameters,
      querystring: databaseQuery,
      headers: keyHeader,
      body: renewBody,
      response: { 200: renewedReply, ...problems },
    },
    handler: async (request) => {
      const { name } = request.params;
      const words = ["Q.RENEW", name, request.body.token, request.body.forMs];
      return { name, endsAtMs: String(numberOf(await runCommand(request, replica, request.query.database, words))) };
    },
  });
}

function registerUnlock(application: HttpApplication, replica: RequestHandler): void {
  application.route({
    method: "POST",
    url: "/v1/locks/:name(.+)::unlock",
    schema: {
      summary: "Give a lock back",
      operationId: "unlock",
      tags,
      params: lockParameters,
      querystring: databaseQuery,
      headers: keyHeader,
      body: unlockBody,
      response: { 200: unlockedReply, ...problems },
    },
    handler: async (request) => {
      const { name } = request.params;
      const words = ["Q.UNLOCK", name, request.body.token];
      return { name, wasHeld: numberOf(await runCommand(request, replica, request.query.database, words)) === 1 };
    },
  });
}

function registerList(application: HttpApplication, replica: RequestHandler): void {
  application.route({
    method: "GET",
    url: "/v1/locks",
    schema: {
      summary: "List who holds locks and who waits for them. Looks at every lock",
      operationId: "listLocks",
      tags,
      querystring: locksQuery,
      response: { 200: locksReply, ...problems },
    },
    handler: async (request) => {
      const { database, match, owner, limit } = request.query;
      const { outcome } = await readNow(handlerOf(request, replica), {
        type: "locksList",
        database,
        pattern: match === undefined ? null : encodeText(match),
        owner: owner === undefined ? null : encodeText(owner),
        count: limit,
      });
      return { locks: itemsOf(outcome).map(listed) };
    },
  });
}

/** Converts an outcome of the form [name, token, state, permits, owner | nil, since | nil, ends at]. */
function listed(place: OutcomeValue): ListedLock {
  const [name, token, state, permits, owner, sinceMs, endsAtMs] = itemsOf(place);
  return {
    name: textOf(name) ?? "",
    token: integerText(token) ?? "",
    state: textOf(state) ?? "",
    permits: Number(integerText(permits)),
    owner: textOf(owner),
    sinceMs: integerText(sinceMs),
    endsAtMs: integerText(endsAtMs) ?? "",
  };
}
