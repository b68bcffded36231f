/** Sets up Fastify: types and OpenAPI from zod, problem documents for all errors, and limits. */
import { randomUUID } from "node:crypto";
import type { IncomingMessage, Server, ServerResponse } from "node:http";
import swaggerPlugin from "@fastify/swagger";
import { clusterHeader, ClusterPin, type Lineage, QuipuError, version } from "@quipu/core";
import { docsPage, type OpenApiDocument } from "@quipu/page";
import { ClientMemory } from "@quipu/platform/connections/client-memory";
import { ClientSlots, clientsMaxDefault } from "@quipu/platform/connections/client-slots";
import { NodeClock } from "@quipu/platform/ports/node-clock";
import type { Log } from "@quipu/platform/process/log";
import { RareWarning } from "@quipu/platform/process/rare-warning";
import { type ClientTls, tlsOptions } from "@quipu/platform/tls/tls-listener";
import { exactText } from "@quipu/protocol";
import {
  fastify,
  type FastifyBaseLogger,
  type FastifyError,
  type FastifyInstance,
  type FastifyReply,
  type FastifyRequest,
} from "fastify";
import { jsonSchemaTransform, jsonSchemaTransformObject, type ZodTypeProvider } from "fastify-type-provider-zod";
import type { z } from "zod";
import { type Problem, problemOf, problemOfFailure, sendProblem, validationError } from "../clients/http-problem.ts";
import { CountedResponse, inTurn, parseInSlices, refuseLaterRequests, refuseMalformed } from "../clients/http-turns.ts";
import { logInternalError } from "../common/internal-error.ts";
import type { Turns } from "../common/turns.ts";
import { refusalOfBody } from "./json-limits.ts";
import { failedLoginWarning, type Users } from "../users/users.ts";
import { admitClients, CountedRequest, type HttpClients } from "./client-connections.ts";
import {
  commandPath,
  countConnection,
  decorateRequests,
  endFormerAdmins,
  identify,
  identifyAgain,
  openPaths,
} from "./request-user.ts";
import { forwardAuthUrl } from "./request-token.ts";
import { type InTurn, requestTurns } from "./request-turns.ts";
import { serializerCompiler, validatorCompiler } from "./schema-compilers.ts";
import { refusalOfPage } from "./web-pages.ts";

export type HttpApplication = FastifyInstance<
  Server,
  IncomingMessage,
  ServerResponse,
  FastifyBaseLogger,
  ZodTypeProvider
>;

/** The default limit of a request body. A change has only a few dozen bytes. */
const bodyBytesMax = 16 * 1024;
/** The limit of the request line and the headers together, and so of the URL. */
const headerBytesMax = 16 * 1024;
/** A request must be complete within this time. */
const requestTimeoutMs = 30_000;

const serverOptions = {
  IncomingMessage: CountedRequest as typeof IncomingMessage,
  ServerResponse: CountedResponse,
  maxHeaderSize: headerBytesMax,
};

export interface ApplicationOptions {
  readonly users: Users;
  readonly log: Log;
  /** The limits for all clients of the process. */
  readonly clients?: HttpClients & { readonly turns?: Turns };
  /**
   * Returns the host names, in lower case, from which web pages may use the server, besides those of the machine
   * itself.
   */
  readonly allowedHosts?: () => readonly string[];
  /** True while the node has loaded its state, but does not yet know who may read it. */
  readonly isClosed?: () => boolean;
  /** Returns the error for clients while the node is sick or full, and so may not learn of revoked tokens. */
  readonly aside?: () => QuipuError | undefined;
  /** Returns the cluster whose data the node serves, once it knows that. */
  readonly lineage?: () => Lineage | undefined;
  /** If set, clients have to use TLS. */
  readonly tls?: ClientTls | undefined;
}

export async function createApplication(options: ApplicationOptions): Promise<HttpApplication> {
  const application = fastify({
    logger: false,
    bodyLimit: bodyBytesMax,
    requestTimeout: requestTimeoutMs,
    routerOptions: { maxParamLength: headerBytesMax },
    forceCloseConnections: "idle",
    return503OnClosing: true,
    ...(options.tls === undefined
      ? { http: serverOptions }
      : // The application is the same; only the type of its server differs.
        { https: { ...serverOptions, ...tlsOptions(options.tls) } as unknown as null }),
    // Without these, Fastify loads its own compilers, which the bundle lacks. Their types know only JSON Schema.
    schemaController: {
      compilersFactory: {
        buildValidator: (() => validatorCompiler) as never,
        buildSerializer: (() => serializerCompiler) as never,
      },
    },
    clientErrorHandler: refuseMalformed,
    schemaErrorFormatter: validationError,
    // These errors occur before the token is checked.
    frameworkErrors: (error, _request, reply) =>
      void sendProblem(reply.header("connection", "close"), problemOfFailure(error)),
  }).withTypeProvider<ZodTypeProvider>();
  const clients = options.clients ?? { memory: new ClientMemory(), slots: new ClientSlots(clientsMaxDefault) };
  admitClients(application.server, clients, options.tls);
  parseInSlices(application.server, options.tls !== undefined);
  const refuse = refuser(options.log);
  const goOnUnless = (refusal: QuipuError | undefined, reply: FastifyReply, done: () => void): void =>
    refusal === undefined ? done() : void refuse(reply, problemOf(refusal));
  application.setErrorHandler((error: FastifyError, _request, reply) => {
    const problem = problemOfFailure(error);
    if (problem.status === 500) logInternalError(options.log, error, { protocol: "http" });
    return refuse(reply, problem);
  });
  application.setNotFoundHandler((request, reply) =>
    sendProblem(
      reply,
      problemOf(new QuipuError("NOT_FOUND", `there is no ${request.method} route for this path; see /docs`)),
    ),
  );
  const inNodeTurn = requestTurns(options.clients?.turns, new NodeClock());
  readStrictly(application, inNodeTurn);
  decorateRequests(application);
  const authenticate = authenticator(application, options, clients);
  application.addHook("onRequest", (request, reply, done) => {
    request.route = request.routeOptions;
    inTurn(request.raw, reply.raw, () => {
      ignoreTypeOfNothing(request.raw);
      goOnUnless(refusalOfForeignPage(request, options) ?? authenticate(request, reply), reply, done);
    });
  });
  application.addHook("preValidation", (request, reply, done) => {
    // A liveness probe costs nothing, and must not wait behind other requests without a token.
    if (request.route.url === "/healthz") return done();
    // Check again, because a client can delay its body until its user has been removed.
    inNodeTurn(request, () => {
      const refusal = refusalWhileClosed(request, options) ?? identifyAgain(request, options.users);
      goOnUnless(refusal ?? refusalOfCluster(request, options), reply, done);
    });
  });
  await registerOpenApi(application, options.users);
  return application;
}

/**
 * Returns the function that sends a problem. A proxy shows it to the end user, who must not take a mistake in the proxy's
 * configuration for one of its own. nginx hides the text, so it is logged.
 */
function refuser(log: Log): (reply: FastifyReply, problem: Problem) => FastifyReply {
  const mistakes = new RareWarning(log, new NodeClock(), "cannot answer a proxy's forward-auth request");
  return (reply, problem) => {
    if (reply.request.route?.url !== forwardAuthUrl || problem.status >= 500) return sendProblem(reply, problem);
    mistakes.warn({ reason: problem.detail });
    return sendProblem(reply, { ...problem, status: 500 });
  };
}

/**
 * Returns the function that authenticates a request. A connection counts as logged in from its first request with a valid
 * token. The reply to a request without one closes the connection, so that its body is not awaited. The gateway relies
 * on that too.
 */
function authenticator(
  application: HttpApplication,
  options: ApplicationOptions,
  { slots }: HttpClients,
): (request: FastifyRequest, reply: FastifyReply) => QuipuError | undefined {
  const { users, log } = options;
  const failedLogins = new RareWarning(log, new NodeClock(), failedLoginWarning);
  const watchAdmin = endFormerAdmins(application, users);
  return (request, reply) => {
    const refusal =
      refusalWhileClosed(request, options) ??
      identify(request, users) ??
      countConnection(request, reply, users, slots.max) ??
      refusalOfHeaders(request);
    const { socket, headers } = request.raw;
    watchAdmin(request, reply);
    if (request.user !== undefined || !users.areRequired) slots.unauthenticated.loggedIn(socket);
    else {
      void reply.header("connection", "close");
      refuseLaterRequests(socket);
    }
    if (refusal?.code === "UNAUTHENTICATED" && (headers.authorization ?? headers["quipu-token"]) !== undefined) {
      failedLogins.warn({ protocol: "http", address: `${socket.remoteAddress}:${socket.remotePort}` });
    }
    return refusal;
  };
}

/** Drops the content type of an empty request. Many clients always send that of JSON, even without a body. */
function ignoreTypeOfNothing({ headers }: IncomingMessage): void {
  const isEmpty = headers["transfer-encoding"] === undefined && Number(headers["content-length"] ?? 0) === 0;
  if (isEmpty) delete headers["content-type"];
}

/**
 * Refuses bodies with invalid UTF-8. Lenient decoding would turn all invalid bytes into the same replacement character,
 * and so merge different keys.
 */
function readStrictly(application: HttpApplication, inNodeTurn: InTurn): void {
  const parse = application.getDefaultJsonParser("error", "error");
  const read = (request: FastifyRequest, body: Buffer, done: (error: Error | null, parsed?: unknown) => void): void => {
    // A chunked body without any chunk.
    if (body.length === 0) return done(null, undefined);
    const text = exactText(body);
    if (text === undefined) return done(new QuipuError("INVALID_ARGUMENT", "the body is not valid UTF-8"));
    return void parse(request, text, (error, parsed: unknown) => done(error ?? refusalOfBody(parsed) ?? null, parsed));
  };
  application.addContentTypeParser<Buffer>("application/json", { parseAs: "buffer" }, (request, body, done) => {
    if (body.length <= bodyBytesMax) read(request, body, done);
    else inNodeTurn(request, () => read(request, body, done));
  });
}

/** Refuses a request that is meant for another cluster. Both a gateway and its client may have named one. */
function refusalOfCluster({ headers, route }: FastifyRequest, options: ApplicationOptions): QuipuError | undefined {
  const named = headers[clusterHeader];
  const lineage = named === undefined ? undefined : options.lineage?.();
  if (lineage === undefined) return undefined;
  for (const value of String(named).split(",")) {
    // A replaced cluster refuses requests itself, and stays open to its operators.
    const problem = ClusterPin.ofHeader(value).check("this node", { ...lineage, isReplaced: false });
    // An end user can send this header through a proxy, which takes a node out of use when it is not ready.
    if (problem !== undefined)
      return new QuipuError(route.url === forwardAuthUrl ? "INVALID_ARGUMENT" : "NOT_READY", problem);
  }
  return undefined;
}

function refusalWhileClosed({ url }: FastifyRequest, options: ApplicationOptions): QuipuError | undefined {
  const aside = options.aside?.();
  if (aside === undefined && options.isClosed?.() !== true) return undefined;
  if (openPaths.has(pathOf(url)) || statusPaths.has(pathOf(url))) return undefined;
  return aside ?? new QuipuError("NOT_READY", "this node is not ready: it is waiting for its cluster's settings");
}

/** The paths that report what a node is waiting for, and so stay open while it is closed. */
const statusPaths: ReadonlySet<string> = new Set(["/v1/cluster", "/metrics"]);

function refusalOfForeignPage(request: FastifyRequest, options: ApplicationOptions): QuipuError | undefined {
  // Probes and load balancers may use any host name. They only learn that the process answers.
  if (options.users.areRequired || openPaths.has(request.route.url ?? "")) return undefined;
  // A proxy passes on the end user's `Origin`, and its token shows that it is no page of another site.
  const { method, headers } = request;
  const page = request.route.url === forwardAuthUrl ? { method, headers: { host: headers.host } } : request;
  const refusal = refusalOfPage(page, options.allowedHosts?.() ?? []);
  return refusal === undefined ? undefined : new QuipuError("ORIGIN_REFUSED", refusal);
}

function pathOf(url: string): string {
  return url.split("?", 1)[0] ?? "";
}

/** Later versions may add fields to replies, so a generated client must accept them. Requests stay strict. */
function withOpenReplies<Document>(document: Document): Document {
  const opened = (schema: unknown): unknown =>
    JSON.parse(JSON.stringify(schema), (name, value: unknown) =>
      name === "additionalProperties" && value === false ? undefined : value,
    );
  const openSchemas = (schemas: object): object =>
    Object.fromEntries(
      Object.entries(schemas).map(([id, schema]) => [id, id.endsWith("Input") ? schema : opened(schema)]),
    );
  return JSON.parse(JSON.stringify(document), (name, value: object) =>
    name === "responses" ? opened(value) : name === "schemas" ? openSchemas(value) : value,
  ) as Document;
}

async function registerOpenApi(application: HttpApplication, users: Users): Promise<void> {
  await application.register(swaggerPlugin, {
    openapi: {
      openapi: "3.1.0",
      info: { title: "Quipu", version, description: "Durable, exactly-once counters over HTTP." },
      components: { securitySchemes: { token: { type: "http", scheme: "bearer" } } },
      ...(users.areRequired ? { security: [{ token: [] }] } : {}),
    },
    transform: (route) => {
      const transformed = jsonSchemaTransform(route);
      // Convert the router's notation for a key that is followed by a colon and a verb.
      return { ...transformed, url: transformed.url.replace(/:(key|id|customer)\(\.\+\)::/, "{$1}::") };
    },
    transformObject: (document) => withOpenReplies(jsonSchemaTransformObject(document)),
  });
  // Anybody may ask for it, and encoding it takes milliseconds.
  let encoded: Buffer | undefined;
  application.get("/openapi.json", { schema: { hide: true } }, (_request, reply) => {
    encoded ??= Buffer.from(JSON.stringify(application.swagger()));
    return reply.type("application/json; charset=utf-8").send(encoded);
  });
  application.get("/docs", { schema: { hide: true } }, ({ protocol, host }, reply) => {
    // The type does not know the OpenAPI version and the forms of schemas, which the routes decide.
    const document = application.swagger() as unknown as OpenApiDocument;
    void reply.header("Content-Security-Policy", "default-src 'none'; style-src 'unsafe-inline'");
    // The page repeats the address in every example.
    const shown = /^[\w.:[\]-]{1,260}$/.test(host) ? host : "localhost";
    const examples = {
      origin: `${protocol}://${shown}`,
      needsToken: users.areRequired,
      nonce: randomUUID().slice(0, 8),
    };
    return reply.type("text/html; charset=utf-8").send(docsPage(document, examples));
  });
}

// Refuses a change whose route would ignore `Idempotency-Key` or `Quipu-Fence`. A client that sends these headers
// relies on them: it may repeat the request, or continue after it has lost its lock.

const reliedOn = Object.entries({ "idempotency-key": "Idempotency-Key", "quipu-fence": "Quipu-Fence" });

/**
 * The exempt routes: those that only read despite their method, and those of Redis commands, which handle the headers
 * themselves (upstash.ts).
 */
const others: ReadonlySet<string> = new Set(["/v1/counters::read", "/", "/pipeline", "/multi-exec", ...commandPath]);

/** Returns the error for such a request. Undefined if it has neither header, or if its route's schema declares them. */
function refusalOfHeaders({ method, headers, url: path, route }: FastifyRequest): QuipuError | undefined {
  const { url = "", schema } = route;
  if (method === "GET" || method === "HEAD" || url === "" || others.has(url)) return undefined;
  for (const [name, title] of reliedOn) {
    if (headers[name] === undefined || name in ((schema?.headers as z.ZodObject | undefined)?.shape ?? {})) continue;
    const text = `${method} ${pathOf(path)} does not support the header ${title}, so nothing was changed; remove the header`;
    return new QuipuError("INVALID_ARGUMENT", text);
  }
  return undefined;
}
