/**
 * The node under test: `ClusterNode` of @quipu/cluster and its request handler, started as the server starts them, with
 * the sizes that a seed has drawn.
 */
import { NodeBackupSource } from "@quipu/backup";
import {
  AdmittedNodes,
  ClusterHandler,
  ClusterNode,
  type ClusterNodeSettings,
  Departures,
  MemberChanges,
  place,
  type PlannerDriver,
  prepareAlone,
  requestSplit,
  ShardMoves,
  watchedShards,
} from "@quipu/cluster";
import { invariant, QuipuError } from "@quipu/core";
import type { ConsensusGroup } from "@quipu/log";
import { keySlot, type SlotSet } from "@quipu/routing";
import { type RequestHandler, KeyEvents, type ReplicaHandler, WriteGate } from "@quipu/shard";
import type { CounterMachine } from "@quipu/state";
import type { ObservedGroup } from "./checker.ts";
import { NodeCopies } from "./node-copies.ts";
import type { GroupUnderTest, IncarnationOptions, NodeUnderTest } from "./node-under-test.ts";
import { planFor } from "./planned-cluster.ts";
import type { ClusterSwarm } from "./swarm.ts";

/** The timeout of an operator's request. The error then says why it takes so long. */
const operationMsMax = 5_000;
/** An arbitrary cluster id, shared by all nodes. */
const clusterId = 0x5eed;

export class WholeNode implements NodeUnderTest {
  readonly #options: IncarnationOptions;
  #node: ClusterNode | undefined;
  #opened: ClusterHandler | undefined;
  #planner: PlannerDriver | undefined;
  readonly events: KeyEvents;
  clientPort: NodeUnderTest["clientPort"];
  readonly #groups = new WeakMap<ConsensusGroup, ObservedGroup>();
  #departures: Departures | undefined;
  #moves: ShardMoves | undefined;
  #copies: NodeCopies | undefined;
  #isStopping = false;

  constructor(options: IncarnationOptions) {
    this.#options = options;
    this.events = new KeyEvents({
      shards: () => this.#node?.openShards && watchedShards(this.#node.openShards),
      clock: options.clock,
      failpoint: options.failpoints.events,
    });
  }

  async start(): Promise<void> {
    const { disk, store, network, clock, random, node, bootstrap, swarm, failpoints, engines } = this.#options;
    const { onFatal, observeLog, observeGroup, recovered, diverged, registry, archive } = this.#options;
    const isAlone = swarm.nodes === 1;
    const membership = isAlone
      ? await prepareAlone({ disk, store, random, onFatal })
      : { cluster: clusterId, node, bootstrap };
    const admitted = new AdmittedNodes({
      group: () => this.#node?.metadataGroup,
      isListed: (other) => registry.admits(other, node),
      readList: () => registry.read(node, this.#untilCurrent()),
    });
    const gate = new WriteGate();
    const gated = swarm.isFollowed ? { gate } : {};
    this.#node = new ClusterNode({
      ...gated,
      disk,
      store,
      ...(isAlone ? {} : { network }),
      clock,
      random,
      cluster: membership.cluster,
      node: membership.node,
      bootstrap: membership.bootstrap,
      settings: settingsOf(swarm, (other) => admitted.admits(other)),
      initialEngine: swarm.initialEngine,
      shards: swarm.shards,
      isArchived: () => archive !== undefined,
      engines,
      failpoints,
      onFatal,
      observeLog,
      observeGroup: (group, raft) => observeGroup(group, this.#observed(raft)),
      recovered,
      onDivergence: (report) => diverged(JSON.stringify(report)),
    });
    await this.#node.start();
    const onHandler = (handler: RequestHandler): void => this.clientPort?.serve(handler);
    this.#opened = new ClusterHandler({
      node: this.#node,
      clock,
      random,
      protocol: swarm.protocol,
      onHandler,
      ...gated,
    });
    this.#copies = new NodeCopies(this.#options, this, gate, () => this.#node?.leads(0) === true);
    this.#operateOn(this.#node);
    if (swarm.plans) this.#planner = planFor(this.#node, this.#options.planner, { clock, random, onFatal });
  }

  /** Waits until this node has applied the first shard's log up to its tail, as a linearizable read would. */
  async #untilCurrent(): Promise<void> {
    const node = this.#node;
    if (node?.openShard === undefined) throw new QuipuError("OVERLOADED", "the node is starting");
    const { tail } = await node.log.tail();
    while (node.machine.appliedLsn + 1 < tail) {
      await new Promise<void>((resolve) => void this.#options.clock.setTimer(1, resolve));
    }
  }

  /** Creates the objects that execute operators' requests while this node leads the cluster. */
  #operateOn(node: ClusterNode): void {
    const { clock, registry, node: own, failpoints } = this.#options;
    const failpoint = failpoints.cluster;
    const nameOf = (number: number): string => `n${number}`;
    const members = new MemberChanges({
      ...{ node, clock, nameOf, failpoint },
      reachedBy: (member) => registry.reachedBy(member),
    });
    this.#moves = new ShardMoves({ node, clock, nameOf, failpoint, behind: (number) => members.behind(number) });
    const decommission = (number: number): Promise<void> => Promise.resolve(registry.decommission(number, own));
    this.#departures = new Departures({ node, clock, nameOf, members, moves: this.#moves, decommission });
  }

  async letGo(node: number): Promise<boolean> {
    const departures = this.#departures;
    invariant(departures !== undefined, "a node that does not serve is asked to let another one go");
    const { clock } = this.#options;
    const isEmpty = await departures.drain(node, clock.monotonicMs() + operationMsMax);
    return isEmpty && (await departures.remove(node, clock.monotonicMs() + operationMsMax));
  }

  get chainVersionsReached(): number | undefined {
    return this.#node?.openShards === undefined ? undefined : this.#node.chainVersionsReached;
  }

  get isLeading(): boolean {
    return this.#node?.metadataGroup?.inspect().role === "leader";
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
    if (this.clientPort !== undefined) await this.clientPort.close();
    this.#opened?.transactions?.close();
    await this.#planner?.close();
    await this.#copies?.close();
    await this.#node?.stop();
  }

  get handler(): ReplicaHandler | undefined {
    return this.#node?.openShard?.handler;
  }

  get clientHandler(): RequestHandler | undefined {
    return this.#opened?.handler;
  }

  get isServing(): boolean {
    return !this.#isStopping && this.#node?.isServing === true;
  }

  get backup(): NodeBackupSource | undefined {
    const node = this.#node;
    const shards = node?.openShards;
    if (node === undefined || shards === undefined) return undefined;
    const { clock } = this.#options;
    const leads = (shard: number): boolean => node.leads(shard);
    return new NodeBackupSource({
      cluster: "simulated",
      shards,
      logOf: (shard) => node.logOf(shard).log,
      leads,
      clock,
    });
  }

  get promotion(): NodeUnderTest["promotion"] {
    return this.#copies?.promotion;
  }

  get machines(): readonly (CounterMachine | undefined)[] {
    const shards = this.#node?.openShards;
    const machines: (CounterMachine | undefined)[] = [];
    for (const shard of shards?.map.shards ?? []) machines[shard] = shards?.find(shard)?.machine;
    return machines;
  }

  serves(shard: number): boolean {
    const shards = this.#node?.openShards;
    return shards?.hasReplica(shard) === true && shards.find(shard)?.isServing === true;
  }

  leads(shard: number): boolean {
    return this.#node?.openShards !== undefined && this.#node.leadershipOf(shard).role === "leader";
  }

  shardOf(key: Uint8Array): number {
    return this.#node?.openShards?.map.shardOf(keySlot(key)) ?? 0;
  }

  async place(shard: number, nodes: readonly number[]): Promise<unknown> {
    const { clock, registry, swarm } = this.#options;
    this.#requireShard(shard);
    // In a growing cluster, operators ask the leader, which checks that the nodes exist.
    if (swarm.grows) return await this.#moves?.move(shard, nodes, clock.monotonicMs() + operationMsMax);
    const clusterNodes = registry.nodes;
    const request = { nodes, clusterNodes, reason: "chaos", nowMs: 0 };
    return await this.#node?.placements?.change(shard, (present) => place(present, request));
  }

  /** Refuses an unknown shard as a server does, for example one that a split is still creating. */
  #requireShard(shard: number): void {
    if (shard < this.#options.swarm.shards || this.#node?.openShards?.map.shards.includes(shard) === true) return;
    throw new QuipuError("INVALID_ARGUMENT", `there is no shard ${shard}`);
  }

  async split(shard: number, choose: (slots: SlotSet) => SlotSet): Promise<unknown> {
    if (this.#node?.openShards === undefined) return undefined;
    return await requestSplit(this.#node, shard, choose(this.#node.openShards.map.slotsOf(shard)));
  }

  get transactionsInFlight(): number {
    return this.#opened?.transactions?.inFlight ?? 0;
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
    return await this.#node.logOf(shard).log.reconfigure(engine);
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

function settingsOf(swarm: ClusterSwarm, admits: (node: number) => boolean): ClusterNodeSettings {
  const { segmentBytes, frameBytesMax, recordsInFlightMax, recordBytesTarget, queuedItemsMax, tickMs } = swarm;
  return {
    wal: { segmentBytes, frameBytesMax, groupsMax: 32, hardStateBytesMax: swarm.hardStateBytesMax },
    raft: {
      admits,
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
    machine: { idempotencyRefusalRetentionMs: swarm.refusalRetentionMs },
    replica: { recordsInFlightMax, recordBytesTarget, queuedItemsMax },
    checkpoints: { intervalMs: swarm.checkpointIntervalMs, sliceMs: swarm.sliceMs, pauseMs: 0.5 },
    snapshots: {
      chunkBytes: swarm.snapshotChunkBytes,
      windowChunks: 2,
      chunkTimeoutMs: 200,
      peerTimeoutMs: swarm.peerTimeoutMs,
      entriesPerSlice: 50,
    },
  };
}
