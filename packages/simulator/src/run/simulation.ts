/**
 * One run of the simulator: from a seed and a swarm configuration, a cluster of whole nodes runs under load and faults,
 * and then heals ({@link Healing}). This file connects the workload, the faults and the checks.
 */
import { type MemberId, nodeOf } from "@quipu/consensus";
import { holdsSharingCounter } from "@quipu/state/testing";
import { type Random, SeededRandom } from "@quipu/core";
import type { ExternalFailpoint } from "@quipu/log";
import { SimulatedArchive } from "../cluster/archive-location.ts";
import type { CheckerOptions, ConsensusChecker, ObservedGroup } from "../cluster/checker.ts";
import { ClusterCoverage } from "../cluster/cluster-state.ts";
import { ChainCheckers } from "../cluster/chain-checkers.ts";
import { Chaos } from "../cluster/chaos.ts";
import { CounterLoad } from "../cluster/counter-load.ts";
import { DatastoreChecker } from "../cluster/datastore-checker.ts";
import { drawSettings } from "../cluster/draw-settings.ts";
import { Enrolment } from "../cluster/enrolment.ts";
import { describe } from "../cluster/error-text.ts";
import { isSnapshotChunk } from "../cluster/frames.ts";
import { FullNode } from "../cluster/full-node.ts";
import { GroupChecker } from "../cluster/group-checker.ts";
import { Growth } from "../cluster/growth.ts";
import { Healing } from "../cluster/healing.ts";
import { ClusterHost } from "../cluster/host.ts";
import type { Load, LoadOptions } from "../cluster/load.ts";
import { metadataGroup } from "../cluster/metadata-checker.ts";
import type { ClusterFailpointSet } from "../cluster/failpoint-set.ts";
import { SimulatedNetwork } from "../cluster/network.ts";
import { PaxosChecker } from "../cluster/paxos-checker.ts";
import { PeerPorts } from "../cluster/peer-ports.ts";
import { Promises } from "../cluster/promises.ts";
import { ServiceLoss } from "../cluster/service-loss.ts";
import { ClusterService } from "../cluster/service.ts";
import { inflict } from "../cluster/sicknesses.ts";
import { Standing } from "../cluster/standing.ts";
import type { ClusterSwarm } from "../cluster/swarm.ts";
import { TotalLoss } from "../cluster/total-loss.ts";
import { isPossible } from "../cluster/features.ts";
import { Upgrade } from "../cluster/upgrade.ts";
import { Recoveries } from "../copies/recoveries.ts";
import { Effects } from "../effects.ts";
import { Epilogue } from "../epilogue.ts";
import { check, SimulationFailure } from "../failure.ts";
import { allMicrotasks } from "../microtasks.ts";
import { CommitTimes } from "../model/commit-times.ts";
import { History } from "../model/history.ts";
import { RecordHistory } from "../model/record-history.ts";
import { Scheduler } from "../scheduler.ts";
import { Trace } from "../trace.ts";
import { MixedLoad } from "./mixed-load.ts";
import { SicknessTrial } from "./sickness-trial.ts";

export interface ClusterSimulationOptions {
  readonly seed: number;
  readonly trace?: Trace;
  readonly failpoints?: ClusterFailpointSet;
  readonly coverage?: ClusterCoverage;
  /** Settings of the swarm to fix instead of drawing them. */
  readonly swarm?: Partial<ClusterSwarm>;
  /**
   * True if the nodes' states are not compared with a replay of the log, so that other checks must catch a failpoint.
   */
  readonly isBlind?: boolean;
}

export interface ClusterResult {
  readonly seed: number;
  /** All settings, drawn or fixed. */
  readonly swarm: ClusterSwarm;
  readonly effects: Effects;
  readonly failure: SimulationFailure | undefined;
  readonly traceHash: string;
  readonly virtualMs: number;
  readonly events: number;
  readonly incarnations: number;
  readonly records: number;
  readonly frames: number;
}

/** The number of events after which a run fails as stuck: a loop that only waits is not progress. */
const eventsMax = 3_000_000;
/** Arbitrary constants that derive separate random streams from a run's seed. */
const serviceSeed = 0x5e41;
const growthSeed = 0x6207;
const fullSeed = 0xf011;
const upgradeSeed = 0x0b9ade;
const lossSeed = 0x1055;
const sicknessSeed = 0x51c5;
const locationSeed = 0x91ace;

/** One simulated run. The same options always give the same trace. */
export class ClusterSimulation {
  readonly #seed: number;
  readonly #trace: Trace;
  readonly #coverage: ClusterCoverage;
  readonly #swarm: ClusterSwarm;
  readonly #random: Random;
  readonly #scheduler: Scheduler;
  /** The history of each shard, indexed by shard. */
  readonly #histories: RecordHistory[];
  readonly #commitTimes = new CommitTimes();
  readonly #effects = new Effects();
  readonly #epilogue = new Epilogue();
  readonly #isBlind: boolean;
  readonly #groupCheckers = new Map<number, ConsensusChecker>();
  readonly #chains: ChainCheckers;
  readonly #datastore: DatastoreChecker | undefined;
  readonly #promises: Promises;
  readonly #network: SimulatedNetwork;
  readonly #service: ClusterService | undefined;
  readonly #archive: SimulatedArchive | undefined;
  readonly #enrolment: Enrolment;
  readonly #hosts: readonly ClusterHost[];
  readonly #load: Load;
  readonly #recoveries: Recoveries | undefined;
  readonly #chaos: Chaos;
  readonly #standing: Standing;
  readonly #growth: Growth;
  readonly #fullNode: FullNode;
  readonly #healing: Healing;
  #upgrade: Upgrade | undefined;
  /** True during the fault phase, false during healing. */
  #isFaulty = true;
  /** The time at which the faults began. Undefined while they wait for the bootstrap. */
  #faultsSinceUs: number | undefined;
  #failure: SimulationFailure | undefined;
  /** Ends the sickness of the fault phase. */
  #heal: (() => void) | undefined;

  constructor(options: ClusterSimulationOptions) {
    const { seed, trace = new Trace(), coverage = new ClusterCoverage() } = options;
    [this.#seed, this.#trace, this.#coverage] = [seed, trace, coverage];
    const random = new SeededRandom(options.seed);
    const split = (): Random => new SeededRandom(random.uint32());
    this.#swarm = drawSettings(seed, split, options.swarm ?? {});
    this.#random = split();
    this.#scheduler = new Scheduler(split());
    const history = this.#makeHistory();
    const { shards } = this.#swarm;
    const isCounted = this.#swarm.workloads.length === 0;
    this.#histories = isCounted ? [history] : Array.from({ length: shards }, () => this.#makeRecords());
    this.#isBlind = options.isBlind ?? false;
    this.#chains = this.#makeChains();
    this.#datastore = this.#swarm.isInDatastore
      ? new DatastoreChecker({ chains: this.#chains, histories: this.#histories, effects: this.#effects })
      : undefined;
    this.#promises = new Promises((group) => this.#groupCheckers.get(group));
    this.#network = this.#makeNetwork(split());
    this.#service = this.#makeService(options.failpoints?.external);
    this.#archive = this.#makeArchive();
    this.#enrolment = new Enrolment(this.#swarm, this.#effects);
    this.#hosts = this.#makeHosts(options, split);
    this.#standing = new Standing(this.#hosts, this.#groupCheckers, this.#chains);
    const loadOptions = this.#loadOptions(split, options.failpoints ?? {});
    this.#load = isCounted ? new CounterLoad(loadOptions, history) : new MixedLoad(loadOptions);
    this.#recoveries = this.#swarm.recovers ? new Recoveries(loadOptions) : undefined;
    this.#chaos = new Chaos({
      random: split(),
      swarm: this.#swarm,
      scheduler: this.#scheduler,
      network: this.#network,
      effects: this.#effects,
      hosts: this.#hosts,
      checkerOf: (group) => this.#groupCheckers.get(group),
      openGroups: () => this.#chains.openGroups,
      belongs: (group, node) => node !== this.#chains.departing && this.#chains.isOn(group, node),
      service: this.#service,
      isAhead: (group) => this.#chains.isAhead(group),
      mayDamage: (host) => this.#swarm.isInDatastore || this.#standing.mayDamage(host),
      mayWipeEarly: (host) =>
        !this.#enrolment.hasCluster && this.#standing.mayWipeEarly(host, this.#swarm.initialMembers),
      isOn: () => this.#hasFaults,
      shards: () => this.#histories.length,
      progress: () => this.#load.progress,
      logTimeMs: () => Math.min(...this.#histories.map(({ logTimeMs }) => logTimeMs)),
    });
    this.#growth = new Growth({
      random: new SeededRandom((this.#seed ^ growthSeed) >>> 0),
      swarm: this.#swarm,
      scheduler: this.#scheduler,
      hosts: this.#hosts,
      standing: this.#standing,
      effects: this.#effects,
      guard: (action) => this.#guard(action),
      note: (text) => this.#note(text),
    });
    this.#fullNode = this.#makeFullNode();
    this.#healing = this.#makeHealing();
  }

  /** Runs to the end. Never rejects: a failure is in the result. */
  async run(): Promise<ClusterResult> {
    this.#trace.add(`seed ${this.#seed} ${JSON.stringify(this.#swarm)}`);
    try {
      await this.#run();
      if (this.#failure === undefined) this.#load.checkOrder();
    } catch (error) {
      this.#fail(error);
    }
    for (const host of this.#hosts) host.incarnation.alive = false;
    const hasFailed = (): boolean => this.#failure !== undefined;
    if (!hasFailed()) await this.#epilogue.run(this.#scheduler, hasFailed).catch((error: unknown) => this.#fail(error));
    if (this.#failure !== undefined) this.#trace.add(`FAILED ${this.#failure.message}`);
    return {
      seed: this.#seed,
      swarm: this.#swarm,
      effects: this.#effects,
      failure: this.#failure,
      traceHash: this.#trace.hash(),
      virtualMs: this.#scheduler.nowUs / 1000,
      events: this.#scheduler.events,
      incarnations: this.#hosts.reduce((sum, host) => sum + host.incarnations, 0),
      records: this.#histories.reduce((sum, { length }) => sum + length, 0),
      frames: this.#network.frames,
    };
  }

  async #run(): Promise<void> {
    for (const host of this.#hosts) this.#scheduleStart(host, this.#random.below(this.#hosts.length > 1 ? 300_000 : 1));
    this.#load.start();
    if (this.#swarm.disturbsBootstrap || this.#swarm.nodes === 1) this.#beginFaults();
    this.#startLoss();
    while (this.#healing.step !== "done" && this.#failure === undefined) {
      check(this.#scheduler.events < eventsMax, "not-live", () => `${eventsMax} events and no end`);
      check(
        this.#scheduler.step(),
        "not-live",
        () => `nothing more happens, ${this.#isFaulty ? "with faults" : this.#healing.step}`,
      );
      await allMicrotasks();
      if (this.#failure === undefined) this.#afterEvent();
    }
  }

  #beginFaults(): void {
    this.#faultsSinceUs = this.#scheduler.nowUs;
    this.#chaos.start();
    this.#growth.start();
    this.#maybeSicken();
    this.#fullNode.start();
    const operator = { scheduler: this.#scheduler, hosts: this.#hosts, effects: this.#effects };
    const [hasFaults, progress] = [(): boolean => this.#hasFaults, (): number => this.#load.progress];
    if (this.#swarm.upgrades) {
      this.#upgrade = new Upgrade({
        random: new SeededRandom((this.#seed ^ upgradeSeed) >>> 0),
        rollbacks: this.#swarm.rollbacks,
        mustFinish: isPossible["upgrade finished"](this.#swarm),
        ...{ ...operator, hasFaults, progress },
      });
      this.#upgrade.start();
    }
    if (this.#datastore === undefined || !this.#swarm.losesAllNodes) return;
    new TotalLoss({
      random: new SeededRandom((this.#seed ^ lossSeed) >>> 0),
      ...{ ...operator, isOn: hasFaults, progress, datastore: this.#datastore },
    }).start();
  }

  /** Lets a sickness meet the workloads and the other faults. */
  #maybeSicken(): void {
    const [{ sickness, grows }, hosts] = [this.#swarm, this.#hosts];
    const random = new SeededRandom((this.#seed ^ sicknessSeed) >>> 0);
    // A cluster cannot grow while one of its nodes hangs.
    if (sickness === "none" || grows || random.chance(1, 2)) return;
    const options = { random, hosts, scheduler: this.#scheduler, network: this.#network, service: this.#service };
    this.#heal = inflict(sickness, hosts[random.below(hosts.length)] as ClusterHost, options);
  }

  get #hasFaults(): boolean {
    return this.#isFaulty && this.#faultsSinceUs !== undefined;
  }

  #afterEvent(): void {
    this.#load.afterEvent();
    for (const host of this.#hosts) host.afterEvent(this.#scheduler.lastIncarnation);
    if (!this.#isFaulty) return this.#healing.checkTime();
    if (this.#faultsSinceUs === undefined) return this.#enrolment.isBootstrapped ? this.#beginFaults() : undefined;
    this.#recoveries?.afterEvent();
    this.#maybeCrash();
    const isOver = this.#swarm.grows ? this.#growth.isOver : this.#load.progress >= 1;
    if (!isOver && this.#scheduler.nowUs - this.#faultsSinceUs <= this.#swarm.chaosMsMax * 1000) return;
    this.#isFaulty = false;
    this.#heal?.();
    this.#healing.begin();
  }

  #maybeCrash(): void {
    const { nodes, crashEveryEvents } = this.#swarm;
    const first = this.#hosts[0] as ClusterHost;
    const everyEvents = nodes === 1 ? first.crashEveryEvents : crashEveryEvents;
    if (everyEvents === 0 || this.#random.below(everyEvents) > 0) return;
    const host = nodes === 1 ? first : (this.#hosts[this.#random.below(nodes)] as ClusterHost);
    if (nodes === 1 && !host.isFaulty) return;
    host.met("crash at an event");
    host.crash("at an event");
  }

  #note(text: string): void {
    this.#trace.add(`${this.#scheduler.nowUs} ${text}`);
  }

  /** Runs a check and records its failure. Checks run inside the code under test, and must not throw through it. */
  #guard(action: () => void): void {
    try {
      action();
    } catch (error) {
      this.#fail(error);
    }
  }

  #fail(error: unknown): void {
    this.#failure ??=
      error instanceof SimulationFailure ? error : new SimulationFailure("threw", describe(error), error);
  }

  #makeChecker(group: number, engine: ObservedGroup["engine"]): ConsensusChecker {
    const options: CheckerOptions =
      group === metadataGroup
        ? {
            group,
            storedUpTo: (member) => this.#hostOf(member)?.stores.metadataUpTo(member) ?? 0,
            onCommitted: (entry) => this.#chains.metadata.committed(entry),
          }
        : {
            group,
            storedUpTo: (member) =>
              this.#chains.toGroup(group, (shard) => this.#hostOf(member)?.stores.stateUpTo(member, shard) ?? 0),
          };
    const checker = engine === "raft" ? new GroupChecker(options) : new PaxosChecker(options);
    this.#groupCheckers.set(group, checker);
    return checker;
  }

  #hostOf(member: MemberId): ClusterHost | undefined {
    return this.#hosts[nodeOf(member) - 1];
  }

  // The parts

  #makeChains(): ChainCheckers {
    return new ChainCheckers({
      shards: this.#swarm.shards,
      effects: this.#effects,
      isSplitting: this.#swarm.splits > 0 || this.#swarm.plansShards,
      onShard: () => this.#histories.push(this.#makeRecords()),
      checkerOf: (group) => this.#groupCheckers.get(group),
      recordOnService: (log, index) =>
        this.#datastore === undefined || this.#service?.hasLost === true
          ? "unknown"
          : this.#datastore.recordOf(log, index),
      stateUpTo: (member, shard) => this.#hostOf(member)?.stores.stateUpTo(member, shard) ?? 0,
      nodeUpTo: (node, shard) => {
        const host = this.#hosts[node - 1];
        return host?.member === undefined ? 0 : host.stores.stateUpTo(host.member as MemberId, shard);
      },
    });
  }

  #makeNetwork(random: Random): SimulatedNetwork {
    return new SimulatedNetwork({
      scheduler: this.#scheduler,
      random,
      rates: this.#swarm,
      faulty: () => this.#hasFaults,
      met: (fault, node) => this.#hosts[node - 1]?.metOften(fault),
      onSend: (node, from, to, frame) => {
        this.#trace.addNumbers(
          node,
          to,
          frame.length,
          () => `${this.#scheduler.nowUs} ${from} sends ${frame.length} to ${to}`,
        );
        this.#guard(() => {
          this.#hosts[node - 1]?.past.checkSent(frame);
          this.#promises.sent(from, frame);
        });
      },
      onArrival: (node, from, frame) => {
        this.#trace.addNumbers(
          this.#scheduler.nowUs,
          from,
          node,
          () => `${this.#scheduler.nowUs} node ${node} hears ${from}`,
        );
        if (isSnapshotChunk(frame)) this.#hosts[node - 1]?.snapshotChunk();
      },
    });
  }

  /**
   * Creates the datastore, if the run needs one. It has its own random stream, so that it does not change other
   * runs.
   */
  #makeService(failpoint: ExternalFailpoint | undefined): ClusterService | undefined {
    if (this.#datastore === undefined) return undefined;
    const random = new SeededRandom((this.#seed ^ serviceSeed) >>> 0);
    return new ClusterService({
      scheduler: this.#scheduler,
      split: () => new SeededRandom(random.uint32()),
      failpoint,
      swarm: this.#swarm,
      checker: this.#datastore,
      guard: (action) => this.#guard(action),
      onMetadata: () => {
        if (this.#hasFaults) this.#chaos.badMoment(this.#hosts[this.#random.below(this.#hosts.length)] as ClusterHost);
      },
      // A log is deleted once it leaves the chain. A node that does not know that yet finds it damaged.
      onDamage: (error) =>
        this.#guard(() => {
          const isNeeded = this.#chains.names(error.message) || error.message.includes("log metadata-");
          const isExpected = this.#service?.hasLost === true || !isNeeded;
          check(isExpected, "fatal-without-fault", () => error.message);
        }),
    });
  }

  #makeArchive(): SimulatedArchive | undefined {
    if (!this.#swarm.archives) return undefined;
    return new SimulatedArchive({
      random: new SeededRandom((this.#seed ^ locationSeed) >>> 0),
      scheduler: this.#scheduler,
      histories: this.#histories,
      effects: this.#effects,
      faulty: () => this.#isFaulty,
      hosts: () => this.#hosts,
      hasLostDisk: () =>
        !this.#swarm.isInDatastore &&
        this.#hosts.some((host) => host.hasLostDisk || (host.isRetired && !this.#swarm.grows)),
      guard: (action) => this.#guard(action),
    });
  }

  #startLoss(): void {
    if (!this.#swarm.losesBatches || this.#service === undefined) return;
    new ServiceLoss({
      random: new SeededRandom((this.#seed ^ lossSeed) >>> 0),
      scheduler: this.#scheduler,
      service: this.#service,
      hosts: this.#hosts,
      logs: () => this.#chains.logsOnService,
      guard: (action) => this.#guard(action),
      note: (text) => this.#note(text),
      refused: () => {
        this.#effects.count("lost batches refused");
        this.#healing.end();
      },
    }).start();
  }

  #makeHosts(options: ClusterSimulationOptions, split: () => Random): readonly ClusterHost[] {
    const ports = new PeerPorts(this.#scheduler, this.#network);
    return Array.from({ length: this.#swarm.nodes }, (_, i) => {
      const host: ClusterHost = new ClusterHost(i + 1, i < this.#swarm.initialMembers, {
        scheduler: this.#scheduler,
        network: this.#network,
        histories: this.#histories,
        swarm: this.#swarm,
        ports,
        enrolment: this.#enrolment,
        effects: this.#effects,
        failpoints: options.failpoints ?? {},
        checkerOf: (group) => this.#groupCheckers.get(group),
        makeChecker: (group, engine) => this.#makeChecker(group, engine),
        chains: this.#chains,
        groupsSeen: () => [...this.#groupCheckers.keys()],
        split,
        service: this.#service,
        archive: this.#archive,
        guard: (action) => this.#guard(action),
        note: (text) => this.#note(text),
        count: (fault, states) => {
          for (const state of states) this.#coverage.count(fault, state);
        },
        faulty: () => this.#hasFaults,
        mayDamage: () => this.#swarm.isInDatastore || this.#standing.mayDamage(host),
        stepped: (group) => this.#stepped(host, group),
        recovered: (shard) => this.#recovered(host, shard),
        started: () => this.#started(host),
        lost: () => this.#healing.end(),
        down: () => this.#down(host),
      });
      return host;
    });
  }

  #makeRecords(): RecordHistory {
    return new RecordHistory({
      ...this.#stamps,
      machine: { idempotencyRefusalRetentionMs: this.#swarm.refusalRetentionMs },
      commitTimes: this.#commitTimes,
      onRecord: (state) => {
        const holds = holdsSharingCounter(state);
        if (holds > 0) this.#effects.countOnce("hold in escrow");
        if (holds > 1) this.#effects.countOnce("holds shared a counter in escrow");
      },
      onMerge: (source) => {
        this.#effects.count("shards merged");
        return this.#histories[source] as RecordHistory;
      },
      onSplit: (child, state) => {
        this.#effects.count("shard split");
        this.#histories[child]?.begin(state);
      },
    });
  }

  #makeHistory(): History {
    return new History({
      ...this.#stamps,
      effects: this.#effects,
      clientsLeave: this.#swarm.nodes > 1,
      refusalRetentionMs: this.#swarm.refusalRetentionMs,
    });
  }

  get #stamps(): { readonly latestStampMs: () => number } {
    const fastest = 1 + this.#swarm.driftPerThousand / 1000;
    return { latestStampMs: () => Math.max(...this.#hosts.map(({ wall }) => wall.latestStampMs(fastest))) };
  }

  #loadOptions(split: () => Random, failpoints: ClusterFailpointSet): LoadOptions {
    return {
      seed: this.#seed,
      random: split(),
      split,
      swarm: this.#swarm,
      failpoints,
      scheduler: this.#scheduler,
      trace: this.#trace,
      effects: this.#effects,
      hosts: this.#hosts,
      guard: (action) => this.#guard(action),
      histories: this.#histories,
      archive: this.#archive,
      service: this.#service,
      epilogue: this.#epilogue,
      fail: (error) => this.#fail(error),
      wanted: () => (this.#isFaulty ? "new" : this.#healing.step === "resolving" ? "unresolved" : "none"),
      afterGo: (host) => {
        if (host.isReachable && this.#random.chance(1, 8)) this.#guard(() => this.#checkStates(host));
      },
    };
  }

  #makeFullNode(): FullNode {
    return new FullNode({
      random: new SeededRandom((this.#seed ^ fullSeed) >>> 0),
      ...{ swarm: this.#swarm, scheduler: this.#scheduler, hosts: this.#hosts, standing: this.#standing },
      ...{ chains: this.#chains, effects: this.#effects, load: this.#load },
      note: (text) => this.#note(text),
    });
  }

  #makeHealing(): Healing {
    return new Healing({
      effects: this.#effects,
      random: this.#random,
      swarm: this.#swarm,
      scheduler: this.#scheduler,
      network: this.#network,
      service: this.#service,
      hosts: this.#hosts,
      archive: this.#archive,
      load: this.#load,
      chaos: this.#chaos,
      standing: this.#standing,
      growth: this.#growth,
      fullNode: this.#fullNode,
      isUpgrading: () => this.#upgrade?.isOver === false,
      chains: this.#chains,
      checkerOf: (group) => this.#groupCheckers.get(group),
      histories: this.#histories,
      coverage: this.#coverage,
      checkStates: (host) => this.#checkStates(host),
      trySickness: (sickness, hasCut) =>
        void new SicknessTrial({
          ...{ sickness, hasCut, random: this.#random, hosts: this.#hosts, effects: this.#effects },
          ...{ scheduler: this.#scheduler, network: this.#network, service: this.#service },
          guard: (action) => this.#guard(action),
          onEnd: () => this.#healing.end(),
        }),
      healed: () => this.#recoveries?.copy(true),
      guard: (action) => this.#guard(action),
      note: (text) => this.#note(text),
    });
  }

  // Callbacks of hosts

  #scheduleStart(host: ClusterHost, delayUs: number): void {
    this.#scheduler.schedule(delayUs, undefined, () => this.#guard(() => host.start()));
  }

  #stepped(host: ClusterHost, group: number): void {
    const { member } = host;
    const view = member === undefined ? undefined : this.#groupCheckers.get(group)?.member(member as never)?.view;
    if (view === undefined) return;
    this.#standing.stepped();
    this.#trace.addNumbers(view.term, view.last, view.committed, () => {
      const { term, role, start, delivered, committed, persisted, last } = view;
      const log = `${start.index}/${delivered}/${committed}/${persisted}/${last}`;
      return `${this.#scheduler.nowUs} node ${host.node} group ${group} ${role} of ${term}: ${log}`;
    });
    const isBad =
      this.#chains.isSwitching ||
      view.role === "candidate" ||
      view.configuration.outgoing.length > 0 ||
      host.isInstalling;
    if (isBad && this.#isFaulty) this.#chaos.badMoment(host);
  }

  #recovered(host: ClusterHost, shard: number): void {
    const at = host.process?.machines[shard]?.appliedLsn;
    this.#note(`node ${host.node} has shard ${shard} at ${at}, the log ends at ${this.#histories[shard]?.lastLsn}`);
    this.#checkState(host, shard);
    this.#load.checkRecovered(host, shard);
  }

  /** Checks the states of all shards on a node that serves. */
  #checkStates(host: ClusterHost): void {
    this.#histories.forEach((_, shard) => this.#checkState(host, shard));
  }

  #checkState(host: ClusterHost, shard: number): void {
    const machine = host.process?.machines[shard];
    // A damaged block has stopped a failed machine in the middle of a record. Any other failure has ended the run.
    // A discarded one has given up its keys for a snapshot, and refuses reads.
    if (machine !== undefined && machine.failure === undefined && !machine.isDiscarded && !this.#isBlind)
      this.#histories[shard]?.checkState(machine);
  }

  #started(host: ClusterHost): void {
    this.#note(`node ${host.node} serves`);
  }

  #down(host: ClusterHost): void {
    this.#load.disconnected(host.incarnation);
    if (!this.#isFaulty && this.#healing.step === "stopping") return;
    const delayUs = this.#isFaulty ? this.#random.below(this.#swarm.restartUsMax) : 1_000;
    this.#scheduleStart(host, delayUs);
  }
}
