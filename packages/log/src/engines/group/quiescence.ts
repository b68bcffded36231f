/**
 * Quiesces an idle group (docs/design/consensus.md#quiescence): time stops on all its members, so there are no
 * heartbeats, elections or other ticks. The leader proposes quiescence once all members have the whole log, and
 * quiesces when all have agreed. A request to any member wakes it, and a member that wakes also wakes its leader.
 *
 * To a core, quiescence looks like slow time, and no core relies on time for safety: votes and quorums are counted as
 * always. A leader that was cut off while quiesced is in the same position as one that was cut off a moment ago: it
 * answers no reads, because a read barrier needs replies from a quorum that were sent after the request.
 */
import {
  type CoreView,
  isJoint,
  isQuorum,
  type MemberId,
  type PaxosMessage,
  type RaftMessage,
  type Term,
} from "@quipu/consensus";
import { unreachable } from "@quipu/core";
import type { Quiescence as QuiesceMessage, QuiesceReply } from "@quipu/protocol";
import type { GroupHost, GroupMessage, Leadership } from "./group-host.ts";
import { learnersToPromote } from "./next-members.ts";
import type { NodeHeartbeats } from "./node-heartbeats.ts";
import { raftSettings } from "./settings.ts";

type State =
  | { readonly type: "awake" }
  /**
   * The leader waits for the members' answers. Its time has already stopped, because its heartbeats would wake them.
   */
  | {
      readonly type: "asking";
      readonly term: Term;
      readonly missing: Set<MemberId>;
      readonly absent: readonly MemberId[];
      elapsedTicks: number;
    }
  | Quiesced;

interface Quiesced {
  readonly type: "quiesced";
  readonly leader: MemberId;
  /** On a follower: identifies the process of its leader. */
  readonly incarnation: number | undefined;
  /** On a leader: members whose nodes were unreachable, and which therefore do not know that the group is quiesced. */
  readonly absent: readonly MemberId[];
}

export interface QuiescenceOptions {
  readonly host: GroupHost;
  readonly nodeHeartbeats: Pick<NodeHeartbeats, "incarnationOf">;
  /** True if this member has no work in progress. */
  readonly isIdle: () => boolean;
}

/** Replies, which need no answer from a core. */
const answers: ReadonlySet<(RaftMessage | PaxosMessage)["type"]> = new Set([
  "heartbeatReply",
  "appendAccepted",
  "paxosHeartbeatReply",
  "accepted",
  "electionReply",
]);

const awake: State = { type: "awake" };

export class Quiescence {
  readonly #host: GroupHost;
  readonly #nodeHeartbeats: Pick<NodeHeartbeats, "incarnationOf">;
  readonly #isIdle: () => boolean;
  readonly #electionTicks: number;
  /**
   * The time that the leader waits for agreement. Together with a heartbeat interval, it stays below a follower's
   * election timeout.
   */
  readonly #askTicks: number;
  readonly #quiesceAfterTicks: number;
  #state: State = awake;
  #attempts = 0;
  /** Ticks since the last request to this member, or the last change of its log or leader. */
  #quietTicks = 0;
  #leadership: Leadership | undefined;
  #delivered = 0;
  /** The group's time stands still while it is quiesced, so this tick comes only after it has woken. */
  #correctsUntilTicks = 0;

  constructor({ host, nodeHeartbeats, isIdle }: QuiescenceOptions) {
    const { electionTicks, heartbeatTicks } = raftSettings(host.settings);
    this.#host = host;
    this.#nodeHeartbeats = nodeHeartbeats;
    this.#isIdle = isIdle;
    this.#electionTicks = electionTicks;
    this.#askTicks = Math.max(1, Math.floor((electionTicks - heartbeatTicks) / 2));
    // A leadership transfer has succeeded or failed by then.
    this.#quiesceAfterTicks = Math.max(host.settings.quiesceAfterTicks, electionTicks + 1);
  }

  /** True if time has stopped for this member. */
  get isQuiesced(): boolean {
    return this.#state !== awake;
  }

  /** The members without which this leader quiesces, because their nodes are unreachable. */
  get absent(): readonly MemberId[] {
    return this.#state.type === "awake" ? [] : this.#state.absent;
  }

  /** Resets the idle time because this member got a request. */
  stir(): void {
    this.#quietTicks = 0;
  }

  /** True if `message` gives a quiesced member work to do. */
  isEndedBy(message: GroupMessage): boolean {
    switch (message.type) {
      case "raft":
      case "paxos":
        // A late reply does not wake a member that has just agreed to quiesce, or a leader that is waiting for
        // agreement. Once all have agreed, a reply means that a member is awake: a delayed heartbeat reached it after
        // it quiesced.
        return !answers.has(message.message.type) || this.#isLeaderQuiesced;
      case "quiesce":
      case "quiesceReply":
      case "checkpointed":
        return false;
      case "forward":
      case "forwardReply":
      case "barrier":
      case "barrierReply":
      case "join":
      case "wake":
        return true;
      default:
        return unreachable(message);
    }
  }

  /**
   * Called before each tick of a member that is awake, inside a job. Returns true if the core must not get the tick:
   * the group is about to quiesce, and a heartbeat sent after the proposal would wake the other members.
   */
  tick(delivered: number): boolean {
    const { leadership } = this.#host;
    this.#quietTicks++;
    if (leadership !== this.#leadership || delivered !== this.#delivered) {
      this.#leadership = leadership;
      this.#delivered = delivered;
      this.#quietTicks = 0;
    }
    const mayAsk = leadership.role === "leader" && this.#quietTicks >= this.#quiesceAfterTicks && this.#isIdle();
    if (mayAsk) this.#ask();
    return this.isQuiesced;
  }

  /** True if this member is quiesced and not waiting for agreement, so that it needs a tick only occasionally. */
  get isAgreed(): boolean {
    return this.#state.type === "quiesced";
  }

  /** Handles a tick of a quiesced member. Returns true if it must wake. */
  doze(isNeeded: () => boolean): boolean {
    const state = this.#state;
    if (state.type === "asking") return ++state.elapsedTicks > this.#askTicks;
    return isNeeded() || (this.#isLeaderQuiesced && this.#mayPromote);
  }

  /**
   * Ends quiescence, because of a message from `by` or an event on this node. Returns the number of ticks that the core
   * must get at once: an election timeout if the leader's process is gone, otherwise 0.
   */
  wake(by: MemberId | undefined): number {
    const state = this.#state;
    this.#state = awake;
    this.#quietTicks = 0;
    if (state.type !== "quiesced" || state.leader === this.#host.member) return 0;
    if (this.#isGone(state)) return this.#electionTicks;
    if (by !== state.leader) this.#host.hub.send(state.leader, { type: "wake", group: this.#host.group });
    return 0;
  }

  /**
   * Marks failed members as inactive in `view`. The core of a quiesced leader does not notice failures; the node
   * heartbeats do. After it wakes, it needs up to two election timeouts to catch up.
   */
  corrected(view: CoreView): CoreView {
    if (this.#host.nowTicks >= this.#correctsUntilTicks || view.role !== "leader") return view;
    const progress = view.progress.map((each) => (this.#isAbsent(each.member) ? { ...each, active: false } : each));
    return { ...view, progress };
  }

  /** Returns true if this member must wake because the node of `gone` has failed. */
  needs(gone: MemberId): boolean {
    const state = this.#state;
    if (state.type !== "quiesced") return false;
    if (state.leader !== this.#host.member) return state.leader === gone;
    // A leader without a quorum must find out that it has lost it.
    return !isQuorum(this.#host.configuration, (member) => !this.#isAbsent(member));
  }

  /** Returns true if `back`, whose node has returned, may lack entries of this group. */
  missed(back: MemberId): boolean {
    return this.#state.type === "quiesced" && this.#state.absent.includes(back);
  }

  /** Handles the leader's proposal to quiesce. */
  onQuiesce(from: MemberId, { group, term, attempt, last }: QuiesceMessage): void {
    const { hub } = this.#host;
    const view = this.#host.inspect();
    const incarnation = this.#nodeHeartbeats.incarnationOf(from);
    const isFollower = view.role === "follower" && view.leader === from && view.term === term;
    const hasAll = view.last === last && isSettled(view);
    if (!isFollower || !hasAll || incarnation === undefined || !this.#isIdle()) return;
    this.#state = { type: "quiesced", leader: from, incarnation, absent: [] };
    hub.send(from, { type: "quiesceReply", group, term, attempt });
  }

  onReply(from: MemberId, { term, attempt }: QuiesceReply): void {
    const state = this.#state;
    if (state.type !== "asking" || state.term !== term || attempt !== this.#attempts) return;
    state.missing.delete(from);
    if (state.missing.size === 0) this.#quiesce(state.absent);
  }

  #ask(): void {
    const { hub, group } = this.#host;
    const view = this.#host.inspect();
    const { last, term } = view;
    const absent = view.progress.filter(({ member, active }) => !active && this.#isAbsent(member));
    const isEverywhere = view.progress.every((progress) => {
      return absent.includes(progress) || (progress.active && progress.match === last);
    });
    if (!isSettled(view) || !isEverywhere) return;
    if (this.#mayChange(view)) return;
    const missing = new Set(view.progress.filter((one) => !absent.includes(one)).map(({ member }) => member));
    const absentMembers = absent.map(({ member }) => member);
    if (!isQuorum(view.configuration, (member) => !absentMembers.includes(member))) return;
    this.#attempts++;
    this.#state = { type: "asking", term, missing, absent: absentMembers, elapsedTicks: 0 };
    for (const member of missing) hub.send(member, { type: "quiesce", group, term, attempt: this.#attempts, last });
    if (missing.size === 0) this.#quiesce(absentMembers);
  }

  #quiesce(absent: readonly MemberId[]): void {
    this.#state = { type: "quiesced", leader: this.#host.member, incarnation: undefined, absent };
    this.#correctsUntilTicks = this.#host.nowTicks + 2 * this.#electionTicks;
  }

  /**
   * True if the group still has changes ahead that need ticks: learners become voters, and a sealed log is discarded.
   */
  #mayChange({ configuration, configurationIndex, committed, sealedAt }: CoreView): boolean {
    return this.#mayPromote || isJoint(configuration) || configurationIndex > committed || sealedAt !== undefined;
  }

  /** True if learners are to become voters. That can begin without a message, for example when a full node has room again. */
  get #mayPromote(): boolean {
    const { configuration, group, settings } = this.#host;
    const learners = configuration.learners.filter((member) => !settings.yields(member)).length;
    if (learners === 0 || !settings.promoteLearners) return false;
    const isPlaced = settings.placementOf(group) !== undefined;
    return isPlaced || learnersToPromote(configuration.voters.length, learners, settings.votersMax()) > 0;
  }

  get #isLeaderQuiesced(): boolean {
    return this.#state.type === "quiesced" && this.#state.leader === this.#host.member;
  }

  #isAbsent(member: MemberId): boolean {
    return member !== this.#host.member && this.#nodeHeartbeats.incarnationOf(member) === undefined;
  }

  #isGone({ leader, incarnation }: Quiesced): boolean {
    return this.#nodeHeartbeats.incarnationOf(leader) !== incarnation;
  }
}

/** True if everything in the member's log is committed and durable. */
function isSettled({ last, committed, delivered, persisted }: CoreView): boolean {
  return committed === last && delivered === last && persisted >= last;
}
