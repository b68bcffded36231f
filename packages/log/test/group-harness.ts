/**
 * A cluster of consensus groups in one process: virtual time, a network that delays, loses, repeats and reorders, a
 * simulated disk for each member. A seed determines the whole run.
 */
import { type LogIndex, type MemberId, memberOf, type RaftFailpoint, type RaftSettings } from "@quipu/consensus";
import { type Clock, invariant, lsn, type Network, SeededRandom, Turn } from "@quipu/core";
import type { GroupEngine } from "@quipu/protocol";
import { SimulatedDisk } from "@quipu/simulator";
import { EventClock } from "@quipu/simulator/testing";
import {
  type LogDelivery,
  type Loglet,
  type LogletEngine,
  encodeGroupParameters,
  groupEngines,
  type GroupEngines,
  openPeerHub,
  type PeerHub,
  type GroupSettings,
  type ConsensusGroup,
  WriteAheadLog,
} from "../src/mod.ts";

export interface ClusterOptions {
  readonly seed?: number;
  /** The percentage of frames that are lost. */
  readonly lossPercent?: number;
  readonly repeatPercent?: number;
  readonly delayMsMax?: number;
  readonly settings?: Partial<GroupSettings>;
  readonly core?: Partial<RaftSettings>;
  readonly coreFailpoint?: RaftFailpoint;
  /** The engine of the first group. Default: Raft. */
  readonly engine?: GroupEngine;
  /** Initial members, by node number. */
  readonly initialMembers?: readonly number[];
}

export interface ClusterNode {
  readonly member: MemberId;
  readonly incarnation: { alive: boolean };
  readonly hub: PeerHub;
  readonly wal: WriteAheadLog;
  readonly engines: GroupEngines;
  readonly log: Loglet;
  readonly fatal: unknown[];
  disk: SimulatedDisk;
}

/** The engines for tests that both cores must pass. */
export const bothEngines: readonly GroupEngine[] = ["raft", "multi-paxos"];

export function engineOf(engines: GroupEngines, engine: GroupEngine): LogletEngine {
  return engine === "raft" ? engines.raft : engines.multiPaxos;
}

const limits = { segmentBytes: 512 * 1024, frameBytesMax: 192 * 1024, hardStateBytesMax: 1024, groupsMax: 16 };

export class TestCluster {
  readonly random: SeededRandom;
  readonly nodes: Map<MemberId, ClusterNode> = new Map();
  readonly initialMembers: readonly MemberId[];
  readonly engine: GroupEngine;
  readonly #options: ClusterOptions;
  readonly #disks: Map<MemberId, SimulatedDisk> = new Map();
  readonly #handlers: Map<number, (from: number, frame: Uint8Array) => void> = new Map();
  /** Pairs that do not hear each other, as "from>to". */
  readonly #cuts: Set<string> = new Set();
  onSent: ((frame: Uint8Array) => void) | undefined;
  readonly #time = new EventClock();
  /** Numbers of groups that were given out. */
  planned = 1;
  /** The initial voters of groups that are prepared. Default: those of the first group. */
  plannedMembers: readonly MemberId[] | undefined;
  /** Groups that a member has removed from its disk, as "member/group". */
  readonly #forgotten: Set<string> = new Set();
  lossPercent: number;
  framesSent = 0;
  #isPumping = false;

  constructor(options: ClusterOptions = {}) {
    this.#options = options;
    this.#time.nowMs = 0;
    this.engine = options.engine ?? "raft";
    this.random = new SeededRandom(options.seed ?? 1);
    this.lossPercent = options.lossPercent ?? 0;
    this.initialMembers = (options.initialMembers ?? [1, 2, 3]).map((node) => memberOf(node, 0));
  }

  static async open(options: ClusterOptions = {}): Promise<TestCluster> {
    const cluster = new TestCluster(options);
    for (const member of cluster.initialMembers) await cluster.start(member);
    return cluster;
  }

  get nowMs(): number {
    return this.#time.nowMs;
  }

  node(member: MemberId): ClusterNode {
    const node = this.nodes.get(member);
    invariant(node !== undefined, `member ${member} does not run`);
    return node;
  }

  group(member: MemberId): ConsensusGroup {
    const group = this.node(member).engines.groups()[0];
    invariant(group !== undefined, `member ${member} has no group: ${this.node(member).fatal.map(String).join()}`);
    return group;
  }

  /** Starts a member from its disk; a new one creates its group. */
  async start(member: MemberId, bootstrap: "found" | "join" = "found"): Promise<ClusterNode> {
    const incarnation = { alive: true };
    const disk =
      this.#disks.get(member) ??
      new SimulatedDisk({
        random: new SeededRandom(this.random.uint32()),
        complete: (action) => this.schedule(this.random.below(3), undefined, action),
      });
    this.#disks.set(member, disk);
    const fatal: unknown[] = [];
    const clock = this.#clock(incarnation);
    const opening = WriteAheadLog.open({
      disk,
      directory: "wal",
      clock,
      random: new SeededRandom(this.random.uint32()),
      limits,
      onFatal: (error) => fatal.push(error),
    });
    const wal = await this.until(opening);
    const hub = openPeerHub({ network: this.#network(incarnation), cluster: 7, member });
    const { settings, core, coreFailpoint } = this.#options;
    const engines = groupEngines({
      wal,
      hub,
      clock,
      random: new SeededRandom(this.random.uint32()),
      plan: () => Promise.resolve({ group: ++this.planned, members: this.plannedMembers ?? this.initialMembers }),
      mayMake: (group) => !this.#forgotten.has(`${member}/${group}`),
      beforeForgotten: (group) => Promise.resolve(void this.#forgotten.add(`${member}/${group}`)),
      settings: {
        persistBytesMax: 64 * 1024,
        appendBytesMax: 64 * 1024,
        rewriteBytesMax: 64 * 1024,
        ...settings,
        core: { messageBytesMax: 64 * 1024, ...core },
      },
      onFatal: (error) => fatal.push(error),
      ...(coreFailpoint !== undefined && { failpoints: { core: coreFailpoint } }),
    });
    const parameters = encodeGroupParameters({ group: 1, members: bootstrap === "found" ? this.initialMembers : [] });
    const log = await this.until(engineOf(engines, this.engine).open(parameters));
    invariant(log !== undefined, `member ${member} keeps no part of the log`);
    const node: ClusterNode = { member, incarnation, hub, wal, engines, log, fatal, disk };
    this.nodes.set(member, node);
    return node;
  }

  /** Opens a group on a running member that has a replica of it. */
  async openGroup(member: MemberId, engine: GroupEngine, parameters: string): Promise<Loglet> {
    const loglet = await this.until(engineOf(this.node(member).engines, engine).open(parameters));
    invariant(loglet !== undefined, `member ${member} keeps no part of ${parameters}`);
    return loglet;
  }

  /** Power off: what was not synced may be lost. */
  crash(member: MemberId): void {
    const node = this.node(member);
    node.incarnation.alive = false;
    this.nodes.delete(member);
    this.#handlers.delete(member);
    this.#disks.set(member, node.disk.crash());
  }

  async restart(member: MemberId): Promise<ClusterNode> {
    this.crash(member);
    return this.start(member);
  }

  /** Cuts all links between these members and the rest. */
  isolate(...members: readonly MemberId[]): void {
    for (const one of members) {
      for (const other of this.#handlers.keys()) {
        if (members.includes(other as MemberId)) continue;
        this.#cuts.add(`${one}>${other}`).add(`${other}>${one}`);
      }
    }
  }

  /** Drops the frames of one direction. */
  cut(from: MemberId, to: MemberId): void {
    this.#cuts.add(`${from}>${to}`);
  }

  heal(): void {
    this.#cuts.clear();
  }

  /** The member that leads in the highest term, once a majority follows it. */
  leader(): MemberId | undefined {
    const views = [...this.nodes.values()].flatMap(({ engines }) =>
      engines
        .groups()
        .slice(0, 1)
        .map((group) => group.inspect()),
    );
    const highest = Math.max(0, ...views.map(({ term }) => term));
    const leading = views.find(({ role, term }) => role === "leader" && term === highest);
    if (leading === undefined) return undefined;
    const following = views.filter(({ leader, term }) => leader === leading.member && term === highest).length;
    return following * 2 > leading.configuration.voters.length ? leading.member : undefined;
  }

  async untilLeader(): Promise<MemberId> {
    await this.until(() => this.leader() !== undefined);
    const leader = this.leader();
    invariant(leader !== undefined, "the leader is gone");
    return leader;
  }

  follower(): MemberId {
    const leader = this.leader();
    const follower = [...this.nodes.keys()].find((member) => member !== leader);
    invariant(follower !== undefined, "nobody follows");
    return follower;
  }

  schedule(delayMs: number, incarnation: { alive: boolean } | undefined, action: () => void): () => void {
    return this.#time.setTimer(delayMs, () => {
      if (incarnation?.alive !== false) action();
    });
  }

  /** Lets time pass until `what` is true, or has settled. */
  async until<Result>(what: (() => boolean) | Promise<Result>, limitMs = 120_000): Promise<Result> {
    let settled = false;
    const note = (): void => {
      settled = true;
    };
    if (typeof what !== "function") what.then(note, note);
    const endMs = this.nowMs + limitMs;
    while (typeof what === "function" ? !what() : !settled) {
      if (this.nowMs > endMs)
        throw new Error(
          `still waiting after ${limitMs} ms: ${typeof what === "function" ? what.toString() : "a promise"}`,
        );
      await this.step();
    }
    return typeof what === "function" ? (undefined as Result) : what;
  }

  async forMs(ms: number): Promise<void> {
    const endMs = this.nowMs + ms;
    await this.until(() => this.nowMs >= endMs);
  }

  /** One event, and all that follows from it at once. */
  async step(): Promise<void> {
    this.#time.step();
    await new Promise((resolve) => setImmediate(resolve));
  }

  /** Lets time pass by itself from here on, for tests that do not control a clock. */
  pump(): void {
    this.#isPumping = true;
    const go = async (): Promise<void> => {
      while (this.#isPumping) await this.step();
    };
    void go();
  }

  stop(): void {
    this.#isPumping = false;
  }

  #clock(incarnation: { alive: boolean }): Clock {
    const turn = new Turn((run) => void this.schedule(0, incarnation, run));
    return {
      monotonicMs: () => this.nowMs,
      wallMs: () => this.nowMs,
      setTimer: (delayMs, callback) => this.schedule(delayMs, incarnation, callback),
      endOfTurn: (callback, stage) => turn.request(() => incarnation.alive && callback(), stage),
    };
  }

  #network(incarnation: { alive: boolean }): Network {
    let self = 0;
    return {
      listen: (member, onFrame) => {
        self = member;
        this.#handlers.set(member, onFrame);
      },
      send: (to, frame) => {
        if (!incarnation.alive) return;
        this.framesSent++;
        this.onSent?.(frame);
        const copies = this.random.chance(this.#options.repeatPercent ?? 0, 100) ? 2 : 1;
        for (let copy = 0; copy < copies; copy++) this.#deliver(self, to, frame.slice());
      },
      peers: () => [...this.#handlers.keys()].filter((member) => member !== self).sort((left, right) => left - right),
    };
  }

  #deliver(from: number, to: number, frame: Uint8Array): void {
    if (this.random.chance(this.lossPercent, 100)) return;
    const { delayMsMax = 3 } = this.#options;
    this.schedule(1 + this.random.below(delayMsMax), undefined, () => {
      if (!this.#cuts.has(`${from}>${to}`)) this.#handlers.get(to)?.(from, frame);
    });
  }
}

export const bytesOf = (text: string): Uint8Array => new TextEncoder().encode(text);

/** The records that one reader of a log received, by position. */
export class Reading {
  readonly texts: Map<number, string> = new Map();
  readonly gaps: number[] = [];

  constructor(log: Loglet, from = 1) {
    log.read(lsn(from), (delivery: LogDelivery) => {
      if (delivery.type === "gap") this.gaps.push(delivery.trimmedUpTo);
      else
        delivery.records.forEach((record, i) => this.texts.set(delivery.first + i, new TextDecoder().decode(record)));
    });
  }

  get all(): readonly string[] {
    return [...this.texts.values()];
  }
}

export const at = (index: number): LogIndex => index as LogIndex;
