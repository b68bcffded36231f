/**
 * The node under test: the server's `NodeAssembly`, with the sizes that a seed has drawn.
 */
import { NodeBackupSource } from "@quipu/backup";
import {
  CapacityWatch,
  type ClusterAnswer,
  type ClusterMember,
  type ClusterNode,
  type ClusterNodeSettings,
  type ClusterRequest,
  type ControlPaces,
  type ControlPlane,
  type DatastoreMember,
  defaultMembershipSettings,
  defaultPlannerSettings,
  NodeAssembly,
  type NodeStatus,
  type PlannerSettings,
  slotsByLeader,
  watchedShards,
} from "@quipu/cluster";
import { invariant, QuipuError, sleep } from "@quipu/core";
import type { ConsensusGroup } from "@quipu/log";
import { keySlot, type SlotSet } from "@quipu/routing";
import {
  ControllerMonitor,
  type RequestHandler,
  KeyEvents,
  type MemoryBudget,
  type ReplicaHandler,
  WriteGate,
} from "@quipu/shard";
import type { CounterMachine } from "@quipu/state";
import { claimChecker } from "@quipu/state/testing";
import { keepRules } from "quipudb/rules/keep-rules";
import { modelHash } from "../external/model-hash.ts";
import type { ObservedGroup } from "./checker.ts";
import { NodeCopies } from "./node-copies.ts";
import type { AdminPort, GroupUnderTest, IncarnationOptions, NodeUnderTest } from "./node-under-test.ts";
import type { ClusterSwarm } from "./swarm.ts";

/** Simulated clients call the request handler, so they need no addresses. */
const nowhere = { host: "0.0.0.0", port: 0 };
const endpoints = { resp: nowhere, http: nowhere, cluster: nowhere };
const usage = { busyPercent: 0, memoryMebibytes: 100, memoryMebibytesMax: 1_024 };
/** Just above the limits. */
const shortPercent = { memory: 87, disk: 99 };

export class WholeNode implements NodeUnderTest {
  readonly #options: IncarnationOptions;
  readonly #assembly: NodeAssembly;
  readonly #control: ControlPlane;
  readonly events: KeyEvents;
  clientPort: NodeUnderTest["clientPort"];
  adminPort: AdminPort | undefined;
  #stopKeepingRules: (() => void) | undefined;
  readonly #groups = new WeakMap<ConsensusGroup, ObservedGroup>();
  #copies: NodeCopies | undefined;
  readonly #gate = new WriteGate();
  readonly #capacity: CapacityWatch | undefined;
  readonly #shortUntilMs = { memory: -Infinity, disk: -Infinity };
  #isStopping = false;

  constructor(options: IncarnationOptions) {
    this.#options = options;
    const { cluster, clock, random, swarm, failpoints, onFatal, openLinks, note } = options;
    const write = (fields: object, message: string): void => note(`${message} ${JSON.stringify(fields)}`);
    const monitor = new ControllerMonitor(clock, () => undefined, options.activity);
    this.#assembly = new NodeAssembly({
      cluster,
      clock,
      monitor,
      random,
      failpoints,
      onFatal,
      wasEvicted: options.wasEvicted,
      // The control plane logs an error only for a bug.
      log: { info: write, warn: write, error: ({ error }, text) => onFatal(new Error(`${text}: ${String(error)}`)) },
      machine: { openLinks, ownHosts: () => [], measure: () => usage, cpuMs: () => 0 },
      gate: swarm.sickness === "none" && swarm.shortages === 0 ? undefined : this.#gate,
      shards: swarm.shards,
      plannerSettings: plannerSettingsOf(swarm),
      paces: pacesOf(swarm),
      version: "simulated",
      featureLevelMax: options.featureLevelMax,
      hasLostFiles: () => false,
      onWaiting: (text) => note(`waits for ${text}`),
    });
    this.#control = this.#assembly.control;
    this.events = new KeyEvents({
      shards: () => this.#node?.openShards && watchedShards(this.#node.openShards),
      clock: options.clock,
    });
    if (swarm.plansShards) this.#gate.resources.report({ memory: budgetOf(options, () => this.#node) });
    if (swarm.shortages === 0) return;
    const percentOf = (resource: "memory" | "disk"): number =>
      clock.monotonicMs() < this.#shortUntilMs[resource]
        ? shortPercent[resource]
        : (options.fullness()[resource] ?? 10);
    this.#capacity = new CapacityWatch({
      clock,
      monitor,
      gate: this.#gate,
      log: { info: write, warn: write, error: write },
      isSpared: (capacities, ceilings) => this.#control.dropOut.check(capacities, ceilings),
      read: () =>
        Promise.resolve({
          ...{ memoryBytes: 100e9, residentBytes: 0, heapBytes: percentOf("memory"), heapBytesMax: 100 },
          ...{ diskBytes: 100e9, freeDiskBytes: (100 - percentOf("disk")) * 1e9 },
        }),
    });
  }

  get #node(): ClusterNode | undefined {
    return this.#assembly.node;
  }

  runShort(resource: "memory" | "disk", ms: number): void {
    this.#shortUntilMs[resource] = this.#options.clock.monotonicMs() + ms;
    void this.#capacity?.check();
  }

  async start(): Promise<void> {
    const { disk, store, clock, swarm } = this.#options;
    const { onFatal, observeLog, observeGroup, recovered, diverged, archive, entered } = this.#options;
    const control = this.#control;
    await this.#assembly.connect(swarm.isInDatastore ? undefined : disk);
    control.announce(endpoints, "unready");
    const member = await this.#enter();
    entered(member, control.startMode.name);
    const gate = this.#gate;
    const isGated = swarm.isFollowed || swarm.shortages > 0 || swarm.sickness !== "none" || swarm.plansShards;
    const gated = isGated ? { gate } : {};
    const node = this.#assembly.createNode({
      ...gated,
      store,
      settings: settingsOf(swarm),
      initialEngine: swarm.initialEngine,
      isArchived: () => archive !== undefined,
      observeLog,
      observeGroup: (group, raft) => observeGroup(group, this.#observed(raft)),
      recovered,
      onApplyFailure: (shard, failure) => {
        if (failure.damage === undefined || !this.#options.survivesDamage()) onFatal(failure);
        else this.#options.note(`shard ${shard}: ${failure.message}`);
      },
      onDivergence: (report) => diverged(JSON.stringify(report)),
    });
    const askLeader = node.askLeader.bind(node);
    node.askLeader = (...asked) =>
      askLeader(...asked)?.then((result) => {
        if (!(result instanceof QuipuError)) this.#options.count("decision written by the leader");
        return result;
      });
    await node.start();
    const onHandler = (handler: RequestHandler): void => this.clientPort?.serve(handler);
    const opened = this.#assembly.serve({
      protocol: swarm.protocol,
      limits: { tidyMs: swarm.tidyMs, keysPerTurn: swarm.keysPerTurn },
      onHandler,
      ...gated,
    });
    this.adminPort = {
      clock,
      // The first split replaces the handler.
      get replica() {
        return opened.handler;
      },
      get transactions() {
        return opened.transactions;
      },
    };
    // These change the rules as an operator does.
    if (swarm.workloads.some((name) => name === "quotas" || name === "passes" || name === "leases"))
      this.#stopKeepingRules = keepRules(this.adminPort);
    const inDatastore = member.datastore && member.archiving;
    const options = { ...this.#options, archive: archive && { ...archive, node: member.node, inDatastore } };
    this.#copies = new NodeCopies(options, this, gate, () => node.leads(0));
    control.announce(endpoints, "ready");
  }

  #enter(): Promise<ClusterMember | DatastoreMember> {
    const { disk, store, swarm, service } = this.#options;
    if (service !== undefined) {
      const own = { mayFound: true, hash: modelHash, memoryBytes: () => 2 ** 30, settings: membershipOf(swarm) };
      return this.#assembly.enterDatastore({ ...service, disk, store, ...own });
    }
    const entering = this.#assembly.enter(disk, store);
    if (this.#options.cluster?.peers.size === 1) void this.#initCluster();
    return entering;
  }

  /** Runs `quipu cluster init` until the node has a cluster, as the operator of the only initial member does. */
  async #initCluster(): Promise<void> {
    while (this.#node === undefined && !this.#isStopping) {
      // It is refused while the node starts, and if the cluster exists.
      await this.#control.operate({ type: "init" }).catch(() => undefined);
      await sleep(this.#options.clock, 100);
    }
  }

  operate(request: ClusterRequest): Promise<ClusterAnswer> {
    return this.#control.operate(request);
  }

  /** Returns the same object for the same group, so that a different object means that the node has reopened it. */
  #observed(group: ConsensusGroup): ObservedGroup {
    const known = this.#groups.get(group);
    if (known !== undefined) return known;
    const observed: ObservedGroup = {
      engine: group.engine,
      inspect: () => group.inspect(),
      entry: (i) => group.entry(i as never),
    };
    this.#groups.set(group, observed);
    return observed;
  }

  async stop(): Promise<void> {
    this.#isStopping = true;
    this.#control.announce(endpoints, "unready");
    if (this.clientPort !== undefined) await this.clientPort.close();
    this.#assembly.close();
    this.#stopKeepingRules?.();
    void this.#capacity?.close();
    await this.#copies?.close();
    await this.#node?.stop();
    await this.#control.closeLinks();
  }

  get handler(): ReplicaHandler | undefined {
    return this.#node?.openShard?.handler;
  }

  get clientHandler(): RequestHandler | undefined {
    return this.#assembly.clients?.handler;
  }

  get slotsByLeader(): NodeUnderTest["slotsByLeader"] {
    const reports = [...(this.#control.peers?.reports.values() ?? [])];
    return this.#node === undefined ? new Map() : slotsByLeader(this.#node, reports);
  }

  get isServing(): boolean {
    return !this.#isStopping && this.#node?.isServing === true;
  }

  get isAside(): boolean {
    return this.#gate.aside !== undefined;
  }

  get status(): NodeStatus | undefined {
    if (this.#assembly.clients === undefined) return undefined;
    const status = this.#assembly.status(this.#options.service?.service.description, false);
    // The rest is about parts that only a server has.
    return { ...status, ready: this.#control.isServing } as NodeStatus;
  }

  get hasInstalledSnapshot(): boolean {
    return (this.#node?.openShard?.status.snapshotsInstalled ?? 0) > 0;
  }

  get backup(): NodeBackupSource | undefined {
    return this.#node && NodeBackupSource.of(this.#node, "simulated", this.#options.clock);
  }

  get promotion(): NodeUnderTest["promotion"] {
    return this.#copies?.promotion;
  }

  get machines(): readonly (CounterMachine | undefined)[] {
    const shards = this.#node?.openShards;
    const machines: (CounterMachine | undefined)[] = [];
    const ended = shards?.map.merged.map(({ source }) => source) ?? [];
    for (const shard of [...(shards?.map.shards ?? []), ...ended]) machines[shard] = shards?.find(shard)?.machine;
    return machines;
  }

  wasMergedInto(shard: number, key: Uint8Array): boolean {
    const merged = this.#node?.openShards?.map.merged ?? [];
    return merged.some(({ target, sourceSlots }) => target === shard && sourceSlots.has(keySlot(key)));
  }

  serves(shard: number): boolean {
    const shards = this.#node?.openShards;
    return shards?.hasReplica(shard) === true && shards.find(shard)?.isServing === true;
  }

  hasUnstoredBelow(shard: number, position: number): boolean {
    const replica = this.#node?.openShards?.find(shard);
    const stored = replica?.parts.checkpointer?.statistics.checkpointedUpTo ?? Infinity;
    return stored < Math.min(position - 1, replica?.machine.appliedLsn ?? 0);
  }

  hasMerged(shard: number): boolean {
    return this.#node?.openShards?.map.hasEnded(shard) === true;
  }

  shardOf(key: Uint8Array): number {
    return this.#node?.openShards?.map.shardOf(keySlot(key)) ?? 0;
  }

  /** Refuses an unknown shard as a server does, for example one that a split is still creating. */
  #requireShard(shard: number): void {
    if (shard < this.#options.swarm.shards || this.#node?.openShards?.map.shards.includes(shard) === true) return;
    throw new QuipuError("INVALID_ARGUMENT", `there is no shard ${shard}`);
  }

  slotsOf(shard: number): SlotSet | undefined {
    return this.#node?.openShards?.map.slotsOf(shard);
  }

  get transactionsInFlight(): number {
    return this.#assembly.clients?.transactions?.inFlight ?? 0;
  }

  get groups(): readonly GroupUnderTest[] {
    return this.#node?.groups ?? [];
  }

  get groupsMade(): readonly number[] {
    return this.#node?.groupsMade ?? [];
  }

  async checkpoint(): Promise<void> {
    await this.#node?.checkpoint();
  }

  async reconfigure(engine: string, shard: number): Promise<unknown> {
    invariant(this.#node !== undefined, "a node that does not serve is told to switch its log");
    this.#requireShard(shard);
    return await this.#node.logOf(shard).log.reconfigure(this.#options.service?.service.engine ?? engine);
  }

  describe(): string {
    const shards = this.#node?.openShards?.all().map(({ status, machine }) => {
      const open = [...machine.transactions].map(
        ({ role, state, transaction }) => `${role} ${state} ${transaction.number}`,
      );
      return open.length === 0 ? status : { ...status, open };
    });
    return shards === undefined ? "its log is not open" : JSON.stringify({ damage: this.#node?.status.damage, shards });
  }
}

/** Returns a budget with which shards split in pieces, and a replica frees its keys before it loads a snapshot. */
function budgetOf(
  { swarm: { isCrowded, grows, shards }, hasMoreMemory }: IncarnationOptions,
  node: () => ClusterNode | undefined,
): MemoryBudget {
  return {
    copyBytesMax: 1_024,
    unfreedBytes: 0,
    get shardBytesMax(): number {
      const open = node()?.openShards;
      // A node that lacks a replica needs room to get it.
      const isFull = isCrowded && open?.map.shards.every((shard) => open.hasReplica(shard)) === true;
      if (grows && node()?.topology?.registry?.nextNode !== 4) return 2 ** 30;
      if (!isFull || hasMoreMemory() || open.map.nextShard >= shards + 2) return 2 ** 30;
      return open.all().reduce((sum, { machine }) => sum + machine.memoryBytes + machine.filterBytes, 0);
    },
  };
}

/** Returns thresholds that are low enough for the few keys and commands of a run. */
function plannerSettingsOf({ plansShards, shards, nodes }: ClusterSwarm): PlannerSettings {
  return {
    ...defaultPlannerSettings,
    lostMs: 2_000,
    healthyMs: 200,
    moveCooldownMs: 500,
    leaderCooldownMs: 300,
    roundMs: 300,
    mergeCalmMs: 500,
    splitBytesMin: 1,
    growthBytesMin: 1,
    // A run has about one command a second.
    splitCommandsMin: 0.1,
    // About two more shards: a simulated node has room for few groups.
    shardsPerNodeMax: plansShards ? (shards + 2) / Math.min(nodes, 6) : 0,
  };
}

/** Returns waits that are short enough for nodes to join, and for the planner to act, during the faults. */
function pacesOf({ plans, placements, nodes, initialMembers }: ClusterSwarm): ControlPaces {
  return {
    reportMs: placements > 0 || nodes > initialMembers ? 250 : 500,
    planner: plans ? { listenMs: 100, checkIntervalMs: 100 } : { listenMs: Infinity },
  };
}

function membershipOf({ membershipPercent }: ClusterSwarm): typeof defaultMembershipSettings {
  const { linkMs, refuteMs, trustMs, calmMs } = defaultMembershipSettings;
  const scaled = (ms: number): number => (ms * membershipPercent) / 100;
  const timeouts = { linkMs: scaled(linkMs), refuteMs: scaled(refuteMs), trustMs: scaled(trustMs) };
  return { ...timeouts, calmMs: scaled(calmMs), checkpointRecords: 10 };
}

function settingsOf(swarm: ClusterSwarm): ClusterNodeSettings {
  const { segmentBytes, frameBytesMax, recordsInFlightMax, recordBytesTarget, queuedItemsMax, tickMs } = swarm;
  // Few groups, so that runs reach the limit. But logs are kept for a standby for as long as the healing may take, and
  // on Multi-Paxos each node that comes or goes adds a group to each. A frame has room for the hard states of 58.
  const groupsMax = swarm.grows && swarm.isFollowed ? 58 : 32;
  return {
    // Small steps, so that entries are cut, and faults come between the steps. One of eight times this size must fit a frame.
    merges: { stepBytes: swarm.keysPerTurn > 2 ? Math.min(1_024, swarm.frameBytesMax / 16) : 32, keepMs: 1_000 },
    wal: { segmentBytes, frameBytesMax, groupsMax, hardStateBytesMax: swarm.hardStateBytesMax },
    raft: {
      tickMs,
      pauseMs: 5 * tickMs,
      appendBytesMax: frameBytesMax / 4,
      persistBytesMax: frameBytesMax / 4,
      followerPinBytesMax: swarm.followerPinBytes,
      rewriteBytesMax: swarm.rewriteBytesMax,
      promoteLagMax: 20,
      // Groups quiesce as early as possible, so that it happens between any two requests and during every fault.
      quiesceAfterTicks: 1,
      wakesPerTick: 1,
      appendDeadlineTicks: swarm.appendDeadlineTicks,
      tailDeadlineTicks: swarm.appendDeadlineTicks,
      forwardWindow: swarm.forwardWindow,
      core: {
        electionTicks: swarm.electionTicks,
        heartbeatTicks: swarm.heartbeatTicks,
        messageBytesMax: swarm.messageBytesMax,
        inflightMessagesMax: swarm.messagesInFlightMax,
      },
    },
    machine: { idempotencyRefusalRetentionMs: swarm.refusalRetentionMs, checker: claimChecker },
    replica: { recordsInFlightMax, recordBytesTarget, queuedItemsMax },
    checkpoints: { intervalMs: swarm.checkpointIntervalMs, sliceMs: swarm.sliceMs },
    forwarding: swarm.forwardingLimits,
    publisher: { logRecordsMin: 10, checkIntervalMs: 150 },
    snapshots: {
      chunkBytes: swarm.snapshotChunkBytes,
      windowChunks: 2,
      chunkTimeoutMs: 200,
      peerTimeoutMs: swarm.peerTimeoutMs,
    },
  };
}
