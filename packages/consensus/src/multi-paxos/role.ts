/** Roles: state that only one role needs exists only in its variant. */
import type { Entry } from "../contract.ts";
import type { Leadership } from "../leadership.ts";
import type { LogIndex, MemberId } from "../quantities.ts";
import type { Acknowledgements } from "./acknowledgements.ts";
import type { AcceptedBallot } from "./messages.ts";
import type { Progress } from "./progress.ts";

export type RoleState = Follower | Candidate | Leader;

export interface Follower {
  readonly role: "follower";
  readonly leader: MemberId | undefined;
  /** Ticks since the last message of the leader. */
  silentTicks: number;
}

/** A member in phase 1 of the ballot that it has promised to itself. */
export interface Candidate {
  readonly role: "candidate";
  /** The answers of the other voters. */
  readonly answers: Map<MemberId, Answer>;
  /** The candidate's own promise counts once the persist with this token is durable. */
  readonly ownPromiseToken: number;
  askedElapsedTicks: number;
  /** Number of consecutive election rounds without a new answer. */
  idleRounds: number;
}

/** The part of one acceptor's answer that has arrived so far. */
export interface Answer {
  /** Slots up to this one are reported. */
  covered: LogIndex;
  /** The reported entries, ascending. */
  readonly entries: Entry[];
  isComplete: boolean;
  chosen: LogIndex;
  accepted: AcceptedBallot;
  /** True if the acceptor has trimmed slots that the candidate lacks. */
  isTrimmed: boolean;
  /** True if the acceptor was asked to take over during this election round. */
  wasOffered: boolean;
}

/** A member that has completed phase 1 and proposes values (phase 2). */
export interface Leader extends Leadership<Progress> {
  /** The voters that have accepted each slot after the chosen prefix. */
  readonly acknowledgements: Acknowledgements;
  /** The last slot recovered in phase 1. Until it is chosen, the leader may not know everything that is chosen. */
  readonly recoveredUpTo: LogIndex;
  heartbeatNumber: number;
}
