/**
 * Identifies the user of an HTTP request, and checks which routes that user may call. Rights on keys are checked by the
 * user's request handler.
 */
import type { Socket } from "node:net";
import { invariant, QuipuError } from "@quipu/core";
import type { RequestHandler } from "@quipu/shard";
import type { FastifyInstance, FastifyReply, FastifyRequest } from "fastify";
import { authorizingHandler, namingHandler } from "../users/authorizing-handler.ts";
import { adminName, everyone, type User } from "../users/rights.ts";
import { tooManyConnections } from "../users/user-connections.ts";
import type { Users } from "../users/users.ts";
import { holdForUser } from "./client-connections.ts";
import { forwardAuthUrl, tokenIn } from "./request-token.ts";
import { tracedHandler } from "./traces.ts";

/** The paths that need no token, since probes and browsers that read the documentation have none. */
export const openPaths: ReadonlySet<string> = new Set(["/healthz", "/readyz", "/docs", "/openapi.json"]);

/**
 * The paths of the web page. They need no token, since the page contains no data and asks for the token itself. Other
 * methods at the same paths are Redis commands (upstash.ts).
 */
export const pagePaths: ReadonlySet<string> = new Set(["/", "/page.js", "/page.css"]);

/** Matches the routes whose commands the user's request handler checks key by key. */
const onKeys =
  / \/v1\/(?:counters|key-rules|customers|windows|holds|locks|plans\/:prefix\/(?:customers|keys|forward-auth))\b/;

/**
 * The routes for Redis commands written as a path, such as `/incr/visits`. No command has a digit in its name, so `/v1`
 * does not match.
 */
export const commandPath: readonly string[] = ["/:command(^[A-Za-z._]+$)", "/:command(^[A-Za-z._]+$)/*"];

/**
 * The routes, besides those on keys, that all users may call. Everything else is for admins, so a new route is safe by
 * default.
 */
const routesOfAllUsers: ReadonlySet<string> = new Set([
  "POST /v1/transactions",
  "GET /v1/rules",
  ...["", "/:prefix", "/:prefix/usage", "/:prefix/usage.csv", "/:prefix/would-refuse"].map(
    (url) => `GET /v1/plans${url}`,
  ),
  "GET /v1/summary",
  "GET /v1/cluster",
  "GET /v1/events",
  "GET /v1/overview",
  "GET /v1/overview/day",
  "GET /metrics",
  // These run on a RESP connection that has the user's rights.
  ...["POST /", "POST /pipeline", "POST /multi-exec", "POST /v1/resp"],
  ...commandPath.flatMap((url) => [`GET ${url}`, `POST ${url}`]),
]);

declare module "fastify" {
  // Fields, because a WeakMap with an entry for each request makes every garbage collection slow.
  interface FastifyRequest {
    /** The same as `routeOptions`, which builds a new object each time. */
    route: FastifyRequest["routeOptions"];
    /** Undefined if the request has no valid token, or is for a path that needs none. */
    user: User | undefined;
    /** The value of {@link Users.changes} at the time when the user was identified. */
    identifiedAt: number | undefined;
  }
}

/** Gives the requests of an application their fields. */
export function decorateRequests(application: Pick<FastifyInstance, "decorateRequest">): void {
  for (const field of ["route", "user", "identifiedAt"]) application.decorateRequest(field);
}

export function userOf({ user }: FastifyRequest): User {
  invariant(user !== undefined, "a request that no user sent reached the counters");
  return user;
}

/** Returns the request handler through which the user of `request` accesses counters. */
export function handlerOf(request: FastifyRequest, handler: RequestHandler): RequestHandler {
  const user = userOf(request);
  return tracedHandler(namingHandler(authorizingHandler(handler, user), user), request);
}

/**
 * Identifies the user of a request. Returns an error if there is no valid token, or if the user may not call this
 * route.
 */
export function identify(request: FastifyRequest, users: Users): QuipuError | undefined {
  const { url = "" } = request.route;
  if (openPaths.has(url) || (pagePaths.has(url) && isReading(request))) return undefined;
  // A web page can make a browser send a GET, but not with a token.
  const found = users.areRequired || url === forwardAuthUrl ? findUser(request, users) : everyone;
  if (found instanceof QuipuError) return found;
  request.user = found;
  if (users.areRequired) request.identifiedAt = users.changes;
  // If no route matches, the reply will be 404.
  if (url === "" || found.isAdmin) return undefined;
  return refusalFor(found, `${request.method} ${url}`);
}

/** Repeats {@link identify} if the users have changed since. */
export function identifyAgain(request: FastifyRequest, users: Users): QuipuError | undefined {
  return (request.identifiedAt ?? users.changes) === users.changes ? undefined : identify(request, users);
}

/**
 * Ends the requests in progress whose token of the user admin is removed. A backup or a standby's stream is checked only
 * when it begins. Returns a function to call with each request.
 */
export function endFormerAdmins(
  { server }: Pick<FastifyInstance, "server">,
  users: Users,
): (request: FastifyRequest, reply: FastifyReply) => void {
  const running = new Set<FastifyRequest>();
  const stop = users.onChange(() => {
    for (const request of running) if (users.renewed(userOf(request)) === undefined) request.raw.socket.destroy();
  });
  server.once("close", stop);
  return (request, reply) => {
    const { user } = request;
    if (user?.name !== adminName || user.tokenHash === undefined || request.raw.socket.destroyed) return;
    running.add(request);
    // A stream already has as many listeners as Node.js allows without a warning.
    reply.raw.setMaxListeners(reply.raw.getMaxListeners() + 1).once("close", () => running.delete(request));
  };
}

const countedSockets = new WeakSet<Socket>();

/**
 * Counts the connection for the user of its latest request. If that user has too many, it returns an error, and the
 * connection closes.
 */
export function countConnection(
  request: FastifyRequest,
  reply: FastifyReply,
  { connections }: Users,
  clientsMax: number,
): QuipuError | undefined {
  const { user, socket } = request;
  if (user !== undefined) holdForUser(socket, user.name);
  if (user?.tokenHash === undefined || socket.destroyed) return undefined;
  if (!connections.hasRoom(socket, user, clientsMax)) {
    void reply.header("connection", "close");
    return new QuipuError("OVERLOADED", tooManyConnections(user));
  }
  connections.assign(socket, user);
  if (!countedSockets.has(socket)) socket.once("close", () => connections.assign(socket, undefined));
  countedSockets.add(socket);
  return undefined;
}

const isReading = ({ method }: FastifyRequest): boolean => method === "GET" || method === "HEAD";

/** Looks up the user of a long-running request again. Throws if its token is no longer valid. */
export function presentUser(request: FastifyRequest, users: Users): User {
  const user = users.areRequired ? findUser(request, users) : everyone;
  if (user instanceof QuipuError) throw user;
  return user;
}

/** Throws unless the user of a long-running request may still read this key or prefix. */
export function requireReading(request: FastifyRequest, users: Users, prefix: Uint8Array): void {
  const user = presentUser(request, users);
  if (user.mayRead(prefix)) return;
  const prefixes = user.readable.length === 0 ? "none" : user.readable.join(" ");
  throw new QuipuError("NOT_PERMITTED", `user ${user.name} may only read keys with its own prefixes (${prefixes})`);
}

function findUser({ headers, route }: FastifyRequest, users: Users): User | QuipuError {
  const isOfProxy = route.url === forwardAuthUrl;
  const token = tokenIn(headers, isOfProxy);
  const header = isOfProxy ? "Quipu-Token" : "Authorization: Bearer <token>";
  if (token === undefined) return new QuipuError("UNAUTHENTICATED", `a token is required in the header ${header}`);
  const user = users.find(undefined, token);
  if (user !== undefined) return user;
  return users.areKnown
    ? new QuipuError("UNAUTHENTICATED", `the token ${isOfProxy ? "in Quipu-Token " : ""}is invalid`)
    : new QuipuError("OVERLOADED", "the node is still loading its users; retry");
}

function refusalFor(user: User, route: string): QuipuError | undefined {
  if (onKeys.test(route) || routesOfAllUsers.has(route)) return undefined;
  return new QuipuError("NOT_PERMITTED", `only admins may do this, and user ${user.name} is not an admin`);
}
