/**
 * Quiesces a group that has little to do (docs/design/consensus.md#quiescence): its members get no ticks, and the
 * heartbeats of their nodes stand in for the group's. Records and reads pass through a quiesced group, because they need
 * no ticks unless a message is lost. Work that does not end, and any other event, wakes it.
 *
 * To a core, quiescence looks like slow time, and no core relies on time for safety: votes and quorums are counted as
 * always. A leader that was cut off while quiesced is in the same position as one that was cut off a moment ago: it
 * answers no reads, because a read barrier needs replies from a quorum that were sent after the request.
 */
import { type CoreView, isJoint, isQuorum, type MemberId, membersOf } from "@quipu/consensus";
import { type Clock, TurnTask } from "@quipu/core";
import type { Quiescence as QuiesceMessage } from "@quipu/protocol";
import { busyCommitsMin } from "./commit-notices.ts";
import type { CoreMessage } from "./core-adapter.ts";
import type { GroupHost, GroupMessage, Leadership } from "./group-host.ts";
import { learnersToPromote } from "./next-members.ts";
import type { NodeHeartbeats } from "./node-heartbeats.ts";
import { raftSettings } from "./settings.ts";

/** What a member relied on when it quiesced. */
interface Premise {
  readonly leadership: Leadership;
  readonly leader: MemberId;
  /** On a follower: identifies the process of its leader. */
  readonly incarnation: number | undefined;
  /** On a leader: members whose nodes were unreachable, and which therefore do not know that the group is quiesced. */
  readonly absent: readonly MemberId[];
}

export interface QuiescenceOptions {
  readonly host: GroupHost;
  readonly nodeHeartbeats: Pick<NodeHeartbeats, "incarnationOf" | "needsGroupHeartbeats">;
  readonly clock: Pick<Clock, "endOfTurn" | "setTimer">;
  /** True if this member has no work in progress. */
  readonly isIdle: () => boolean;
  /** Called when this quiesced member has had work in progress for a whole tick. It may have lost a message. */
  readonly onStalled: () => void;
}

/** The messages of records and reads, and replies, which need no answer from a core. */
const routine: ReadonlySet<CoreMessage["type"]> = new Set([
  "appendEntries",
  "appendAccepted",
  "heartbeatReply",
  "accept",
  "accepted",
  "chosen",
  "paxosHeartbeatReply",
  "electionReply",
]);

/**
 * A core catches up by this many ticks in each tick. All at once, it would stand for election after a shorter pause of its
 * leader than in a group that is awake, because the last node heartbeat may be a whole beat older than the pause.
 */
const missedTicksEach = 3;
/** With three, a Multi-Paxos follower would stand for election after up to one in ten pauses of 450 ms. */
const missedTicksEachOfAcceptor = 2;

export class Quiescence {
  readonly #host: GroupHost;
  readonly #nodeHeartbeats: QuiescenceOptions["nodeHeartbeats"];
  readonly #isIdle: () => boolean;
  readonly #watching: TurnTask;
  readonly #electionTicks: number;
  readonly #heartbeatTicks: number;
  readonly #quiesceAfterTicks: number;
  #isQuiesced = false;
  /** That of the last quiescence. */
  #premise: Premise | undefined;
  /** The group's time stands still while it is quiesced, so this is also the tick in which it woke. */
  #quiescedTicks = -Infinity;
  /** The ticks that the core did not get, and needs to notice a silence that began in its sleep. */
  #missedTicks = 0;
  /** The last tick in which the group had a reason to be awake. */
  #stirredTicks = 0;
  /** The last tick in which the leader's core was heard. */
  #ledTicks = 0;
  /** The timer that runs while this quiesced member has work in progress. */
  #cancelWatch: (() => void) | undefined;
  /** The delivered position at the last tick, and the read barrier of the last heartbeat. */
  #delivered = 0;
  #barrier = 0;

  constructor({ host, nodeHeartbeats, clock, isIdle, onStalled }: QuiescenceOptions) {
    const { electionTicks, heartbeatTicks } = raftSettings(host.settings);
    this.#host = host;
    this.#nodeHeartbeats = nodeHeartbeats;
    this.#isIdle = isIdle;
    // The end of the work may be among the waiting input.
    const stalled = new TurnTask(clock, "input", () => {
      this.#stopWatch();
      if (this.#isWorking) onStalled();
    });
    this.#watching = new TurnTask(clock, "reply", () => {
      if (this.#isWorking) this.#cancelWatch ??= clock.setTimer(host.settings.tickMs, () => stalled.request());
      else this.#stopWatch();
    });
    this.#electionTicks = electionTicks;
    this.#heartbeatTicks = heartbeatTicks;
    // A leadership transfer has succeeded or failed by then.
    this.#quiesceAfterTicks = Math.max(host.settings.quiesceAfterTicks, electionTicks + 1);
  }

  /** True if time has stopped for this member. */
  get isQuiesced(): boolean {
    return this.#isQuiesced;
  }

  /** Called after each job of a quiesced member, which may have begun or ended work. */
  watch(): void {
    this.#watching.request();
  }

  #stopWatch(): void {
    this.#cancelWatch?.();
    this.#cancelWatch = undefined;
  }

  get #isWorking(): boolean {
    if (!this.#isQuiesced || !this.#host.isOpen) return false;
    return !this.#isIdle() || !isSettled(this.#host.inspect(), this.absent);
  }

  /** The members without which this leader is quiesced, because their nodes are unreachable. */
  get absent(): readonly MemberId[] {
    return this.#isQuiesced ? (this.#premise?.absent ?? []) : [];
  }

  /** Notes a message. Returns true if it is one that wakes a quiesced member. */
  hear(from: MemberId, message: GroupMessage): boolean {
    if (message.type !== "raft" && message.type !== "paxos") return message.type === "wake" || message.type === "join";
    if (from === this.#host.leadership.leader) this.#ledTicks = this.#host.nowTicks;
    const inner = message.message;
    if (inner.type !== "heartbeat" && inner.type !== "paxosHeartbeat") return !routine.has(inner.type);
    // A heartbeat for a read has a new barrier. Any other shows that the leader is awake.
    const isForRead = inner.barrier !== this.#barrier;
    this.#barrier = inner.barrier;
    return !isForRead;
  }

  /** Returns true if this member leads, and the last `count` ticks had too many records for a quiesced group. */
  isBusy(delivered: number, count: number): boolean {
    const hasManyRecords = delivered - this.#delivered >= busyCommitsMin * count;
    this.#delivered = delivered;
    return hasManyRecords && this.#host.leadership.role === "leader";
  }

  /** True if this member leads, and learners are to become voters. That can begin without a message. */
  get mayPromote(): boolean {
    const { configuration, group, settings, leadership } = this.#host;
    if (leadership.role !== "leader" || !settings.promoteLearners) return false;
    const learners = configuration.learners.filter((member) => !settings.yields(member)).length;
    if (learners === 0) return false;
    const isPlaced = settings.placementOf(group) !== undefined;
    return isPlaced || learnersToPromote(configuration.voters.length, learners, settings.votersMax()) > 0;
  }

  /** Called before each tick of a member that is awake. A leader may quiesce, and then its core must not get the tick. */
  tick(): void {
    const { nowTicks, leadership } = this.#host;
    if (leadership.role === "leader") {
      if (nowTicks - this.#stirredTicks >= this.#quiesceAfterTicks && this.#isIdle()) this.#announce();
    } else if (leadership.leader !== undefined && nowTicks - this.#ledTicks >= 2 * this.#heartbeatTicks) {
      // The leader may have quiesced without this member.
      this.#wakeOthers([leadership.leader]);
    }
  }

  /** Keeps the group awake for a while. */
  stir(): void {
    this.#stirredTicks = this.#host.nowTicks;
  }

  /**
   * Ends quiescence, because of a message from `by` or an event on this node. Returns the number of ticks that the core
   * must get at once.
   */
  wake(by: MemberId | undefined): number {
    const { configuration, leadership, member } = this.#host;
    this.#isQuiesced = false;
    this.#ledTicks = this.#host.nowTicks;
    if (this.#premise?.leader === member) this.#wakeOthers(membersOf(configuration));
    // All voters, so that their timeouts begin together if the leader does not answer.
    else if (by === undefined && !this.hasLostPremise) this.#wakeOthers(configuration.voters);
    if (leadership.role === "leader") return 0;
    // The message may ask for a vote, which a core refuses unless it knows that its leader is silent.
    return by !== undefined && this.hasLostPremise ? this.#takeMissedTicks(Infinity) : 0;
  }

  /** Returns the number of ticks that the core gets for one of the group. It catches up if a silence began in its sleep. */
  coreTicks(): number {
    if (this.#missedTicks === 0) return 1;
    if (!this.hasLostPremise && !this.#isUnheard) return this.#takeMissedTicks(1);
    const { engine, leadership } = this.#host;
    const isAcceptor = engine === "multi-paxos" && leadership.role !== "leader";
    return 1 + this.#takeMissedTicks(isAcceptor ? missedTicksEachOfAcceptor : missedTicksEach);
  }

  /** True if this member's leader reports that it does not hear it, and no relay helps. */
  get #isUnheard(): boolean {
    const { hub, leadership, member } = this.#host;
    const { leader = member } = leadership;
    return leader !== member && leadership === this.#premise?.leadership && hub.routes.nextHops(leader).length === 0;
  }

  #takeMissedTicks(most: number): number {
    const taken = Math.min(most, this.#missedTicks);
    this.#missedTicks -= taken;
    return taken;
  }

  /** True if the process of this follower's leader is gone, or the nodes of this leader's quorum are. */
  get hasLostPremise(): boolean {
    const { leadership, configuration } = this.#host;
    if (this.#premise?.leadership !== leadership) return false;
    if (leadership.role === "leader") return !isQuorum(configuration, (member) => !this.#isAbsent(member));
    return this.#nodeHeartbeats.incarnationOf(this.#premise.leader) !== this.#premise.incarnation;
  }

  /** Returns true if this quiesced leader must wake for `back`, whose node has returned. */
  missed(back: MemberId): boolean {
    const { leadership, configuration } = this.#host;
    if (leadership.role !== "leader" || !membersOf(configuration).includes(back)) return false;
    return this.absent.includes(back) || this.#nodeHeartbeats.needsGroupHeartbeats(back);
  }

  /**
   * Marks failed members as inactive in `view`. The core of a quiesced leader does not notice failures; the node
   * heartbeats do. After it wakes, it needs up to two election timeouts to catch up.
   */
  corrected(view: CoreView): CoreView {
    if (this.#host.nowTicks >= this.#quiescedTicks + 2 * this.#electionTicks || view.role !== "leader") return view;
    const progress = view.progress.map((each) => (this.#isAbsent(each.member) ? { ...each, active: false } : each));
    return { ...view, progress };
  }

  /** Handles the leader's notice that it has quiesced. */
  onQuiesce(from: MemberId, { group, term, attempt }: QuiesceMessage): void {
    const { hub, leadership } = this.#host;
    const incarnation = this.#nodeHeartbeats.incarnationOf(from);
    if (leadership.leader !== from || leadership.term !== term || incarnation === undefined) return;
    this.#quiesce({ leadership, leader: from, incarnation, absent: [] });
    // A leader of version 1.0 waits for consent.
    if (this.#nodeHeartbeats.needsGroupHeartbeats(from)) hub.send(from, { type: "quiesceReply", group, term, attempt });
  }

  /** Quiesces this leader and tells the members, if each has the whole log or is absent. */
  #announce(): void {
    const { hub, group, leadership, member: leader } = this.#host;
    const view = this.#host.inspect();
    const { last, term, configuration, progress } = view;
    const absent = progress
      .filter(({ member, active }) => !active && this.#isAbsent(member))
      .map(({ member }) => member);
    const present = progress.filter(({ member }) => !absent.includes(member));
    if (!isSettled(view, absent) || this.mayPromote) return;
    if (present.some(({ member, active }) => !active || this.#nodeHeartbeats.needsGroupHeartbeats(member))) return;
    if (!isQuorum(configuration, (member) => !absent.includes(member))) return;
    this.#quiesce({ leadership, leader, incarnation: undefined, absent });
    for (const { member } of present) hub.send(member, { type: "quiesce", group, term, attempt: 1, last });
  }

  #quiesce(premise: Premise): void {
    this.#isQuiesced = true;
    this.#premise = premise;
    this.#quiescedTicks = this.#host.nowTicks;
    // A silence is noticed some ticks after an election timeout. A leader's core takes up to two to miss its quorum.
    const isLeader = premise.leader === this.#host.member;
    this.#missedTicks = this.#electionTicks + (isLeader ? this.#electionTicks : missedTicksEach);
  }

  #wakeOthers(members: readonly MemberId[]): void {
    const { hub, group } = this.#host;
    for (const member of members) if (member !== hub.member) hub.send(member, { type: "wake", group });
  }

  #isAbsent(member: MemberId): boolean {
    return member !== this.#host.member && this.#nodeHeartbeats.incarnationOf(member) === undefined;
  }
}

/**
 * True if the member's whole log is committed and durable, and neither sealed nor between two configurations. A leader's
 * other members must have the log too, unless they are `absent`.
 */
function isSettled(view: CoreView, absent: readonly MemberId[]): boolean {
  const { last, delivered, sealedAt, configuration, progress } = view;
  if (delivered < last || sealedAt !== undefined || isJoint(configuration)) return false;
  return progress.every(({ member, match }) => match === last || absent.includes(member));
}
