/** The HTTP server: counters, status and metrics on one port. */
import { QuipuError } from "@quipu/core";
import { keyRuleRoutes } from "./key-rules.ts";
import type { Socket } from "node:net";
import type { HeldPort } from "@quipu/platform/connections/held-port";
import { NodeClock } from "@quipu/platform/ports/node-clock";
import { SendingTurns, type WatchedShards } from "@quipu/shard";
import type { FastifyRequest } from "fastify";
import { codeOf } from "../clients/http-problem.ts";
import { pipelineOf } from "../clients/http-turns.ts";
import { Overviews, type OverviewsOptions } from "../page/overviews.ts";
import { NodePasses } from "../plans/node-passes.ts";
import type { RespServer } from "../resp/resp-server.ts";
import { apiKeyRoutes } from "./api-keys.ts";
import { createApplication, type HttpApplication } from "./application.ts";
import { registerBackup } from "./backup.ts";
import { clusterRoutes, openTransactionRoutes } from "./cluster.ts";
import { counterRoutes } from "./counters.ts";
import { customerRoutes } from "./customers.ts";
import { registerEvents } from "./events.ts";
import { forwardAuthRoute } from "./forward-auth.ts";
import { holdRoutes } from "./holds.ts";
import { lockRoutes } from "./locks.ts";
import { curveRoute, dayRoute, registerOverview } from "./overview.ts";
import { registerPage } from "./page.ts";
import { passRoutes } from "./passes.ts";
import { planCustomerRoutes } from "./plan-customers.ts";
import { planUsageRoutes } from "./plan-usage.ts";
import { planRoutes } from "./plans.ts";
import { registerResp } from "./resp.ts";
import { addRoutes, type RouteServices } from "./route.ts";
import { ruleRoutes } from "./rules.ts";
import type { Probes } from "./probes.ts";
import { registerStatus } from "./status.ts";
import { summaryRoute } from "./summary.ts";
import { beginTrace, endTrace } from "./traces.ts";
import { transactionRoutes } from "./transactions.ts";
import { registerUpstash } from "./upstash.ts";
import { userRoutes } from "./users.ts";
import { windowRoutes } from "./windows.ts";

export interface HttpServerOptions extends RouteServices {
  readonly probes?: Probes;
  readonly isStopping?: () => boolean;
  /** Returns the shards that the web page and event readers can watch. Only tests omit it. */
  readonly watched?: () => WatchedShards | undefined;
  /** The RESP server, for clients that send Redis commands over HTTP. If undefined, they are refused. */
  readonly resp?: Pick<RespServer, "accept" | "memory"> | undefined;
  /** Tells whether anything happens in the cluster. */
  readonly activity?: OverviewsOptions["activity"];
  /** The time that close() waits for requests that are in progress or incomplete. */
  readonly closeWaitMs?: number;
}

/**
 * The default of `closeWaitMs`. A request takes milliseconds, and a client that sends only half of one must not keep
 * the node from stopping.
 */
const closeWaitMsDefault = 5_000;

export interface HttpServer {
  readonly port: number;
  /** Returns a function that drops the current requests that are still unanswered, as the end of the process would. */
  endClients(): () => void;
  /** Stops accepting requests, answers those in progress, and then resolves. */
  close(): Promise<void>;
}

/** Creates the application with all routes, without listening on a port. Tests use it directly. */
export async function createHttpApplication(options: HttpServerOptions): Promise<HttpApplication> {
  const application = await createApplication(options);
  application.addHook("onRequest", (request, reply, done) => {
    // Otherwise the close of an idle connection could meet its next request.
    if (options.isStopping?.() === true) void reply.header("connection", "close");
    beginTrace(request, routeOf(request));
    done();
  });
  application.addHook("onResponse", (request, reply, done) => {
    endTrace(request, reply);
    options.metrics.observeRequest(
      request.method,
      routeOf(request),
      reply.statusCode,
      reply.elapsedTime,
      codeOf(reply),
    );
    done();
  });
  addRoutes(application, options, "plans", [...planRoutes, ...planCustomerRoutes, ...passRoutes, ...planUsageRoutes]);
  const passes = new NodePasses(new NodeClock(), options.log);
  application.addHook("onClose", () => passes.close());
  addRoutes(application, options, "plans", [...apiKeyRoutes, forwardAuthRoute(passes)]);
  addRoutes(application, options, "counters", [...counterRoutes, summaryRoute()]);
  addRoutes(application, options, "customers", [...customerRoutes, ...windowRoutes]);
  addRoutes(application, options, "holds", holdRoutes);
  addRoutes(application, { ...options, aside: asideOrClosing(application, options) }, "locks", lockRoutes);
  addRoutes(application, options, "transactions", transactionRoutes);
  registerStatus(application, options);
  addRoutes(application, options, "node", clusterRoutes);
  addRoutes(application, options, "rules", [...ruleRoutes, ...keyRuleRoutes]);
  addRoutes(application, options, "users", userRoutes);
  addRoutes(application, options, "node", openTransactionRoutes);
  registerBackup(application, options.backup);
  registerPage(application);
  const { events, users, watched, replica: handler, status } = options;
  if (watched !== undefined) {
    const clock = new NodeClock();
    const { transactions, metrics, history } = options;
    const { writeTimes } = metrics;
    const overviews = new Overviews({
      handler,
      watched,
      status: () => status(),
      activity: options.activity,
      transactions,
      clock,
      writeTimes,
      errorCount: () => metrics.errorCount,
      history,
    });
    registerOverview(application, { overviews, users, clock, turns: events?.turns ?? new SendingTurns(clock) });
    addRoutes(application, options, "node", [dayRoute(overviews.day)]);
    addRoutes(application, options, "counters", [curveRoute(overviews.day)]);
  }
  if (events !== undefined) registerEvents(application, { events, users, clock: new NodeClock() });
  if (options.resp !== undefined) await registerUpstash(application, options.resp);
  if (options.resp !== undefined) await registerResp(application, options, options.resp);
  await application.ready();
  return application;
}

/** Returns the reason for which a wait for a lock ends early. Otherwise it would hold up the close, and then be cut off. */
function asideOrClosing(application: HttpApplication, { aside }: HttpServerOptions): () => QuipuError | undefined {
  let closing: QuipuError | undefined;
  application.addHook("preClose", (done) => {
    closing = new QuipuError("SHUTTING_DOWN", "the server is stopping");
    done();
  });
  return () => aside?.() ?? closing;
}

function routeOf(request: FastifyRequest): string {
  return request.route.url ?? "(none)";
}

export async function startHttpServer(options: HttpServerOptions, held: HeldPort): Promise<HttpServer> {
  const application = await createHttpApplication(options);
  const sockets = new Set<Socket>();
  application.server.on(options.tls === undefined ? "connection" : "secureConnection", (socket: Socket) => {
    sockets.add(socket);
    socket.once("close", () => sockets.delete(socket));
  });
  await held.handOver(application.server);
  return {
    port: held.port,
    endClients() {
      const responses = [...sockets].flatMap((socket) => pipelineOf(socket).responses[0] ?? []);
      return () => {
        for (const response of responses) if (!response.closed) response.destroy();
      };
    },
    close: () => close(application, held, options.closeWaitMs ?? closeWaitMsDefault),
  };
}

async function close(application: HttpApplication, held: HeldPort, waitMs: number): Promise<void> {
  const timer = setTimeout(() => application.server.closeAllConnections(), waitMs);
  try {
    await application.close();
    await held.drained();
  } finally {
    clearTimeout(timer);
  }
}
