/** Roles: state that only one role needs exists only in its variant. */
import type { Leadership } from "../leadership.ts";
import type { LogIndex, MemberId } from "../quantities.ts";
import type { Progress } from "./progress.ts";

export type RoleState = Follower | PreCandidate | Candidate | Leader;

/** A wait that ends in an election. */
interface Waiting {
  elapsedTicks: number;
  /** Chosen at random from [electionTicks, 2 electionTicks) for each wait (Raft §5.2). */
  readonly timeoutTicks: number;
}

export interface Follower extends Waiting {
  readonly role: "follower";
  readonly leader: MemberId | undefined;
}

/** Asks whether it could win, before it moves other members to a new term (thesis §9.6). */
export interface PreCandidate extends Waiting {
  readonly role: "preCandidate";
  readonly votes: Map<MemberId, boolean>;
}

export interface Candidate extends Waiting {
  readonly role: "candidate";
  readonly votes: Map<MemberId, boolean>;
  /** The candidate's own vote counts once the persist with this token is durable. */
  readonly ownVoteToken: number;
}

export interface Leader extends Leadership<Progress> {
  /** Index of the no-op that opened the term: once it is committed, an entry of the leader's own term is. */
  readonly openedAt: LogIndex;
  quorumCheckElapsedTicks: number;
}
