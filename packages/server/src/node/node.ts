/**
 * Opens and closes a node: its runtime, and its RESP and HTTP servers. Each part is built from those before it, and
 * closed before them.
 */
import { PromotionWatch } from "@quipu/backup";
import type { ListenAddress, NodeEndpoints, NodeStatus } from "@quipu/cluster";
import { DiskError, isLoopback, QuipuError, sleep, withTimeout } from "@quipu/core";
import { HeldPort } from "@quipu/platform/connections/held-port";
import { DirectoryWatch } from "@quipu/platform/data-directory/directory-watch";
import { DiskUsage } from "@quipu/platform/data-directory/disk-usage";
import { CryptoRandom } from "@quipu/platform/ports/crypto-random";
import { type NodePorts, nodePorts } from "@quipu/platform/ports/node-ports";
import { Closers } from "@quipu/platform/process/closers";
import type { Log } from "@quipu/platform/process/log";
import { collectGarbage } from "@quipu/platform/process/machine";
import { clientsWithoutTls } from "@quipu/platform/tls/tls-listener";
import { Activity, KeyEvents, machinesOf, WriteGate } from "@quipu/shard";
import { openLocation } from "../backup/location.ts";
import { shareClients } from "../clients/shared-clients.ts";
import { openClusterRuntime } from "../cluster/cluster-runtime.ts";
import { loggingMonitor } from "../cluster/node-warnings.ts";
import type { Configuration } from "../config/settings.ts";
import { Probes } from "../http/probes.ts";
import { Metrics } from "../metrics/metrics.ts";
import type { RespServer } from "../resp/resp-server.ts";
import type { NodeRuntime } from "../runtime/node-runtime.ts";
import type { RuntimeOptions } from "../runtime/runtime-start.ts";
import { SettingsController } from "../shared-settings/settings-controller.ts";
import { openStandbyRuntime, requireNoStandby } from "../standby/standby-runtime.ts";
import { Users } from "../users/users.ts";
import { watchCapacity } from "./capacity.ts";
import { endClientsWhenAside } from "./end-clients.ts";
import { followSettings, followState } from "./follow-cluster.ts";
import { operationsOf } from "./http-operations.ts";
import { nodeStatus, type Phase } from "./node-status.ts";
import { Outlets } from "./outlets.ts";
import { openRespServers } from "./resp-servers.ts";
import { certificatesOf, followSecrets } from "./secrets.ts";

export interface NodeOptions {
  readonly configuration: Configuration;
  readonly log: Log;
  /**
   * Called if the disk fails or an invariant is broken. Memory and disk may differ then, so the caller must end the
   * process without closing the node, and start a new one.
   */
  readonly onFatal: (error: unknown) => void;
  /** Defaults to the production ports. Tests pass others to inject faults. */
  readonly ports?: NodePorts;
  /** Cancels the startup. In a cluster, the startup may wait for other nodes forever. */
  readonly signal?: AbortSignal;
  /** True if this process ran a node before, which its cluster has evicted. */
  readonly wasEvicted?: boolean;
}

export interface QuipuServer {
  readonly dataDirectory: string;
  readonly endpoints: NodeEndpoints;
  status(): NodeStatus;
  /** Stops being ready, and goes on serving until a load balancer has had time to notice. Call it before `close`. */
  giveNotice(): Promise<void>;
  /**
   * Closes the ports, answers requests in progress, writes a last checkpoint and releases the data directory. Rejects
   * with DATA_DIRECTORY_LOST if acknowledged changes are not on any disk.
   */
  close(): Promise<void>;
}

/**
 * Opens a node, and resolves when it serves. If the start fails, it closes everything and rejects with a QuipuError
 * that explains the problem.
 */
export async function openNode(options: NodeOptions): Promise<QuipuServer> {
  const closers = new Closers();
  warnOfPlainText(options);
  try {
    return await open(options, closers);
  } catch (error) {
    await closers.closeAll().catch((failure: unknown) => {
      options.log.error({ error: String(failure) }, "could not clean up after a failed start");
    });
    throw startFailure(error);
  }
}

/** Converts a disk error during startup to DATA_DIRECTORY_UNUSABLE, since the process has not served anything yet. */
export function startFailure(error: unknown): unknown {
  if (!(error instanceof DiskError)) return error;
  return new QuipuError("DATA_DIRECTORY_UNUSABLE", error.message, { cause: error });
}

/**
 * The longest delay of the HTTP server. Loading it takes longer than starting a node with few counters, so such a node
 * serves Redis clients first. A slower node starts its HTTP server after this time, so that probes learn what it is
 * waiting for.
 */
const httpDelayMs = 250;

async function open(options: NodeOptions, closers: Closers): Promise<QuipuServer> {
  const { configuration, log, onFatal, wasEvicted } = options;
  const { bind, tls, archive } = configuration;
  const startedMs = performance.now();
  let phase: Phase = "starting";

  // What every part uses.
  const metrics = new Metrics();
  const activity = new Activity();
  const observeSync = (durationMs: number): void => metrics.observeSync(durationMs);
  const ports = options.ports ?? nodePorts(observeSync, () => activity.isResting);
  const { clock } = ports;
  const monitor = loggingMonitor(clock, log, activity);
  closers.add("the secrets watcher", followSecrets(configuration, { clock, log, monitor }));
  const opened = archive && (await openLocation(archive.location, archive.keyFile));
  const settings = new SettingsController(configuration, clock, log);
  const gate = new WriteGate({ stepsMax: () => settings.stepsMax, collectGarbage });
  const common = { configuration, clock, log, monitor, settings, gate };

  // The runtime, which goes on loading its state in the background, and the parts that work on it.
  const watch = new DirectoryWatch(clock, log, monitor);
  const { writeTimes, decisions } = metrics;
  const observers = { writeTimes, onDecision: decisions.observe.bind(decisions) };
  const runtime = await openRuntime({ ...common, ports, onFatal, closers, watch, wasEvicted, ...observers });
  const promotion = new PromotionWatch({ node: runtime, gate, clock, monitor });
  const held = await HeldPort.open(bind, configuration.httpPort);
  closers.add("the HTTP port", () => held.close());
  const outlets = new Outlets({ ...common, runtime, opened, metrics, promotion, held });
  const capacity = await watchCapacity(configuration, runtime, { clock, log, gate, monitor }, closers);
  const events = new KeyEvents({ shards: () => runtime.watched, replaced: () => runtime.replaced, clock });
  const users = usersOf(configuration, settings);

  // The ports open before the state is loaded, which takes long: they report what the node is waiting for, and health
  // checks would kill a node that does not answer.
  const clients = shareClients(configuration, log, clock, () => phase === "starting");
  const shared = { replica: runtime.handler, users, log };
  const servers: Pick<RespServer, "close" | "endClients">[] = [];
  // Close the ports together, so that all stop listening at once and none waits for slow clients of another.
  closers.add("the servers", async () => void (await Promise.all(servers.map((server) => server.close()))));
  const resp = await openRespServers({
    ...common,
    runtime,
    shared,
    clients,
    events,
    history: outlets.history,
    random: new CryptoRandom(),
    onOpen: (server) => servers.push(server),
  });
  endClientsWhenAside({ servers, events, gate, clock });
  const at = (port: number): ListenAddress => ({ host: bind, port });
  const endpoints = { resp: at(resp.plain.port), http: at(held.port), cluster: at(resp.cluster.port) };
  runtime.announce(endpoints, "unready");
  closers.add("the archive and the webhook", () => outlets.close());
  closers.add("the settings", () => settings.close());

  // What operators see.
  const parts = { ...common, runtime, promotion, outlets, capacity, users, clients, resp, endpoints, startedMs };
  const status = (isHashed = false): NodeStatus => nodeStatus(parts, phase, isHashed);
  const certificates = certificatesOf(configuration);
  metrics.watch(status);
  metrics.watchDisk(new DiskUsage(runtime.dataDirectory, clock));
  metrics.watchClients(() => ({
    resp: [resp.plain, resp.cluster],
    slots: clients.slots,
    memory: clients.memory,
    users,
    certificates,
    peers: runtime.peers,
    linesLost: log.linesLost?.() ?? 0,
  }));
  const probes = new Probes();
  const openHttp = async (): Promise<void> => {
    const { startHttpServer } = await import("../http/http-server.ts");
    const httpOptions = {
      ...shared,
      ...operationsOf(runtime, promotion, settings, () => phase),
      status,
      metrics,
      clients,
      tls,
      events,
      probes,
      activity,
      history: outlets.history,
      aside: () => gate.aside,
      resp: resp.plain,
    };
    servers.push(await startHttpServer(httpOptions, held));
  };

  // Clients are served when the state is loaded, and the cluster's settings apply.
  const settled = runtime.serving.then(() => followSettings(parts));
  await serveBothPorts(orAborted(settled, options.signal), clock, openHttp, () => {
    tellLoaded(log, runtime, startedMs);
    closers.add("the promotion watcher", promotion.follow());
    followState(parts, closers);
    resp.serve();
    phase = "serving";
  });
  runtime.announce(endpoints, "ready");

  return {
    dataDirectory: runtime.dataDirectory,
    endpoints,
    status,
    giveNotice: async () => {
      phase = "stopping";
      runtime.announce(endpoints, "stopping");
      // A balancer needs another node to turn to.
      const ms = runtime.peers.some(({ reachable }) => reachable) ? Math.round(probes.noticeMs(performance.now())) : 0;
      if (ms > 0) log.info({ ms }, "no longer ready; still serving until the load balancer notices");
      await Promise.all([runtime.handOverShards?.(), ms > 0 && sleep(clock, ms)]);
    },
    close: async () => {
      phase = "stopping";
      runtime.announce(endpoints, "unready");
      await closers.closeAll();
      if (watch.lost !== undefined) throw watch.lost;
      log.info({}, configuration.datastore === undefined ? "stopped; all acknowledged writes are on disk" : "stopped");
    },
  };
}

/** Returns the users. The admin follows its file from now on, although a start may wait long for the cluster. */
function usersOf({ adminSecrets }: Configuration, settings: SettingsController): Users {
  const users = new Users(adminSecrets?.values ?? []);
  settings.onChange(() => users.useAdminHashes(settings.adminHashes));
  return users;
}

async function openRuntime(options: RuntimeOptions): Promise<NodeRuntime> {
  const { standbyOf, dataDirectory, cluster } = options.configuration;
  if (standbyOf !== undefined) return await openStandbyRuntime(options, standbyOf);
  requireNoStandby(dataDirectory);
  // Loading this code blocks the process, for seconds if it has little CPU. Other nodes would take a member for dead.
  if (cluster !== undefined) await import("../http/http-server.ts");
  return await openClusterRuntime(options);
}

function warnOfPlainText({ configuration, log }: NodeOptions): void {
  const { tls, cluster, bind } = configuration;
  if ((tls?.files ?? cluster?.tls)?.isOptional === true) {
    log.warn(
      {},
      "accepting connections without TLS; restart without --tls-optional once all clients and nodes use TLS",
    );
  }
  if (tls !== undefined || isLoopback(bind)) return;
  log.warn({ bind }, clientsWithoutTls);
}

function tellLoaded(log: Log, runtime: NodeRuntime, startedMs: number): void {
  const machines = machinesOf(runtime.handler);
  const keys = machines.reduce((sum, { statistics }) => sum + statistics.keys, 0);
  const positions = machines.map(({ appliedLsn }) => appliedLsn);
  log.info({ positions, keys, ms: Math.round(performance.now() - startedMs) }, "loaded the state and replayed the log");
}

async function orAborted(serving: Promise<void>, signal: AbortSignal | undefined): Promise<void> {
  if (signal === undefined) return serving;
  const aborted = new Promise<never>((_resolve, reject) => {
    const give = (): void => reject(new QuipuError("SHUTTING_DOWN", "startup was canceled"));
    if (signal.aborted) give();
    else signal.addEventListener("abort", give, { once: true });
  });
  await Promise.race([serving, aborted]);
}

/**
 * Calls `serve`, which opens the node to Redis clients, when `serving` resolves. The HTTP server starts right after
 * that, or after {@link httpDelayMs} if that is sooner.
 */
async function serveBothPorts(
  serving: Promise<void>,
  clock: Pick<NodePorts["clock"], "setTimer">,
  openHttp: () => Promise<void>,
  serve: () => void,
): Promise<void> {
  const isServing = serving.then(() => true);
  const isQuick = (await withTimeout(clock, httpDelayMs, isServing)) ?? false;
  if (!isQuick) await openHttp();
  await serving;
  serve();
  if (isQuick) await openHttp();
}
