/**
 * One simulated machine of the cluster. Its process starts, and is killed, paused and stopped. Its disk, store and
 * clock survive the process, but the disk may be damaged between two incarnations.
 */
import { type ClusterMember, type ClusterRequest, type DatastoreMember, Evicted, MustRejoin } from "@quipu/cluster";
import { type MemberId, nodeOf } from "@quipu/consensus";
import { DiskError, InvariantViolation, QuipuError, type Random } from "@quipu/core";
import { isDamage } from "@quipu/shard";
import type { Chain, VirtualLog } from "@quipu/log";
import { featureLevelMax } from "@quipu/state";
import { damagedFilesOf } from "@quipu/store";
import { SimulatedClock, WallClock } from "../clock.ts";
import type { Effect } from "../effects.ts";
import { check, SimulationFailure } from "../failure.ts";
import type { RecordHistory } from "../model/record-history.ts";
import type { ProcessIncarnation } from "../scheduler.ts";
import { WatchedStore } from "../state-store.ts";
import type { ObservedGroup } from "./checker.ts";
import { ClusterFaults } from "./cluster-faults.ts";
import { ClusterLog } from "./cluster-log.ts";
import { type ClusterState, statesInGroups } from "./cluster-state.ts";
import { DiskPast } from "./disk-past.ts";
import { checkStoreOrder, durablePosition } from "./durable-store.ts";
import { DurableTime } from "./durable-time.ts";
import { EngineFaults } from "./engine-faults.ts";
import { describe, rootOf } from "./error-text.ts";
import { HostDisks } from "./host-disks.ts";
import { HostStores } from "./host-stores.ts";
import type { HostSurroundings } from "./host-surroundings.ts";
import { LoneDisk } from "./lone-disk.ts";
import type { Fullness, NodeUnderTest } from "./node-under-test.ts";
import { nameOf } from "./peer-ports.ts";
import type { ServiceHandle } from "./service.ts";
import type { Place } from "./scattered-damage.ts";
import { CountedActivity } from "./counted-activity.ts";
import { WholeNode } from "./whole-node.ts";

/** A snapshot counts as in progress for this long after its last chunk. */
const snapshotQuietUs = 300_000;
/** The interval at which a new host checks whether it is its turn to join. */
const turnCheckUs = 50_000;

/** The highest feature level of the version that creates a cluster which is upgraded later. */
export const olderFeatureLevel: number = featureLevelMax - 1;

export type HostPhase = "down" | "starting" | "serving" | "stopping";
/** The upper limit on the mean number of events between two power cuts, in phases that are short. */
const eventsBetweenCrashes: Partial<Record<HostPhase, number>> = { stopping: 60, starting: 250 };

export class ClusterHost {
  /** The number of the machine. With an own log, it is also that of its node: see {@link number}. */
  readonly node: number;
  /** The name of the node that runs here, or ran last. */
  name: string;
  readonly wall: WallClock;
  readonly #around: HostSurroundings;
  readonly #random: Random;
  readonly #faults: ClusterFaults;
  readonly #time = new DurableTime();
  readonly #rate: number;
  readonly disks: HostDisks;
  #process: NodeUnderTest | undefined;
  #incarnation: ProcessIncarnation = { alive: false };
  #phase: HostPhase = "down";
  #incarnations = 0;
  #crashAfterEvent = false;
  #endedInOrder = false;
  #checkpointing = false;
  #snapshotUntilUs = 0;
  /** The member that ran on the disk when it lost or changed data. Undefined once that member is replaced. */
  #damagedMember: number | undefined;
  /** True from a bad block until a process that has recovered from it ends. */
  #hadBadBlock = false;
  /** Members of this node, the present one last. */
  readonly #members: number[] = [];
  /** The logs that the replicas of this incarnation read, indexed by shard. */
  readonly #logs: VirtualLog[] = [];
  #service: ServiceHandle | undefined;
  #store: WatchedStore | undefined;
  readonly #stores: HostStores;
  readonly past: DiskPast = new DiskPast();
  /** Damages and repairs the disk of a single node. Undefined if the cluster has more nodes. */
  readonly #loneDisk: LoneDisk | undefined;
  #isStartFaulty = true;
  readonly #hasFastDisk: boolean;
  #diskDelayUs = 0;
  /** Completes the operations that wait for a hung disk. */
  readonly #hung: (() => void)[] = [];
  /** True if a bit has flipped in the directory of a node in a datastore. It may refuse that until it is deleted. */
  #hasFlippedCache = false;
  /** True while a node in a datastore stops because it cannot go on. */
  /** Set from the end of a node that must rejoin until the start of the next one. */
  #rejoining: MustRejoin | undefined;
  #wasEvicted = false;
  /** True if the host stays off: permanently, or until it joins a growing cluster. */
  isRetired: boolean;
  /** It outlasts a restart. */
  fullness: Fullness = {};
  /** True once an operator has given the machine more memory, so that it is no longer crowded. */
  hasMoreMemory = false;
  /** The message of the last error with which the node has answered an operator. */
  lastRefusal = "";
  /** True if the node has opened its log since its disk was new or damaged. Until then it may lack its identity. */
  hasIdentity = false;
  /** True once an operator has asked to remove the node. */
  isLeaving = false;
  /** True if the host was removed from the cluster and is switched off permanently. */
  hasLeft = false;
  /** True while the machine is lost, and an operator has yet to make room for its successor. It stays off until then. */
  awaitsReplacement = false;
  /** True if the disk has ever lost or changed data. */
  hasLostDisk = false;
  /** The highest feature level of the version that is installed, and of the one that runs or ran last. */
  installedLevel: number;
  runningLevel = 0;

  constructor(node: number, isInitialMember: boolean, around: HostSurroundings) {
    this.node = node;
    this.name = nameOf(node);
    this.#around = around;
    this.installedLevel = around.swarm.upgrades ? olderFeatureLevel : featureLevelMax;
    this.isRetired = around.swarm.grows && !isInitialMember;
    const { scheduler, swarm, split } = around;
    this.#random = split();
    const drift = swarm.driftPerThousand;
    this.#rate = drift === 0 ? 1 : 1 + (this.#random.below(2 * drift + 1) - drift) / 1000;
    this.#hasFastDisk = this.#random.chance(1, 2);
    this.wall = new WallClock(scheduler, this.#rate);
    this.#faults = new ClusterFaults({
      random: split(),
      swarm,
      faulty: () => this.isFaulty,
      met: (fault) => this.met(fault),
      crash: (when) => (when === "before" ? this.crash("at an effect") : (this.#crashAfterEvent = true)),
      misdirectedWrites: swarm.misdirectedWrites,
      mayDamage: () => around.mayDamage(),
      damaged: () => this.#damaged(),
    });
    this.disks = new HostDisks({
      split,
      keeps: swarm.crashKeeps,
      complete: (action) => this.#complete(action, this.#incarnation),
      blocks: () => this.#blocks(),
      onSync: (path) => this.#time.onSync(path),
    });
    this.#loneDisk = swarm.nodes === 1 ? new LoneDisk(this.disks) : undefined;
    this.#stores = new HostStores({
      node,
      chains: around.chains,
      checkerOf: around.checkerOf,
      note: around.note,
      member: () => this.member as MemberId | undefined,
      disk: () => this.disks.disk,
    });
  }

  get phase(): HostPhase {
    return this.#phase;
  }

  get incarnation(): ProcessIncarnation {
    return this.#incarnation;
  }

  get isPaused(): boolean {
    return this.#incarnation.held !== undefined;
  }

  get process(): NodeUnderTest | undefined {
    return this.#process;
  }

  /** True if the node serves clients: it has its state and is not stopping. */
  get isReachable(): boolean {
    return this.#incarnation.alive && this.#phase === "serving" && this.#process?.isServing === true;
  }

  /**
   * The mean number of events between two power cuts. It is far lower in short states, which power cuts would otherwise
   * never hit.
   */
  get crashEveryEvents(): number {
    const most = this.#checkpointing ? 40 : (eventsBetweenCrashes[this.#phase] ?? Infinity);
    return Math.min(this.#around.swarm.crashEveryEvents, most);
  }

  /**
   * True while a single node replays its log, during which it answers reads. Only a client without another node tries
   * that.
   */
  get mayBeRead(): boolean {
    return this.#loneDisk !== undefined && this.#incarnation.alive && this.#phase === "starting";
  }

  get incarnations(): number {
    return this.#incarnations;
  }

  /** The member that runs here, or ran last. */
  get member(): number | undefined {
    return this.#members.at(-1);
  }

  /** The number of the node that runs here, or ran last. In a datastore, each process gets a new one. */
  get number(): number {
    return this.member === undefined ? this.node : nodeOf(this.member as MemberId);
  }

  get isDamaged(): boolean {
    return this.#damagedMember !== undefined;
  }

  /**
   * True if the node may be unable to give its state to another one. After a bad block that lasts until it serves
   * again, because the first snapshot that replaces its files may be older than the state that it has lost.
   */
  get isUnsound(): boolean {
    return this.isDamaged || (this.#hadBadBlock && (!this.isReachable || this.disks.hasBadBlock));
  }

  get isInstalling(): boolean {
    return this.#snapshotUntilUs > this.#around.scheduler.nowUs;
  }

  /** True if the process may be killed and the disk may fail. */
  get isFaulty(): boolean {
    if (this.#phase === "starting" && !this.#isStartFaulty) return false;
    const isSpared = this.#incarnations >= this.#around.swarm.incarnationsMax || this.#loneDisk?.isOnTrial === true;
    return this.#incarnation.alive && !isSpared && this.#around.faulty();
  }

  // Counting faults

  met(fault: string): void {
    this.#around.count(fault, this.states());
    this.#around.note(`node ${this.node}: ${fault}`);
  }

  /** Counts a fault without tracing it. For faults that hit many frames. */
  metOften(fault: string): void {
    this.#around.count(fault, this.states());
  }

  states(): readonly ClusterState[] {
    if (!this.#incarnation.alive) return ["down"];
    if (!this.#around.faulty()) return ["healing"];
    const phase = this.#phase;
    return [
      ...(phase === "starting" || phase === "stopping" ? [phase] : []),
      ...(this.#checkpointing || this.#store?.isWriting === true ? ["checkpointing" as const] : []),
      ...((this.#process?.transactionsInFlight ?? 0) > 0 ? ["coordinating transactions" as const] : []),
      ...(this.isInstalling ? ["installing a snapshot" as const] : []),
      ...statesInGroups(this.member, this.#around),
    ];
  }

  /** Called when a chunk of a snapshot arrives. */
  snapshotChunk(): void {
    this.#snapshotUntilUs = this.#around.scheduler.nowUs + snapshotQuietUs;
  }

  // Starting and stopping

  start(): void {
    if (this.#incarnation.alive || this.isRetired || this.awaitsReplacement) return;
    if (!this.#around.enrolment.mayStart(this.node)) {
      this.#around.scheduler.schedule(turnCheckUs, undefined, () => this.start());
      return;
    }
    this.#incarnations += 1;
    this.runningLevel = this.installedLevel;
    const incarnation: ProcessIncarnation = { alive: true };
    this.#incarnation = incarnation;
    this.#phase = "starting";
    this.#stores.begins();
    this.#logs.length = 0;
    this.#crashAfterEvent = false;
    this.#checkpointing = false;
    this.#wasEvicted = this.#rejoining instanceof Evicted;
    this.#rejoining = undefined;
    const isWhole = this.#endedInOrder && !this.#faults.failed && !this.#faults.full;
    this.#endedInOrder = false;
    this.#faults.failed = false;
    this.#faults.full = false;
    const { faultyStartPercent } = this.#around.swarm;
    this.#isStartFaulty = faultyStartPercent === 100 || this.#random.chance(faultyStartPercent, 100);
    if (this.#incarnations > 1) this.#maybeDamage(isWhole);
    this.disks.disk.fault = (operation) => {
      this.#around.guard(() => checkStoreOrder(this.disks.disk, operation));
      return this.#faults.onDisk(operation);
    };
    this.#around.note(`node ${this.node} starts, life ${this.#incarnations}`);
    const process = this.#makeNode(incarnation);
    this.#process = process;
    process.start().then(
      () => incarnation.alive && this.#around.guard(() => this.#started()),
      (error: unknown) => incarnation.alive && this.#around.guard(() => this.#ended(error, "start")),
    );
  }

  #makeNode(incarnation: ProcessIncarnation): NodeUnderTest {
    const { scheduler, ports, enrolment, swarm, failpoints, split, guard, note } = this.#around;
    const clock = new SimulatedClock(scheduler, this.wall, incarnation, split(), this.#rate);
    this.#service = this.#around.service?.connect(this.node, clock);
    const owner = { node: this.node, incarnation, beforeSend: (): void => this.#beforeSend() };
    const count = (effect: Effect): void => this.#around.effects.count(effect);
    this.#store = new WatchedStore(this.disks.disk, {
      random: split(),
      failpoint: failpoints.store,
      count,
      scrubsOften: swarm.badBlocks > 0,
      server: clock,
    });
    return new WholeNode({
      disk: this.disks.disk,
      store: this.#store,
      activity: new CountedActivity(() => count("traffic met a resting node")),
      count,
      fullness: () => this.fullness,
      hasMoreMemory: () => this.hasMoreMemory,
      survivesDamage: () => swarm.badBlocks > 0 || (this.isDamaged && this.#loneDisk === undefined),
      openLinks: (options) => Promise.resolve(ports.open(owner, options)),
      clock,
      random: split(),
      service: this.#service,
      archive: this.#around.archive?.connect(this.node, clock),
      cluster: enrolment.settingsOf(this),
      ...{ swarm, failpoints, wasEvicted: this.#wasEvicted, featureLevelMax: this.runningLevel },
      note: (text) => note(`node ${this.node}: ${text}`),
      entered: (member, name) => incarnation.alive && guard(() => this.#entered(member, name)),
      onFatal: (error) => incarnation.alive && guard(() => this.#ended(error, "fatal")),
      observeLog: (inner, shard) => this.#observeLog(incarnation, inner, shard),
      observeGroup: (group, raft) => {
        if (incarnation.alive) guard(() => this.#observe(group, raft));
      },
      diverged: (text) => {
        if (incarnation.alive) guard(() => check(false, "state-diverged", () => `node ${this.node}: ${text}`));
      },
      recovered: (shard) => {
        if (incarnation.alive) guard(() => this.#around.recovered(shard));
      },
    });
  }

  #entered(member: ClusterMember | DatastoreMember, name: string): void {
    this.#around.enrolment.entered(this, member);
    if (member.datastore === undefined) return;
    [this.name, this.hasIdentity] = [name, true];
    this.#members.push(member.membership.member);
    this.#around.note(`node ${this.node} is ${name}, member ${this.member}`);
  }

  #observeLog(incarnation: ProcessIncarnation, inner: VirtualLog, shard: number): VirtualLog {
    const { histories, scheduler, chains, swarm, split, guard } = this.#around;
    this.#logs[shard] = inner;
    return new ClusterLog({
      inner,
      history: histories[shard] as RecordHistory,
      ...{ scheduler, incarnation },
      random: split(),
      deliveryDelayUsMax: swarm.deliveryDelayUsMax,
      faults: this.#loneDisk === undefined ? undefined : this.#engineFaults(incarnation, shard),
      chain: chains.of(shard),
      appends: chains.appends,
      stateUpTo: () => durablePosition(this.disks.disk, shard),
      wouldLose: (child) =>
        swarm.nodes === 1 && histories[child]?.isMerged !== true && durablePosition(this.disks.disk, child) === 0,
      checkpointed: (upTo) => this.#stores.checkpointed(shard, upTo),
      guard,
    });
  }

  #engineFaults(incarnation: ProcessIncarnation, shard: number): EngineFaults {
    const { scheduler, swarm, split, faulty } = this.#around;
    return new EngineFaults({
      rates: swarm,
      scheduler,
      incarnation,
      random: split(),
      faulty: () => this.isFaulty && this.isReachable,
      met: (fault) => this.met(fault),
      lateness: this.#random,
      lateLog: () => (faulty() && this.isReachable ? this.#logs[shard] : undefined),
    });
  }

  #observe(group: number, raft: ObservedGroup): void {
    this.hasIdentity = true;
    // A rolled-back member has less than it once had, which the checkers would report as a bug.
    if (this.past.isOf(raft.inspect().member)) return;
    const checker = this.#around.checkerOf(group) ?? this.#around.makeChecker(group, raft.engine);
    check(
      checker.engine === raft.engine,
      "chain",
      () => `group ${group} is of ${checker.engine}, and of ${raft.engine}`,
    );
    const view = checker.observe(raft, this.#time);
    this.#stores.logBegins(group, view);
    if (this.#members.at(-1) !== view.member) {
      const isNew = this.#members.length === 0 || this.isDamaged;
      check(
        isNew,
        "disk-rollback",
        () => `node ${this.node} gives up member ${this.member}, and its disk has lost nothing`,
      );
      this.#members.push(view.member);
      this.#around.note(`node ${this.node} is member ${view.member}`);
    }
    this.#around.stepped(group);
  }

  get stores(): HostStores {
    return this.#stores;
  }

  #started(): void {
    if (this.#phase === "starting") this.#phase = "serving";
    this.#loneDisk?.accept();
    const { swarm, effects } = this.#around;
    if (swarm.isInDatastore && this.#process?.hasInstalledSnapshot === true)
      effects.count("published checkpoint loaded");
    this.#around.started();
  }

  /** Cuts the power: unsynced data may be lost. */
  crash(why: string): void {
    this.#crashAfterEvent = false;
    if (!this.#incarnation.alive) return;
    this.#hadBadBlock &&= this.isUnsound;
    this.disks.crash();
    this.#down(`crash ${why}`);
  }

  /**
   * Called after each event of the cluster. Checks the node's chains and groups, and executes a crash that was deferred
   * until after an effect.
   */
  afterEvent(of: ProcessIncarnation | undefined): void {
    // What happens in another process changes nothing here.
    if ((of ?? this.#incarnation) === this.#incarnation && this.#incarnation.alive && !this.past.isPresent) {
      this.#logs.forEach((log, shard) => this.#stores.goesBy(shard, log.chain()));
      if (this.#around.swarm.placements > 0) this.#stores.hasGroups(this.#process?.groupsMade ?? []);
    }
    if (this.#crashAfterEvent) this.crash("after an effect");
  }

  pause(): void {
    if (!this.#incarnation.alive || this.isPaused) return;
    this.#around.scheduler.pause(this.#incarnation);
  }

  resume(): void {
    if (this.isPaused) this.#around.scheduler.resume(this.#incarnation);
  }

  /** Stops the process gracefully. */
  stop(): void {
    if (this.#phase === "serving") this.#stop();
  }

  #stop(): void {
    const process = this.#process;
    const incarnation = this.#incarnation;
    if (process === undefined || !incarnation.alive || this.#phase === "stopping") return;
    this.#hadBadBlock &&= this.isUnsound;
    this.#phase = "stopping";
    process.stop().then(
      () => incarnation.alive && this.#around.guard(() => this.#stopped()),
      (error: unknown) => incarnation.alive && this.#around.guard(() => this.#ended(error, "stop")),
    );
  }

  #stopped(): void {
    // After a graceful stop everything must be durable, so cut the power at once.
    this.disks.crash();
    this.#endedInOrder = true;
    this.#down("stopped");
  }

  /** Switches the machine off permanently, after its node has left the cluster. */
  leave(): void {
    this.isRetired = this.hasLeft = true;
    this.met("left the cluster");
    this.crash("for ever");
  }

  checkpoint(): void {
    const { process, incarnation } = this;
    if (process === undefined || this.#checkpointing || !this.isReachable || this.isPaused) return;
    this.#checkpointing = true;
    const over = (error?: unknown): void => {
      if (!incarnation.alive) return;
      this.#checkpointing = false;
      if (error === undefined || error instanceof DiskError || error instanceof QuipuError) return;
      this.#around.guard(() => this.#ended(error, "fatal"));
    };
    process.checkpoint().then(() => over(), over);
  }

  /** Begins a switch of one log on this node, whether it leads or not. The result shows in the chain. */
  reconfigure(engine: string, shard: number): void {
    this.#act(`switch to ${engine}`, (process) => process.reconfigure(engine, shard));
  }

  /** Sends an operator's request to the node, and counts `effect` if the cluster answers that it is done. */
  operate(name: string, request: ClusterRequest, done?: Effect | (() => void)): void {
    this.#act(name, async (process) => {
      await process.operate(request);
      if (typeof done === "string") this.#around.effects.count(done);
      else if (done !== undefined) this.#around.scheduler.schedule(0, undefined, () => this.#around.guard(done));
    });
  }

  /** Runs `action` on the node, if it is reachable and not paused. */
  #act(name: string, action: (process: NodeUnderTest) => Promise<unknown>): void {
    const { process, incarnation } = this;
    if (process === undefined || !this.isReachable || this.isPaused) return;
    this.met(name);
    action(process).then(
      () => incarnation.alive && this.met(`${name}: done`),
      (error: unknown) => {
        if (!(error instanceof QuipuError))
          return this.#around.guard(() => incarnation.alive && this.#ended(error, "fatal"));
        this.lastRefusal = error.message;
        this.#around.note(`node ${this.node}: ${name}: ${error.message}`);
      },
    );
  }

  /** The chains that the node uses, indexed by shard. */
  get chains(): readonly Chain[] {
    return this.#incarnation.alive ? this.#logs.map((log) => log.chain()) : [];
  }

  #down(why: string): void {
    this.#service?.close();
    this.#incarnation.alive = false;
    this.#incarnation.held = undefined;
    this.#process = undefined;
    this.#phase = "down";
    this.#around.network.disconnect(this.#incarnation);
    this.#around.ports.changed();
    const { groupsSeen, checkerOf } = this.#around;
    if (this.member !== undefined) for (const group of groupsSeen()) checkerOf(group)?.died(this.member as never);
    this.#around.note(`node ${this.node} is down: ${why}`);
    this.#around.down();
  }

  /**
   * Handles a process that ended by itself. That is allowed only after a disk error, damage or lost batches, or at a
   * start without a quorum.
   */
  #ended(error: unknown, when: "start" | "fatal" | "stop"): void {
    this.#around.note(`node ${this.node} ended (${when}): ${describe(error)}`);
    const cause = rootOf(error);
    if (cause instanceof SimulationFailure) throw cause;
    if (error instanceof MustRejoin) return this.#rejoin(error);
    if (this.#rejoining !== undefined && when === "start" && error instanceof QuipuError) return;
    if (when === "start" && cause instanceof QuipuError && ["OVERLOADED", "NOQUORUM"].includes(cause.code)) {
      this.met("started without a quorum");
      this.crash("because there is no quorum");
      return;
    }
    // An upgrade is finished without the nodes that have left the cluster or were evicted.
    const isTooOld = cause instanceof QuipuError && cause.code === "VERSION_TOO_OLD";
    const { registered } = this.#around.chains;
    if (isTooOld && registered.length > 0 && !registered.includes(this.number))
      return this.crash("because it is too old");
    if (when === "start" && this.isLeaving && describe(cause).includes("has no node named")) {
      this.met("started without a disk after its removal");
      this.crash("because it was removed");
      return;
    }
    const isCorrupt = isDamage(cause) || isDamage(error);
    if (isCorrupt && this.#loneDisk !== undefined) return this.#refused(this.#loneDisk, error);
    const isFull = cause instanceof QuipuError && cause.code === "DISK_FULL" && this.#faults.full;
    const hasLost = isCorrupt && this.#around.service?.refusedBy(this.node, when === "start") === true;
    const isExpected =
      hasLost ||
      this.#faults.failed ||
      isFull ||
      (isCorrupt && (this.isDamaged || (when === "start" && this.#hasFlippedCache)));
    check(
      isExpected && !(cause instanceof InvariantViolation),
      when === "start" ? "start-refused" : "fatal-without-fault",
      () => `node ${this.node}: ${describe(error)}`,
    );
    this.met(`process ended on ${hasLost ? "lost batches" : isCorrupt ? "damage" : "a disk error"}`);
    this.crash("disk error");
    if (isCorrupt && !hasLost && this.#around.swarm.isInDatastore) this.wipe();
  }

  /** Stops a node in a datastore that cannot go on, as a server does. Only an eviction or a damaged disk excuses that. */
  #rejoin(error: MustRejoin): void {
    if (this.#rejoining !== undefined) return;
    const { chains, effects } = this.#around;
    // A node may be evicted before it has told its number.
    const isEvicted = !chains.registered.includes(this.number) || this.#phase === "starting";
    const isExpected = error.cause === undefined ? isEvicted : this.#hadBadBlock;
    check(isExpected, "fatal-without-fault", () => `node ${this.node}: ${describe(error)}`);
    if (error.cause === undefined) effects.count("evicted node rejoined");
    this.met("must rejoin");
    this.#rejoining = error;
    this.#stop();
  }

  /** Handles a single node that reports damage on its disk. */
  #refused(loneDisk: LoneDisk, error: unknown): void {
    const isKnown = loneDisk.isOnTrial || loneDisk.isDamageAccepted;
    check(isKnown, "start-refused", () => `node ${this.node}: ${describe(error)}`);
    this.met(loneDisk.isOnTrial ? "damage refused" : "damage refused later");
    this.crash("damaged disk");
    if (!loneDisk.repair()) this.#around.lost();
  }

  // The disk

  /** Delays each operation of the disk. With Infinity, they hang until the next call. */
  slowDisk(delayUs: number): void {
    this.#diskDelayUs = delayUs;
    for (const complete of this.#hung.splice(0)) complete();
  }

  /** A fast disk syncs on the event loop, and in the thread pool after a slow sync. */
  #blocks(): boolean {
    if (!this.#hasFastDisk || this.#diskDelayUs > 0 || this.#random.chance(1, 8)) return false;
    this.#around.effects.count("sync blocked");
    return true;
  }

  #complete(action: () => void, incarnation: ProcessIncarnation): void {
    if (this.#diskDelayUs === Infinity) this.#hung.push(() => this.#complete(action, incarnation));
    else this.#around.scheduler.schedule(this.#faults.latencyUs() + this.#diskDelayUs, incarnation, action);
  }

  /** Replaces the machine with one that has empty disks and the same node number. */
  wipe(): void {
    this.crash("for a new disk");
    this.#stores.beforeLoss();
    this.#damaged();
    this.#around.enrolment.wiped(this.node);
    this.#hasFlippedCache = false;
    this.disks.wipe();
  }

  /** Crashes the machine and rolls its disk back to the copy that was taken earlier. */
  setBack(): void {
    this.crash("to be set back");
    this.#damaged();
    this.disks.return(this.past.return(this.member));
  }

  /** Damages a state file under the running node, of one shard or of any. Returns false if there is none. */
  damageBlock(shard?: number): boolean {
    const text = this.isReachable ? this.disks.damageBlock(this.#random, shard) : undefined;
    if (text === undefined) return false;
    this.#hadBadBlock = true;
    this.met("bad block");
    this.#around.note(`node ${this.node}: ${text}`);
    return true;
  }

  /** Damages a place in a file under the running node. */
  damageAt(place: Place): void {
    this.#hadBadBlock = true;
    this.met("bad block");
    this.#around.note(`node ${this.node}: ${this.disks.damageAt(this.#random, place)}`);
  }

  /**
   * Undoes the damage to the files that a single node has found damaged, while it runs: a restart would also end hangs
   * that have other causes. Returns false if there is no such file.
   */
  repairOnlyCopy(): boolean {
    const damaged = (this.process?.machines ?? []).flatMap((machine) => (machine ? damagedFilesOf(machine) : []));
    const repaired = damaged.filter(({ file }) => this.#loneDisk?.repairAccepted(file.name) === true);
    for (const open of repaired) open.damage = undefined;
    if (repaired.length > 0) this.met("only copy repaired");
    return repaired.length > 0;
  }

  #damaged(): void {
    this.hasLostDisk = true;
    // In a datastore, the next process is a new member anyway.
    if (this.#around.swarm.isInDatastore) return;
    this.hasIdentity = false;
    if (this.member !== undefined) this.#stores.metadataUpTo(this.member as MemberId);
    this.#damagedMember = this.member ?? 0;
  }

  /** Called when this host's current member is a full member again. */
  repaired(): void {
    if (this.#damagedMember === undefined || this.#damagedMember === this.member) return;
    this.#around.note(`node ${this.node}: member ${this.#damagedMember} is replaced by ${this.member}`);
    this.#damagedMember = undefined;
  }

  /**
   * May damage the disk before a start. The end of the log is lost only if it is known to be synced (`isWhole`):
   * otherwise the member could not detect the loss, and would break its promises.
   */
  #maybeDamage(isWhole: boolean): void {
    const { swarm, faulty, mayDamage, note } = this.#around;
    if (!faulty() || !this.#random.chance(swarm.bitFlipPercent, 100)) return;
    if (this.#loneDisk === undefined && !mayDamage()) {
      // One bad copy costs nothing, so any number of nodes may have one.
      const harmless = this.disks.damageMetadata(this.#random, [this.node % 2]);
      if (harmless === undefined) return;
      this.met(harmless.name);
      return note(`node ${this.node}: ${harmless.text}`);
    }
    const damage = (this.#loneDisk ?? this.disks).damage(this.#random, isWhole);
    if (damage === undefined) return;
    if (this.#loneDisk === undefined) this.#damaged();
    this.#hasFlippedCache = swarm.isInDatastore;
    this.met(damage.name);
    note(`node ${this.node}: ${damage.text}`);
  }

  #beforeSend(): void {
    const { swarm } = this.#around;
    if (swarm.crashAtSend === 0 || !this.isFaulty || this.#random.below(10_000) >= swarm.crashAtSend) return;
    this.met("crash at a send");
    if (this.#random.chance(1, 2)) this.crash("before a send");
    else this.#crashAfterEvent = true;
  }
}
