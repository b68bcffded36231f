/**
 * The runtime of an ordinary node (not a standby). It gives a `NodeAssembly` its disk, network and settings,
 * and tells the servers what they need to know of it.
 */
import { createHash } from "node:crypto";
import { lineageOf, NodeBackupSource } from "@quipu/backup";
import {
  type ClusterAnswer,
  type ClusterHandler,
  type ClusterNode,
  type ClusterPeers,
  type ClusterRequest,
  type ControlPlane,
  ClientPositions,
  defaultPlannerSettings,
  leadershipOf,
  NodeAssembly,
  type NodeEndpoints,
  type NodeOptions,
  type NodeReport,
  presentEngine,
  slotsByLeader,
  watchedShards,
  MustRejoin,
  type Readiness,
} from "@quipu/cluster";
import { type MemberId, nodeOf } from "@quipu/consensus";
import { clusterText, type Disk, DiskError, type Lineage, type PeerStatus, QuipuError, version } from "@quipu/core";
import { type ExternalService, LogRewound } from "@quipu/log";
import { type DataDirectory, takeDataDirectory, withAdvice } from "@quipu/platform/data-directory/data-directory";
import { isOfMissingFile } from "@quipu/platform/data-directory/directory-watch";
import { CryptoRandom } from "@quipu/platform/ports/crypto-random";
import { slotCount } from "@quipu/routing";
import { defaultSnapshotSettings, Controller, type RequestHandler, DecisionHandler, longRestMs } from "@quipu/shard";
import type { ServiceSettings } from "../config/datastore-url.ts";
import { Exposure } from "../config/exposure.ts";
import { connectDatastore } from "../engines/connect-datastore.ts";
import { LogMarks } from "../engines/log-marks.ts";
import type { RedisClusterView } from "../resp/base/cluster-view.ts";
import type { NodeAddress } from "../resp/base/connection-interface.ts";
import { BootTime } from "../runtime/boot-time.ts";
import type { NodeRuntime, RuntimeStatus } from "../runtime/node-runtime.ts";
import { loadingText, memoryBytesOf, type RuntimeOptions, RuntimeStart } from "../runtime/runtime-start.ts";
import { nodeMachine } from "./node-machine.ts";
import { nodeWarnings, tellIgnoredSettings } from "./node-warnings.ts";
import { isLoopbackElsewhere, mastersOf, redisClusterOf } from "./redis-cluster.ts";
import { ScanCoverage } from "./scan-coverage.ts";

/** The interval at which a node notes of which slots it is the master. */
const masterCheckMs = 250;

export async function openClusterRuntime(options: RuntimeOptions): Promise<NodeRuntime> {
  const runtime = new ClusterRuntime(options);
  await runtime.open();
  return runtime;
}

class ClusterRuntime implements NodeRuntime {
  dataDirectory = "";
  positions: ClientPositions | undefined;
  readonly #options: RuntimeOptions;
  readonly #start: RuntimeStart;
  readonly #assembly: NodeAssembly;
  readonly #control: ControlPlane;
  #service: ExternalService | undefined;
  #marks: LogMarks | undefined;
  /** Set while the datastore may have only one copy of each change. */
  #notice: string | undefined;
  #scans: { readonly coverage: ScanCoverage; readonly checks: Controller } | undefined;
  readonly leads = (shard: number): boolean => this.#node?.leads(shard) === true;
  /** The start-up step in progress. It reads the data directory, which must stay open until the step ends. */
  #preparing: Promise<unknown> = Promise.resolve();
  #bootTimeKeeper: Controller | undefined;
  #isClosed = false;

  constructor(options: RuntimeOptions) {
    this.#options = options;
    const { configuration, ports, log, onFatal, settings, monitor, gate } = options;
    const { cluster } = configuration;
    const location = configuration.datastore?.text;
    this.#start = new RuntimeStart(location ?? (cluster === undefined ? "its log" : "the start"));
    this.#assembly = new NodeAssembly({
      cluster,
      log,
      onFatal,
      settings,
      monitor,
      gate,
      version,
      clock: ports.clock,
      random: new CryptoRandom(),
      machine: nodeMachine(options),
      exposure: options.exposure ?? new Exposure(configuration, log),
      shards: configuration.shards,
      plannerSettings: { ...defaultPlannerSettings, splitCommandsMin: configuration.splitLoad },
      hasLostFiles: () => options.watch.lost !== undefined,
      scans: () => this.#scans?.coverage.report,
      wasEvicted: options.wasEvicted,
      onWaiting: (text) => this.#wait(text),
      waitingFor: () => this.#obstacle,
    });
    this.#control = this.#assembly.control;
  }

  get #node(): ClusterNode | undefined {
    return this.#assembly.node;
  }

  /** Undefined if this is a single node, or has not joined its cluster yet. */
  get #clusterPeers(): ClusterPeers | undefined {
    return this.#control.peers;
  }

  get #name(): string {
    return this.#control.startMode.name;
  }

  /**
   * A request handler that stays valid while the node runs. Once the router exists, it is returned directly, which
   * saves a call per command.
   */
  get handler(): RequestHandler {
    const { handler } = this.#start;
    return this.transactions === undefined ? handler : (handler.target ?? handler);
  }

  get transactions(): ClusterHandler["transactions"] {
    return this.#assembly.clients?.transactions;
  }

  get peers(): readonly PeerStatus[] {
    return this.#clusterPeers?.peers ?? [];
  }

  get serving(): Promise<void> {
    return this.#start.serving;
  }

  /**
   * Starts the node. Resolves once its status can be read; the start continues in the background until `serving`
   * resolves.
   */
  async open(): Promise<void> {
    const { configuration, ports, closers, watch } = this.#options;
    // Take the directory first: its lock keeps a second process away from everything else in it.
    const taken = await takeDataDirectory(configuration.dataDirectory, { memoryBytes: memoryBytesOf(configuration) });
    this.dataDirectory = taken.path;
    closers.add("the data directory", () => taken.release());
    closers.add("the data directory watcher", () => watch.stop());
    // A node leaves its datastore when it closes its links.
    closers.add("the marks of the logs", () => this.#marks?.close());
    closers.add("the datastore connections", async () => await this.#service?.close());
    closers.add("the links to other nodes", () => this.#control.closeLinks());
    closers.add("the node", () => this.#close());
    await this.#assembly.connect(configuration.datastore === undefined ? ports.openDisk(taken.path) : undefined);
    // This handles only failures of the start. Once the node serves, it reports failures as fatal itself.
    this.#run(taken).catch((error: unknown) => this.#start.fail(this.#withAdvice(error)));
  }

  get isServing(): boolean {
    return this.#control.isServing;
  }

  /** A readable description of what keeps the node from serving. Undefined if it serves. */
  get #obstacle(): string | undefined {
    if (this.isServing) return undefined;
    const { lost } = this.#options.watch;
    if (lost !== undefined) return `its files: ${lost.message}`;
    const { sickness } = this.#control;
    if (sickness !== undefined) return `its ${sickness.part}, which ${sickness.text}`;
    if (this.#node?.isFull === true) return `its turn to rejoin after its ${this.dropOut.shortage?.resource} was full`;
    const view = this.#node?.view;
    const away = this.#node?.isServing === true ? this.#node.logProblem : undefined;
    if (view === undefined) return away === undefined ? this.#loadingOrWaiting : `the datastore: ${away}`;
    const removal = this.#control.removal;
    if (removal !== undefined) return `an operator: ${removal}. To rejoin, start it with an empty data directory`;
    const problem = this.#node?.logProblem;
    if (problem !== undefined) return `the datastore: ${problem}`;
    if (this.#node?.isServing !== true) return this.#loadingOrWaiting;
    return "a leader: a majority of the voters is unreachable";
  }

  get #loadingOrWaiting(): string {
    const all = this.#node?.openShards?.all().map((shard) => shard.status) ?? [];
    if (all.some(({ phase }) => phase === "failed")) return "a way to get past a record that it cannot apply";
    if (!all.some(({ phase }) => phase === "loading")) return this.#start.waitingFor ?? "its state";
    return loadingText(all.reduce((sum, { entriesLoaded }) => sum + entriesLoaded, 0));
  }

  announce(endpoints: NodeEndpoints, readiness: Readiness): void {
    this.#control.announce(endpoints, readiness);
  }

  status(isHashed: boolean = false): RuntimeStatus {
    const status = this.#assembly.status(this.#options.configuration.datastore?.text, isHashed);
    return this.#notice === undefined ? status : { ...status, notice: this.#notice };
  }

  nodeAddresses(): readonly NodeAddress[] | undefined {
    if (this.#clusterPeers === undefined) return undefined;
    const { peers, reports, address } = this.#clusterPeers;
    const own = this.isServing ? this.#control.reportWithoutWork : undefined;
    const led = this.#node === undefined ? undefined : slotsByLeader(this.#node, [...reports.values()]);
    const addressOf = (name: string, { resp, member }: NodeReport): NodeAddress => {
      return { name, ...resp, isSelf: name === this.#name, leads: led?.get(nodeOf(member as MemberId)) ?? [] };
    };
    const others = peers.flatMap((peer) => {
      const report = reports.get(peer.name);
      if (report?.ready !== true || !peer.reachable) return [];
      return isLoopbackElsewhere(report.resp.host, peer, address.host) ? [] : [addressOf(peer.name, report)];
    });
    return own === undefined ? others : [addressOf(this.#name, own), ...others];
  }

  redisCluster(): RedisClusterView | undefined {
    if (this.#clusterPeers === undefined) return undefined;
    const node = this.#node;
    const map = node?.openShards?.map;
    return redisClusterOf({
      name: this.#name,
      cluster: this.#assembly.cluster,
      own: this.#control.reportWithoutWork,
      peerHost: this.#clusterPeers.address.host,
      peers: this.#clusterPeers.peers,
      reports: this.#clusterPeers.reports,
      shards:
        node === undefined || map === undefined
          ? [{ shard: 0, ranges: [{ first: 0, last: slotCount - 1 }], leader: undefined, term: 0 }]
          : map.shards
              .filter((shard) => map.rangesOf(shard).length > 0)
              .map((shard) => ({
                shard,
                ranges: map.rangesOf(shard),
                isForwarded: node.openShards?.hasReplica(shard) !== true,
                ...this.#leadershipOf(node, shard),
              })),
    });
  }

  #leadershipOf(node: ClusterNode, shard: number): ReturnType<typeof leadershipOf> {
    return leadershipOf(node, shard, this.#clusterPeers?.reports.values() ?? []);
  }

  redisClusterHandler(): RequestHandler {
    const peers = this.#clusterPeers;
    if (peers === undefined || this.#isClosed) return this.handler;
    const { clock } = this.#options.ports;
    const coverage = new ScanCoverage({
      clock,
      self: this.#name,
      shards: () => mastersOf(this.redisCluster() as RedisClusterView, this.#node?.openShards?.map),
      reports: () =>
        new Map(
          peers.peers.flatMap(({ name, reachable }) => {
            const scans = peers.reports.get(name)?.scans;
            return reachable && scans !== undefined ? [[name, scans]] : [];
          }),
        ),
      tellOthers: () => peers.sendReport(true),
    });
    const task = {
      name: "scan coverage",
      restMs: longRestMs,
      wokenBy: "scans" as const,
      intervalMs: masterCheckMs,
      reconcile: () => coverage.check(),
    };
    this.#scans = { coverage, checks: new Controller({ clock, monitor: this.#options.monitor }, task) };
    return this.#start.derived((handler) =>
      handler instanceof DecisionHandler
        ? handler.askingOnly((client) => (operation) => {
            this.#options.monitor?.activity.stir("scans");
            return coverage.coverageOf(operation, client);
          })
        : handler,
    );
  }

  get #clusterId(): string {
    return clusterText(this.#assembly.cluster);
  }

  get lineage(): Lineage | undefined {
    const node = this.#node;
    if (node?.openShards === undefined) return undefined;
    return lineageOf(this.#clusterId, node.openShard?.machine);
  }

  get dropOut(): ControlPlane["dropOut"] {
    return this.#control.dropOut;
  }

  get datastoreRoom(): NodeRuntime["datastoreRoom"] {
    return this.#control.startMode.datastore?.member.datastore.service.room;
  }

  get replaced(): QuipuError | undefined {
    return this.#options.gate?.errorOf("replaced");
  }

  get backup(): NodeRuntime["backup"] {
    const node = this.#node;
    return node?.isServing === true ? NodeBackupSource.of(node, this.#clusterId, this.#options.ports.clock) : undefined;
  }

  get inDatastore(): NodeRuntime["inDatastore"] {
    return this.#control.startMode.datastore?.member.archiving;
  }

  get watched(): NodeRuntime["watched"] {
    const shards = this.isServing ? this.#node?.openShards : undefined;
    return shards && watchedShards(shards, this.#clusterId);
  }

  async handOverShards(): Promise<void> {
    await this.#control.startMode.datastore?.member.membership.handOverShards();
  }

  operate(request: ClusterRequest): Promise<ClusterAnswer> {
    return this.#control.operate(request);
  }

  // Start-up: from a data directory to a serving node

  /**
   * Runs the start-up. `opening` can take seconds after a large checkpoint, and health probes must be answered
   * meanwhile.
   */
  async #run(data: DataDirectory): Promise<void> {
    const { ports, configuration, watch } = this.#options;
    const disk = ports.openDisk(data.path);
    watch.start({ data, disk, onChange: (lost) => this.#onDirectory(lost) });
    const { service } = configuration;
    this.#preparing = service ? this.#enterDatastore(service, data, disk) : this.#assembly.enter(disk, data.store);
    await this.#preparing;
    if (this.#isClosed) return;
    const bootTime = new BootTime(data.path, ports.clock);
    const node = this.#assembly.createNode(this.#nodeOptions(data, bootTime));
    await node.start();
    const clockOffsetMs = (): number | undefined =>
      watch.lost !== undefined ? undefined : node.openShard?.parts.replica?.statistics.clockOffsetMs;
    if (!this.#isClosed) this.#bootTimeKeeper = bootTime.keep(clockOffsetMs, this.#options.monitor);
    const protocol = configuration.commitProtocol;
    const onHandler = (handler: RequestHandler): void => this.#start.serve(handler);
    onHandler(this.#assembly.serve({ protocol, onHandler, onDecision: this.#options.onDecision }).handler);
    tellIgnoredSettings(this.#options.log, node, configuration);
  }

  async #enterDatastore(settings: ServiceSettings, { store }: DataDirectory, disk: Disk): Promise<void> {
    const { configuration, log, monitor } = this.#options;
    const marks = (this.#marks = new LogMarks(this.dataDirectory, log));
    const service = await this.#connect(settings, marks);
    // A damaged log is never opened again, so only a new start can find it repaired. After a rewind, the node ends once it
    // has marked the root.
    const onDamage = (error: QuipuError): void => {
      if (error instanceof LogRewound) log.error({ error: error.message }, "a log in the datastore is damaged");
      else if (this.#start.hasServed) this.#fatal(new MustRejoin(`a log can't be read: ${error.message}`, error));
      else this.#start.fail(this.#withAdvice(error));
    };
    const own = {
      secrets: configuration.cluster?.secrets,
      hash: (text: string) => createHash("sha256").update(text).digest("hex"),
      onOriginal: () => marks.startKeeping(),
      mayFound: configuration.init,
      memoryBytes: () => Math.floor(memoryBytesOf(configuration)),
    };
    const member = await this.#assembly.enterDatastore({ service, disk, store, ...own, engine: { onDamage, marks } });
    this.positions = new ClientPositions({ datastore: member.datastore, node: () => this.#node, monitor });
  }

  async #connect(settings: ServiceSettings, marks: LogMarks): Promise<ExternalService> {
    const { configuration, ports, log, monitor, settings: shared } = this.#options;
    const own = { etcd: () => shared?.etcd, marks, isStorageReplicated: configuration.datastoreReplicated };
    const onNotice = (notice: string | undefined): void => void (this.#notice = notice);
    return (this.#service = await connectDatastore({ settings, clock: ports.clock, log, monitor, onNotice, ...own }));
  }

  #nodeOptions({ store }: DataDirectory, bootTime: BootTime): Omit<NodeOptions, "clock" | "random"> {
    const { configuration, ports, watch, writeTimes } = this.#options;
    const { engine, replicas, checkpointSeconds } = configuration;
    const isAlone = !this.#control.startMode.bootstrapsWithOthers;
    const initialEngine = engine ?? (isAlone ? "local" : undefined);
    // A log is in memory until it is trimmed, and must fit beside a full state.
    const logBytes = Math.min(defaultSnapshotSettings.heldLogBytesMax, Math.floor(memoryBytesOf(configuration) / 16));
    return {
      store,
      isClockConfirmed: (offsetMs) => bootTime.confirms(offsetMs),
      isArchived: () => this.#options.settings?.mayArchive === true,
      ...(initialEngine === undefined ? {} : { initialEngine }),
      ...(replicas === undefined ? {} : { replicas }),
      ...(writeTimes === undefined ? {} : { writeTimes }),
      settings: {
        ...(ports.beforeApply === undefined ? {} : { machine: { beforeApply: ports.beforeApply } }),
        checkpoints: { intervalMs: checkpointSeconds * 1000, recordBytesSoon: logBytes / 2 },
        raft: { followerPinBytesMax: logBytes },
        snapshots: { heldLogBytesMax: logBytes },
        replica: {
          ...(configuration.trustClock && { clockProbationMs: 0 }),
          clockTrustedAheadMs: this.#options.clockTrustedAheadMs ?? 0,
        },
      },
      isStoreMissing: () => watch.lost !== undefined,
      onFatal: (error) => this.#fatal(error),
      onDamage: (damage) => this.#tellDamage(damage),
      ...nodeWarnings(this.#options, store),
    };
  }

  /**
   * Handles a fatal error. Before the node has served, a problem with its files fails the start instead, with advice
   * for the operator.
   */
  #fatal(error: unknown): void {
    const isOfStart = this.#node?.isServing !== true && error instanceof QuipuError && !(error instanceof DiskError);
    if (isOfStart && !this.#start.hasServed) return this.#start.fail(this.#withAdvice(error));
    const { watch, onFatal } = this.#options;
    if (!isOfMissingFile(error)) return onFatal(error);
    // If the whole directory is gone, the directory watch reports that and decides whether the node ends.
    void watch.check().then(() => {
      if (watch.lost === undefined) onFatal(error);
    });
  }

  /** True if no other node can ever have any of this node's data. */
  get #isPrivate(): boolean {
    return this.#options.configuration.cluster === undefined;
  }

  #withAdvice(error: unknown): unknown {
    if (this.#isPrivate) return withAdvice(error);
    const isDamaged = error instanceof QuipuError && error.code === "LOG_CORRUPT";
    if (!isDamaged || this.#options.configuration.datastore === undefined) return error;
    const advice = "For your options, see docs/operate/datastore.md#when-a-node-does-not-start";
    return new QuipuError("LOG_CORRUPT", `${error.message.replace(/\.$/, "")}. ${advice}`, { cause: error });
  }

  /**
   * Handles the loss or return of the data directory. A node of a cluster ends: the others continue without it, and
   * after a restart it rejoins as a node that has lost its disk. A single node does not end, because its memory may be
   * the only remaining copy of the data, and a supervisor would restart it on an empty directory. It refuses changes
   * and keeps answering reads.
   */
  #onDirectory(lost: QuipuError | undefined): void {
    const { log, onFatal } = this.#options;
    const node = this.#node;
    const isMoved = node?.openShard !== undefined && presentEngine(node.log) !== "local";
    const isLogElsewhere = !(node?.isAlone ?? this.#isPrivate) || isMoved;
    if (lost === undefined) {
      log.warn({}, "the data directory is back; accepting writes again");
    } else if (isLogElsewhere) {
      // No data is lost, but only this directory records where the log is.
      onFatal(lost);
    } else {
      const advice = "put the directory back, or export the values before you stop this process";
      log.error({ error: lost.message }, `rejecting writes and serving reads from memory; ${advice}`);
    }
    node?.suspend(lost);
  }

  #wait(text: string): void {
    if (text === this.#start.waitingFor) return;
    this.#start.waitingFor = text;
    this.#options.log.info({}, `waiting for ${text}`);
  }

  async #close(): Promise<void> {
    this.#isClosed = true;
    this.#assembly.close();
    void this.#scans?.checks.close();
    void this.#bootTimeKeeper?.close();
    this.#start.fail(new QuipuError("SHUTTING_DOWN", "the node is stopping"));
    await this.#preparing.catch(() => undefined);
    await this.#options.watch.check();
    await this.#node?.stop();
  }

  /** Reports a damaged log. This happens before the wait for a quorum, so that an operator who is waiting knows why. */
  #tellDamage(damage: string): void {
    const text = "this node's log was damaged or too old and was moved aside; the node will rejoin as a new member";
    this.#options.log.warn({ damage }, text);
    const next =
      "If a majority of the voters report this, stop all nodes and run quipu cluster recover on a node that does not, or on all nodes with --accept-log-loss";
    this.#wait(`its cluster to readmit it: its log was moved aside (wal.damaged-*) because ${damage}. ${next}`);
  }
}
