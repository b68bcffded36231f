/**
 * Creates, restores, drives and discards the groups with a replica on this node. Operations on one group run one at a
 * time, in call order.
 */
import { type Configuration, isVoter, type LogStart, type MemberId, membersOf } from "@quipu/consensus";
import { invariant, QuipuError, SeededRandom } from "@quipu/core";
import type { GroupEngine } from "@quipu/protocol";
import { durably } from "../../write-ahead-log/write-queue.ts";
import { type CoreAdapter, type CoreMessage, multiPaxosAdapter, raftAdapter } from "./core-adapter.ts";
import { type AnyGroup, DrivenGroup } from "./group.ts";
import type { GroupHost } from "./group-host.ts";
import { GroupLoglet } from "./loglet.ts";
import { NodeHeartbeats } from "./node-heartbeats.ts";
import type { GroupEnginesOptions } from "./options.ts";
import type { GroupParameters } from "./parameters.ts";
import { replaceLeader } from "./quick-election.ts";
import { bootstrapStart, corrupt, initialWrite, joiningStart, type RestoredGroup, restoreGroup } from "./restore.ts";
import { type GroupSettings, raftSettings } from "./settings.ts";
import type { Ticks } from "./ticks.ts";

/**
 * The number of discarded groups that are remembered. Group numbers only grow, so the oldest are no longer requested.
 */
const goneMax = 4096;

/** No new group is prepared once the write-ahead log has this share of its maximum number of groups. */
const madeShareMax = 7 / 8;

type TickTimer = Pick<Ticks, "hasten" | "pending">;

export class NodeGroups {
  readonly nodeHeartbeats: NodeHeartbeats;
  readonly #options: GroupEnginesOptions;
  readonly #settings: GroupSettings;
  /** Open groups, and those that were closed and not reopened. */
  readonly #groups: Map<number, AnyGroup> = new Map();
  /** The groups of `#groups`, ascending; undefined if they must be sorted again. */
  #ascending: readonly AnyGroup[] | undefined;
  /** Groups to wake, in order. The order is the same on all nodes, so that replicas of a group wake together. */
  readonly #due: Set<AnyGroup> = new Set();
  /** Groups that get the next tick: they are awake, or had work. The others, perhaps hundreds, get one occasionally. */
  readonly #wakeful: Set<AnyGroup> = new Set();
  /** The ticks since all groups got one. */
  #ticks = 0;
  readonly #timer: TickTimer;
  readonly #loglets: WeakMap<AnyGroup, GroupLoglet> = new WeakMap();
  /** The operation in progress for each group. */
  readonly #turns: Map<number, Promise<unknown>> = new Map();
  /** Groups that were opened as loglets on this node: they are or were in a chain. */
  readonly #opened: Set<number> = new Set();
  readonly #gone: Set<number> = new Set();
  #isClosed = false;

  constructor(options: GroupEnginesOptions, settings: GroupSettings, timer: TickTimer) {
    this.#timer = timer;
    this.#options = options;
    this.#settings = settings;
    this.nodeHeartbeats = new NodeHeartbeats({
      hub: options.hub,
      clock: options.clock,
      silenceTicks: raftSettings(settings).electionTicks,
      pendingTicks: timer.pending,
      onGone: () => this.#wakeLater((group) => group.quiesce.hasLostPremise),
      onBack: (member) => this.#wakeLater((group) => group.quiesce.missed(member)),
    });
    options.hub.handleDown((member) => {
      this.nodeHeartbeats.markDown(member);
      for (const group of this.all()) if (!group.isQuiesced) replaceLeader(group, options.clock, member);
      // The others do the same when they wake.
      this.#wakeDue();
    });
  }

  /** True if a group needs the next tick on time. */
  get needsTicks(): boolean {
    for (const group of this.#wakeful) if (group.needsTicks) return true;
    return this.#due.size > 0;
  }

  /** `count` ticks have passed. A core gets only one of them, because it was quiesced until the last. */
  tick(count: number): void {
    this.nodeHeartbeats.tick(count);
    this.#wakeDue();
    this.#ticks += count;
    if (this.#ticks >= this.#settings.joinTicks) {
      this.#ticks = 0;
      const { hub } = this.#options;
      const all = this.all();
      const configurations = all.map(({ configuration }) => configuration);
      hub.routes.near = nearMembers(hub.member, configurations);
      for (const group of all) this.#wakeful.add(group);
    }
    for (const group of this.#wakeful) group.tick(count);
    for (const group of this.#wakeful) if (!group.needsTicks) this.#wakeful.delete(group);
  }

  #wakeLater(which: (group: AnyGroup) => boolean): void {
    for (const group of this.all()) if (group.isQuiesced && which(group)) this.#due.add(group);
    if (this.#due.size > 0) this.#timer.hasten();
  }

  /**
   * Wakes quiesced groups after other nodes have failed or returned, a few at a time: if all woke at once, hundreds of
   * elections would delay the groups that have work to do.
   */
  #wakeDue(): void {
    let count = 0;
    for (const group of this.#due) {
      this.#due.delete(group);
      if (!group.isQuiesced) continue;
      group.wake();
      if (++count >= this.#settings.wakesPerTick) return;
    }
  }

  #onUsed(group: number): void {
    const driven = this.#groups.get(group);
    if (driven !== undefined) this.#wakeful.add(driven);
  }

  #onWoken(group: number): void {
    this.#onUsed(group);
    this.#timer.hasten();
  }

  /** Returns the group, or undefined if it is not open on this node. */
  get(group: number): AnyGroup | undefined {
    const driven = this.#groups.get(group);
    return driven?.isOpen === true ? driven : undefined;
  }

  /** The open groups, ascending. */
  all(): readonly AnyGroup[] {
    this.#ascending ??= [...this.#groups.values()].sort((left, right) => left.group - right.group);
    return this.#ascending.filter(({ isOpen }) => isOpen);
  }

  /** True if the group was discarded since the process started. */
  isGone(group: number): boolean {
    return this.#gone.has(group);
  }

  isOpened(group: number): boolean {
    return this.#opened.has(group);
  }

  /**
   * Returns the single loglet of the group, or undefined if this node has no replica and the engine does not let it
   * join.
   */
  open(engine: GroupEngine, parameters: GroupParameters): Promise<GroupLoglet | undefined> {
    const { group } = parameters;
    // A recreated replica would have forgotten its votes and promises.
    invariant(!this.#gone.has(group), `G1: group ${group} is opened, but was discarded`);
    this.#opened.add(group);
    return this.#inTurn(group, async () => {
      const driven = this.get(group) ?? (await this.#drive(engine, parameters, engine === "raft"));
      if (driven === undefined) return undefined;
      if (driven.engine !== engine) throw corrupt(group, `it uses engine ${driven.engine}, not ${engine}`);
      const loglet = this.#loglets.get(driven) ?? new GroupLoglet(driven);
      this.#loglets.set(driven, loglet);
      return loglet;
    });
  }

  /** Opens the group that this member bootstraps; creates it if it is not on disk yet. */
  make(engine: GroupEngine, parameters: GroupParameters): Promise<AnyGroup> {
    const { group } = parameters;
    return this.#inTurn(group, async () => {
      const { wal } = this.#options;
      // Failed switches leave their groups behind for some time. The remaining capacity is reserved for
      // groups that are in chains.
      if (wal.hardState(group) === undefined) wal.requireFewerGroups(madeShareMax);
      const driven = this.get(group) ?? (await this.#drive(engine, parameters, false));
      invariant(driven !== undefined, `member ${this.#options.hub.member} is not an initial member of group ${group}`);
      return driven;
    });
  }

  /** Closes the group and removes it from the disk. Idempotent. */
  discard(group: number): Promise<void> {
    this.#gone.add(group);
    const [oldest = group] = this.#gone;
    if (this.#gone.size > goneMax) for (const groups of [this.#gone, this.#opened]) groups.delete(oldest);
    return this.#inTurn(group, async () => {
      const driven = this.#groups.get(group);
      driven?.close();
      if (driven !== undefined) this.#wakeful.delete(driven);
      this.#groups.delete(group);
      this.#ascending = undefined;
      const { wal, beforeForgotten } = this.#options;
      if (wal.hardState(group) === undefined) return;
      await beforeForgotten?.(group);
      await durably((done) => wal.removeGroup(group, done));
    });
  }

  close(): void {
    this.#isClosed = true;
    for (const group of this.#groups.values()) group.close();
  }

  /**
   * Creates or restores the group, and starts driving it. Returns undefined if the group is not on disk, and this
   * member is not an initial member and may not join.
   */
  async #drive(engine: GroupEngine, parameters: GroupParameters, mayJoin: boolean): Promise<AnyGroup | undefined> {
    const { wal, hub, beforeDriven } = this.#options;
    const { group, members, learners } = parameters;
    this.#requireOpen(group);
    // Wait for the writes of the group from before it was closed.
    if (this.#groups.has(group)) await durably((done) => wal.write(group, {}, done));
    if (wal.hardState(group) === undefined) {
      const isInitialMember = members.includes(hub.member) || learners?.includes(hub.member) === true;
      if (!isInitialMember && !mayJoin) return undefined;
      const start: LogStart = isInitialMember ? bootstrapStart(parameters) : joiningStart;
      await durably((done) => wal.write(group, initialWrite(engine, start), done));
    }
    const restored = await restoreGroup(wal, group);
    if (restored.engine !== engine) throw corrupt(group, `it uses engine ${restored.engine}, not ${engine}`);
    await beforeDriven?.(group);
    this.#requireOpen(group);
    const driven =
      engine === "raft" ? this.#driven(group, restored, raftAdapter) : this.#driven(group, restored, multiPaxosAdapter);
    this.#groups.set(group, driven);
    this.#onWoken(group);
    this.#ascending = undefined;
    leadIfAlone(driven);
    return driven;
  }

  #driven<Message extends CoreMessage>(
    group: number,
    restored: RestoredGroup,
    adapter: CoreAdapter<Message>,
  ): DrivenGroup<Message> {
    const { wal, hub, clock, random, onFatal, failpoints = {} } = this.#options;
    // A separate generator, so that draws of one group do not affect another.
    const ofCore = new SeededRandom(random.uint32());
    return new DrivenGroup({
      group,
      adapter,
      core: adapter.makeCore(hub.member, ofCore, this.#settings, restored, failpoints),
      layout: adapter.layoutOf(restored),
      restored,
      writer: wal,
      hub,
      nodeHeartbeats: this.nodeHeartbeats,
      clock,
      random: new SeededRandom(random.uint32()),
      settings: this.#settings,
      onFatal,
      failpoint: failpoints.engine,
      observe: this.#options.observe,
      onConfiguration: this.#options.onConfiguration,
      onUsed: () => this.#onUsed(group),
      onWoken: () => this.#onWoken(group),
    });
  }

  #requireOpen(group: number): void {
    if (this.#isClosed) throw new QuipuError("SHUTTING_DOWN", `group ${group} is not opened: the log is closed`);
    // The group was discarded while it was being created.
    if (this.#gone.has(group)) throw new QuipuError("SHUTTING_DOWN", `group ${group} was discarded in the meantime`);
  }

  #inTurn<Result>(group: number, action: () => Promise<Result>): Promise<Result> {
    const turn = (this.#turns.get(group) ?? Promise.resolve()).then(action, action);
    this.#turns.set(group, turn);
    const ended = (): void => {
      if (this.#turns.get(group) === turn) this.#turns.delete(group);
    };
    turn.then(ended, ended);
    return turn;
  }
}

/** More ticks than any core waits before it stands for election. */
const ticksMax = 1_000;

/**
 * A group with a single voter needs no election timeout: no other member can lead, so the voter becomes leader as soon
 * as the group is open.
 */
function leadIfAlone(group: Pick<GroupHost, "member" | "configuration" | "leadership" | "run" | "step">): void {
  if (!isOnlyVoter(group.configuration, group.member)) return;
  group.run(() => {
    for (let tick = 0; tick < ticksMax && group.leadership.role === "follower"; tick++) group.step({ type: "tick" });
  });
}

function isOnlyVoter({ voters, outgoing }: Configuration, member: MemberId): boolean {
  return outgoing.length === 0 && voters.length === 1 && voters[0] === member;
}

/** In a cluster of up to this many nodes, all are near each other, and a node can find a relay to any other. */
const closeNodesMax = 9;

/**
 * Chooses the near members: those with which a node constantly exchanges node heartbeats, link reports, clocks and
 * hashes. In a small cluster all members are near. In a large one, two nodes are near only if they share a group in
 * which one of them votes. So the traffic of an idle cluster grows with the number of nodes, not of pairs: five nodes
 * vote on the metadata, and each shard has a few replicas.
 *
 * Returns the members that are near `own`, or undefined if all are. `configurations` are those of the groups with a
 * replica on this node.
 */
function nearMembers(own: MemberId, configurations: Iterable<Configuration>): ReadonlySet<MemberId> | undefined {
  const all = new Set<MemberId>();
  const near = new Set<MemberId>();
  for (const configuration of configurations) {
    const isVoting = isVoter(configuration, own);
    for (const member of membersOf(configuration)) {
      all.add(member);
      if (isVoting || isVoter(configuration, member)) near.add(member);
    }
  }
  return all.size <= closeNodesMax ? undefined : near;
}
