/** /v1/locks: takes, renews, releases and lists locks. Each request maps to one Redis command. */
import type { Frozen } from "@quipu/core";
import { onLeave } from "@quipu/platform/connections/client-stream";
import { readNow } from "@quipu/shard";
import { defaultLimits, type OutcomeValue } from "@quipu/state";
import { z } from "zod";
import { onceOf, parseIdempotencyKey } from "../common/idempotency-key.ts";
import { fieldsOf, integerText, itemsOf, numberOf, textOf } from "../common/outcome-values.ts";
import { type TakeLock, takeWaitedLock } from "../locks/take-lock.ts";
import { commandRoute, encodeText, planCommand } from "./counter-commands.ts";
import { userOf } from "./request-user.ts";
import {
  database,
  databaseQuery,
  int64Text,
  integerBetween,
  namedObject,
  onceHeader,
  type Route,
  route,
  timeText,
} from "./route.ts";

const tokenText = int64Text.meta({ description: "The fencing token", examples: ["12"] });

const forMs = int64Text.meta({
  description: "How long to hold the lock, in milliseconds from now; at most a day",
  examples: ["30000"],
});

const lockParameters = z.object({
  name: z.string().min(1).describe("The lock name, as percent-encoded UTF-8"),
});

const lockBody = z.strictObject({
  name: z
    .string()
    .min(1)
    .meta({ examples: ["job:7"] }),
  forMs,
  waitMs: int64Text.optional().describe("How long to wait for the lock, in milliseconds. Default: 0"),
  permits: z
    .number()
    .int()
    .min(1)
    .max(defaultLimits.lockHoldersMax)
    .optional()
    .describe("The maximum number of concurrent holders. Default: 1"),
  shared: z.boolean().default(false).describe("Allow any number of concurrent holders, instead of permits"),
  owner: z.string().min(1).optional().describe("The owner, shown in lists"),
  delayMs: int64Text
    .optional()
    .describe("How long the lock stays unavailable if it expires without being released. Default: 1000"),
});

const lockReply = namedObject("Lock", {
  name: z.string(),
  token: tokenText
    .nullable()
    .describe("The fencing token, higher than all earlier ones; null if the lock is held by others"),
});

const renewBody = z.strictObject({
  token: tokenText,
  forMs,
});

const renewedReply = namedObject("RenewedLock", { name: z.string(), expiresAtMs: timeText });

const unlockBody = z.strictObject({ token: tokenText });

const unlockedReply = namedObject("UnlockedLock", {
  name: z.string(),
  wasHeld: z.boolean().describe("False if the token no longer held the lock"),
});

const listedMax = 10_000;

const locksQuery = z.strictObject({
  database,
  match: z.string().min(1).optional().describe("Only locks that match this KEYS pattern, such as job:*"),
  owner: z.string().min(1).optional().describe("Only holders and waiters with this owner"),
  limit: integerBetween(1, listedMax).default(100),
});

const locksReply = namedObject("LockList", {
  locks: z.array(
    z.object({
      name: z.string(),
      token: tokenText,
      state: z
        .enum(["held", "lost", "waiting"])
        .describe("lost means that the lock has expired but is not yet available to others"),
      permits: z.number().int().describe("0 for a shared lock"),
      owner: z.string().nullable(),
      sinceMs: timeText.nullable().describe("null while waiting"),
      expiresAtMs: timeText,
    }),
  ),
});

export type ListedLock = Frozen<z.infer<typeof locksReply>>["locks"][number];

export const lockRoutes: readonly Route[] = [
  route({
    method: "POST",
    url: "/v1/locks",
    operationId: "lock",
    summary: "Acquire a lock, optionally waiting for it",
    querystring: databaseQuery,
    headers: onceHeader,
    body: lockBody,
    reply: lockReply,
    async handle({ query, body, headers, handler, node, clock, request, reply }) {
      const { operation } = planCommand(query.database, lockWords(body));
      const header = headers["idempotency-key"];
      const client = {
        handler,
        clock,
        onLeave: (left: () => void) => onLeave(reply.raw, left),
        aside: () => node.aside?.(),
        mayLock: (name: Uint8Array) => node.users.renewed(userOf(request))?.mayWrite(name) === true,
      };
      const once = header === undefined ? undefined : onceOf(parseIdempotencyKey(header));
      const token = await takeWaitedLock(client, operation as TakeLock, once);
      return { name: body.name, token: token === undefined ? null : String(token) };
    },
  }),
  commandRoute({
    url: "/v1/locks/:name(.+)::renew",
    operationId: "renewLock",
    summary: "Renew a lock, measured from now; never shortens it",
    params: lockParameters,
    body: renewBody,
    reply: renewedReply,
    words: ({ params, body }) => ["Q.RENEW", params.name, body.token, body.forMs],
    answer: ({ outcome }, { params: { name } }) => ({ name, expiresAtMs: String(numberOf(outcome)) }),
  }),
  commandRoute({
    url: "/v1/locks/:name(.+)::unlock",
    operationId: "unlock",
    summary: "Release a lock",
    params: lockParameters,
    body: unlockBody,
    reply: unlockedReply,
    words: ({ params, body }) => ["Q.UNLOCK", params.name, body.token],
    answer: ({ outcome }, { params: { name } }) => ({ name, wasHeld: numberOf(outcome) === 1 }),
  }),
  route({
    method: "GET",
    url: "/v1/locks",
    operationId: "listLocks",
    summary: "List lock holders and waiters. Scans every lock",
    querystring: locksQuery,
    reply: locksReply,
    async handle({ query: { database, match, owner, limit }, handler }) {
      const { outcome } = await readNow(handler, {
        type: "locksList",
        database,
        pattern: match === undefined ? null : encodeText(match),
        owner: owner === undefined ? null : encodeText(owner),
        count: limit,
      });
      return { locks: itemsOf(outcome).map(listed) };
    },
  }),
];

function lockWords(body: z.infer<typeof lockBody>): readonly string[] {
  const { name, forMs, waitMs, permits, shared, owner, delayMs } = body;
  return [
    ...["Q.LOCK", name, forMs],
    ...(waitMs === undefined ? [] : ["WAIT", waitMs]),
    ...(permits === undefined ? [] : ["PERMITS", String(permits)]),
    ...(shared ? ["SHARED"] : []),
    ...(owner === undefined ? [] : ["OWNER", owner]),
    ...(delayMs === undefined ? [] : ["DELAY", delayMs]),
  ];
}

function listed(contender: OutcomeValue): ListedLock {
  const { name, token, state, permits, owner, sinceMs, expiresAtMs } = fieldsOf("listedLock", contender);
  return {
    name: textOf(name) ?? "",
    token: integerText(token) ?? "",
    state: textOf(state) as ListedLock["state"],
    permits: Number(integerText(permits)),
    owner: textOf(owner),
    sinceMs: integerText(sinceMs),
    expiresAtMs: integerText(expiresAtMs) ?? "",
  };
}
