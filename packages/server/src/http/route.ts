/**
 * The form of a route with JSON documents, and the schemas that several routes share. Each subject has a table of such
 * routes, which `http-server.ts` lists. OpenAPI is generated from their schemas. Integers are decimal strings.
 */
import { Readable } from "node:stream";
import type { NodeBackupSource } from "@quipu/backup";
import type { ClusterAnswer, ClusterRequest, NodeStatus } from "@quipu/cluster";
import type { Clock, Frozen } from "@quipu/core";
import { NodeClock } from "@quipu/platform/ports/node-clock";
import type { KeyEvents, RequestHandler } from "@quipu/shard";
import { planLimits } from "@quipu/state";
import type { FastifyReply, FastifyRequest } from "fastify";
import { z } from "zod";
import { problems } from "../clients/http-problem.ts";
import type { OpenTransactions } from "../common/open-transactions.ts";
import type { HistoryReader } from "../history/history-reader.ts";
import type { Metrics } from "../metrics/metrics.ts";
import type { ApplicationOptions, HttpApplication } from "./application.ts";
import { checkReplySize } from "./json-limits.ts";
import { requestTurns } from "./request-turns.ts";
import { handlerOf } from "./request-user.ts";

/** The parts of a node that routes use. */
export interface RouteServices extends ApplicationOptions {
  readonly replica: RequestHandler;
  /** Returns the node's status. With `isHashed` it includes hashes of the state, which take time to compute. */
  readonly status: (isHashed?: boolean) => NodeStatus;
  readonly metrics: Metrics;
  /** Executes a request of an operator. Rejects if there is no cluster. */
  readonly operate: (request: ClusterRequest) => Promise<ClusterAnswer>;
  /**
   * Returns the open transactions, or undefined if there is only one shard. Throws OVERLOADED if the node does not know
   * yet.
   */
  readonly transactions: () => OpenTransactions | undefined;
  /** Returns the node as a source of backups, or undefined while it does not serve. */
  readonly backup: () => NodeBackupSource | undefined;
  /** The source of key events. Only tests omit it. */
  readonly events?: KeyEvents;
  /** Undefined if the node has no archive. */
  readonly history?: HistoryReader | undefined;
}

/** A validated request. */
export interface Call<Params = unknown, Query = unknown, Body = unknown> {
  readonly params: Params;
  readonly query: Query;
  readonly body: Body;
  /** A change with an idempotency key or a fence that its route does not declare is refused before it gets here. */
  readonly headers: ChangeHeaders;
  /** The request handler that has the rights of the request's user. */
  readonly handler: RequestHandler;
  readonly node: RouteServices;
  readonly clock: Clock;
  /** Resolves in the request's next turn, and never if the client leaves. Await it before much work that follows a read. */
  readonly nextTurn: () => Promise<void>;
  readonly request: FastifyRequest;
  readonly reply: FastifyReply;
}

export interface RouteSchema<Params, Query, Body, Reply> {
  readonly method: "GET" | "POST" | "PUT" | "PATCH" | "DELETE";
  /** The path in the router's notation. In `:key(.+)::add`, a parameter is followed by a colon and a verb. */
  readonly url: string;
  readonly operationId: string;
  readonly summary: string;
  readonly params?: z.ZodType<Params>;
  readonly querystring?: z.ZodType<Query>;
  readonly headers?: z.ZodType;
  readonly body?: z.ZodType<Body>;
  /** The limit of the request body in bytes, if it is above the default. */
  readonly bodyLimit?: number;
  /** The body of the reply with status 200. */
  readonly reply?: z.ZodType<Reply>;
  /** Instead of `reply`: the media type of a text that the handler returns as a stream. */
  readonly textReply?: string;
  /** Other replies, by status. Every route may also answer with a problem document. */
  readonly otherReplies?: Readonly<Record<number, object>>;
}

export interface Route<Params = unknown, Query = unknown, Body = unknown, Reply = unknown> extends RouteSchema<
  Params,
  Query,
  Body,
  Reply
> {
  /** Returns the body of the reply. A `QuipuError` that it throws becomes a problem document. */
  handle(
    this: void,
    call: Call<Params, Query, Body>,
  ): Frozen<NoInfer<Reply>> | Promise<Frozen<NoInfer<Reply>> | undefined>;
}

/** Checks the handler of a route against its schemas, and returns the route as a row of a table. */
export function route<Params, Query, Body, Reply>(row: Route<Params, Query, Body, Reply>): Route {
  return row;
}

/** Adds routes to the application. `tag` groups them in the OpenAPI document. */
export function addRoutes(
  application: HttpApplication,
  node: RouteServices,
  tag: string,
  routes: readonly Route[],
): void {
  const clock = new NodeClock();
  const inTurn = requestTurns(node.clients?.turns, clock);
  for (const { method, url, bodyLimit, reply: document, textReply, otherReplies, handle, ...schema } of routes) {
    const success = textReply === undefined ? document : { content: { [textReply]: { schema: z.string() } } };
    const response = { ...(success === undefined ? {} : { 200: success }), ...otherReplies, ...problems };
    application.route({
      ...{ method, url, schema: { ...schema, tags: [tag], response } },
      ...(bodyLimit === undefined ? {} : { bodyLimit }),
      // It returns no promise, with which Fastify would watch the end of each response once more.
      handler: (request, reply) => {
        const { params, query, body } = request;
        const headers = request.headers as ChangeHeaders;
        const handler = handlerOf(request, node.replica);
        const nextTurn = (): Promise<void> => new Promise((resolve) => inTurn(request, resolve));
        void answer(handle, { params, query, body, headers, handler, node, clock, nextTurn, request, reply });
      },
    });
  }
}

async function answer(handle: Route["handle"], call: Call): Promise<void> {
  try {
    const result = await handle(call);
    if (!(result instanceof Readable)) checkReplySize(result);
    void call.reply.send(result);
  } catch (error) {
    void call.reply.send(error instanceof Error ? error : new Error(String(error)));
  }
}

export const timeText = z.string().describe("Unix time in milliseconds");

const asDecimal = 'an integer must be a decimal string without + or leading zeros, such as "5"';

export const int64Text: z.ZodType<string> = z
  .string({ error: asDecimal })
  .regex(/^(0|-?[1-9]\d{0,18})$/, { error: asDecimal })
  .describe("A signed 64-bit integer in decimal");

export const keyParameters = z.object({
  key: z.string().min(1).describe("The counter's name, as percent-encoded UTF-8"),
});

export const database = z.coerce.number().int().min(0).max(15).default(0).describe("The database number, 0 to 15");

/** A reply or a part of one, which /openapi.json lists under this name. */
export function namedObject<Shape extends z.ZodRawShape>(id: string, shape: Shape): z.ZodObject<Shape> {
  return z.object(shape).meta({ id });
}

/** A number in a query. */
export const integerBetween = (min: number, max: number) => z.coerce.number().int().min(min).max(max);

/** A query parameter that can be given several times. */
export const repeatable = (item: z.ZodString) =>
  z.preprocess((given) => (typeof given === "string" ? [given] : given), z.array(item).max(planLimits.metersMax));

export const cursorText = z.string().regex(/^\d{1,16}$/);

export const nextCursor = z.string().nullable().describe("The cursor for the next page; null on the last page");

export const databaseQuery = z.strictObject({ database });

export type ChangeHeaders = Frozen<z.infer<typeof changeHeaders>>;

const idempotencyKey = z
  .string()
  .optional()
  .describe("Makes retries safe: a request with the same key returns the first response and changes nothing");

const fence = z
  .string()
  .optional()
  .meta({
    description:
      "A fencing token and its lock name. Returns 409 and changes nothing if the token does not hold the lock",
    examples: ["12 job:7"],
  });

export const onceHeader = z.object({ "idempotency-key": idempotencyKey });

export const keyHeader = onceHeader.extend({ "quipu-fence": fence });

export const changeHeaders = z.object({
  "idempotency-key": idempotencyKey,
  "if-match": z
    .string()
    .optional()
    .describe("A quoted version, or * to require that the counter exists. Returns 412 on a mismatch"),
  "if-none-match": z
    .string()
    .optional()
    .describe("Only *, to require that the counter does not exist. Returns 412 if it does"),
  "quipu-fence": fence,
});
