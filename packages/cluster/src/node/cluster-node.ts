/**
 * A node without its protocol servers. It wires together everything from the disk up to the request handlers of its
 * shards. The server and the simulator build on it.
 *
 *   log backend → virtual logs ─┐
 *   state store → machines ─────┴→ shards: replica, checkpointer → request handler
 *
 * {@link LogBackend} describes the kinds of log backends.
 */
import {
  type Configuration,
  type CoreView,
  type MemberId,
  membersOf,
  nodeOf,
  quorumIndex,
  type Role,
  term,
} from "@quipu/consensus";
import { invariant, QuipuError, sleep, type VersionRange, withTimeout } from "@quipu/core";
import type { ConsensusGroup, MetadataStore, PeerHubStatistics, VirtualLog } from "@quipu/log";
import type { ShardMap } from "@quipu/routing";
import {
  type Decision,
  type RemoteShard,
  type ControllerMonitor,
  isTemporary,
  type ReplicaHandler,
  type Shard,
  type ShardOptions,
  type ShardSet,
  type ShardStatus,
  VoidedCommands,
  type MemoryBudget,
} from "@quipu/shard";
import { type CounterMachine, featureLevelMax, featureLevelMin } from "@quipu/state";
import type { LogBackend } from "../backends/log-backend.ts";
import { type ClusterLog, openClusterLog } from "../backends/node-log.ts";
import { ChainController } from "../controllers/chain-controller.ts";
import { CheckpointPublisher } from "../controllers/checkpoint-publisher.ts";
import type { ClusterControllerContext } from "../controllers/controller-context.ts";
import { FeatureLevelController, type NodeLevels } from "../controllers/feature-level-controller.ts";
import { LeaderSpread } from "../controllers/leader-spread.ts";
import { LogScrub } from "../controllers/log-scrub.ts";
import { MergeController } from "../controllers/merge-controller.ts";
import { NodeController } from "../controllers/node-controller.ts";
import { PlacementController } from "../controllers/placement-controller.ts";
import { RecoveryController } from "../controllers/recovery-controller.ts";
import { ReplicaController } from "../controllers/replica-controller.ts";
import { SplitController } from "../controllers/split-controller.ts";
import { WallClocks } from "../controllers/wall-clocks.ts";
import { DatastoreBackend } from "../datastore/datastore-backend.ts";
import { MustRejoin } from "../datastore/membership.ts";
import type { Rollback } from "../disk-rollback/rollback-check.ts";
import type { ClusterLogs, ShardLogs } from "../logs/cluster-logs.ts";
import { LogView, unopenedLog } from "../logs/log-view.ts";
import { metadataGroup, onlyMemberOf } from "../metadata/group-numbers.ts";
import type { ClusterIdentity } from "../metadata/identity.ts";
import type { KnownCluster } from "../metadata/known-cluster.ts";
import { NodeShards } from "../shards/node-shards.ts";
import { RemoteShards } from "../shards/remote-shards.ts";
import { copyOf, type ShardCopy } from "../shards/shard-copy.ts";
import { awaitsReplicas, everywhere, hasReplicaOn, type Placement, servesFromStart } from "../topology/placement.ts";
import { publishedOf } from "../topology/publishing.ts";
import type { Topology } from "../topology/topology.ts";
import {
  type ClusterMember,
  type ClusterNodeOptions,
  type DatastoreMember,
  shardExtras,
} from "./cluster-node-options.ts";
import { handOver } from "./hand-over.ts";

export interface ClusterNodeStatus {
  readonly member: MemberId;
  readonly identity: ClusterIdentity;
  /** The damage that made this node rejoin under a new generation at this start. Undefined if there was none. */
  readonly damage: string | undefined;
  readonly network: PeerHubStatistics;
  /**
   * The status of the first shard. Undefined until the chains of the logs are known, which needs a quorum at the first
   * start.
   */
  readonly shard: ShardStatus | undefined;
}

/** A cluster as one of its nodes sees it. */
export interface ClusterView {
  readonly member: MemberId;
  /** The members of the cluster. */
  readonly configuration: Configuration;
  /** False if this node is not among them, or is leaving. */
  readonly isMember: boolean;
  /**
   * This node's role in the group of the only log. If there are several logs, or no group stores the log, its role in
   * the metadata group.
   */
  readonly role: Role;
  readonly term: number;
  readonly leader: MemberId | undefined;
  /** The leader of the metadata group, which executes operators' requests. */
  readonly clusterLeader: MemberId | undefined;
  /** The last committed position in the log of the first shard. */
  readonly committedPosition: number;
}

/** The wait of a starting node for the topology, and the pause before it asks again. */
const catchUp = { timeoutMs: 1_000, pauseMs: 100 };

/**
 * A node with its logs, shards and controllers, but without protocol servers. Call {@link ClusterNode.start} before
 * using it.
 */
export class ClusterNode {
  readonly #options: ClusterNodeOptions;
  #backend: LogBackend | undefined;
  /** The same backend, if the node has an own log, or else if it is in a datastore. */
  #log: ClusterLog | undefined;
  #datastore: DatastoreBackend | undefined;
  #opening: Promise<LogBackend> | undefined;
  #logs: Map<number, LogView> = new Map();
  /** The background tasks, in the order in which they were started. */
  readonly #controllers: { close(): Promise<void> | void }[] = [];
  #shards: NodeShards | undefined;
  /** The request handlers for shards whose replicas are on other nodes. */
  #remoteShards: RemoteShards | undefined;
  #featureLevel: FeatureLevelController | undefined;
  #damage: string | undefined;
  /** True after a disk rollback was detected, until the log is reopened under a new member id. */
  #isLeaving = false;
  #isStopped = false;
  /** The stop of the shards that {@link abandon} has begun. */
  #abandoning: Promise<void> | undefined;

  constructor(options: ClusterNodeOptions) {
    this.#options = options;
  }

  /**
   * Starts the node. Resolves when it serves, which needs a quorum of its cluster. Rejects if it cannot start, or is
   * stopped first.
   */
  start(): Promise<void> {
    const options = this.#options;
    return options.datastore === undefined ? this.#startWithOwnLog(options) : this.#startInDatastore(options);
  }

  readonly #mayDrop = (shard: number, upTo: number): boolean =>
    this.#shards?.mayDrop(shard, upTo) ?? this.#options.isArchived?.() !== true;

  async #startInDatastore(options: ClusterNodeOptions & DatastoreMember): Promise<void> {
    const keptAbove = (shard: number): number => this.#shards?.keptAbove(shard) ?? Infinity;
    const backend = new DatastoreBackend({ ...options, mayDrop: this.#mayDrop, keptAbove });
    this.#backend = this.#datastore = backend;
    this.#opening = Promise.resolve(backend);
    await this.#serve(backend, await backend.opened);
  }

  async #startWithOwnLog(options: ClusterNodeOptions & ClusterMember): Promise<void> {
    for (let rollback: Rollback | undefined; ;) {
      const opening = openClusterLog({
        ...options,
        wal: options.settings?.wal,
        settings: options.settings?.raft,
        isStopped: () => this.#isStopped,
        mayDrop: this.#mayDrop,
      });
      this.#opening = opening;
      const log = await opening;
      this.#backend = this.#log = log;
      this.#isLeaving = false;
      this.#damage = rollback?.text ?? log.damage;
      if (this.#damage !== undefined) this.#options.onDamage?.(this.#damage);
      if (this.#isStopped) await this.stop();
      rollback = await this.#serveUnlessRolledBack(log);
      if (rollback === undefined) return;
      // The node has not served clients or sent any group's messages yet, so it can restart as a new member with the
      // same state.
      await this.#stopServing();
      if (this.#isStopped) throw new QuipuError("SHUTTING_DOWN", "the node is stopping");
      await log.leaveMember(rollback);
    }
  }

  /**
   * Resolves to undefined when the node serves, or to the rollback if one is detected first. A later rollback is fatal.
   */
  async #serveUnlessRolledBack(log: ClusterLog): Promise<Rollback | undefined> {
    const { rollback } = log.rollbackCheck;
    const serving = this.#serveCluster(log);
    const found = await Promise.race([serving.then(() => undefined), rollback]);
    if (found !== undefined) {
      this.#isLeaving = true;
      serving.catch(() => undefined);
      return found;
    }
    void rollback.then(({ text }) => {
      if (!this.#isStopped) this.#options.onFatal(rolledBackWhileServing(text));
    });
    return undefined;
  }

  async #serveCluster(log: ClusterLog): Promise<void> {
    const opened = await log.opened;
    await log.rollbackCheck.settled;
    // After a rollback, the log of the previous member may finish opening late. It is closed, so ignore it.
    if (this.#isLeaving || this.#log !== log) return;
    await this.#serve(log, opened);
    if (opened.map.shards.length > 1 && !log.isAlone()) await this.#catchUp(log);
  }

  /**
   * Waits until this node has the cluster's topology. Two old replicas of a recovered shard may start together, and are a
   * majority of its old log until they know of the new one (L4). A node that cannot store the topology does not wait.
   */
  async #catchUp({ opening: { topology, metadata } }: ClusterLog): Promise<void> {
    const { clock } = this.#options;
    for (; !metadata.isStalled; await sleep(clock, catchUp.pauseMs)) {
      if (this.#isStopped) throw new QuipuError("SHUTTING_DOWN", "the node is stopping");
      try {
        const synced = topology.sync().then(() => true);
        if ((await withTimeout(clock, catchUp.timeoutMs, synced)) === true) return;
      } catch (error) {
        if (!isTemporary(error)) throw error;
      }
    }
  }

  /** Starts the controllers and shards. */
  async #serve(backend: LogBackend, { map, logs }: ShardLogs): Promise<void> {
    const { store, clock, random, onFatal, observeLog } = this.#options;
    const { opening } = backend;
    const { topology, engines: groups } = opening;
    this.#logs = new Map([...logs].map(([shard, opened]) => [shard, new LogView(opened, groups)]));
    const chainOf = (shard: number) => opening.chainOf(shard);
    this.#controllers.push(topology.watch(() => this.monitor?.activity.alert()));
    this.#controllers.push(new ChainController({ ...this.#context, chainOf }));
    const votersClocks = this.#exchangeClocks(backend);
    const recoveredAt = (shard: number): number | undefined => topology.placementOf(shard).recoveredAt;
    const remoteShards = new RemoteShards({
      backend,
      node: this.#options,
      limits: shardExtras(this.#options).replica,
      shards: () => this.#shards,
      isDrained: (shard, member) => topology.placementOf(shard).drained.includes(nodeOf(member)),
      featureLevel: () => Math.min(topology.featureLevel, this.featureLevels.max),
      recoveredAt,
    });
    this.#remoteShards = remoteShards;
    const isRecovering = (shard: number): boolean => topology.placementOf(shard).recovery !== undefined;
    const shards = new NodeShards({
      map,
      logs: new Map([...logs].filter(([shard]) => chainOf(shard).hasReplica && !isRecovering(shard))),
      isRecovering,
      tiedParentOf: (shard) => publishedOf(topology.state, shard).parent,
      store,
      remoteShards,
      logStartOf: (shard) => {
        const segment = this.#logs.get(shard)?.segment;
        return topology.map?.mergeOf(shard)?.target === shard ? 0 : (segment?.jumpsTo ?? segment?.base ?? 0);
      },
      takesPart: (shard) =>
        topology.map?.hasEnded(shard) !== true && hasReplicaOn(this.placementOf(shard), nodeOf(backend.member)),
      isElsewhere: (shard) => !servesFromStart(this.placementOf(shard), nodeOf(backend.member)),
      isArchived: this.#options.isArchived,
      linkOf: (shard) => backend.linkOf(shard),
      checkpointLinkOf: (shard) => this.#datastore?.checkpointLinkOf(shard),
      common: {
        clock,
        random,
        activity: this.monitor?.activity,
        votersClocks,
        latest: { logTimeMs: 0, isConfirmedByUptime: this.#options.isClockConfirmed },
        nextIdentity: (above) => backend.nextIdentity(above),
        onFatal,
        isAlone: backend.isAlone,
        recoveredAt,
        featureLevel: () => topology.featureLevel,
        voided: new VoidedCommands(opening.metadata),
        leaderOf: (shard) => (this.#logs.get(shard)?.group ?? this.metadataGroup)?.leadership.leader,
        ...shardExtras(this.#options),
        ...this.#optionsInDatastore,
      },
      trimLimitOf: (shard) => this.#datastore?.chainOf(shard).trimLimit ?? Infinity,
      isNearlyFull: () => this.#datastore?.datastore.isNearlyFull === true,
      observeLog,
    });
    this.#shards = shards;
    if (this.#isStopped) await this.stop();
    const started = shards.start();
    this.#followTopology(backend, shards, votersClocks);
    await started;
    // The process may stop before the first pass.
    await this.#featureLevel?.runNow();
  }

  /** The options in which the shards of a node in a datastore differ. Empty on other nodes. */
  get #optionsInDatastore(): Partial<ShardOptions> {
    const topology = this.#datastore?.topology;
    const { onFatal } = this.#options;
    if (topology === undefined) return {};
    return {
      leaderOf: (shard) => topology.leaderOf(shard),
      onFatal: (error) => {
        // A process that stops ends all waits for the datastore, before it stops its shards.
        if (error instanceof QuipuError && error.code === "SHUTTING_DOWN") return;
        const isOfCopy = error instanceof QuipuError && ["STORE_CORRUPT", "STATE_DIVERGED"].includes(error.code);
        onFatal(isOfCopy ? new MustRejoin(`this node's copy of a shard is unusable (${error.message})`, error) : error);
      },
    };
  }

  get scrub(): ClusterNodeOptions["store"]["scrubStatus"] {
    return this.#options.store.scrubStatus;
  }

  /** The monitor to which the controllers of this node report. */
  get monitor(): ControllerMonitor | undefined {
    return this.#options.monitor;
  }

  /** The ports and the logs, which all controllers of the node share. */
  get #context() {
    const { clock, random, onFatal, monitor, failpoints } = this.#options;
    return { clock, random, onFatal, monitor, logs: this.#logs, failpoint: failpoints?.cluster };
  }

  /** Starts to exchange clock readings with the other nodes. Returns undefined if there can be none. */
  #exchangeClocks({ hub, opening }: LogBackend): WallClocks | undefined {
    if (this.#options.network === undefined) return undefined;
    const onRound = (): void => this.#shards?.all().forEach(({ parts }) => parts.replica?.stampNowMs());
    const cluster = () => opening.topology.members;
    const service = this.#options.datastore?.service;
    const datastoreOffsetMs = () => service?.clockOffsetMs;
    const clocks = new WallClocks({ ...this.#context, hub, onRound, cluster, datastoreOffsetMs });
    this.#controllers.push(clocks);
    return clocks;
  }

  /** Starts the controllers that make this node's logs, replicas and leaders follow the topology. */
  #followTopology(
    { opening, member, hub }: LogBackend,
    shards: NodeShards,
    votersClocks: WallClocks | undefined,
  ): void {
    const { topology, engines: groups } = opening;
    const { datastore, settings, initialEngine } = this.#options;
    const chainOf = (shard: number) => opening.chainOf(shard);
    for (const [shard, replica] of shards.entries()) chainOf(shard).follow(replica);
    const context = { ...this.#context, member, topology, groups, chainOf, shards, isSick: this.isSick };
    const replicatedEngine = initialEngine === "multi-paxos" ? "multi-paxos" : "raft";
    const { scrubber } = this.#options.store;
    if (datastore !== undefined)
      this.#controllers.push(
        new CheckpointPublisher({ ...context, datastore, scrubber, settings: settings?.publisher }),
      );
    if (this.#log !== undefined) {
      const { singleNode, metadata } = this.#log.opening;
      this.#controllers.push({ close: singleNode.onFirstOther(() => shards.share()) });
      this.#controllers.push(
        this.#followRecoveries(context, votersClocks),
        new LeaderSpread({ ...context, hub, metadata }),
      );
      this.#controllers.push(
        new LogScrub({ ...context, ...this.#log.files, scrubber, onDamage: this.#options.onGivenUp }),
      );
    }
    const store = (level: number) => this.#log?.identity.raiseFeatureLevel(level);
    this.#featureLevel = new FeatureLevelController({ ...context, store, supported: this.featureLevels });
    this.#controllers.push(
      this.#featureLevel,
      new PlacementController({ ...context, hub, replicatedEngine }),
      new NodeController({ ...context, nextHops: this.nextHops }),
      new ReplicaController(context),
      this.#followSplits(opening, context),
      this.#followMerges(opening, context),
    );
  }

  #followRecoveries(context: ClusterControllerContext, votersClocks: WallClocks | undefined): RecoveryController {
    const { store, random } = this.#options;
    const { machine } = shardExtras(this.#options);
    const onChange = (): void => this.#remoteShards?.replaceRecovered();
    return new RecoveryController({ ...context, store, random, machine, votersClocks, onChange });
  }

  #followMerges(opening: ClusterLogs, context: ClusterControllerContext): MergeController {
    const { random, store, settings } = this.#options;
    const dropLog = async (shard: number): Promise<void> => {
      this.#logs.delete(shard);
      await opening.dropLog(shard);
    };
    const forget = (map: ShardMap): Promise<void> => {
      this.#remoteShards?.forget(map);
      context.shards.forget(map);
      return opening.forget(map);
    };
    const removeRemains = this.#datastore?.removeRemains.bind(this.#datastore);
    const ofLogs = { dropLog, forget, removeRemains };
    return new MergeController({ ...context, random, store, settings: settings?.merges, ...ofLogs });
  }

  #followSplits(opening: ClusterLogs, context: ClusterControllerContext): SplitController {
    return new SplitController({
      ...context,
      createLog: async (shard, engine, base) => {
        const [first] = (await opening.createLog(shard, engine, base)).segments;
        invariant(first !== undefined, "a chain has a segment");
        return first;
      },
      open: (shard) => opening.openShard(shard),
      onLog: (shard, log) => void this.#logs.set(shard, new LogView(log, context.groups)),
    });
  }

  async #stopShards(): Promise<void> {
    const closing = this.#controllers.splice(0).map(async (each) => await each.close());
    await Promise.all([this.#shards?.stop(), this.#remoteShards?.close(), ...closing]);
  }

  async #stopServing(): Promise<void> {
    await this.#stopShards();
    this.#shards = undefined;
    this.#logs = new Map();
  }

  /** Fails all requests, also those in flight. An evicted node can complete none, so its stop must not wait for them. */
  abandon(): void {
    for (const shard of this.#shards?.all() ?? []) shard.abandon().catch(this.#options.onFatal);
    this.#remoteShards?.abandon();
    this.#abandoning = this.#stopShards().catch(this.#options.onFatal);
  }

  /**
   * Answers the requests in flight, writes a last checkpoint, and closes everything except the ports that were passed
   * in.
   */
  async stop(): Promise<void> {
    this.#isStopped = true;
    if (this.#options.datastore !== undefined) await this.#options.membership.beginStop();
    await Promise.all([this.#abandoning, this.#stopShards()]);
    // Wait for a log that is still being opened, because the caller closes the disk next.
    const log = await this.#opening?.catch(() => undefined);
    // This comes last, because other nodes would soon give the leaderships back.
    await this.handOver();
    await log?.close();
  }

  /** Resolves when other nodes lead this node's groups, or cannot take them. */
  async handOver(): Promise<void> {
    // Not only the current ones: a node whose disk hangs does not learn of a switch to a group that it leads.
    if (this.#log !== undefined) await handOver(this.#log.opening.engines.groups(), this.#log.hub, this.#options.clock);
  }

  /**
   * True if the nodes with these reports are a majority in each group of this node, so that every log goes on without
   * it. In a datastore, one of them has to serve each of its shards.
   */
  canBeSparedBy(
    reports: readonly { readonly member: number; readonly unserved?: readonly number[] | undefined }[],
  ): boolean {
    if (this.#datastore !== undefined) {
      const isServed = (shard: number): boolean => reports.some(({ unserved }) => unserved?.includes(shard) !== true);
      const own = this.#shards?.map.shards.filter((shard) => this.#shards?.hasReplica(shard) === true) ?? [];
      return reports.length > 0 && own.every(isServed);
    }
    const members = reports.map(({ member }) => member);
    const isLocal = [...this.#logs.values()].some(({ segment }) => segment && onlyMemberOf(segment) === this.member);
    // A group that this node has yet to join has no members here, and doesn't need it.
    const groups = this.#currentGroups.filter(({ configuration }) => configuration.voters.length > 0);
    const isQuorum = ({ configuration }: ConsensusGroup): boolean =>
      quorumIndex(configuration, (member) => Number(members.includes(member))) > 0;
    return !isLocal && groups.length > 0 && groups.every(isQuorum);
  }

  /** The metadata group, and those that store the current segments of the logs. */
  get #currentGroups(): readonly ConsensusGroup[] {
    return [this.metadataGroup, ...[...this.#logs.values()].map(({ group }) => group)].flatMap((group) => group ?? []);
  }

  /** Refuses all writes with `reason`, until this is called with undefined. Reads continue. */
  suspend(reason: QuipuError | undefined): void {
    this.#backend?.suspend(reason);
  }

  /** True if no group of this node is awake. */
  get isQuiesced(): boolean {
    return this.#log?.opening.engines.groups().every(({ isQuiesced }) => isQuiesced) !== false;
  }

  /** The sum of the terms of this node's groups, which changes with every election. */
  get terms(): number {
    return this.#log?.opening.engines.groups().reduce((sum, { leadership }) => sum + leadership.term, 0) ?? 0;
  }

  /** True if all replicas serve, and no change of nodes, shards or logs is in progress. */
  get isSettled(): boolean {
    const topology = this.topology;
    const shards = this.#shards;
    if (topology === undefined || shards === undefined) return false;
    const { splits = [], merges = [] } = topology.map ?? {};
    const isInPlace = (placement: Placement): boolean =>
      !awaitsReplicas(placement) && placement.split === undefined && placement.recovery === undefined;
    return (
      splits.length + merges.length === 0 &&
      (topology.registry?.nodes ?? []).every(({ state }) => state === "active") &&
      shards.all().every(({ isServing, parts }) => isServing && parts.replica?.logDamage === undefined) &&
      shards.map.shards.every((shard) => isInPlace(topology.placementOf(shard))) &&
      [...this.#logs.values()].every(({ log }) => log.chain().next === undefined)
    );
  }

  /** The feature levels that this node supports. */
  get featureLevels(): VersionRange {
    return { min: featureLevelMin, max: this.#options.featureLevelMax ?? featureLevelMax };
  }

  /** Brings the cluster's feature level into force on this node without waiting for the next pass. */
  async applyFeatureLevel(): Promise<NodeLevels> {
    await this.#featureLevel?.runNow();
    return { max: this.featureLevels.max, inForce: this.#featureLevel?.levelInForce ?? 0 };
  }

  /** True if no other node belongs to the cluster. */
  get isAlone(): boolean {
    return this.#backend?.isAlone() === true;
  }

  get member(): MemberId {
    invariant(this.#backend !== undefined, "the node has not opened its log yet");
    return this.#backend.member;
  }

  /** This node's shards. Undefined until the logs are open. */
  get openShards(): NodeShards | undefined {
    return this.#shards;
  }

  /** The shard map and the shards' request handlers. Must not be read before the logs are open. */
  get shards(): ShardSet {
    invariant(this.#shards !== undefined, "the node has not opened its log yet");
    return this.#shards;
  }

  /** Returns this node's view of a shard's log. Must not be called before the logs are open. */
  logOf(shard: number): LogView {
    invariant(this.#shards !== undefined, "the node has not opened its log yet");
    return this.#logs.get(shard) ?? unopenedLog;
  }

  /**
   * Returns the leadership of a shard's log, as this node knows it. If no consensus group stores the log, returns that
   * of the metadata group. The leader is unknown if the shard's replicas are on other nodes. During a hand-over it is
   * the previous one.
   */
  leadershipOf(shard: number): Pick<CoreView, "role" | "term" | "leader"> {
    if (this.#datastore !== undefined) return this.#leadershipFor(this.#datastore.topology.leaderOf(shard));
    const log = this.logOf(shard);
    const isElsewhere = log.group === undefined && this.placementOf(shard).phase !== "everywhere";
    // A node that stops closes its groups before it forgets its shards.
    const group = isElsewhere ? undefined : (log.group ?? this.metadataGroup);
    return group?.namedLeadership ?? { role: "follower", term: term(0), leader: undefined };
  }

  /** See {@link RemoteShard.decide}. During an election, a node with a replica waits with its own record. */
  askLeader(shard: number, decision: Decision, user: string | undefined): ReturnType<RemoteShard["decide"]> {
    const { role, leader } = this.leadershipOf(shard);
    if (role === "leader" || (leader === undefined && this.#shards?.hasReplica(shard) !== false)) return undefined;
    return this.#remoteShards?.of(shard).decide(decision, user, leader);
  }

  /** In a datastore, the leaders follow from the metadata, so its position serves as their term. */
  #leadershipFor(leader: MemberId | undefined): Pick<CoreView, "role" | "term" | "leader"> {
    return {
      role: leader === this.member ? "leader" : "follower",
      term: term(this.#datastore?.metadata.position ?? 0),
      leader,
    };
  }

  /** True if this node leads the cluster, and so runs the planner. */
  get leadsCluster(): boolean {
    if (this.#datastore !== undefined) return this.#datastore.topology.clusterLeader === this.member;
    return this.metadataGroup?.leadership.role === "leader";
  }

  /** The other members to which this node can send. */
  get reachable(): readonly MemberId[] {
    return this.#backend?.hub.peers() ?? [];
  }

  /** The first hop of each known route to another member, which is the member itself for a direct link. */
  readonly nextHops = (member: MemberId): readonly MemberId[] => this.#backend?.hub.routes.nextHops(member) ?? [];

  /** True if another member reports that it is sick. */
  readonly isSick = (member: MemberId): boolean => this.#options.isSick?.(member) === true;

  /** True if this node runs the shard's maintenance tasks: see {@link ShardLog.isLeader}. */
  leads(shard: number): boolean {
    // A disk error closes the groups before the background tasks have stopped.
    const isOpen = this.metadataGroup !== undefined || this.#datastore !== undefined;
    return isOpen && this.#logs.has(shard) && this.#opened.opening.chainOf(shard).isLeader;
  }

  /** Returns this node's copy of the shard's placement. */
  placementOf(shard: number): Placement {
    return this.topology?.placementOf(shard) ?? everywhere;
  }

  /** The topology of the cluster. Undefined until the log is open. */
  get topology(): Topology | undefined {
    return this.#backend?.opening.topology;
  }

  /** The registers of the cluster. Undefined until the log is open. */
  get metadata(): MetadataStore | undefined {
    return this.#backend?.opening.metadata;
  }

  /**
   * True if the leader of shard 0 is known, which every node needs for users and settings. If no group stores its log,
   * the leader of the metadata group counts.
   */
  get knowsLeader(): boolean {
    const log = this.#logs.get(0);
    return log?.members === undefined || (log.group ?? this.metadataGroup)?.leadership.leader !== undefined;
  }

  /**
   * The reason why the datastore has been unreachable for some time, or the damage before which this node waits. The
   * logs of other shards than the first do not count: the trouble of one of them would be that of all its replicas.
   */
  get logProblem(): string | undefined {
    const ofFirst = this.#logs.get(0)?.log.problem?.() ?? this.#shards?.find(0)?.parts.replica?.logDamage?.text;
    return this.#datastore?.metadata.problem ?? ofFirst;
  }

  // The first shard. It holds the system database, and is the only shard in many clusters.

  /** The first shard. Undefined until the log is open. */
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

  /**
   * The group that stores the current segment of the first shard's log. Undefined if this node is not in it, or if no
   * consensus group stores the segment.
   */
  get logGroup(): ConsensusGroup | undefined {
    return this.#logs.get(0)?.group;
  }

  // The node

  get isServing(): boolean {
    return this.#shards?.isServing ?? false;
  }

  /** True while the node drops out, because its disk or its memory is full. */
  get isFull(): boolean {
    return this.#options.gate?.errorOf("full") !== undefined;
  }

  /** The bytes that the disk takes before new entries are refused. Infinity if unknown. */
  get diskRoomBytes(): number {
    return this.#options.gate?.resources.room.diskBytes ?? Infinity;
  }

  /** Resolves to this node's copy of a shard that may have lost its majority. Must not be called before the logs are open. */
  copyOf(shard: number): Promise<ShardCopy> {
    invariant(this.#shards !== undefined, "the node has not opened its log yet");
    const { topology, engines: groups } = this.#opened.opening;
    return copyOf(shard, { topology, groups, shards: this.#shards, store: this.#options.store });
  }

  /** Undefined if unknown. */
  get memory(): MemoryBudget | undefined {
    return this.#options.gate?.resources.room.memory;
  }

  diskBytesOf(shard: number): number {
    return this.#options.store.bytesOf(shard);
  }

  get groups(): readonly ConsensusGroup[] {
    return this.#log?.opening.engines.groups() ?? [];
  }

  /** The numbers of the groups that have data on this node's disk, open or not. */
  get groupsMade(): readonly number[] {
    return this.#log?.opening.engines.made() ?? [];
  }

  /**
   * The metadata group, whose members are the members of the cluster. Undefined until it is open, and in a datastore.
   */
  get metadataGroup(): ConsensusGroup | undefined {
    return this.#log?.opening.engines.group(metadataGroup);
  }

  /** The log's leader and committed position, and the cluster's members. Undefined until the metadata group is open. */
  get view(): ClusterView | undefined {
    const topology = this.#datastore?.topology;
    const cluster = topology
      ? { member: this.member, configuration: topology.members, ...this.#leadershipFor(topology.clusterLeader) }
      : this.metadataGroup?.inspect();
    if (cluster === undefined) return undefined;
    const first = this.#logs.get(0);
    const { member, configuration } = cluster;
    const { role, term, leader } = this.#logs.size === 1 ? this.leadershipOf(0) : cluster;
    const committedPosition = first?.committedPosition ?? this.openShard?.status.appliedLsn ?? 0;
    const isMember = membersOf(this.#opened.opening.topology.members).includes(member);
    return { member, configuration, isMember, role, term, leader, clusterLeader: cluster.leader, committedPosition };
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

  /**
   * Stores the node's name and its peers' addresses for the next start. Rejects with DISK_FULL, or if the node is
   * stopping.
   */
  async remember(cluster: KnownCluster): Promise<void> {
    await this.#log?.known.store(cluster);
  }

  async checkpoint(): Promise<void> {
    await Promise.all((this.#shards?.all() ?? []).map((shard) => shard.checkpoint()));
  }

  get #opened(): LogBackend {
    invariant(this.#backend !== undefined, "the node has not opened its log yet");
    return this.#backend;
  }
}

function rolledBackWhileServing(text: string): QuipuError {
  return new QuipuError(
    "LOG_CORRUPT",
    `${text}. This process will exit, and the node will rejoin its cluster as a new member at its next start.`,
  );
}
