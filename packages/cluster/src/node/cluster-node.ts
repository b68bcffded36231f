/**
 * A node without its protocol servers: everything from the disk up to the doors of its shards, wired together. The server and the
 * simulator build on this.
 *
 *   home: the cluster's groups, or a service → virtual logs ─┐
 *   state store → machines ───────────────────────────────┴→ shards: replica, checkpointer → door
 *
 * {@link LogBackend} says what kinds of homes there are.
 */
import { type Configuration, type CoreView, type MemberId, membersOf, nodeOf, type Role, term } from "@quipu/consensus";
import { invariant, QuipuError } from "@quipu/core";
import type { ConsensusGroup, MetadataStore, PeerHubStatistics, VirtualLog } from "@quipu/log";
import { type ReplicaHandler, type Shard, type ShardSet, type ShardStatus, VoidedCommands } from "@quipu/shard";
import type { CounterMachine } from "@quipu/state";
import type { LogBackend } from "../backends/log-backend.ts";
import { type ClusterLog, openClusterLog } from "../backends/node-log.ts";
import { openServiceBackend } from "../backends/service-backend.ts";
import type { StopReports } from "../backends/stop-reports.ts";
import { ChainController } from "../controllers/chain-controller.ts";
import { LeaderSpread } from "../controllers/leader-spread.ts";
import { NodePlacement } from "../controllers/node-placement.ts";
import { ServiceSnapshots } from "../controllers/service-snapshots.ts";
import { SplitController } from "../controllers/split-controller.ts";
import { WallClocks } from "../controllers/wall-clocks.ts";
import type { SetBack } from "../disk-rollback/rollback-check.ts";
import type { ShardLogs } from "../logs/cluster-chain.ts";
import { leadsLog } from "../logs/leads-log.ts";
import { LogView } from "../logs/log-view.ts";
import { unopenedLog } from "../logs/unopened-log.ts";
import { metadataGroup } from "../metadata/group-numbers.ts";
import type { ClusterIdentity } from "../metadata/identity.ts";
import type { KnownCluster } from "../metadata/known-cluster.ts";
import { type Placement, replicaNodes, servesFromStart } from "../placement/placement.ts";
import type { Placements } from "../placement/placements.ts";
import { RemoteShards } from "../shards/remote-shards.ts";
import { areLeadersKnown, problemOf, versionsOf, versionsReached } from "../shards/node-logs.ts";
import { NodeShards } from "../shards/node-shards.ts";
import type { ClusterMember, ClusterNodeOptions } from "./cluster-node-options.ts";
import { clusterLogOptions } from "./node-log-options.ts";
import { shardExtras } from "./shard-extras.ts";

export interface ClusterNodeStatus {
  readonly member: MemberId;
  readonly identity: ClusterIdentity;
  /** Why this node came back under a new generation at this start; undefined if it did not. */
  readonly damage: string | undefined;
  readonly network: PeerHubStatistics;
  /** Of the first shard; undefined until the chains of the logs are known, which at the first start takes a quorum. */
  readonly shard: ShardStatus | undefined;
}

/** A cluster as one of its nodes sees it. */
export interface ClusterView {
  readonly member: MemberId;
  /** Who belongs to the cluster. */
  readonly configuration: Configuration;
  /** In the group that keeps the present segment of the only log; where no group does, or there are several, in the metadata group. */
  readonly role: Role;
  readonly term: number;
  readonly leader: MemberId | undefined;
  /** Of the metadata group: carries out what operators ask. */
  readonly clusterLeader: MemberId | undefined;
  /** Position in the log of the first shard. */
  readonly committedPosition: number;
}

export class ClusterNode {
  readonly #options: ClusterNodeOptions;
  #backend: LogBackend | undefined;
  /** The home of a node of a cluster. */
  #log: ClusterLog | undefined;
  #opening: Promise<LogBackend> | undefined;
  #logs: Map<number, LogView> = new Map();
  #controller: ChainController | undefined;
  #spread: LeaderSpread | undefined;
  #clocks: WallClocks | undefined;
  #placement: NodePlacement | undefined;
  #splits: SplitController | undefined;
  #shards: NodeShards | undefined;
  /** Doors to shards whose replicas are on other nodes. */
  #remoteShards: RemoteShards | undefined;
  #snapshots: Map<number, ServiceSnapshots> = new Map();
  #damage: string | undefined;
  /** The disk was set back: the log is about to be closed, and opened as another member's. */
  #isLeaving = false;
  #isStopped = false;

  constructor(options: ClusterNodeOptions) {
    this.#options = options;
  }

  /** Resolves when the node serves, which takes a quorum of its cluster. Rejects where it cannot, or is stopped before. */
  async start(): Promise<void> {
    const options = this.#options;
    if (options.backend === undefined) return this.#startInCluster(options);
    const { clock, random, engines = {}, onFatal, onWaiting } = options;
    const isStopped = (): boolean => this.#isStopped;
    const surroundings = {
      engines,
      clock,
      random,
      isStopped,
      onFatal,
      ...(onWaiting === undefined ? {} : { onWaiting }),
    };
    const opening = openServiceBackend(options.backend, surroundings);
    this.#opening = opening;
    const backend = await opening;
    this.#backend = backend;
    await this.#serve(backend, await backend.opened);
  }

  async #startInCluster(options: ClusterNodeOptions & ClusterMember): Promise<void> {
    for (let setBack: SetBack | undefined; ;) {
      const mayDrop = (shard: number, upTo: number): boolean =>
        this.#shards?.mayDrop(shard, upTo) ?? options.isArchived?.() !== true;
      const opening = openClusterLog({ ...clusterLogOptions(options, () => this.#isStopped), mayDrop });
      this.#opening = opening;
      const log = await opening;
      this.#backend = this.#log = log;
      this.#isLeaving = false;
      this.#damage = setBack?.text ?? log.damage;
      if (this.#damage !== undefined) this.#options.onDamage?.(this.#damage);
      if (this.#isStopped) await this.stop();
      setBack = await this.#serveUnlessSetBack(log);
      if (setBack === undefined) return;
      // Nothing was served yet, and nothing said: what comes next is another member, on the same state.
      await this.#stopServing();
      if (this.#isStopped) throw new QuipuError("SHUTTING_DOWN", "the node is stopping");
      await log.leaveMember(setBack);
    }
  }

  /** Resolves to undefined when the node serves. */
  async #serveUnlessSetBack(log: ClusterLog): Promise<SetBack | undefined> {
    const { setBack } = log.ages;
    const serving = this.#serveCluster(log);
    const found = await Promise.race([serving.then(() => undefined), setBack]);
    if (found !== undefined) {
      this.#isLeaving = true;
      serving.catch(() => undefined);
      return found;
    }
    void setBack.then(({ text }) => {
      if (!this.#isStopped) this.#options.onFatal(setBackWhileServing(text));
    });
    return undefined;
  }

  async #serveCluster(log: ClusterLog): Promise<void> {
    const opened = await log.opened;
    await log.ages.settled;
    // This may be the log of the member that the node was before its disk was found set back: closed, and heard of late.
    if (this.#isLeaving || this.#log !== log) return;
    await this.#serve(log, opened, log);
  }

  /** `clusterLog`: the same home, if the node belongs to a cluster. */
  async #serve(backend: LogBackend, { map, logs }: ShardLogs, clusterLog?: ClusterLog): Promise<void> {
    const { store, clock, random, onFatal, observeLog, initialEngine } = this.#options;
    const groups = clusterLog?.opening.engines ?? noGroups;
    this.#logs = new Map([...logs].map(([shard, opened]) => [shard, new LogView(opened, groups)]));
    this.#controller = new ChainController({
      logs: this.#logs,
      isPlaced: (shard) => this.placements?.of(shard) !== undefined,
      isDraining: this.#isDraining,
      clock,
      random,
      metadataGroup: clusterLog === undefined ? undefined : (): ConsensusGroup | undefined => this.metadataGroup,
      engineOfSeveral: engineOfSeveral(initialEngine),
      onFatal,
    });
    if (clusterLog !== undefined) this.#followCluster(clusterLog);
    const clocks = this.#clocks;
    const remoteShards = new RemoteShards({ backend, node: this.#options, shards: () => this.#shards });
    this.#remoteShards = remoteShards;
    const extras = shardExtras(this.#options);
    const shards = new NodeShards({
      map,
      logs: new Map([...logs].filter(([shard]) => clusterLog?.opening.chainOf(shard).hasReplica !== false)),
      store,
      remoteShards,
      takesPart: (shard) => {
        const placement = this.placements?.of(shard);
        return placement === undefined || replicaNodes(placement).includes(nodeOf(backend.member));
      },
      isElsewhere: (shard) => {
        const placement = this.placements?.of(shard);
        return placement !== undefined && !servesFromStart(placement, nodeOf(backend.member));
      },
      isArchived: this.#options.isArchived,
      linkOf: (shard) => backend.linkOf(shard),
      common: {
        clock,
        random,
        ...(clocks === undefined ? {} : { votersClocks: clocks }),
        nextIdentity: (above) => backend.nextIdentity(above),
        onFatal,
        isAlone: backend.isAlone,
        voided: new VoidedCommands(clusterLog?.opening.metadata ?? backend.stopReports),
        leaderOf: (shard) => (this.#logs.get(shard)?.group ?? this.metadataGroup)?.leadership.leader,
        ...extras,
        onApplyFailure: (shard, failure) => {
          backend.stopReports?.stopped(failure);
          extras.onApplyFailure?.(shard, failure);
        },
      },
      trimLimitOf: (shard) => this.#snapshots.get(shard)?.trimLimit ?? Number.POSITIVE_INFINITY,
      ...(observeLog === undefined ? {} : { observeLog }),
      failpoint: this.#options.failpoints?.cluster,
    });
    this.#shards = shards;
    // Before anything is trimmed.
    for (const [shard, view] of this.#logs) this.#snapshotsOf(backend, shards, shard, view);
    if (this.#isStopped) await this.stop();
    const started = shards.start();
    if (clusterLog !== undefined) {
      this.#placement = this.#followPlacements(clusterLog, shards);
      this.#splits = this.#followSplits(clusterLog, shards, groups);
    }
    await started;
  }

  /** Only for a node in front of a service: the id of the log that the nodes share. */
  get logId(): string | undefined {
    return this.#backend?.logId;
  }

  /** Only for a node in front of a service. */
  get stopReports(): StopReports | undefined {
    return this.#backend?.stopReports;
  }

  readonly #isDraining = (node: number): boolean => this.placements?.draining.includes(node) === true;

  /** What the nodes of a cluster arrange among themselves: their clocks, and who leads which log. */
  #followCluster({ hub, opening }: ClusterLog): void {
    const { clock, random } = this.#options;
    const cluster = (): Configuration | undefined => this.metadataGroup?.inspect().configuration;
    const onTold = (): void => this.#shards?.all().forEach(({ parts }) => parts.replica?.stampNowMs());
    opening.singleNode.onFirst = (): void => this.#shards?.share();
    const { network } = this.#options as ClusterMember;
    // Without a network, no other clock is heard.
    if (network !== undefined) this.#clocks = new WallClocks({ hub, clock, cluster, onTold });
    const placementOf = (shard: number): Placement | undefined => this.placements?.of(shard);
    const isDraining = this.#isDraining;
    this.#spread = new LeaderSpread({ logs: this.#logs, clock, random, hub, cluster, placementOf, isDraining });
  }

  #followPlacements(log: ClusterLog, shards: NodeShards): NodePlacement {
    const { clock, random, onFatal, initialEngine, failpoints } = this.#options;
    return new NodePlacement({
      log,
      logs: this.#logs,
      shards,
      cluster: () => this.metadataGroup?.inspect().configuration,
      clock,
      random,
      engineOfSeveral: engineOfSeveral(initialEngine),
      onFatal,
      failpoint: failpoints?.cluster,
    });
  }

  #followSplits({ opening, member }: ClusterLog, shards: NodeShards, groups: GroupsOfLogs): SplitController {
    const { clock, random, onFatal } = this.#options;
    const { metadata, placements, chainOf } = opening;
    return new SplitController({
      ...{ member, metadata, placements, chainOf, shards, clock, random, onFatal },
      logs: this.#logs,
      found: async (shard, engine, base) => {
        const [first] = (await opening.found(shard, engine, base)).segments;
        invariant(first !== undefined, "a chain has a segment");
        return first;
      },
      open: (shard) => opening.openShard(shard),
      onLog: (shard, log) => {
        const view = new LogView(log, groups);
        this.#logs.set(shard, view);
        if (this.#backend !== undefined) this.#snapshotsOf(this.#backend, shards, shard, view);
      },
      cluster: () => this.metadataGroup?.inspect().configuration,
    });
  }

  #snapshotsOf({ snapshots: places }: LogBackend, shards: NodeShards, number: number, view: LogView): void {
    const { clock, random, onFatal, onPublishFailure: onFailure = (): void => undefined, settings } = this.#options;
    if (places === undefined) return;
    const publisher = settings?.publisher === undefined ? {} : { settings: settings.publisher };
    const shard = (): Shard | undefined => shards.find(number);
    const common = { places, clock, random, onFailure, onFatal };
    this.#snapshots.set(number, new ServiceSnapshots({ ...common, ...publisher, number, view, shard }));
  }

  async #stopShards(): Promise<void> {
    this.#controller?.close();
    this.#spread?.close();
    this.#clocks?.close();
    this.#splits?.close();
    const moving = this.#placement?.close();
    const publishing = [...this.#snapshots.values()].map((snapshots) => snapshots.close());
    await Promise.all([this.#shards?.stop(), this.#remoteShards?.close()]);
    await Promise.all([...publishing, moving]);
  }

  async #stopServing(): Promise<void> {
    await this.#stopShards();
    this.#shards = undefined;
    this.#logs = new Map();
  }

  /** Answers what is in progress, writes a last checkpoint, closes everything but the ports it was given. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    await this.#stopShards();
    // Whoever stops a node that reads its log closes the disk next.
    const log = await this.#opening?.catch(() => undefined);
    await log?.close();
  }

  /** While there is a reason, everything that would be written is refused with it, and reads go on. */
  suspend(reason: QuipuError | undefined): void {
    this.#backend?.suspend(reason);
  }

  /** No other node belongs to the cluster. */
  get isAlone(): boolean {
    return this.#backend?.isAlone() === true;
  }

  get member(): MemberId {
    invariant(this.#backend !== undefined, "the node has not opened its log yet");
    return this.#backend.member;
  }

  /** Undefined until the logs are open. */
  get openShards(): NodeShards | undefined {
    return this.#shards;
  }

  /** The map of the cluster, and the doors. From the moment at which the logs are open; so are the next ones. */
  get shards(): ShardSet {
    invariant(this.#shards !== undefined, "the node has not opened its log yet");
    return this.#shards;
  }

  /** How the log of a shard is doing, as this node sees it. */
  logOf(shard: number): LogView {
    invariant(this.#shards !== undefined, "the node has not opened its log yet");
    return this.#logs.get(shard) ?? unopenedLog;
  }

  /**
   * Who leads the log of a shard, as this node knows; of one that no group of the cluster keeps, who leads the cluster. Of a shard whose replicas
   * are on other nodes, only those know.
   */
  leadershipOf(shard: number): Pick<CoreView, "role" | "term" | "leader"> {
    const { group: ofLog, segmentMembers } = this.logOf(shard);
    const isElsewhere = ofLog === undefined && segmentMembers !== "service" && this.placements?.of(shard) !== undefined;
    if (isElsewhere) return { role: "follower", term: term(0), leader: undefined };
    const group = ofLog ?? this.metadataGroup;
    invariant(group !== undefined, "a node with open logs has a metadata group");
    return group.leadership;
  }

  /**
   * Whether this node does what only one replica has to do for a shard. Unlike {@link leadershipOf}, it also finds one if the shard is on some nodes
   * and no group keeps its log.
   */
  leads(shard: number): boolean {
    const placement = this.placements?.of(shard);
    const [cluster, view] = [this.metadataGroup?.inspect().configuration, this.#logs.get(shard)];
    if (placement === undefined || cluster === undefined || view === undefined) {
      return this.leadershipOf(shard).role === "leader";
    }
    const chain = this.#opened.opening.chainOf(shard);
    const nodes = [...placement.nodes, ...placement.leaving];
    return leadsLog({ member: this.member, members: membersOf(cluster), view, chain, nodes });
  }

  /** Where the replicas of the shards are. Undefined: on every node, because the nodes are in front of a service; or not known yet. */
  get placements(): Placements | undefined {
    return this.#log?.opening.placements;
  }

  /** Registers of the cluster. Undefined: the nodes are in front of a service, or the log is not open yet. */
  get metadata(): MetadataStore | undefined {
    return this.#log?.opening.metadata;
  }

  /**
   * The versions of the chains of the shards that have a replica on every node, added up: grows with each switch of a log. Placed shards
   * move by themselves when the members of the cluster change.
   */
  get chainVersions(): number {
    return versionsOf(this.#everywhere);
  }

  get #everywhere(): ReadonlyMap<number, LogView> {
    return new Map([...this.#logs].filter(([shard]) => this.placements?.of(shard) === undefined));
  }

  /**
   * The same, of the shards that this node serves and whose state has reached the present segment of the log. A node with the sum of
   * the leader needs nothing any more that only earlier segments have.
   */
  get chainVersionsReached(): number {
    return versionsReached(this.#everywhere, this.#shards);
  }

  /** Of every log that a group of the cluster keeps. */
  get knowsLeaders(): boolean {
    return areLeadersKnown(this.#logs, this.#shards, this.metadataGroup);
  }

  /** See {@link problemOf}. */
  get logProblem(): string | undefined {
    return problemOf(this.#logs);
  }

  // The first shard: the only one of many clusters; it holds the system database.

  /** Undefined until the log is open. */
  get openShard(): Shard | undefined {
    return this.#shards?.of(0);
  }

  get shard(): Shard {
    invariant(this.#shards !== undefined, "the node has not opened its log yet");
    return this.#shards.of(0);
  }

  get handler(): ReplicaHandler {
    return this.shard.handler;
  }

  get machine(): CounterMachine {
    return this.shard.machine;
  }

  get log(): VirtualLog {
    return this.logOf(0).log;
  }

  /** Keeps the present segment of the log; undefined: this node has no part in that, or no group of the cluster does it. */
  get logGroup(): ConsensusGroup | undefined {
    return this.#logs.get(0)?.group;
  }

  /** Who keeps the present segment of the log; undefined: none of the cluster, or it is not known here. */
  get logMembers(): readonly MemberId[] | undefined {
    return this.#logs.get(0)?.members;
  }

  // The node

  get isServing(): boolean {
    return this.#shards?.isServing ?? false;
  }

  get groups(): readonly ConsensusGroup[] {
    return this.#log?.opening.engines.groups() ?? [];
  }

  /** Numbers of those that have something on this node's disk, open or not. */
  get groupsMade(): readonly number[] {
    return this.#log?.opening.engines.made() ?? [];
  }

  /** Who belongs to the cluster stands in its configuration. */
  get metadataGroup(): ConsensusGroup | undefined {
    return this.#log?.opening.engines.group(metadataGroup);
  }

  /** Who leads the log, who belongs to the cluster, how far the log is; undefined before the disk is read. */
  get view(): ClusterView | undefined {
    const cluster = this.metadataGroup?.inspect();
    if (cluster === undefined) return undefined;
    const first = this.#logs.get(0);
    const { member, configuration } = cluster;
    const { role, term, leader } = this.#logs.size === 1 ? this.leadershipOf(0) : cluster;
    const committedPosition = first?.committedPosition ?? this.openShard?.status.appliedLsn ?? 0;
    return { member, configuration, role, term, leader, clusterLeader: cluster.leader, committedPosition };
  }

  get status(): ClusterNodeStatus {
    const { identity, hub } = this.#opened;
    return {
      member: identity.member,
      identity: identity.present,
      damage: this.#damage,
      network: hub.statistics(),
      shard: this.openShard?.status,
    };
  }

  /** For the next start. Rejects with DISK_FULL, or if the node is being stopped. */
  async remember(cluster: KnownCluster): Promise<void> {
    await this.#log?.known.store(cluster);
  }

  async checkpoint(): Promise<void> {
    await Promise.all((this.#shards?.all() ?? []).map((shard) => shard.checkpoint()));
  }

  get #opened(): ClusterLog {
    invariant(this.#log !== undefined, "the node has not opened its log yet");
    return this.#log;
  }
}

type GroupsOfLogs = ConstructorParameters<typeof LogView>[1];

/** Of a node in front of a service. */
const noGroups = { group: (): undefined => undefined };

function setBackWhileServing(text: string): QuipuError {
  return new QuipuError(
    "LOG_CORRUPT",
    `${text}. This process ends; at its next start the node joins its cluster anew.`,
  );
}

/** Where the log of one node goes on when others keep it too. */
function engineOfSeveral(initialEngine: string | undefined): string {
  return initialEngine === "multi-paxos" ? initialEngine : "raft";
}
