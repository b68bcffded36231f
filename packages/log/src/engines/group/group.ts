/**
 * Drives the core of one group. Inputs are processed one at a time: all effects of one input are carried out, in order,
 * before the next input; new ones wait. The parts around it (appends, barriers, trimming, ...) hold everything that is
 * not consensus itself.
 */
import {
  type Configuration,
  type ConsensusCore,
  type CoreView,
  type Effect,
  type Entry,
  type Envelope,
  type Input,
  isJoint,
  type LogIndex,
  type LogStart,
  type MemberId,
  type PaxosMessage,
  type RaftMessage,
  type RequestId,
  type RestoredState,
  type Term,
} from "@quipu/consensus";
import { type Clock, invariant, NumberMap, QuipuError, type Random, unreachable } from "@quipu/core";
import type { GroupEngine } from "@quipu/protocol";
import type { PeerHub } from "../../peer/peer-hub.ts";
import { Appends } from "./appends.ts";
import { Barriers } from "./barriers.ts";
import { CommitNotices, RepeatedAnswers } from "./commit-notices.ts";
import type { CoreAdapter, CoreMessage } from "./core-adapter.ts";
import { Delivery } from "./delivery.ts";
import type { GroupFailpoint } from "./failpoint.ts";
import { ForwardReceiver } from "./forward-receiver.ts";
import type { Answer, GroupHost, GroupMessage, Leadership, LocalInput, PersistEffect } from "./group-host.ts";
import type { LogLayout } from "./log-layout.ts";
import { MembershipController } from "./membership-controller.ts";
import type { NodeHeartbeats } from "./node-heartbeats.ts";
import { closedError, noLeaderError } from "./operation.ts";
import { type GroupWriter, Persister } from "./persister.ts";
import { replaceLeader } from "./quick-election.ts";
import { Quiescence } from "./quiescence.ts";
import { type GroupSettings, raftSettings } from "./settings.ts";
import { logBytesOf, Trimming } from "./trimming.ts";

/** A group as seen by status pages, membership policy and the simulator. */
export interface ConsensusGroup {
  readonly group: number;
  readonly engine: GroupEngine;
  /**
   * `leadership` and `configuration` have the same values as in `inspect`, but are cheap: status pages read hundreds of
   * groups.
   */
  readonly leadership: Leadership;
  readonly configuration: Configuration;
  /**
   * The leadership to report to operators and clients. A hand-over leaves the group without a leader for some
   * milliseconds, which is no fault: the previous leader and its term are named until the successor is known, for at most
   * an election timeout.
   */
  readonly namedLeadership: Leadership;
  /** True while the group has little to do and its time stands still. */
  readonly isQuiesced: boolean;
  inspect(): CoreView;
  entry(index: LogIndex): Entry | undefined;
  /**
   * Changes the members. Resolves when the final (not joint) configuration is committed. Rejects with OVERLOADED
   * (definite: this node is not the leader, or the leader refused), NOQUORUM (no leader is known), LOG_APPEND_UNKNOWN,
   * or INVALID_CONFIGURATION if the engine does not support membership changes.
   */
  changeMembers(voters: readonly MemberId[], learners: readonly MemberId[]): Promise<void>;
  /**
   * Transfers the leadership to `to`, as a best effort. The leader calls it, or a voter that wants to lead and passes
   * its own id.
   */
  transferLeadership(to: MemberId): void;
}

export interface GroupOptions<Message extends CoreMessage> {
  readonly group: number;
  readonly adapter: CoreAdapter<Message>;
  readonly core: ConsensusCore<Message>;
  readonly layout: LogLayout;
  readonly restored: RestoredState;
  readonly writer: GroupWriter;
  readonly hub: PeerHub;
  readonly nodeHeartbeats: Pick<NodeHeartbeats, "incarnationOf" | "isDown" | "needsGroupHeartbeats" | "silentTicks">;
  readonly clock: Pick<Clock, "endOfTurn" | "monotonicMs" | "setTimer">;
  readonly random: Random;
  readonly settings: GroupSettings;
  readonly onFatal: (error: unknown) => void;
  readonly failpoint: GroupFailpoint | undefined;
  readonly observe: ((group: number, group_: ConsensusGroup) => void) | undefined;
  readonly onConfiguration: ((configuration: Configuration, group: number) => void) | undefined;
  /** Called when the quiesced group runs a job. It needs a tick with the next beat, to count its records. */
  readonly onUsed: () => void;
  /** Called when the group woke up and needs every tick again. */
  readonly onWoken: () => void;
}

export type AnyGroup = DrivenGroup<RaftMessage> | DrivenGroup<PaxosMessage>;

export class DrivenGroup<Message extends CoreMessage> implements GroupHost, ConsensusGroup {
  readonly group: number;
  readonly engine: GroupEngine;
  readonly member: MemberId;
  readonly settings: GroupSettings;
  readonly hub: PeerHub;
  readonly random: Random;
  readonly failpoint: GroupFailpoint | undefined;
  readonly delivery: Delivery;
  readonly appends: Appends;
  readonly barriers: Barriers;
  readonly quiesce: Quiescence;
  readonly #adapter: CoreAdapter<Message>;
  readonly #core: ConsensusCore<Message>;
  readonly #persister: Persister<Message>;
  readonly #forwards: ForwardReceiver;
  readonly #notices: CommitNotices<Message>;
  readonly #repeated: RepeatedAnswers<Message>;
  readonly #trimming: Trimming;
  readonly #changes: Changes;
  readonly #controller: MembershipController;
  readonly #onFatal: (error: unknown) => void;
  readonly #observe: GroupOptions<Message>["observe"];
  readonly #onConfiguration: GroupOptions<Message>["onConfiguration"];
  readonly #onUsed: () => void;
  readonly #onWoken: () => void;
  readonly #clock: GroupOptions<Message>["clock"];
  readonly #nodeHeartbeats: GroupOptions<Message>["nodeHeartbeats"];
  readonly #answers: NumberMap<(answer: Answer) => void> = new NumberMap();
  readonly #onSnapshotNeeded: ((source: MemberId, atLeast: LogIndex) => void)[] = [];
  /** The reject functions of the promises that wait for the disk. */
  readonly #unfinished: Set<(error: QuipuError) => void> = new Set();
  #requests = 0;
  #jobs: (() => void)[] = [];
  #isRunning = false;
  #isStepping = false;
  #isOpen = true;
  #nowTicks = 0;
  /** The tick in which this member heard that the log has a successor. */
  #supersededTicks = Infinity;
  #leadership: Leadership;
  /** The leadership that a later term ended while this member still had a leader, and the tick until which it is named. */
  #handedOver: { readonly term: Term; readonly leader: MemberId; readonly untilTicks: number } | undefined;
  #configuration: Configuration;
  /**
   * The maximum size of the entries that a leader sends at once. A message is written to the write-ahead log in one
   * frame, so it must fit.
   */
  readonly #messageBytesMax: number;

  constructor(options: GroupOptions<Message>) {
    const { adapter } = options;
    this.group = options.group;
    this.engine = adapter.engine;
    this.#adapter = adapter;
    this.member = options.hub.member;
    this.settings = options.settings;
    this.#messageBytesMax = Math.max(adapter.messageBytesMax(options.settings), options.settings.appendBytesMax);
    this.hub = options.hub;
    this.random = options.random;
    this.failpoint = options.failpoint;
    this.#core = options.core;
    this.#onFatal = options.onFatal;
    this.#observe = options.observe;
    this.#onConfiguration = options.onConfiguration;
    this.#onUsed = options.onUsed;
    this.#onWoken = options.onWoken;
    this.#clock = options.clock;
    this.#nodeHeartbeats = options.nodeHeartbeats;
    const { restored } = options;
    const { role, term, leader, configuration } = options.core.inspect();
    this.#leadership = { role, term, leader };
    this.#configuration = configuration;
    this.delivery = new Delivery(this, options.clock, restored.start.index, (error) => this.#fail(error));
    this.#persister = new Persister(
      this,
      options.writer,
      {
        durable: (token, sendAfter) => this.#durable(token, sendAfter),
        failed: (error) => this.#fail(error),
      },
      options.layout,
    );
    this.appends = new Appends(this, this.delivery);
    this.barriers = new Barriers(this, this.delivery);
    this.#forwards = new ForwardReceiver(this);
    this.#notices = new CommitNotices(adapter, options.clock, ({ to, message }) => {
      this.hub.send(to, adapter.toPeer(this.group, message));
    });
    this.#repeated = new RepeatedAnswers(adapter);
    this.#trimming = new Trimming(this, this.delivery);
    this.#changes = new Changes(this);
    const change = this.changeMembers.bind(this);
    this.#controller = new MembershipController(this, options.nodeHeartbeats, change, adapter.membersChange);
    this.quiesce = new Quiescence({
      host: this,
      nodeHeartbeats: options.nodeHeartbeats,
      clock: options.clock,
      isIdle: () => this.#isIdle,
      onStalled: () => {
        // Repeating a request counts the tick that it has waited, and the one in which it began.
        this.#nowTicks += 2;
        this.wake();
      },
    });
    // Report the state found on disk.
    this.#observe?.(this.group, this);
    this.#onConfiguration?.(configuration, this.group);
  }

  get nowTicks(): number {
    return this.#nowTicks;
  }

  get isAbandoned(): boolean {
    return this.#nowTicks - this.#supersededTicks >= this.settings.supersededDeadlineTicks;
  }

  get leadership(): Leadership {
    return this.#leadership;
  }

  get namedLeadership(): Leadership {
    if (this.#handedOver === undefined || this.#nowTicks >= this.#handedOver.untilTicks) return this.#leadership;
    const { term, leader } = this.#handedOver;
    return this.#nodeHeartbeats.isDown(leader) ? this.#leadership : { role: this.#leadership.role, term, leader };
  }

  get configuration(): Configuration {
    return this.#configuration;
  }

  get refusal(): "DISK_FULL" | undefined {
    return this.#persister.full ? "DISK_FULL" : undefined;
  }

  get isQuiesced(): boolean {
    return this.quiesce.isQuiesced;
  }

  get needsTicks(): boolean {
    return this.#isOpen && !this.isQuiesced;
  }

  get isOpen(): boolean {
    return this.#isOpen;
  }

  inspect(): CoreView {
    return this.quiesce.corrected(this.#core.inspect());
  }

  entry(index: LogIndex): Entry | undefined {
    return this.#core.entry(index);
  }

  /** See {@link ConsensusCore.startAt}. */
  startAt(index: LogIndex): LogStart | undefined {
    return this.#core.startAt(index);
  }

  /** Ends the group's quiescence, or postpones it. `by` is the member whose message wakes it. */
  wake(by?: MemberId): void {
    this.quiesce.stir();
    if (!this.isQuiesced) return;
    const ticks = this.quiesce.wake(by);
    this.#onWoken();
    const { role, leader } = this.#leadership;
    const isDown = leader !== undefined && this.quiesce.hasLostPremise && this.#nodeHeartbeats.isDown(leader);
    if (isDown) replaceLeader(this, this.#clock, leader);
    // A follower may already be waiting for a heartbeat, and the answers show which entries were lost.
    else if (role === "leader") this.run(() => this.step({ type: "heartbeatNow" }));
    else this.run(() => this.#tickCore(ticks));
  }

  run(job: () => void): void {
    if (!this.#isOpen) return;
    if (this.#isRunning) {
      this.#jobs.push(job);
      return;
    }
    this.#isRunning = true;
    try {
      job();
      for (let next = 0; next < this.#jobs.length && this.#isOpen; next++) this.#jobs[next]?.();
    } catch (error) {
      this.#fail(error);
    } finally {
      if (this.#jobs.length > 0) this.#jobs = [];
      this.#isRunning = false;
    }
    if (!this.isQuiesced) return;
    this.#onUsed();
    this.quiesce.watch();
  }

  step(input: LocalInput | Input<Message>): void {
    invariant(this.#isRunning && !this.#isStepping, `group ${this.group}: a step within a step`);
    const { leadership } = this;
    const { delivered, sealedAt } = this.delivery;
    this.#isStepping = true;
    try {
      const effects = this.#core.step(input);
      // Observe first: the process may end while effects are carried out.
      this.#observe?.(this.group, this);
      for (const effect of effects) this.#carryOut(effect, input);
    } finally {
      this.#isStepping = false;
    }
    const moved = delivered !== this.delivery.delivered || sealedAt !== this.delivery.sealedAt;
    if (moved) {
      this.appends.onDelivered();
      this.barriers.onDelivered();
    }
    if (moved || leadership !== this.#leadership) this.#changes.check();
    if (leadership !== this.#leadership || sealedAt !== this.delivery.sealedAt) this.wake();
    if (leadership === this.#leadership) return;
    this.run(() => this.appends.pump());
    this.run(() => this.barriers.onLeadership());
  }

  ask(makeInput: (request: RequestId) => LocalInput, onAnswer: (answer: Answer) => void): void {
    const request = ++this.#requests;
    this.#answers.set(request, onAnswer);
    this.step(makeInput(request));
  }

  awaits(member: MemberId, index: LogIndex): void {
    this.#notices.awaits(member, index);
  }

  /** `count` ticks have passed on the node. */
  tick(count: number): void {
    const isBusy = this.quiesce.isBusy(this.delivery.delivered, count);
    if (isBusy || (this.isQuiesced && (this.#controller.mustExpel || this.quiesce.mayPromote))) this.wake();
    this.run(() => {
      if (this.isQuiesced) return this.#trimming.tick();
      this.quiesce.tick();
      if (this.isQuiesced) return this.#trimming.giveUpOn(this.quiesce.absent);
      this.#nowTicks++;
      const repeated = this.#repeated.take();
      if (repeated !== undefined) this.#notices.send(repeated);
      this.#notices.tick();
      this.#persister.tick();
      this.#tickCore(this.quiesce.coreTicks());
      this.appends.tick();
      this.barriers.tick();
      this.#changes.tick();
      this.#trimming.tick();
      this.#controller.tick();
    });
  }

  #tickCore(count: number): void {
    for (let tick = 0; tick < count; tick++) this.step({ type: "tick" });
  }

  receive(from: MemberId, message: GroupMessage): void {
    if (this.quiesce.hear(from, message) && this.isQuiesced) this.wake(from);
    if (this.#jobs.length >= this.settings.waitingInputsMax) return;
    this.run(() => this.#receive(from, message));
  }

  changeMembers(voters: readonly MemberId[], learners: readonly MemberId[]): Promise<void> {
    this.wake();
    if (this.#adapter.membersChange) return this.#changes.change(voters, learners);
    const why = `the members of a group of engine ${this.engine} never change: begin another segment of the log`;
    return Promise.reject(new QuipuError("INVALID_CONFIGURATION", why));
  }

  transferLeadership(to: MemberId): void {
    this.wake();
    this.run(() => this.step({ type: "transferLeadership", to }));
  }

  /** See {@link Loglet.supersede}. */
  supersede(): void {
    this.#supersededTicks = Math.min(this.#supersededTicks, this.#nowTicks);
  }

  /** Records that this node's synced snapshots hold the state up to `upTo`. */
  checkpointed(upTo: LogIndex): void {
    if (!this.#trimming.knows(upTo)) this.run(() => this.#trimming.checkpointed(upTo));
  }

  /** See {@link LogReplication.agreedUpTo}. */
  agreedUpTo(): number {
    return this.#trimming.agreedUpTo();
  }

  /** Gives the core an input, and resolves when everything that the input persists is durable. */
  stepDurably(input: LocalInput): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#unfinished.add(reject);
      this.run(() => {
        this.step(input);
        this.#persister.afterDurable(() => {
          this.#unfinished.delete(reject);
          resolve();
        });
      });
    });
  }

  onSnapshotNeeded(handler: (source: MemberId, atLeast: LogIndex) => void): void {
    this.#onSnapshotNeeded.push(handler);
  }

  /** Rewrites the log into the newest segment, if it is small, so that the oldest segment can be removed. */
  rewrite(): void {
    if (logBytesOf(this.#core.inspect()) > this.settings.rewriteBytesMax) return;
    this.run(() => {
      const { start, last } = this.#core.inspect();
      const entries: Entry[] = [];
      for (let index = start.index + 1; index <= last; index++) {
        const entry = this.#core.entry(index as LogIndex);
        if (entry !== undefined) entries.push(entry);
        else invariant(this.#adapter.hasHoles, `no entry ${index} in a log of ${start.index + 1}..${last}`);
      }
      this.#persister.rewrite(entries);
    });
  }

  close(): void {
    if (!this.#isOpen) return;
    this.#isOpen = false;
    this.delivery.readers.closeAll();
    this.appends.close();
    this.barriers.close();
    this.#changes.close();
    this.#notices.close();
    this.quiesce.watch();
    const error = closedError("unknown");
    for (const reject of this.#unfinished) reject(error);
    this.#unfinished.clear();
  }

  get #isIdle(): boolean {
    const parts = [this.appends, this.barriers, this.#changes, this.#persister, this.#notices];
    return this.#answers.size === 0 && this.#unfinished.size === 0 && parts.every(({ isIdle }) => isIdle);
  }

  #receive(from: MemberId, message: GroupMessage): void {
    this.#trimming.heard(from);
    switch (message.type) {
      case "raft":
      case "paxos": {
        const inner = this.#adapter.fromPeer(message);
        if (inner === undefined || this.#adapter.dataBytes(inner) > this.#messageBytesMax) return;
        this.step({ type: "receive", from, message: inner });
        return;
      }
      case "forward":
        this.#forwards.onForward(from, message);
        return;
      case "forwardReply":
        this.appends.onReply(from, message);
        return;
      case "barrier":
        this.barriers.onBarrier(from, message);
        return;
      case "barrierReply":
        this.barriers.onReply(message);
        return;
      case "checkpointed":
        this.#trimming.onCheckpointed(from, message);
        return;
      case "join":
        this.#controller.onJoin(from);
        return;
      case "quiesce":
        this.quiesce.onQuiesce(from, message);
        return;
      case "quiesceReply":
      case "wake":
        return;
      default:
        unreachable(message);
    }
  }

  #carryOut(effect: Effect<Message>, cause: LocalInput | Input<Message>): void {
    switch (effect.type) {
      case "persist":
        this.#persist(effect);
        return;
      case "send":
        this.#send(effect.envelope);
        return;
      case "commit":
        this.delivery.advance(effect.upTo);
        return;
      case "proposed":
      case "barrierReady":
      case "reply": {
        const onAnswer = this.#answers.get(effect.request);
        invariant(onAnswer !== undefined, `an answer to request ${effect.request}, which has no waiting caller`);
        this.#answers.delete(effect.request);
        onAnswer(effect);
        return;
      }
      case "needSnapshot":
        for (const handler of this.#onSnapshotNeeded) handler(effect.from, effect.atLeast);
        return;
      case "role":
        this.#changeLeadership({ role: effect.role, term: effect.term, leader: effect.leader }, cause);
        return;
      case "configuration":
        this.#configuration = effect.configuration;
        this.#onConfiguration?.(effect.configuration, this.group);
        return;
      default:
        unreachable(effect);
    }
  }

  #changeLeadership(next: Leadership, cause: LocalInput | Input<Message>): void {
    const { term, leader } = this.#leadership;
    // A Multi-Paxos leader that is rejected for a higher ballot steps down, but keeps its term until it promises that one.
    const hasLaterTerm = next.term > term || (cause.type === "receive" && cause.message.type === "rejected");
    if (next.leader !== undefined) this.#handedOver = undefined;
    else if (leader !== undefined && hasLaterTerm)
      this.#handedOver = { term, leader, untilTicks: this.#nowTicks + raftSettings(this.settings).electionTicks };
    this.#leadership = next;
    this.#forwards.onLeadership();
  }

  #persist(effect: PersistEffect<Message>): void {
    if (effect.restart !== undefined) this.delivery.begins(effect.restart.index);
    if (effect.trim !== undefined) this.delivery.begins(effect.trim.index);
    this.#persister.add(effect);
  }

  #durable(token: number, sendAfter: readonly Envelope<Message>[]): void {
    for (const [at, envelope] of sendAfter.entries()) {
      // Entries that became durable together need only the last acknowledgement, and are then committed together.
      const next = sendAfter[at + 1];
      const isCovered = next?.to === envelope.to && this.#adapter.repeats(envelope.message, next.message);
      if (!isCovered) this.#send(envelope);
    }
    this.run(() => this.step({ type: "persisted", token }));
  }

  #send(envelope: Envelope<Message>): void {
    if (!this.#repeated.holds(envelope)) this.#notices.send(envelope);
  }

  #fail(error: unknown): void {
    if (!this.#isOpen) return;
    this.#onFatal(error);
    this.close();
  }
}

interface Change {
  readonly voters: readonly MemberId[];
  readonly learners: readonly MemberId[];
  readonly deadlineTicks: number;
  readonly resolve: () => void;
  readonly reject: (error: QuipuError) => void;
  /** Position of the first configuration entry of the change. */
  proposal: { readonly term: Term; readonly index: LogIndex } | undefined;
}

/**
 * Tracks membership changes that this node requested from its own core as leader, until the final configuration is
 * committed.
 */
class Changes {
  readonly #host: GroupHost;
  /** Changes passed to the core but not accepted yet. */
  readonly #asked: Set<Change> = new Set();
  #open: Change[] = [];
  #isClosed = false;

  constructor(host: GroupHost) {
    this.#host = host;
  }

  get isIdle(): boolean {
    return this.#asked.size === 0 && this.#open.length === 0;
  }

  change(voters: readonly MemberId[], learners: readonly MemberId[]): Promise<void> {
    if (this.#isClosed) return Promise.reject(closedError());
    return new Promise((resolve, reject) => {
      const deadlineTicks = this.#host.nowTicks + this.#host.settings.changeDeadlineTicks;
      const change: Change = { voters, learners, deadlineTicks, resolve, reject, proposal: undefined };
      this.#asked.add(change);
      this.#host.run(() => this.#begin(change));
    });
  }

  /** Settles finished changes. Called when more of the log was delivered, or the leader changed. */
  check(): void {
    if (this.#open.length === 0) return;
    const { configuration, configurationIndex, delivered, term } = this.#host.inspect();
    const isFinal = !isJoint(configuration) && configurationIndex <= delivered;
    this.#open = this.#open.filter((change) => {
      if (change.proposal === undefined) return true;
      const reached = isFinal && configurationIndex >= change.proposal.index && isTarget(configuration, change);
      if (reached) {
        change.resolve();
        return false;
      }
      // The next leader completes the changes that it finds in its log; this member does not know whether it found this
      // one.
      const isLost = isFinal && term > change.proposal.term && configurationIndex > change.proposal.index;
      if (isLost) change.reject(unknownChange("another configuration replaced it"));
      return !isLost;
    });
  }

  tick(): void {
    this.#open = this.#open.filter((change) => {
      const isLate = change.deadlineTicks <= this.#host.nowTicks;
      if (isLate) change.reject(unknownChange("it was not committed in time"));
      return !isLate;
    });
  }

  close(): void {
    this.#isClosed = true;
    for (const { reject } of this.#asked) reject(closedError());
    this.#asked.clear();
    for (const { reject } of this.#open.splice(0)) reject(closedError("unknown"));
  }

  #begin(change: Change): void {
    const { voters, learners } = change;
    this.#host.ask(
      (request) => ({ type: "changeMembers", request, voters, learners }),
      (answer) => {
        this.#asked.delete(change);
        if (answer.type === "proposed") {
          change.proposal = { term: answer.term, index: answer.first };
          this.#open.push(change);
          return;
        }
        const why = answer.type === "reply" ? answer.reason : "refused";
        const isLeaderless = this.#host.leadership.leader === undefined;
        const text = `the members were not changed: ${why}`;
        change.reject(isLeaderless ? noLeaderError(text) : new QuipuError("OVERLOADED", text));
      },
    );
  }
}

function isTarget({ voters, learners }: Configuration, change: Change): boolean {
  return sameMembers(voters, change.voters) && sameMembers(learners, change.learners);
}

function sameMembers(left: readonly MemberId[], right: readonly MemberId[]): boolean {
  return left.length === right.length && left.every((member) => right.includes(member));
}

function unknownChange(why: string): QuipuError {
  return new QuipuError("LOG_APPEND_UNKNOWN", `the members may still change: ${why}`);
}
