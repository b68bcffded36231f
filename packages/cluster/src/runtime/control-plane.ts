/**
 * The part of a node that deals with the rest of its cluster: it bootstraps or joins the cluster, exchanges reports with
 * the other nodes, and executes admin requests.
 */
import { membersOf } from "@quipu/consensus";
import { clusterText, type Disk, type PeerAddress, QuipuError, type Sickness, waitUntil } from "@quipu/core";
import { Controller, type Shard, type WriteGate } from "@quipu/shard";
import type { StateStore } from "@quipu/store";
import { AdminContext, type AdminOptions } from "../admin/admin-context.ts";
import type { ClusterAnswer } from "../admin/answer.ts";
import { type ClusterRequest, execute, type LeaderRequest } from "../admin/execute.ts";
import { DropOut } from "../health/drop-out.ts";
import { HealthWatch, type HealthWatchOptions } from "../health/health-watch.ts";
import { timedDisk } from "../health/timed-disk.ts";
import type { ClusterMember, DatastoreMember } from "../node/cluster-node-options.ts";
import { everyReport, type NodeContext } from "../peers/node-context.ts";
import { hasDroppedOut, lostShards, type NodeReport, refusingShards, stoppedReplicas } from "../peers/node-report.ts";
import { ShardLoads } from "../planning/shard-loads.ts";
import type { ClusterPeers } from "./cluster-peers.ts";
import type { DatastoreEntry } from "./datastore-start.ts";
import { RemovalWatch } from "./removal-watch.ts";
import { StartMode, type StartModeOptions } from "./start-mode.ts";

export interface ControlPlaneOptions
  extends
    NodeContext,
    Pick<AdminOptions, "waitingFor">,
    Pick<HealthWatchOptions, "wasEvicted">,
    Pick<StartModeOptions, "cluster" | "shards"> {
  /** The version of Quipu, for reports. */
  readonly version: string;
  /** Refuses changes after this node was removed, and while it stands aside. */
  readonly gate?: WriteGate | undefined;
  /** True while the node's data directory is missing. */
  readonly hasLostFiles: () => boolean;
  /** See {@link NodeReport.scans}. */
  readonly scans?: () => NodeReport["scans"];
}

/** The addresses at which a node serves clients. */
export type ClientAddresses = Readonly<Record<"resp" | "http" | "cluster", PeerAddress>>;

/** A "stopping" node still serves its shards, but load balancers are leaving it, and no node may count on it. */
export type Readiness = "unready" | "ready" | "stopping";

/** A node that has known no leader for this long stops counting as serving. It is longer than an election takes. */
const leaderlessMsMax = 3_000;
/** A shard is stalled if a record has been waiting this long. */
const stalledMs = 3_000;
/** The interval of reports while the node rests. Trouble and heavy load end that. */
const restingReportMs = 5_000;
/** The wait of `init` for the new cluster to serve. It ends before the operator's request times out. */
const firstStart = { timeoutMs: 15_000, pollMs: 25 };

export class ControlPlane {
  /** Decides if this node drops out when it is full. The watch over memory and disk drives it. */
  readonly dropOut: DropOut;
  readonly #options: ControlPlaneOptions;
  readonly #startMode: StartMode;
  readonly #removal: RemovalWatch;
  readonly #health: HealthWatch;
  readonly #loads = new ShardLoads();
  readonly #signal = { isStopped: false };
  #controllers: readonly Controller[] = [];
  /** Created at the first request of an operator. */
  #admin: AdminContext | undefined;
  #endpoints: ClientAddresses | undefined;
  #readiness: Readiness = "unready";
  /** The sickness and the stalled shards of which the other nodes know. */
  #toldTrouble = "";
  /** The sum of the groups' terms at the last check. */
  #terms: number | undefined;
  /** The monotonic time at which a leader was last known. */
  #leaderKnownMs = Number.NEGATIVE_INFINITY;

  constructor(options: ControlPlaneOptions) {
    this.#options = options;
    const { gate, clock, monitor, onFatal } = options;
    this.#removal = new RemovalWatch(gate, { clock, monitor, onFatal });
    this.#health = new HealthWatch(options);
    const reports = (): readonly NodeReport[] => this.peers?.othersNow ?? [];
    const onChange = (): void => {
      monitor?.activity.alert();
      this.peers?.sendReport(true);
    };
    this.dropOut = new DropOut({ ...options, reports, onChange });
    this.#startMode = new StartMode({
      ...options,
      signal: this.#signal,
      ownReport: () => this.report,
      operate: (request) => this.#operateHere(request),
      askLeader: (request) => this.#askLeader(request),
    });
  }

  /** The way in which this node enters its cluster, and its name there. */
  get startMode(): StartMode {
    return this.#startMode;
  }

  /** Undefined if this is a single node, or has not joined its cluster yet. */
  get peers(): ClusterPeers | undefined {
    return this.#startMode.clusterPeers;
  }

  /** The reason why this node is no longer a member. Undefined if it still is one, as far as it knows. */
  get removal(): string | undefined {
    return this.#removal.text;
  }

  /** Undefined if this node is well. */
  get sickness(): Sickness | undefined {
    return this.#health.sickness;
  }

  /** Starts the reports to the other nodes, and the watch over this node's health. */
  start(): void {
    const rest = { restMs: restingReportMs, wokenBy: "load" } as const;
    const reports = everyReport(this.#options, "node reports", () => this.#report(), rest);
    const health = everyReport(this.#options, "health", () => this.#checkHealth());
    this.#controllers = [...this.#controllers, reports, health];
  }

  /** Looks for trouble and for load, and wakes the controllers that deal with them. It never rests. */
  async #checkHealth(): Promise<void> {
    const { clock, monitor } = this.#options;
    const node = this.#options.node();
    this.#health.check(this.peers ?? { peers: [], othersNow: [] });
    // In a large cluster, the usual reports take seconds to reach everybody.
    const trouble = `${this.sickness?.part ?? ""}${this.#stalled.join()}`;
    if (trouble !== this.#toldTrouble) this.peers?.sendReport(true);
    this.#toldTrouble = trouble;
    const isWell = this.isServing && this.#isReady && this.dropOut.shortage === undefined;
    const terms = node?.terms;
    if (!isWell || trouble !== "" || node?.isSettled !== true || terms !== this.#terms) monitor?.activity.alert();
    else if (this.#health.isSlow) monitor?.activity.alertBriefly();
    this.#terms = terms;
    const shards = node?.openShards;
    this.#loads.measure(clock.monotonicMs(), shards?.commandsAnswered ?? new Map(), shards?.recordBytesApplied ?? 0);
    if (this.#loads.level !== "none") monitor?.activity.stir("traffic");
    if (this.#loads.level === "heavy") monitor?.activity.stir("load");
    if (this.#health.isAside) await node?.handOver();
  }

  #report(): void {
    const activity = this.#options.monitor?.activity;
    const wasCalm = activity?.isCalm;
    activity?.endRound(this.peers?.areCalm ?? true);
    this.#removal.check(this.#startMode.name, this.#options.node(), this.isServing, this.peers?.reports.values() ?? []);
    // No node rests before it has heard this from all others, and a resting node reports seldom.
    this.peers?.sendReport(activity?.isCalm !== wasCalm);
    this.peers?.measure();
  }

  /**
   * Bootstraps or joins the cluster, or resumes the membership, and resolves to the options with which the node opens
   * its log. It may wait for other nodes. Rejects with SHUTTING_DOWN after {@link close}.
   */
  async enter(disk: Disk, store: StateStore): Promise<ClusterMember> {
    const membership = await this.#startMode.enter(disk, store);
    if (this.#signal.isStopped) throw new QuipuError("SHUTTING_DOWN", "the node is stopping");
    const { cluster, node, origin, bootstrap } = membership;
    this.#options.log.info({ cluster: cluster.toString(16), node, origin }, "this node is in the cluster");
    const own = { disk: timedDisk(disk, this.#health.syncs), cluster, node, bootstrap };
    if (this.peers === undefined) return own;
    this.peers.belongTo(membership);
    this.#options.onWaiting("a majority of the cluster");
    return { ...own, network: this.peers.network, isSick: this.#isSick, hasDroppedOut: this.#hasDroppedOut };
  }

  /** The last report counts even while its node cannot be reached, which happens to a sick one now and then. */
  #reportOf(member: number): NodeReport | undefined {
    return [...(this.peers?.reports.values() ?? [])].find((report) => report.member === member);
  }

  readonly #hasDroppedOut = (member: number): boolean => hasDroppedOut(this.#reportOf(member) ?? {});

  readonly #isSick = (member: number): boolean =>
    this.#hasDroppedOut(member) || this.#reportOf(member)?.sickness !== undefined;

  /**
   * Enters the cluster in a datastore as a new node. It waits as long as the datastore does not answer, or has no
   * cluster. Rejects with SHUTTING_DOWN after {@link close}.
   */
  async enterDatastore(entry: Omit<DatastoreEntry, "health">): Promise<DatastoreMember> {
    const { member, name } = await this.#startMode.enterDatastore({ ...entry, health: this.#health });
    if (this.#signal.isStopped) throw new QuipuError("SHUTTING_DOWN", "the node is stopping");
    const probes = {
      name: "disk probe",
      intervalMs: () => this.#health.probeIntervalMs,
      reconcile: () => this.#health.probe(entry.disk),
    };
    const { clock, monitor, onFatal } = this.#options;
    this.#controllers = [...this.#controllers, new Controller({ clock, monitor, onFatal }, probes)];
    this.#options.log.info(
      { cluster: clusterText(member.cluster), node: member.node, name },
      "this node is in the cluster",
    );
    this.#options.onWaiting("its shards to be assigned and loaded");
    return { ...member, isSick: this.#isSick };
  }

  /** Stops the background work, and cancels any wait for other nodes. The links stay open for the node's last messages. */
  close(): void {
    this.#signal.isStopped = true;
    for (const controller of this.#controllers) void controller.close();
    this.#removal.close();
    this.#health.close();
    this.peers?.close();
  }

  /** Leaves a datastore, and closes the links. Call it after the node has stopped. */
  async closeLinks(): Promise<void> {
    // A node that was joining may have opened its links after `close`.
    this.close();
    await this.#startMode.datastore?.close();
    await this.peers?.closeLinks();
  }

  /** Tells the other nodes at once where this node serves clients, and whether it is ready for them. */
  announce(endpoints: ClientAddresses, readiness: Readiness): void {
    this.#endpoints = endpoints;
    this.#readiness = readiness;
    this.#options.monitor?.activity.alert();
    this.peers?.sendReport(true);
  }

  /**
   * True if the node can take requests. False if it is sick, cut off or not a member, so that load
   * balancers avoid it. A single stuck shard is no reason: the others need this node.
   */
  get isServing(): boolean {
    const node = this.#options.node();
    if (node?.isServing !== true || node.logProblem !== undefined || node.isFull) return false;
    if (this.#options.hasLostFiles() || this.sickness !== undefined) return false;
    const { view } = node;
    if (view === undefined) return false;
    const nowMs = this.#options.clock.monotonicMs();
    if (node.knowsLeader) this.#leaderKnownMs = nowMs;
    return nowMs - this.#leaderKnownMs < leaderlessMsMax && view.isMember;
  }

  get #isReady(): boolean {
    return this.#readiness !== "unready";
  }

  get #stalled(): readonly number[] {
    const node = this.#options.node();
    const shards = node?.isFull === true ? undefined : node?.openShards;
    return shards?.map.shards.filter((each) => shards.waitingMsOf(each) >= stalledMs) ?? [];
  }

  /** This node's report. Undefined until its log is open and it has announced its addresses. */
  get report(): NodeReport | undefined {
    const report = this.reportWithoutWork;
    return report && Object.assign(report, { work: this.peers?.planning?.report });
  }

  /** The part of {@link report} that is enough to route clients, and much cheaper. */
  get reportWithoutWork(): NodeReport | undefined {
    const { version, settings, monitor, cluster } = this.#options;
    const node = this.#options.node();
    const endpoints = this.#endpoints;
    const isReady = this.#isReady;
    const peer = this.peers?.address;
    if (node === undefined || endpoints === undefined) return undefined;
    const { isServing } = this;
    const differing = settings?.differing ?? [];
    const failing = monitor?.status.filter(({ needsAttention }) => needsAttention).map(({ name }) => name) ?? [];
    const { openShard: shard, openShards: shards, view } = node;
    if (shard === undefined || shards === undefined || view === undefined) return undefined;
    const stalled = this.#stalled;
    const refusing = refusingShards(node);
    const lost = lostShards(node);
    // A server that listens on all addresses is reported with the host that the other nodes already know.
    const reachableAt = ({ host, port }: PeerAddress): PeerAddress => {
      const isEvery = host === "0.0.0.0" || host === "::";
      return { host: isEvery && peer !== undefined ? peer.host : host, port };
    };
    return {
      version,
      member: view.member,
      incarnation: shard.status.identity?.incarnation ?? 0,
      ready: isReady && isServing,
      isStopping: this.#readiness === "stopping" ? true : undefined,
      phase: (shards.all().find((each) => !each.isServing) ?? shard).status.phase,
      role: view.role,
      term: view.term,
      leader: view.leader ?? null,
      members: [...membersOf(view.configuration)],
      appliedPosition: shard.machine.appliedLsn,
      committedPosition: view.committedPosition,
      loads: this.#loads.perSecond,
      unserved: shards.map.shards.filter((each) => !isReady || !isServed(shards.find(each))),
      stopped: stoppedReplicas(node),
      leaders: shards.map.shards.flatMap((each) => {
        const { leader, term } = node.leadershipOf(each);
        const isPlaced = node.placementOf(each).phase !== "everywhere" && node.topology?.isInDatastore !== true;
        return leader !== undefined && isPlaced ? [[each, term, leader] as const] : [];
      }),
      differing: differing.length === 0 ? undefined : differing,
      secrets: settings?.secrets,
      failing: failing.length === 0 ? undefined : failing,
      ...this.#health.report,
      stalled: stalled.length === 0 ? undefined : stalled,
      shortage: this.dropOut.shortage,
      refusing: refusing.length === 0 ? undefined : refusing,
      lost: lost.length === 0 ? undefined : lost,
      isCalm: monitor?.activity.isCalm === true ? true : undefined,
      isLoaded: this.#loads.level === "heavy" ? true : undefined,
      labels: cluster?.labels ?? [],
      scans: this.#options.scans?.(),
      resp: reachableAt(endpoints.resp),
      http: reachableAt(endpoints.http),
      peer,
      cluster: reachableAt(endpoints.cluster),
    };
  }

  /** Executes an operator's request: on the leader of the cluster, or here if this node has no cluster. */
  operate(request: ClusterRequest): Promise<ClusterAnswer> {
    if (request.type === "init" && this.#options.cluster !== undefined) return this.#init();
    return this.#askLeader(request);
  }

  async #init(): Promise<ClusterAnswer> {
    const cluster = clusterText(await this.#startMode.init());
    await waitUntil(this.#options.clock, firstStart, () => this.#isReady || this.#signal.isStopped);
    return { text: `Cluster ${cluster} was created. The other nodes are joining it; run quipu status to see them.` };
  }

  async #askLeader(request: LeaderRequest): Promise<ClusterAnswer> {
    const view = this.#options.node()?.view;
    if (view === undefined) throw new QuipuError("OVERLOADED", "the node is starting");
    const removal = this.#removal.text;
    if (removal !== undefined) {
      // A joining node gives up after INVALID_ARGUMENT. After any other error, it tries its other addresses.
      const code = request.type === "admit" ? "NOT_READY" : "INVALID_ARGUMENT";
      throw new QuipuError(code, `${removal}. Use another node in the cluster`);
    }
    if (view.clusterLeader === undefined)
      throw new QuipuError("NOQUORUM", "the cluster currently has no leader; retry");
    // In a datastore, any node can change the topology.
    const isCutOff = this.#startMode.datastore && this.#options.node()?.reachable.includes(view.clusterLeader) !== true;
    if (this.peers === undefined || view.clusterLeader === view.member || isCutOff === true)
      return this.#operateHere(request);
    return await this.peers.ask(view.clusterLeader, request);
  }

  async #operateHere(request: LeaderRequest): Promise<ClusterAnswer> {
    const { clock, log, cluster, waitingFor } = this.#options;
    const node = this.#options.node();
    // A node may lead the metadata group before its shards are open.
    if (node?.openShards === undefined) throw new QuipuError("OVERLOADED", "the node is starting");
    log.info({ request }, "received an operator request");
    this.#options.monitor?.activity.alert();
    const kind = this.#startMode.datastore === undefined ? "cluster" : "datastore";
    this.#admin ??= new AdminContext({
      node,
      clock,
      waitingFor,
      kind: cluster === undefined ? "single" : kind,
      risk: this.#options.exposure?.risk,
      planning: () => this.peers?.planning,
      // Operations pass on only the request that they were given.
      askLeader: (each) => this.#askLeader(each as LeaderRequest),
      peers: {
        nameOf: (member) => (member === node.member ? this.#startMode.name : this.peers?.nameOf(member)),
        ask: (member, each) => this.peers?.ask(member, each),
      },
    });
    try {
      return await execute(request, this.#admin);
    } catch (error) {
      // The node that has forwarded the request gets only the message, so the stack has to be logged here.
      if (error instanceof Error && !(error instanceof QuipuError)) {
        log.error({ request, error: error.stack }, "an operator request failed because of a bug; please report it");
      }
      throw error;
    }
  }
}

function isServed(shard: Shard | undefined): boolean {
  return shard?.isServing === true && shard.parts.replica?.logDamage === undefined;
}
