/**
 * Multi-Paxos, slot by slot (Lamport, "Paxos Made Simple" §3), as a pure core: the entry point for inputs and effects.
 * The rules are in the files beside this one, by subject: acceptor, proposer (phase 1), leader and replication (phase
 * 2), election and rounds, reads, transfer. docs/design/consensus.md#multi-paxos explains the design.
 */
import { invariant, unreachable } from "@quipu/core";
import { sameConfiguration } from "../configuration.ts";
import type { ConsensusCore, CoreOptions, CoreView, Effect, Entry, Input, LogStart } from "../contract.ts";
import type { LogIndex, MemberId } from "../quantities.ts";
import { installed, onAccept, onChosen, onHeartbeat, onPrepare, onSnapshotNeeded } from "./acceptor.ts";
import { ballotLeapMax } from "./ballot.ts";
import type { MultiPaxosFailpoint } from "./failpoint.ts";
import { countOwn, onAccepted, onHeartbeatReply, propose, seal, tickLeader } from "./leader.ts";
import type { PaxosMessage } from "./messages.ts";
import {
  campaign,
  concludePhase1,
  isStuck,
  onPromised,
  onRejected,
  onTakeOver,
  takeOver,
  tickCandidate,
} from "./proposer.ts";
import { readBarrier } from "./reads.ts";
import { broadcastHeartbeat } from "./replication.ts";
import type { MultiPaxosSettings } from "./settings.ts";
import { PaxosState } from "./state.ts";
import { startTransfer } from "./transfer.ts";

export class MultiPaxos implements ConsensusCore<PaxosMessage> {
  readonly #state: PaxosState;
  #reportedConfiguration: LogStart["configuration"];

  constructor(options: CoreOptions<MultiPaxosSettings> & { readonly failpoint?: MultiPaxosFailpoint | undefined }) {
    this.#state = new PaxosState(options);
    this.#reportedConfiguration = this.#state.log.start.configuration;
  }

  step(input: Input<PaxosMessage>): readonly Effect<PaxosMessage>[] {
    const state = this.#state;
    switch (input.type) {
      case "tick":
        this.#tick();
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
        state.refuse(input.request, "refused");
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
        installed(state, input.start, input.isOwn === true);
        break;
      case "heartbeatNow":
        if (state.role.role === "leader") broadcastHeartbeat(state, state.role);
        break;
      case "leaderDown":
        if (input.campaigns && state.leader === input.member) takeOver(state);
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
    const { log, role, promised } = this.#state;
    const others = role.role === "leader" ? [...role.progress] : [];
    const progress = others.map(([member, { state, match, next, active, wasActive }]) => ({
      member,
      state,
      match,
      next,
      active: active || wasActive,
    }));
    const { configuration, index: configurationIndex } = log.start;
    return this.#state.view({ term: promised, vote: undefined, configuration, configurationIndex, progress });
  }

  #tick(): void {
    const state = this.#state;
    if (state.role.role === "leader") tickLeader(state, state.role);
    else if (state.role.role === "candidate") tickCandidate(state, state.role);
    tickElection(state);
  }

  #receive(from: MemberId, message: PaxosMessage): void {
    const state = this.#state;
    // A member that has not joined a group cannot tell which member owns a ballot.
    if (from === state.member || state.voters.length === 0 || highestBallot(message) > state.promised + ballotLeapMax) {
      state.drop();
      return;
    }
    switch (message.type) {
      case "prepare":
        onPrepare(state, from, message);
        return;
      case "accept":
        onAccept(state, from, message);
        return;
      case "chosen":
        onChosen(state, from, message);
        return;
      case "paxosHeartbeat":
        onHeartbeat(state, from, message);
        return;
      case "paxosSnapshotNeeded":
        onSnapshotNeeded(state, from, message);
        return;
      case "takeOver":
        onTakeOver(state, from, message);
        return;
      case "electionRequest":
        if (state.isVoter && state.voters.includes(from)) state.send(from, state.election.replyTo(message.round));
        return;
      case "electionReply":
        if (state.voters.includes(from)) state.election.onReply(from, message);
        return;
      case "promised":
      case "accepted":
      case "rejected":
      case "paxosHeartbeatReply":
        this.#receiveAnswer(from, message);
        return;
      default:
        unreachable(message);
    }
  }

  /** Ignores answers to an older ballot. */
  #receiveAnswer(
    from: MemberId,
    message: Extract<PaxosMessage, { readonly type: "promised" | "accepted" | "rejected" | "paxosHeartbeatReply" }>,
  ): void {
    const state = this.#state;
    const { role } = state;
    if (role.role === "follower" || message.ballot !== state.promised) return;
    if (message.type === "rejected") {
      if (state.voters.includes(from)) onRejected(state, message);
    } else if (message.type === "promised") {
      if (role.role === "candidate") onPromised(state, role, from, message);
    } else if (role.role === "leader") {
      if (message.type === "accepted") onAccepted(state, role, from, message);
      else onHeartbeatReply(state, role, from, message);
    }
  }

  #persisted(token: number): void {
    const state = this.#state;
    const before = state.log.persisted;
    state.log.completed(token);
    if (state.role.role === "candidate") concludePhase1(state, state.role);
    if (state.role.role === "leader") countOwn(state, state.role, before);
    state.deliver();
  }

  /** Ends the step and reports what changed. */
  #finish(): readonly Effect<PaxosMessage>[] {
    const state = this.#state;
    const { log, outbox } = state;
    state.deliver();
    state.noteChosen();
    const { configuration } = log.start;
    if (
      configuration !== this.#reportedConfiguration &&
      !sameConfiguration(configuration, this.#reportedConfiguration)
    ) {
      this.#reportedConfiguration = configuration;
      outbox.push({ type: "configuration", configuration, index: log.start.index });
    }
    return state.endStep(state.promised, "A7");
  }
}

function highestBallot(message: PaxosMessage): number {
  switch (message.type) {
    case "electionRequest":
      return 0;
    case "electionReply":
      return Math.max(message.ballot, message.leader);
    case "rejected":
      return Math.max(message.ballot, message.promised);
    default:
      return message.ballot;
  }
}

/** The number of rounds without a quorum after which a proposer steps down. A single round may be an accident. */
const lonelyRoundsMax = 2;

/** Handles the end of an election round. */
function tickElection(state: PaxosState): void {
  const { election, role } = state;
  if (role.role === "follower" && role.leader !== undefined) {
    role.silentTicks += 1;
    if (role.silentTicks >= state.settings.electionTicks) state.becomeFollower(undefined);
  }
  if (!state.isVoter) return;
  // The only voter has no one to ask.
  if (state.voters.length === 1 && role.role === "follower") {
    campaign(state);
    return;
  }
  if (election.tick()) endRound(state);
}

function endRound(state: PaxosState): void {
  const { election, quorums } = state;
  if (state.role.role === "candidate" && isStuck(state.role)) {
    // While this member is happy, no other member takes over.
    election.rest();
    state.becomeFollower(undefined);
  }
  const { role } = state;
  const isProposing = role.role !== "follower";
  const needed = role.role === "leader" ? quorums.phase2 : quorums.phase1;
  const { takesOver, lonelyRounds } = election.endRound(isProposing, needed, quorums.phase1);
  if (role.role === "leader") {
    for (const progress of role.progress.values()) [progress.wasActive, progress.active] = [progress.active, false];
  }
  if (takesOver) {
    campaign(state);
  } else if (isProposing && lonelyRounds >= lonelyRoundsMax) {
    // A leader without a quorum must not accept proposals that cannot be chosen.
    state.becomeFollower(undefined);
  }
  for (const to of state.voters) {
    if (to !== state.member) state.send(to, { type: "electionRequest", round: election.round });
  }
}
