/**
 * Opens and closes a node: its runtime, and its RESP and HTTP servers. The lower layers are opened first and closed
 * last.
 */
import path from "node:path";
import { PromotionWatch } from "@quipu/backup";
import { CapacityWatch, type ListenAddress, type NodeEndpoints, type NodeStatus, type Readiness } from "@quipu/cluster";
import { DiskError, isLoopback, QuipuError, withTimeout, sleep, version } from "@quipu/core";
import { HeldPort } from "@quipu/platform/connections/held-port";
import { DirectoryWatch } from "@quipu/platform/data-directory/directory-watch";
import { DiskUsage } from "@quipu/platform/data-directory/disk-usage";
import { CryptoRandom } from "@quipu/platform/ports/crypto-random";
import { type NodePorts, nodePorts } from "@quipu/platform/ports/node-ports";
import { SpareFile } from "@quipu/platform/ports/spare-file";
import { WatchedPath } from "@quipu/platform/ports/watched-path";
import { Closers } from "@quipu/platform/process/closers";
import type { Log } from "@quipu/platform/process/log";
import { collectGarbage, readMemory } from "@quipu/platform/process/machine";
import { clientsWithoutTls } from "@quipu/platform/tls/tls-listener";
import { type ControllerMonitor, defaultReplicaLimits, KeyEvents, machinesOf, WriteGate } from "@quipu/shard";
import { defaultLimits } from "@quipu/state";
import { openLocation } from "../backup/location.ts";
import { possibleClients, shareClients, type SharedClients } from "../clients/shared-clients.ts";
import { openClusterRuntime } from "../cluster/cluster-runtime.ts";
import { loggingMonitor } from "../cluster/node-warnings.ts";
import type { Configuration } from "../config/settings.ts";
import type { HttpServerOptions } from "../http/http-server.ts";
import { Probes } from "../http/probes.ts";
import type { ClientFigures } from "../metrics/metric-table.ts";
import { Metrics } from "../metrics/metrics.ts";
import { keepRules } from "../rules/keep-rules.ts";
import type { RespServer } from "../resp/resp-server.ts";
import type { NodeRuntime } from "../runtime/node-runtime.ts";
import { gatherMsMax, memoryBytesOf, type RuntimeOptions } from "../runtime/runtime-start.ts";
import { SettingsController } from "../shared-settings/settings-controller.ts";
import { openStandbyRuntime, requireNoStandby } from "../standby/standby-runtime.ts";
import { LimitController } from "../users/limit-controller.ts";
import { Users } from "../users/users.ts";
import { endClients } from "./end-clients.ts";
import { Outlets } from "./outlets.ts";
import { openRespServers, type RespServers } from "./resp-servers.ts";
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

/** The state of the RESP and HTTP servers. The runtime has its own state. */
type Phase = "starting" | "serving" | "stopping";

async function open(options: NodeOptions, closers: Closers): Promise<QuipuServer> {
  const { configuration, log, onFatal } = options;
  const [startedMs, metrics] = [performance.now(), new Metrics()];
  const isResting = (): boolean => monitor.activity.isResting;
  const ports = options.ports ?? nodePorts((durationMs) => metrics.observeSync(durationMs), isResting);
  const { clock } = ports;
  const { bind, respPort, httpPort, clusterPort, tls, archive } = configuration;
  const monitor = loggingMonitor(clock, log);
  closers.add("the secrets watcher", followSecrets(configuration, { clock, log, monitor }));
  const opened = archive && (await openLocation(archive.location, archive.keyFile));
  const settings = new SettingsController(configuration, clock, log);
  const [watch, gate] = [new DirectoryWatch(clock, log, monitor), new WriteGate()];
  let [endPinned, onAside] = [(): void => undefined, (): void => undefined];
  const hooks = { onPromoted: () => endPinned(), onAside: () => onAside(), wasEvicted: options.wasEvicted };
  const parts = { ...hooks, watch, gate, monitor, settings, writeTimes: metrics.writeTimes };
  const runtime = await openRuntime({ configuration, log, ports, onFatal, closers, ...parts });
  const promotion = new PromotionWatch({ node: runtime, gate, clock, monitor, onReplaced: () => endPinned() });
  const held = await HeldPort.open(bind, httpPort);
  closers.add("the HTTP port", () => held.close());
  let phase: Phase = "starting";
  const at = (port: number): ListenAddress => ({ host: bind, port });
  // Updated when the ports are open.
  let endpoints: NodeEndpoints = { resp: at(respPort), http: at(held.port), cluster: at(clusterPort) };
  const outlets = new Outlets({ ...options, runtime, settings, opened, metrics, promotion, held, clock, monitor });
  const capacity = await watchCapacity(configuration, runtime, { clock, log, gate, monitor }, closers);
  const sources = { promotion, settings, outlets, monitor, capacity };
  const status = (isHashed = false): NodeStatus =>
    withProblems(nodeStatus(runtime, endpoints, phase, startedMs, isHashed), sources);
  metrics.watch(status);
  metrics.watchDisk(new DiskUsage(runtime.dataDirectory, clock));
  const clients = shareClients(configuration, log, clock, () => phase === "starting");
  const shared = { replica: runtime.handler, users: usersOf(configuration, settings), log };
  const probes = new Probes();
  const servers: Pick<RespServer, "close" | "endClients">[] = [];
  // Close the ports together, so that all stop listening at once and none waits for slow clients of another.
  closers.add("the servers", async () => void (await Promise.all(servers.map((server) => server.close()))));
  const [events, { history }, aside] = [eventsOf(runtime, clock), outlets, () => gate.aside];
  const openHttp = async (): Promise<void> => {
    const { startHttpServer } = await import("../http/http-server.ts");
    const operations = operationsOf(runtime, promotion, settings, () => phase);
    const options = { ...shared, ...operations, status, metrics, clients, tls, history, events, probes, aside };
    servers.push(await startHttpServer({ ...options, activity: monitor.activity, resp: resp.plain }, held));
  };
  // Open the ports before the state is loaded, which takes long: they report what the node is waiting for, and health
  // checks would kill a node that does not answer.
  const resp = await openRespServers({
    ...{ runtime, configuration, shared, clients, history, events, clock, aside },
    random: new CryptoRandom(),
    onOpen: (server) => servers.push(server),
  });
  [endPinned, onAside] = [resp.endPinned, () => endClients({ servers, events, gate, clock })];
  metrics.watchClients(clientFigures(options, runtime, { resp: [resp.plain, resp.cluster], ...clients, ...shared }));
  endpoints = { ...endpoints, resp: at(resp.plain.port), cluster: at(resp.cluster.port) };
  runtime.announce(endpoints, "unready");
  closers.add("the archive and the webhook", () => outlets.close());
  closers.add("the settings", () => settings.close());
  const settled = runtime.serving.then(() =>
    followSettings(runtime, settings, options, { ...shared, clients, resp, outlets, monitor, gate }),
  );
  await serveBothPorts(orAborted(settled, options.signal), clock, openHttp, () => {
    tellLoaded(log, runtime, startedMs);
    closers.add("the promotion watcher", promotion.follow());
    followState(runtime, { ...shared, capacity }, clock, monitor, closers);
    resp.serve();
    phase = "serving";
  });
  runtime.announce(endpoints, "ready");
  const beginStop = (readiness: Readiness): void => {
    phase = "stopping";
    runtime.announce(endpoints, readiness);
  };
  const stop = stopOf(options, beginStop, { runtime, probes, clock, closers, watch });
  return { dataDirectory: runtime.dataDirectory, endpoints, status, ...stop };
}

interface StopParts {
  readonly runtime: NodeRuntime;
  readonly probes: Probes;
  readonly clock: NodePorts["clock"];
  readonly closers: Closers;
  readonly watch: DirectoryWatch;
}

function stopOf(
  { configuration, log }: NodeOptions,
  begin: (readiness: Readiness) => void,
  { runtime, probes, clock, closers, watch }: StopParts,
): Pick<QuipuServer, "giveNotice" | "close"> {
  return {
    giveNotice: async () => {
      begin("stopping");
      // A balancer needs another node to turn to.
      const ms = runtime.peers.some(({ reachable }) => reachable) ? Math.round(probes.noticeMs(performance.now())) : 0;
      if (ms > 0) log.info({ ms }, "no longer ready; still serving until the load balancer notices");
      await Promise.all([runtime.handOverShards?.(), ms > 0 && sleep(clock, ms)]);
    },
    close: async () => {
      begin("unready");
      await closers.closeAll();
      if (watch.lost !== undefined) throw watch.lost;
      log.info({}, configuration.datastore === undefined ? "stopped; all acknowledged writes are on disk" : "stopped");
    },
  };
}

/** Returns the users. The admin follows its file from now on, although a start may wait long for the cluster. */
function usersOf({ adminSecrets }: Configuration, settings: SettingsController): Users {
  const users = new Users(adminSecrets?.values ?? []);
  settings.onChange = () => users.useAdminHashes(settings.adminHashes);
  return users;
}

function eventsOf(runtime: NodeRuntime, clock: NodePorts["clock"]): KeyEvents {
  return new KeyEvents({ shards: () => runtime.watched, replaced: () => runtime.replaced, clock });
}

async function openRuntime(options: RuntimeOptions): Promise<NodeRuntime> {
  const { standbyOf, dataDirectory, cluster } = options.configuration;
  if (standbyOf !== undefined) return await openStandbyRuntime(options, standbyOf);
  requireNoStandby(dataDirectory);
  // Loading this code blocks the process, for seconds if it has little CPU. Other nodes would take a member for dead.
  if (cluster !== undefined) await import("../http/http-server.ts");
  return await openClusterRuntime(options);
}

async function watchCapacity(
  configuration: Configuration,
  runtime: NodeRuntime,
  parts: Omit<ConstructorParameters<typeof CapacityWatch>[0], "read">,
  closers: Closers,
): Promise<CapacityWatch> {
  const directory = path.resolve(configuration.dataDirectory);
  const [spare, watched] = [new SpareFile(directory), new WatchedPath(directory)];
  const capacity = new CapacityWatch({
    ...parts,
    collectGarbage,
    datastoreRoom: () => runtime.datastoreRoom,
    isSpared: (capacities, ceilings) => runtime.dropOut?.check(capacities, ceilings) === true,
    standbyStates: () => runtime.watched?.map.shards.flatMap((shard) => runtime.watched?.machineOf(shard) ?? []) ?? [],
    read: async () => {
      await spare.refill();
      return { ...(await watched.readDisk()), ...readMemory(), memoryBytes: memoryBytesOf(configuration) };
    },
    glance: async () => ({
      freeDiskBytes: (await watched.readDisk()).freeDiskBytes,
      residentBytes: process.memoryUsage.rss(),
      memoryBytes: memoryBytesOf(configuration),
    }),
  });
  closers.add("the memory and disk watcher", () => capacity.close());
  await capacity.check();
  return capacity;
}

interface StatusSources {
  readonly promotion: PromotionWatch;
  readonly settings: SettingsController;
  readonly outlets: Outlets;
  readonly monitor: ControllerMonitor;
  readonly capacity: CapacityWatch;
}

function withProblems(
  status: NodeStatus,
  { promotion, settings, outlets, monitor, capacity }: StatusSources,
): NodeStatus {
  const [{ status: shared, secrets }, { archive }, { sinceMs }] = [settings, outlets, promotion];
  return {
    ...status,
    controllers: monitor.status,
    capacity: capacity.status,
    ...(secrets === undefined ? {} : { secrets }),
    ...(sinceMs === undefined ? {} : { replacedAt: new Date(sinceMs).toISOString() }),
    ...(shared === undefined ? {} : { settings: shared }),
    ...(archive === undefined ? {} : { archive }),
  };
}

interface Followers {
  readonly users: Users;
  readonly clients: SharedClients;
  readonly resp: RespServers;
  readonly outlets: Outlets;
  readonly monitor: ControllerMonitor;
  readonly gate: WriteGate;
}

/**
 * Applies the cluster's shared settings to this node, now and whenever they change. Rejects with INVALID_CONFIGURATION
 * if the node lacks a secret that they need.
 */
async function followSettings(
  runtime: NodeRuntime,
  settings: SettingsController,
  { configuration, log }: NodeOptions,
  { users, clients, resp, outlets, monitor, gate }: Followers,
): Promise<void> {
  let wanted = configuration.maxClients;
  const apply = (): void => {
    users.useAdminHashes(settings.adminHashes);
    for (const server of [resp.plain, resp.cluster]) server.isFlushAllowed = settings.get("allow-flush");
    gate.stepsMax = settings.get("request-steps");
    const memory = settings.get("client-memory-mebibytes");
    clients.memory.limitTo(memory && memory * 1024 * 1024);
    if (wanted === settings.get("max-clients")) return;
    wanted = settings.get("max-clients");
    clients.slots.max = possibleClients(wanted, configuration, log);
  };
  await settings.settle(runtime, monitor);
  apply();
  settings.onChange = () => {
    apply();
    outlets.settingsChanged();
  };
  await outlets.start();
}

/** Returns the functions through which the HTTP server operates and inspects the runtime. */
function operationsOf(
  runtime: NodeRuntime,
  promotion: PromotionWatch,
  settings: SettingsController,
  phase: () => Phase,
): Pick<
  HttpServerOptions,
  "operate" | "transactions" | "backup" | "watched" | "allowedHosts" | "isClosed" | "isStopping" | "lineage"
> {
  return {
    allowedHosts: () => settings.get("allowed-hosts") ?? [],
    isClosed: () => phase() === "starting" && (runtime.backup !== undefined || runtime.isServing),
    isStopping: () => phase() === "stopping",
    operate: async (request) => {
      if (request.type === "retire") {
        const text = await promotion.retire(request.cluster, request.by);
        // The standby asks next for the nodes that have entered before the notice.
        await runtime.inDatastore?.datastore.topology.sync();
        return { text };
      }
      const isResumed = request.type === "promoteStandby" && promotion.sinceMs !== undefined;
      return isResumed ? { text: await promotion.resume(request.force) } : await runtime.operate(request);
    },
    transactions: () => transactionsOf(runtime, phase()),
    lineage: () => runtime.lineage,
    backup: () => runtime.backup,
    watched: () => runtime.watched,
  };
}

function transactionsOf(runtime: NodeRuntime, phase: Phase): NodeRuntime["transactions"] {
  if (phase !== "starting") return runtime.transactions;
  // Do not answer with an empty list: other nodes may know of transactions.
  throw new QuipuError(
    "OVERLOADED",
    "this node is still starting and cannot list transactions yet; try another node, or retry later (see quipu status)",
  );
}

/** Starts the background tasks that work on the replicated state: for users, their limits, and rules. */
function followState(
  runtime: NodeRuntime,
  { users, log, capacity }: { readonly users: Users; readonly capacity: CapacityWatch; readonly log: Log },
  clock: NodePorts["clock"],
  monitor: ControllerMonitor,
  closers: Closers,
): void {
  const { handler: replica } = runtime;
  closers.add("the users", users.follow(replica, clock, monitor));
  const roomOf = (resource: "memory" | "disk"): number =>
    runtime.dropOut?.isShortAlone === true ? Infinity : capacity.roomOf(resource);
  const pools = { ...defaultLimits, roomOf };
  const limits = new LimitController({
    limits: pools,
    replica,
    clock,
    users,
    log,
    monitor,
    isInCharge: () => runtime.leads(0),
  });
  closers.add("the user limits", () => limits.close());
  closers.add("the rules", keepRules({ replica, clock }, monitor));
}

function clientFigures(
  { configuration, log }: NodeOptions,
  runtime: NodeRuntime,
  shared: Pick<ClientFigures, "resp" | "slots" | "memory" | "users">,
): () => ClientFigures {
  const certificates = certificatesOf(configuration);
  return () => ({ ...shared, certificates, peers: runtime.peers, linesLost: log.linesLost?.() ?? 0 });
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
  log.info({ positions, keys, ms: since(startedMs) }, "loaded the state and replayed the log");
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

function nodeStatus(
  runtime: NodeRuntime,
  endpoints: NodeEndpoints,
  phase: Phase,
  startedMs: number,
  isHashed: boolean,
): NodeStatus {
  return {
    version,
    uptimeSeconds: since(startedMs) / 1000,
    ready: phase === "serving" && runtime.isServing,
    stopping: phase === "stopping",
    endpoints,
    lineage: runtime.lineage,
    ...runtime.status(isHashed),
    limits: { ...defaultLimits, ...defaultReplicaLimits, gatherMsMax },
  };
}

function since(startedMs: number): number {
  return Math.round(performance.now() - startedMs);
}
