/**
 * /v1/counters: reads, lists and changes counters. Each change maps to a Redis command, so a retry may use either
 * protocol.
 */
import { dateMsMax, type Frozen, QuipuError, rateLimitHeaders } from "@quipu/core";
import { exactText, prefixPattern } from "@quipu/protocol";
import { type Answer, readNow, type RequestHandler } from "@quipu/shard";
import type { OutcomeValue } from "@quipu/state";
import { type Plan, scanCountMax } from "@quipu/state/redis";
import type { FastifyReply } from "fastify";
import { z } from "zod";
import { changesDefault, changesMax, lookBackMsDefault } from "../common/limits.ts";
import { describedInteger, fieldsOf, integerText, itemsOf, textOf, unexpected } from "../common/outcome-values.ts";
import { historyReply } from "../history/history-document.ts";
import { askHistory } from "../history/history-reader.ts";
import { ruleLines } from "../resp/commands/rules.ts";
import { holdForRequest } from "./client-connections.ts";
import {
  type Changed,
  commandRoute,
  counterName,
  type CounterName,
  encodeText,
  expiryWords,
  isKnown,
  makeChange,
  planAdd,
  planCommand,
  planDelete,
  planSet,
} from "./counter-commands.ts";
import { grantRoutes, grantSchema, listedGrant } from "./grants.ts";
import { requireReading, userOf } from "./request-user.ts";
import {
  type Call,
  changeHeaders,
  cursorText,
  database,
  databaseQuery,
  int64Text,
  integerBetween,
  keyParameters,
  namedObject,
  nextCursor,
  type Route,
  route,
  type RouteSchema,
} from "./route.ts";

export const positionText: z.ZodString = z.string().describe("The log record that this response reflects");
export const shard: z.ZodNumber = z.number().int().describe("The shard that served the request");
const versionText = z.string().describe("The log position of the last change, as lsn-index; also the ETag");

/** The query of routes that also work on a field of a hash. */
const fieldQuery = z.strictObject({
  database,
  field: z.string().optional().describe("The field to read or change, if the key is a hash"),
});

const readHeaders = z.object({
  "if-none-match": z.string().optional().describe("Cached versions; returns 304 if the current version is among them"),
});

const addBody = z.strictObject({
  delta: int64Text.describe("The amount to add; negative to subtract"),
});

const expiry = {
  expiresInMs: int64Text.meta({
    description: "Delete the counter after this many milliseconds",
    examples: ["60000"],
  }),
  expiresAtMs: int64Text.describe("Delete the counter at this time, in Unix milliseconds"),
};

const optionalExpiry = { expiresInMs: expiry.expiresInMs.optional(), expiresAtMs: expiry.expiresAtMs.optional() };

const setBody = z.strictObject({ value: int64Text, ...optionalExpiry });

const addWithinBody = z.strictObject({
  delta: int64Text.describe("The amount to add; negative to subtract"),
  min: int64Text.optional().describe("The lowest result allowed for this request"),
  max: int64Text.optional().describe("The highest result allowed for this request"),
  saturate: z
    .boolean()
    .default(false)
    .describe("If the result would be outside min and max, true adds as much as possible and false adds nothing"),
  ...optionalExpiry,
  onlyIfNoExpiry: z.boolean().default(false).describe("Set the expiry only if the counter has none"),
});

const expiryConditions = { none: "NX", some: "XX", later: "GT", earlier: "LT" } as const;

const onlyIf = z
  .enum(["none", "some", "later", "earlier"])
  .optional()
  .describe(
    "Apply only if the counter has no expiry, has one, or the new expiry is later or earlier than the current one",
  );

const expireBody = z.union([
  z.strictObject({ expiresInMs: expiry.expiresInMs, onlyIf }),
  z.strictObject({ expiresAtMs: expiry.expiresAtMs, onlyIf }),
]);

const renameBody = z.strictObject({
  to: z.string().min(1).describe("The new key. An existing counter with this key is replaced"),
  onlyIfAbsent: z.boolean().default(false).describe("Do nothing if the new key already exists"),
});

/** The maximum number of keys in one read. It takes about a millisecond of the event loop. */
const readKeysMax = 1_000;

const readBody = z.strictObject({
  keys: z.array(z.string().min(1)).min(1).max(readKeysMax),
});

type ListQuery = Frozen<z.infer<typeof listQuery>>;

export const listQuery = z.strictObject({
  database,
  prefix: z.string().default("").describe("Only keys with this prefix"),
  contains: z.string().default("").describe("Only keys that contain this text after the prefix"),
  cursor: cursorText.optional().describe("The cursor from the previous page"),
  limit: integerBetween(1, readKeysMax)
    .default(100)
    .describe("Approximate page size. A page can be larger, smaller or empty"),
});

const keyAndValue = { key: z.string(), value: int64Text };

export const limitFields = {
  min: int64Text.nullable().describe("Lower bound"),
  max: int64Text.nullable().describe("Upper bound"),
  expiresAtMs: z.string().nullable().describe("Unix time in milliseconds, or null"),
};

const circumstances = { ...limitFields, shard, position: positionText };

const counterReply = namedObject("Counter", { ...keyAndValue, version: versionText, ...circumstances });

const changedFields = {
  ...keyAndValue,
  version: versionText
    .nullable()
    .describe(
      "The log position of the last change, as lsn-index; also the ETag. null if this replays the response to a Redis protocol request and the counter has changed since",
    ),
  ...circumstances,
};

const changedReply = namedObject("ChangedCounter", changedFields);

const addedWithinReply = namedObject("AddedWithin", {
  ...changedFields,
  applied: int64Text.describe("The amount added; 0 if the result would have been outside min and max"),
});

const whetherChangedReply = namedObject("WhetherChanged", {
  key: z.string(),
  changed: z.boolean().describe("False if the counter does not exist or the condition is not met"),
  shard,
  position: positionText,
});

const listReply = namedObject("CounterList", {
  counters: z.array(counterReply),
  cursor: nextCursor,
});

const valuesReply = namedObject("Values", {
  values: z
    .array(z.object({ key: z.string(), value: int64Text.nullable().describe("null if the counter does not exist") }))
    .describe("In request order, all read at the same point in time"),
});

const deleteReply = namedObject("Deleted", {
  key: z.string(),
  deleted: z.boolean().describe("False if it did not exist"),
  shard,
  position: positionText,
});

const amount = z.string().describe("A decimal integer");

export const amountFields = {
  held: amount.describe("The amount reserved by open holds, still included in the value"),
  available: amount
    .nullable()
    .describe(
      "Remaining stock above the minimum (or 0), or remaining quota below the maximum; null for an unlimited quota",
    ),
  adding: amount.describe("The amount that open holds will add"),
  room: amount.nullable().describe("How much can still be added; null without a maximum"),
  holds: z.number().int().describe("The number of open holds"),
  grants: z.array(grantSchema).describe("Grants with remaining or held credit, in spending order"),
};

const amountsReply = namedObject("CounterAmounts", {
  counter: counterReply.describe("An unused quota has the value 0 and an empty version"),
  ...amountFields,
  rules: z.array(
    z.object({
      property: z.string().describe("As in Q.RULE: MIN, MAX, ONLYUP and others"),
      value: z.string(),
      prefix: z.string().nullable().describe("The rule's prefix; null for the counter's own rule"),
    }),
  ),
});

const throttleBody = z.strictObject({
  count: int64Text.meta({ description: "Tokens refilled per period", examples: ["100"] }),
  periodSeconds: int64Text.meta({ description: "The period, in seconds", examples: ["60"] }),
  maxBurst: int64Text
    .optional()
    .describe(
      "Additional requests allowed in a burst. Default: count - 1, which allows a whole period's tokens at once",
    ),
  quantity: int64Text.default("1").describe("Tokens to take. 0 only checks, and a negative number returns tokens"),
});

const throttledReply = namedObject("Throttled", {
  key: z.string(),
  isLimited: z.boolean().describe("True if there were too few tokens, so none were taken"),
  limit: int64Text.describe("The bucket's capacity: maxBurst + 1"),
  remaining: int64Text.describe("Tokens remaining"),
  retryAfterSeconds: int64Text
    .nullable()
    .describe("Time until this request would be allowed; null if it was not limited or can never be allowed"),
  resetAfterSeconds: int64Text.describe("Time until the bucket is full"),
  shard: z.number().int(),
  position: z.string(),
});

const time = integerBetween(0, dateMsMax).optional();

const historyQuery = z.strictObject({
  database,
  field: z.string().optional().describe("The field to show, if the key is a hash"),
  sinceMs: time.describe("Unix time in milliseconds. Default: a week ago"),
  untilMs: time.describe("Unix time in milliseconds. Default: now"),
  limit: integerBetween(1, changesMax).default(changesDefault).describe("Return only this many of the latest changes"),
});

const onKey = { params: keyParameters, querystring: databaseQuery } as const;

/** The routes, in the order of the OpenAPI document. */
export const counterRoutes: readonly Route[] = [
  route({
    method: "GET",
    url: "/v1/counters/:key",
    operationId: "getCounter",
    summary: "Read a counter (linearizable)",
    params: keyParameters,
    querystring: fieldQuery,
    headers: readHeaders,
    reply: counterReply,
    otherReplies: { 304: z.undefined().describe("The cached version is current") },
    async handle({ params, query, headers, handler, reply }) {
      const counter = await readCounter(handler, counterName(query.database, params.key, query.field));
      void reply.header("etag", `"${counter.version}"`);
      if (!isKnown(headers["if-none-match"], counter.version)) return counter;
      void reply.status(304);
      return undefined;
    },
  }),
  route({
    method: "GET",
    url: "/v1/counters/:key/available",
    operationId: "getCounterAmounts",
    summary: "Read a counter's available and held amounts, and the rules that apply to it",
    ...onKey,
    reply: amountsReply,
    handle: ({ params, query, handler }) => readAmounts(handler, counterName(query.database, params.key)),
  }),
  changeRoute({
    url: "/v1/counters/:key(.+)::add",
    operationId: "addToCounter",
    summary: "Add to a counter; a missing counter starts at 0",
    querystring: fieldQuery,
    body: addBody,
    reply: changedReply,
    plan: (name, { delta }) => planAdd(name, delta),
    answer: (change) => counterAfter(change, integerText(change.outcome)),
  }),
  ...grantRoutes,
  changeRoute({
    method: "PUT",
    url: "/v1/counters/:key",
    operationId: "setCounter",
    summary: "Set a counter, keeping its bounds, and its expiry unless you send one",
    querystring: fieldQuery,
    body: setBody,
    reply: changedReply,
    plan: (name, body) => planSet(name, body.value, body),
    answer: (change, { value }) => counterAfter(change, value),
  }),
  changeRoute({
    method: "DELETE",
    url: "/v1/counters/:key",
    operationId: "deleteCounter",
    summary: "Delete a counter, keeping its key rule",
    querystring: fieldQuery,
    reply: deleteReply,
    plan: planDelete,
    answer: ({ subject, outcome }) => ({ ...subject, deleted: isDone(outcome) }),
  }),
  changeRoute({
    url: "/v1/counters/:key(.+)::addWithin",
    operationId: "addWithin",
    summary: "Add to a counter within limits and set its expiry, for rate limits and quotas",
    body: addWithinBody,
    reply: addedWithinReply,
    plan: ({ database, key }, body) =>
      planCommand(database, [
        ...["INCREX", key, "BYINT", body.delta],
        ...(body.min === undefined ? [] : ["LBOUND", body.min]),
        ...(body.max === undefined ? [] : ["UBOUND", body.max]),
        ...(body.saturate ? ["SATURATE"] : []),
        ...expiryWords(body),
        ...(body.onlyIfNoExpiry ? ["ENX"] : []),
      ]),
    answer(change) {
      const { value, applied } = fieldsOf("addWithin", change.outcome);
      return { ...counterAfter(change, integerText(value)), applied: integerText(applied) ?? "" };
    },
  }),
  changeRoute({
    url: "/v1/counters/:key(.+)::expire",
    operationId: "expireCounter",
    summary: "Set a counter's expiry",
    body: expireBody,
    reply: whetherChangedReply,
    plan: ({ database, key }, body) =>
      planCommand(database, [
        ...("expiresAtMs" in body ? ["PEXPIREAT", key, body.expiresAtMs] : ["PEXPIRE", key, body.expiresInMs]),
        ...(body.onlyIf === undefined ? [] : [expiryConditions[body.onlyIf]]),
      ]),
    answer: ({ subject, outcome }) => ({ ...subject, changed: isDone(outcome) }),
  }),
  changeRoute({
    url: "/v1/counters/:key(.+)::persist",
    operationId: "persistCounter",
    summary: "Remove a counter's expiry",
    reply: whetherChangedReply,
    plan: ({ database, key }) => planCommand(database, ["PERSIST", key]),
    answer: ({ subject, outcome }) => ({ ...subject, changed: isDone(outcome) }),
  }),
  // No preconditions: the two keys may be on different shards.
  commandRoute({
    url: "/v1/counters/:key(.+)::rename",
    operationId: "renameCounter",
    summary: "Rename a counter, keeping its expiry; rules stay with their keys",
    params: keyParameters,
    body: renameBody,
    reply: whetherChangedReply,
    words: ({ params, query, body }) => [
      body.onlyIfAbsent ? "RENAMENX" : "RENAME",
      ...[params.key, body.to].map((text) => counterName(query.database, text).key),
    ],
    answer: (answer, { body }) => ({ ...subjectOf(body.to, answer), changed: isDone(answer.outcome) }),
  }),
  changeRoute({
    url: "/v1/counters/:key(.+)::throttle",
    operationId: "throttle",
    summary: "Rate-limit with a token bucket",
    body: throttleBody,
    reply: throttledReply,
    plan: ({ database, key }, { count, periodSeconds, quantity, maxBurst = String(BigInt(count) - 1n) }) =>
      planCommand(database, ["CL.THROTTLE", key, maxBurst, count, periodSeconds, quantity]),
    answer: answerThrottle,
  }),
  route({
    method: "GET",
    url: "/v1/counters/:key/history",
    operationId: "getCounterHistory",
    summary: "List a counter's latest changes from the archive, with time, amount, request and user",
    params: keyParameters,
    querystring: historyQuery,
    reply: historyReply,
    async handle({ params, query, handler, node, request }) {
      const { database, sinceMs = Date.now() - lookBackMsDefault, untilMs, limit } = query;
      const { key } = counterName(database, params.key);
      const field = query.field === undefined ? undefined : encodeText(query.field);
      const question = { database, key, field, sinceMs, untilMs, limit };
      const history = await askHistory(handler, userOf(request).owner, node.history, question);
      // Check again: the read took a while, and rights can change.
      requireReading(request, node.users, key);
      return history;
    },
  }),
  route({
    method: "GET",
    url: "/v1/counters",
    operationId: "listCounters",
    summary: "List counters by prefix or substring, unordered",
    querystring: listQuery,
    reply: listReply,
    handle: readPage,
  }),
  route({
    method: "POST",
    url: "/v1/counters::read",
    operationId: "readCounters",
    summary: "Read several counters at one point in time",
    querystring: databaseQuery,
    body: readBody,
    // Enough for the maximum number of keys with a few hundred bytes each.
    bodyLimit: 256 * 1024,
    reply: valuesReply,
    async handle({ query: { database }, body, handler }) {
      const keys = body.keys.map((key) => counterName(database, key).key);
      const values = itemsOf((await readNow(handler, { type: "getMany", database, keys })).outcome);
      return { values: body.keys.map((key, index) => ({ key, value: valueText(key, values[index]) })) };
    },
  }),
];

// Changes

/** The members of a reply that say which counter and which record it is about. */
interface Subject {
  readonly key: string;
  readonly shard: number;
  readonly position: string;
}

function subjectOf(key: string, { shard, position }: Answer): Subject {
  return { key, shard, position: String(position) };
}

interface CounterChange extends Pick<Changed, "outcome" | "description"> {
  readonly subject: Subject;
  readonly reply: FastifyReply;
}

interface KeyQuery {
  readonly database: number;
  readonly field?: string | undefined;
}

interface ChangeRoute<Body, Reply> extends Omit<RouteSchema<unknown, KeyQuery, Body, Reply>, "method" | "params"> {
  /** The default is POST. */
  readonly method?: "PUT" | "PATCH" | "DELETE";
  readonly plan: (name: CounterName, body: Body) => Plan;
  /** Converts the result of the change to the body of the reply. */
  readonly answer: (change: CounterChange, body: Body) => Frozen<NoInfer<Reply>>;
}

/** Returns a route that changes the counter in its path, with preconditions, a fence and an idempotency key. */
export function changeRoute<Body, Reply>({ plan, answer, ...schema }: ChangeRoute<Body, Reply>): Route {
  return route<{ readonly key: string }, KeyQuery, Body, Reply>({
    ...{ method: "POST", params: keyParameters, querystring: databaseQuery, headers: changeHeaders, ...schema },
    async handle({ params, query, body, headers, handler, reply }) {
      const name = counterName(query.database, params.key, query.field);
      const changed = await makeChange(handler, name, plan(name, body).operation, headers);
      const { isReplay, outcome, description } = changed;
      // A replay has no ETag of its own, since the counter may have changed.
      if (isReplay) void reply.header("idempotency-replayed", "true");
      else if (description.type === "array")
        void reply.header("etag", `"${textOf(fieldsOf("describe", description).version)}"`);
      return answer({ outcome, description, subject: subjectOf(name.text, changed.answer), reply }, body);
    },
  });
}

/** True if the command changed something. RENAME replies with OK, the others with 1 or 0. */
function isDone(outcome: OutcomeValue): boolean {
  return outcome.type === "ok" || integerText(outcome) === "1";
}

/**
 * Returns the reply to a change after which the counter had `value`, and sets its ETag. For a repeated request, the
 * counter may have changed since; then the version that belongs to this value is not known any more.
 */
function counterAfter(
  { subject, description, reply }: CounterChange,
  value: string | null,
): z.infer<typeof changedReply> {
  const unknown = { value: value ?? "", version: null };
  if (describedInteger(description) === undefined)
    return { ...subject, ...unknown, min: null, max: null, expiresAtMs: null };
  const counter = counterOf(subject, description);
  if (counter.value !== value) return { ...counter, ...unknown };
  void reply.header("etag", `"${counter.version}"`);
  return counter;
}

/**
 * Returns the reply to CL.THROTTLE, and sets the standard rate limit headers, so that
 * a service can pass them on to its own clients.
 */
function answerThrottle(
  { subject, outcome, reply }: CounterChange,
  { count, periodSeconds }: z.infer<typeof throttleBody>,
): z.infer<typeof throttledReply> {
  const result = fieldsOf("throttle", outcome);
  const limit = integerText(result.limit) ?? "";
  const remaining = integerText(result.remaining) ?? "";
  const resetAfterSeconds = integerText(result.resetAfterSeconds) ?? "";
  const retryAfterSeconds = unlessMinusOne(result.retryAfterSeconds);
  const windowSeconds = roundedUp(BigInt(limit) * BigInt(periodSeconds), BigInt(count));
  const policy = { name: "default", quota: BigInt(limit), remaining: BigInt(remaining), windowSeconds };
  void reply.headers(rateLimitHeaders([{ ...policy, resetAfterSeconds: BigInt(resetAfterSeconds) }]));
  if (retryAfterSeconds !== null) void reply.header("Retry-After", retryAfterSeconds);
  const isLimited = integerText(result.isLimited) === "1";
  return { ...subject, isLimited, limit, remaining, retryAfterSeconds, resetAfterSeconds };
}

function roundedUp(amount: bigint, unit: bigint): bigint {
  return (amount + unit - 1n) / unit;
}

// Reads

export type CounterReply = Frozen<z.infer<typeof counterReply>>;

/** Reads a counter. Rejects with NOT_FOUND or NOT_AN_INTEGER if the key is not one. */
export async function readCounter(
  handler: RequestHandler,
  { database, key, text }: CounterName,
): Promise<CounterReply> {
  const answer = await readNow(handler, { type: "describe", database, key });
  return counterOf(subjectOf(text, answer), answer.outcome);
}

/** Converts an outcome of `describe`, or of `info`, which begins with the same fields. */
function counterOf({ key, shard, position }: Subject, description: OutcomeValue): CounterReply {
  if (description.type === "nil") throw new QuipuError("NOT_FOUND", `there is no counter ${key}`);
  const { value, version } = fieldsOf("describe", description);
  const { min, max, expiresAtMs } = limitsOf(description);
  return {
    key,
    value: valueText(key, value) ?? "",
    version: textOf(version) ?? "",
    min,
    max,
    expiresAtMs,
    shard,
    position,
  };
}

export function limitsOf(description: OutcomeValue): z.infer<z.ZodObject<typeof limitFields>> {
  const { min, max, expiresAtMs } = fieldsOf("describe", description);
  return { min: integerText(min), max: integerText(max), expiresAtMs: unlessMinusOne(expiresAtMs) };
}

function valueText(key: string, outcome: OutcomeValue | undefined): string | null {
  if (outcome?.type === "bytes") {
    throw new QuipuError("NOT_AN_INTEGER", `${key} contains a byte string; read it over the Redis protocol`);
  }
  return integerText(outcome);
}

/** Formats a time for which -1 means that there is none. */
function unlessMinusOne(outcome: OutcomeValue | undefined): string | null {
  const text = integerText(outcome);
  return text === "-1" ? null : text;
}

async function readAmounts(
  handler: RequestHandler,
  { database, key, text }: CounterName,
): Promise<z.infer<typeof amountsReply>> {
  const answer = await readNow(handler, { type: "info", database, key });
  const counter = counterOf(subjectOf(text, answer), answer.outcome);
  const { outcome } = await readNow(handler, { type: "ruleOf", database, key });
  const rules = ruleLines(outcome).map(({ property, value, prefix }) => ({ property, value, prefix: textOf(prefix) }));
  return { counter, ...amountsOf(answer.outcome), rules };
}

/** Converts the fields that an outcome of `info` has beyond those of `describe`. */
export function amountsOf(info: OutcomeValue): z.infer<z.ZodObject<typeof amountFields>> {
  const { held, available, adding, room, holds, grants } = fieldsOf("info", info);
  return {
    held: integerText(held) ?? "0",
    available: integerText(available),
    adding: integerText(adding) ?? "0",
    room: integerText(room),
    holds: Number(integerText(holds)),
    grants: grants === undefined ? [] : itemsOf(grants).map(listedGrant),
  };
}

/** The maximum number of scans for one page, so that a request ends soon even if few keys match. */
const scansMax = 16;

/** A page needs no further scan once its keys have this size. */
const pageKeyBytesMax = 1024 * 1024;

async function readPage({
  handler,
  query,
  request,
  nextTurn,
}: Call<unknown, ListQuery>): Promise<z.infer<typeof listReply>> {
  const { keys, cursor } = await scanKeys(handler, query);
  holdForRequest(
    request.raw,
    keys.reduce((sum, { length }) => sum + length, 0),
  );
  // A thousand reads take no steps, so nothing else keeps those of many pages out of one turn.
  await nextTurn();
  const counters = await Promise.all(keys.map((key) => readListed(handler, query.database, key)));
  return { counters: counters.filter((counter) => counter !== undefined), cursor };
}

/** Finds the keys of one page of a list. */
export async function scanKeys(
  handler: RequestHandler,
  { database, prefix, contains, cursor, limit }: ListQuery,
  kind: { readonly of?: "rule" } = {},
): Promise<{ readonly keys: readonly Uint8Array[]; readonly cursor: string | null }> {
  const wanted = prefixPattern(prefix) + (contains === "" ? "" : prefixPattern(contains));
  const pattern = wanted === "*" ? null : encodeText(wanted);
  const keys: Uint8Array[] = [];
  let next = Number(cursor ?? 0);
  let [checked, keyBytes] = [0, 0];
  for (let scans = 0; scans < scansMax && keys.length < limit && keyBytes < pageKeyBytesMax; scans++) {
    // Estimate how many keys to scan from the share that has matched so far.
    const count = Math.min(scanCountMax, Math.ceil(((limit - keys.length) * (checked + 1)) / (keys.length + 1)));
    checked += count;
    const { outcome } = await readNow(handler, { type: "scan", database, cursor: next, count, pattern, ...kind });
    const { cursor: end, keys: found } = fieldsOf("scan", outcome);
    if (end?.type !== "integer" || found?.type !== "array") throw unexpected(outcome);
    for (const item of found.items) {
      if (item.type !== "bytes") continue;
      keys.push(item.value);
      keyBytes += item.value.length;
    }
    next = Number(end.value);
    if (next === 0) break;
  }
  return { keys, cursor: next === 0 ? null : String(next) };
}

/**
 * Reads one listed counter. Returns undefined if it was deleted meanwhile, is not an integer, or has a key that is not
 * UTF-8.
 */
async function readListed(
  handler: RequestHandler,
  database: number,
  key: Uint8Array,
): Promise<CounterReply | undefined> {
  const text = exactText(key);
  if (text === undefined) return undefined;
  const answer = await readNow(handler, { type: "describe", database, key });
  const { outcome } = answer;
  const isCounter = outcome.type === "error" ? outcome.code !== "WRONG_TYPE" : describedInteger(outcome) !== undefined;
  return isCounter ? counterOf(subjectOf(text, answer), outcome) : undefined;
}
