/** Sets up Fastify: types and OpenAPI from zod, problem documents for all errors, and limits. */
import type { IncomingMessage, Server, ServerResponse } from "node:http";
import swaggerPlugin from "@fastify/swagger";
import { QuipuError } from "@quipu/core";
import { fastify, type FastifyBaseLogger, type FastifyError, type FastifyInstance } from "fastify";
import {
  jsonSchemaTransform,
  jsonSchemaTransformObject,
  serializerCompiler,
  validatorCompiler,
  type ZodTypeProvider,
} from "fastify-type-provider-zod";
import { ClientMemory } from "../clients/client-memory.ts";
import { ClientSlots, clientsMaxDefault } from "../clients/client-slots.ts";
import type { Log } from "../log.ts";
import { type ClientTls, tlsOptions } from "../tls/tls-listener.ts";
import type { Users } from "../users/users.ts";
import { version } from "../version.ts";
import { admitClients, type HttpClients } from "./client-connections.ts";
import { docsPage, type OpenApiDocument } from "./docs-page.ts";
import { problemOf, problemOfFailure, sendProblem } from "./problem.ts";
import { refusalOfHeaders } from "./relied-headers.ts";
import { countConnection, identify, openPaths } from "./request-user.ts";
import { inTurn, refuseMalformed } from "./turns.ts";
import { refusalOfPage } from "./web-pages.ts";
import { logInternalError } from "../internal-error.ts";

export type HttpApplication = FastifyInstance<
  Server,
  IncomingMessage,
  ServerResponse,
  FastifyBaseLogger,
  ZodTypeProvider
>;

/** A change has some dozen bytes. */
const bodyBytesMax = 16 * 1024;
/** Request line and headers together, which also limits the URL. */
const headerBytesMax = 16 * 1024;
/** A request must be complete within this time. */
const requestTimeoutMs = 30_000;

export interface ApplicationOptions {
  readonly users: Users;
  readonly log: Log;
  /** The limits for all clients of the process. */
  readonly clients?: HttpClients;
  /** Host names, in lower case, from which web pages may use the server, besides those of the machine itself. */
  readonly allowedHosts?: readonly string[];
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
      ? { http: { maxHeaderSize: headerBytesMax } }
      : // The application is the same; only the type of its server differs.
        { https: { maxHeaderSize: headerBytesMax, ...tlsOptions(options.tls) } as unknown as null }),
    clientErrorHandler: refuseMalformed,
    frameworkErrors: (error, _request, reply) => void sendProblem(reply, problemOfFailure(error)),
  }).withTypeProvider<ZodTypeProvider>();
  const clients = options.clients ?? { memory: new ClientMemory(), slots: new ClientSlots(clientsMaxDefault) };
  admitClients(application.server, clients, options.tls);
  application.setValidatorCompiler(validatorCompiler);
  application.setSerializerCompiler(serializerCompiler);
  application.setErrorHandler((error: FastifyError, _request, reply) => {
    const problem = problemOfFailure(error);
    if (problem.status === 500) logInternalError(options.log, error, { protocol: "http" });
    return sendProblem(reply, problem);
  });
  application.setNotFoundHandler((request, reply) =>
    sendProblem(reply, problemOf(new QuipuError("NOT_FOUND", `there is no ${request.method} at this path; see /docs`))),
  );
  application.addHook("onRequest", (request, reply, done) => inTurn(request.raw, reply.raw, done));
  ignoreTypeOfNothing(application);
  readStrictly(application);
  if (!options.users.areRequired) refuseForeignPages(application, new Set(options.allowedHosts));
  application.addHook("onRequest", (request, reply, done) => {
    const refusal =
      identify(request, options.users) ??
      countConnection(request, reply, options.users, clients.slots.max) ??
      refusalOfHeaders(request);
    if (refusal === undefined) done();
    else void sendProblem(reply, problemOf(refusal));
  });
  await registerOpenApi(application, options.users);
  return application;
}

/** Many clients always send the content type of JSON, also without a body. */
function ignoreTypeOfNothing(application: HttpApplication): void {
  application.addHook("onRequest", ({ raw: { headers } }, _reply, done) => {
    const isEmpty = headers["transfer-encoding"] === undefined && Number(headers["content-length"] ?? 0) === 0;
    if (isEmpty) delete headers["content-type"];
    done();
  });
}

/**
 * Decoding would turn all invalid UTF-8 into the same replacement character, so that different keys would be one
 * counter.
 */
function readStrictly(application: HttpApplication): void {
  const parse = application.getDefaultJsonParser("error", "error");
  const decoder = new TextDecoder("utf-8", { fatal: true });
  application.addContentTypeParser("application/json", { parseAs: "buffer" }, (request, body, done) => {
    // A chunked body without any chunk.
    if (body.length === 0) return done(null, undefined);
    let text: string;
    try {
      text = decoder.decode(body as Buffer);
    } catch {
      return done(new QuipuError("INVALID_ARGUMENT", "the body is not valid UTF-8"));
    }
    return void parse(request, text, done);
  });
}

function refuseForeignPages(application: HttpApplication, allowedHosts: ReadonlySet<string>): void {
  application.addHook("onRequest", (request, reply, done) => {
    // Probes and load balancers may use any host name. They only learn that the process answers.
    const refusal = openPaths.has(pathOf(request.url)) ? undefined : refusalOfPage(request, allowedHosts);
    if (refusal === undefined) return done();
    void sendProblem(reply, problemOf(new QuipuError("ORIGIN_REFUSED", refusal)));
  });
}

function pathOf(url: string): string {
  return url.split("?", 1)[0] ?? "";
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
      // How the router writes "a key, then a colon and a verb".
      return { ...transformed, url: transformed.url.replace(/:(key|id)\(\.\+\)::/, "{$1}::") };
    },
    transformObject: jsonSchemaTransformObject,
  });
  application.get("/openapi.json", { schema: { hide: true } }, () => application.swagger());
  application.get("/docs", { schema: { hide: true } }, ({ protocol, host }, reply) => {
    // The type does not know the OpenAPI version and the forms of schemas, which the routes decide.
    const document = application.swagger() as unknown as OpenApiDocument;
    void reply.header("Content-Security-Policy", "default-src 'none'; style-src 'unsafe-inline'");
    return reply.type("text/html; charset=utf-8").send(docsPage(document, `${protocol}://${host}`));
  });
}
