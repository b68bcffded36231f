/** Which user sent a request, and what the user may ask of this port. Rights on keys are checked by the user's door. */
import type { Socket } from "node:net";
import { invariant, QuipuError } from "@quipu/core";
import type { RequestHandler } from "@quipu/shard";
import type { FastifyReply, FastifyRequest } from "fastify";
import { authorizingHandler } from "../users/authorizing-handler.ts";
import { namingHandler } from "../users/naming-handler.ts";
import { everyone, type User } from "../users/rights.ts";
import { tooManyConnections } from "../users/user-connections.ts";
import type { Users } from "../users/users.ts";
import { bearerToken } from "./bearer-token.ts";
import { tracedHandler } from "./traces.ts";

/** Open without a token: probes have none, nor has a browser that reads the documentation. */
export const openPaths: ReadonlySet<string> = new Set(["/healthz", "/readyz", "/docs", "/openapi.json"]);

/** The page and its parts, without any data: it asks for the token. Other methods at the same paths are commands (upstash.ts). */
export const pagePaths: ReadonlySet<string> = new Set(["/", "/page.js", "/page.css"]);

/** Routes whose commands the user's door checks key by key. */
const onKeys = / \/v1\/(?:counters|holds|locks)\b/;

/** Commands of the Redis protocol as a path: `/incr/visits`. No command has a digit in its name, and `/v1` is none. */
export const commandPath: readonly string[] = ["/:command(^[A-Za-z._]+$)", "/:command(^[A-Za-z._]+$)/*"];

/** Besides those. Everything else is for admins, so that a new route cannot be forgotten here. */
const routesOfAllUsers: ReadonlySet<string> = new Set([
  "POST /v1/transactions",
  "GET /v1/rules",
  "GET /v1/cluster",
  "GET /v1/events",
  "GET /v1/overview",
  "GET /v1/overview/day",
  "GET /metrics",
  // The connection to the Redis port has the user's rights.
  ...["POST /", "POST /pipeline", "POST /multi-exec"],
  ...commandPath.flatMap((url) => [`GET ${url}`, `POST ${url}`]),
]);

const usersOfRequests = new WeakMap<FastifyRequest, User>();

/** {@link Users.changes} when the user of the request was found. */
const identifiedAt = new WeakMap<FastifyRequest, number>();

export function userOf(request: FastifyRequest): User {
  const user = usersOfRequests.get(request);
  invariant(user !== undefined, "a request that no user sent reached the counters");
  return user;
}

/** False: the request has no valid token, or asks for a path that needs none. */
export function hasUser(request: FastifyRequest): boolean {
  return usersOfRequests.has(request);
}

/** The door through which the user of `request` reaches the counters. */
export function handlerOf(request: FastifyRequest, handler: RequestHandler): RequestHandler {
  const user = userOf(request);
  return tracedHandler(namingHandler(authorizingHandler(handler, user), user), request);
}

/** Finds the user of a request. Returns why the request is refused: no valid token, or the user may not ask this. */
export function identify(request: FastifyRequest, users: Users): QuipuError | undefined {
  const { url = "" } = request.routeOptions;
  if (openPaths.has(url) || (pagePaths.has(url) && isReading(request))) return undefined;
  const found = users.areRequired ? findUser(request, users) : everyone;
  if (found instanceof QuipuError) return found;
  usersOfRequests.set(request, found);
  if (users.areRequired) identifiedAt.set(request, users.changes);
  // Nothing is at this path, which its reply says.
  if (url === "") return undefined;
  return refusalFor(found, `${request.method} ${url}`);
}

/** As {@link identify}, if users have changed since. */
export function identifyAgain(request: FastifyRequest, users: Users): QuipuError | undefined {
  return (identifiedAt.get(request) ?? users.changes) === users.changes ? undefined : identify(request, users);
}

const countedSockets = new WeakSet<Socket>();

/** The connection counts for the user of its last request. If that user has too many, returns why; the connection then closes. */
export function countConnection(
  request: FastifyRequest,
  reply: FastifyReply,
  { connections }: Users,
  clientsMax: number,
): QuipuError | undefined {
  const [user, { socket }] = [usersOfRequests.get(request), request];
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

/** For a request that lasts. Throws if its token is not valid any more. */
export function presentUser(request: FastifyRequest, users: Users): User {
  const user = users.areRequired ? findUser(request, users) : everyone;
  if (user instanceof QuipuError) throw user;
  return user;
}

/** For a request that lasts, and names a prefix or a key. Throws if its user may not read them, or not any more. */
export function requireReading(request: FastifyRequest, users: Users, prefix: Uint8Array): void {
  const user = presentUser(request, users);
  if (user.mayRead(prefix)) return;
  const prefixes = user.readable.length === 0 ? "none" : user.readable.join(" ");
  throw new QuipuError("NOT_PERMITTED", `user ${user.name} may only watch keys with a prefix of its own (${prefixes})`);
}

function findUser({ headers }: FastifyRequest, users: Users): User | QuipuError {
  const token = bearerToken(headers);
  if (token === undefined) return new QuipuError("UNAUTHENTICATED", "send Authorization: Bearer <token>");
  const user = users.find(undefined, token);
  if (user !== undefined) return user;
  return users.areKnown
    ? new QuipuError("UNAUTHENTICATED", "the token is not known")
    : new QuipuError("OVERLOADED", "the node is loading, and does not know its users yet; retry");
}

function refusalFor(user: User, route: string): QuipuError | undefined {
  if (user.isAdmin || onKeys.test(route) || routesOfAllUsers.has(route)) return undefined;
  return new QuipuError("NOT_PERMITTED", `only admins may do this, and user ${user.name} is none`);
}
