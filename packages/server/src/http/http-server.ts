/** The HTTP server: counters, status and metrics on one port. */
import type { AddressInfo } from "node:net";
import type { NodeBackupSource } from "@quipu/backup";
import type { ClusterAnswer, ClusterRequest, NodeStatus } from "@quipu/cluster";
import { clientsMaxDefault } from "@quipu/platform/connections/client-slots";
import type { HeldPort } from "@quipu/platform/connections/held-port";
import { NodeClock } from "@quipu/platform/ports/node-clock";
import { listenFailure } from "@quipu/platform/process/listen-failure";
import type { KeyEvents, RequestHandler, WatchedShards } from "@quipu/shard";
import type { FastifyRequest } from "fastify";
import { codeOf } from "../clients/http-problem.ts";
import type { OpenTransactions } from "../common/open-transactions.ts";
import type { HistoryReader } from "../history/history-reader.ts";
import type { Metrics } from "../metrics/metrics.ts";
import { Overviews } from "../page/overviews.ts";
import type { RespServer } from "../resp/resp-server.ts";
import { type ApplicationOptions, createApplication, type HttpApplication } from "./application.ts";
import { registerBackup } from "./backup.ts";
import { registerCluster } from "./cluster.ts";
import { registerCounterChanges } from "./counter-changes.ts";
import { registerCounterHistory } from "./counter-history.ts";
import { registerCounterLists } from "./counter-lists.ts";
import { registerCounters } from "./counters.ts";
import { registerDay } from "./day.ts";
import { registerEvents } from "./events.ts";
import { registerHolds } from "./holds.ts";
import { registerLocks } from "./locks.ts";
import { registerOpenTransactions } from "./open-transactions.ts";
import { registerOverview } from "./overview.ts";
import { registerPage } from "./page.ts";
import { registerRules } from "./rules.ts";
import { registerStatus } from "./status.ts";
import { registerThrottle } from "./throttle.ts";
import { beginTrace, endTrace } from "./traces.ts";
import { registerTransactions } from "./transactions.ts";
import { registerUpstash } from "./upstash.ts";
import { registerUsers } from "./users.ts";

export interface HttpServerOptions extends ApplicationOptions {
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
  /** Returns the shards that the web page and event readers can watch. Only tests omit it. */
  readonly watched?: () => WatchedShards | undefined;
  /** The RESP server, for clients that send Redis commands over HTTP. If undefined, they are refused. */
  readonly resp?: Pick<RespServer, "accept"> | undefined;
  /** Undefined if the node has no archive. */
  readonly history?: HistoryReader | undefined;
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
  /** Stops accepting requests, answers those in progress, and then resolves. */
  close(): Promise<void>;
}

/** Creates the application with all routes, without listening on a port. Tests use it directly. */
export async function createHttpApplication(options: HttpServerOptions): Promise<HttpApplication> {
  const application = await createApplication(options);
  application.addHook("onRequest", (request, _reply, done) => {
    beginTrace(request, routeOf(request));
    done();
  });
  application.addHook("onResponse", (request, reply, done) => {
    endTrace(request, reply);
    const route = routeOf(request);
    options.metrics.observeRequest(request.method, route, reply.statusCode, reply.elapsedTime, codeOf(reply));
    done();
  });
  registerCounters(application, options.replica);
  registerCounterChanges(application, options.replica);
  registerThrottle(application, options.replica);
  registerCounterHistory(application, options.replica, options.users, options.history);
  registerCounterLists(application, options.replica);
  registerHolds(application, options.replica);
  registerLocks(application, options.replica, options.users, new NodeClock());
  registerTransactions(application, options.replica);
  registerStatus(application, options.status, options.metrics);
  registerCluster(application, options.operate);
  registerRules(application, options.replica, new NodeClock());
  const clientsMax = (): number => options.clients?.slots.max ?? clientsMaxDefault;
  registerUsers(application, { ...options, clientsMax, clock: new NodeClock() });
  registerOpenTransactions(application, options.transactions);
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
      transactions,
      clock,
      writeTimes,
      history,
    });
    registerOverview(application, { overviews, users, clock });
    registerDay(application, handler, overviews.day);
  }
  if (events !== undefined) registerEvents(application, { events, users, clock: new NodeClock() });
  if (options.resp !== undefined) await registerUpstash(application, options.resp);
  await application.ready();
  return application;
}

function routeOf(request: FastifyRequest): string {
  return request.routeOptions.url ?? "(none)";
}

export async function startHttpServer(options: HttpServerOptions, held: HeldPort): Promise<HttpServer> {
  const { bind, port } = held;
  const application = await createHttpApplication(options);
  try {
    await held.handOver(application.server, () => application.listen({ host: bind, port }));
  } catch (error) {
    await application.close();
    throw listenFailure(error, "--http-port", bind, port);
  }
  return {
    port: (application.server.address() as AddressInfo).port,
    close: () => close(application, options.closeWaitMs ?? closeWaitMsDefault),
  };
}

async function close(application: HttpApplication, waitMs: number): Promise<void> {
  const timer = setTimeout(() => application.server.closeAllConnections(), waitMs);
  try {
    await application.close();
  } finally {
    clearTimeout(timer);
  }
}
