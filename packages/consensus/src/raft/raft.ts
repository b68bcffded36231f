/**
 * Raft (Ongaro and Ousterhout, extended version; Ongaro's thesis) as a pure core: the entry point for inputs and
 * effects. The rules are in the files beside this one, by subject: election, replication (leader), follower, reads,
 * membership, transfer.
 */
import { invariant, unreachable } from "@quipu/core";
import type { ConsensusCore, CoreOptions, CoreView, Effect, Entry, Input, LogStart } from "../contract.ts";
import type { Configuration, LogIndex, MemberId, Term } from "../quantities.ts";
import {
  countOwnVote,
  isContent,
  onLeaderDown,
  onRequestPreVote,
  onRequestVote,
  onTimeoutNow,
  takeOver,
  onVoteReply,
  tickElection,
} from "./election.ts";
import { installed, onAppendEntries, onHeartbeat, onSnapshotNeeded } from "./follower.ts";
import {
  afterMatchMoved,
  onAppendAccepted,
  onAppendRejected,
  onHeartbeatReply,
  propose,
  seal,
  tickLeader,
} from "./leader.ts";
import { changeMembers } from "./membership.ts";
import type { AppendEntries, Heartbeat, RaftMessage, RequestVote, SnapshotNeeded } from "./messages.ts";
import type { RaftFailpoint } from "./failpoint.ts";
import { readBarrier } from "./reads.ts";
import { broadcastHeartbeat } from "./replication.ts";
import type { RaftSettings } from "./settings.ts";
import { RaftState } from "./state.ts";
import { startTransfer } from "./transfer.ts";

/**
 * The most by which a message's term may exceed the member's own: more elections than a member could ever miss. Every
 * member adopts a higher term and terms never decrease, so one damaged message must not exhaust them.
 */
const termLeapMax = 2 ** 32;

export class Raft implements ConsensusCore<RaftMessage> {
  readonly #state: RaftState;
  #reportedConfiguration: Configuration;

  constructor(options: CoreOptions<RaftSettings> & { readonly failpoint?: RaftFailpoint | undefined }) {
    this.#state = new RaftState(options);
    this.#reportedConfiguration = this.#state.log.configuration;
  }

  step(input: Input<RaftMessage>): readonly Effect<RaftMessage>[] {
    const state = this.#state;
    switch (input.type) {
      case "tick":
        if (state.role.role === "leader") tickLeader(state, state.role);
        else tickElection(state, state.role);
        break;
      case "receive":
        this.#receive(input.from, input.message);
        break;
      case "propose":
        if (input.records.length === 0) invariant(false, `proposal ${input.request} has no records`);
        if (state.role.role === "leader") propose(state, state.role, input.request, input.records);
        else state.refuseChange(input.request);
        break;
      case "seal":
        if (state.role.role === "leader") seal(state, state.role, input.request);
        else state.refuseChange(input.request);
        break;
      case "readBarrier":
        if (state.role.role === "leader") readBarrier(state, state.role, input.request);
        else state.refuse(input.request, "dropped");
        break;
      case "changeMembers":
        if (state.role.role !== "leader") state.refuse(input.request, "dropped");
        else changeMembers(state, state.role, input.request, input.voters, input.learners);
        break;
      case "transferLeadership":
        if (state.role.role === "leader") startTransfer(state, state.role, input.to);
        else if (input.to === state.member) takeOver(state);
        break;
      case "persisted":
        this.#persisted(input.token);
        break;
      case "trim":
        state.trim(input.upTo);
        break;
      case "installed":
        installed(state, input.start);
        break;
      case "heartbeatNow":
        if (state.role.role === "leader") broadcastHeartbeat(state, state.role, "all");
        break;
      case "leaderDown":
        onLeaderDown(state, input.member, input.campaigns);
        break;
      default:
        return unreachable(input);
    }
    return this.#finish();
  }

  entry(index: LogIndex): Entry | undefined {
    return this.#state.log.entry(index);
  }

  startAt(index: LogIndex): LogStart | undefined {
    return this.#state.startAt(index);
  }

  inspect(): CoreView {
    const { log, role, term, vote } = this.#state;
    const others = role.role === "leader" ? [...role.progress] : [];
    const progress = others.map(([member, { state, match, next, heardLately: active }]) => ({
      member,
      state,
      match,
      next,
      active,
    }));
    const { configuration, configurationIndex } = log;
    return this.#state.view({ term, vote, configuration, configurationIndex, progress });
  }

  #receive(from: MemberId, message: RaftMessage): void {
    const state = this.#state;
    if (from === state.member || message.term > state.term + termLeapMax) {
      state.drop();
      return;
    }
    switch (message.type) {
      case "requestVote":
        this.#receiveRequestVote(from, message);
        return;
      case "voteReply":
        // A granted pre-vote refers to a term that no member is in yet.
        if (message.preVote && message.granted) onVoteReply(state, from, message);
        else if (this.#isOfOwnTerm(message.term)) onVoteReply(state, from, message);
        return;
      case "appendEntries":
      case "heartbeat":
      case "snapshotNeeded":
        this.#receiveFromLeader(from, message);
        return;
      case "timeoutNow":
        if (this.#isOfOwnTerm(message.term)) onTimeoutNow(state, from);
        return;
      case "appendAccepted":
      case "appendRejected":
      case "heartbeatReply": {
        if (!this.#isOfOwnTerm(message.term) || state.role.role !== "leader") return;
        if (message.type === "appendAccepted") onAppendAccepted(state, state.role, from, message);
        else if (message.type === "appendRejected") onAppendRejected(state, state.role, from, message);
        else onHeartbeatReply(state, state.role, from, message);
        return;
      }
      default:
        unreachable(message);
    }
  }

  #receiveRequestVote(from: MemberId, message: RequestVote): void {
    const state = this.#state;
    if (message.preVote) {
      onRequestPreVote(state, from, message);
    } else if (message.term < state.term) {
      // The candidate learns our term, and returns with a later one or not at all.
      state.answer(from, { type: "voteReply", term: state.term, preVote: false, granted: false });
    } else if (message.term === state.term || message.transfer || !isContent(state)) {
      if (message.term > state.term) state.becomeFollower(message.term, undefined);
      onRequestVote(state, from, message);
    }
  }

  #receiveFromLeader(from: MemberId, message: AppendEntries | Heartbeat | SnapshotNeeded): void {
    const state = this.#state;
    if (message.term < state.term) {
      // The sender is an old leader, or this member moved to a later term in an election without a winner. In both
      // cases the leader must step down, or the two could never communicate again.
      state.answer(from, { type: "heartbeatReply", term: state.term, barrier: 0 });
      return;
    }
    const role = state.role;
    if (role.role === "leader" && message.term === state.term) {
      state.drop(); // A term never has two leaders (Election Safety), so the message is damaged or forged.
      return;
    }
    if (message.term === state.term && role.role === "follower" && role.leader === from) role.elapsedTicks = 0;
    else state.becomeFollower(message.term, from);
    switch (message.type) {
      case "appendEntries":
        onAppendEntries(state, from, message);
        return;
      case "heartbeat":
        onHeartbeat(state, from, message);
        return;
      case "snapshotNeeded":
        onSnapshotNeeded(state, from, message);
        return;
      default:
        unreachable(message);
    }
  }

  /** Ignores messages of older terms; a later term ends the current role (Raft §5.1). */
  #isOfOwnTerm(term: Term): boolean {
    if (term > this.#state.term) this.#state.becomeFollower(term, undefined);
    return term === this.#state.term;
  }

  #persisted(token: number): void {
    const state = this.#state;
    state.durability.completed(token, state.log.last);
    countOwnVote(state);
    if (state.role.role === "leader") afterMatchMoved(state, state.role);
    state.deliver();
  }

  /** Ends the step: reports what changed, and records what it persists. */
  #finish(): readonly Effect<RaftMessage>[] {
    const state = this.#state;
    const { log, outbox } = state;
    const token = outbox.openToken;
    if (token !== undefined) state.durability.issued(token, log.last);
    if (log.configuration !== this.#reportedConfiguration) {
      this.#reportedConfiguration = log.configuration;
      outbox.push({ type: "configuration", configuration: log.configuration, index: log.configurationIndex });
    }
    return state.endStep(state.term, "R6");
  }
}
