/**
 * The messages between Multi-Paxos members: one variant per meaning. Ballots are the terms of the contract. Messages
 * may be lost, repeated or reordered.
 */
import type { Entry } from "../contract.ts";
import type { LogIndex, Term } from "../quantities.ts";

export type PaxosMessage =
  | Prepare
  | Promised
  | Accept
  | Accepted
  | Rejected
  | Chosen
  | PaxosHeartbeat
  | PaxosHeartbeatReply
  | PaxosSnapshotNeeded
  | TakeOver
  | ElectionRequest
  | ElectionReply;

/**
 * The highest ballot in which a member accepted anything, or heard its leader; and the first slot for which that leader
 * was free to choose a value. Ballot 0: none yet.
 */
export interface AcceptedBallot {
  readonly ballot: Term;
  readonly freeFrom: LogIndex;
}

/** Phase 1a, for all slots from `from` on. Repeated with a later `from` until all chunks of the answer have arrived. */
export interface Prepare {
  readonly type: "prepare";
  readonly ballot: Term;
  readonly from: LogIndex;
}

/** Phase 1b: one chunk of what the sender has accepted. */
export interface Promised {
  readonly type: "promised";
  readonly ballot: Term;
  /** The `from` of the request. */
  readonly from: LogIndex;
  /** The chunk covers all slots `from..through`. It is the last chunk if `through >= last`. */
  readonly through: LogIndex;
  /** The highest slot in which the sender has accepted anything. */
  readonly last: LogIndex;
  /** The sender's log begins after this. If `from <= start` it cannot answer: the candidate needs a state snapshot. */
  readonly start: LogIndex;
  /** Every slot up to this one is chosen, and the sender has the chosen values. */
  readonly chosen: LogIndex;
  readonly accepted: AcceptedBallot;
  /** Ascending, within `from..through`, with the ballots in which they were accepted; empty slots are omitted. */
  readonly entries: readonly Entry[];
}

/**
 * Phase 2a, sent by the leader of `ballot`, like all messages down to {@link PaxosSnapshotNeeded} except the answers.
 */
export interface Accept {
  readonly type: "accept";
  readonly ballot: Term;
  /** See {@link AcceptedBallot}. */
  readonly freeFrom: LogIndex;
  /**
   * Without gaps, at least one. Entries are of this ballot; those up to `chosen` may be of an earlier one, and are
   * learned.
   */
  readonly entries: readonly Entry[];
  /** Every slot up to this one is chosen; a value accepted in this ballot is the chosen one. */
  readonly chosen: LogIndex;
  /** See {@link PaxosHeartbeat.barrier}. */
  readonly barrier: number;
}

/**
 * Phase 2b: the sender has slots `first..last` durably, in this ballot or chosen, and also everything up to `match`.
 */
export interface Accepted {
  readonly type: "accepted";
  readonly ballot: Term;
  readonly first: LogIndex;
  readonly last: LogIndex;
  readonly match: LogIndex;
  readonly barrier: number;
}

/** `ballot` is refused: the sender has promised a higher one. */
export interface Rejected {
  readonly type: "rejected";
  readonly ballot: Term;
  readonly promised: Term;
}

/** Carries only a commit position; not answered. */
export interface Chosen {
  readonly type: "chosen";
  readonly ballot: Term;
  readonly freeFrom: LogIndex;
  readonly chosen: LogIndex;
}

export interface PaxosHeartbeat {
  readonly type: "paxosHeartbeat";
  readonly ballot: Term;
  readonly freeFrom: LogIndex;
  readonly chosen: LogIndex;
  /**
   * The heartbeat's number. Increases within a ballot, so that an answer is not mistaken for the answer to a later
   * heartbeat.
   */
  readonly number: number;
  /**
   * Increases within a ballot. A member that echoes at least b had promised no higher ballot after barrier b was
   * requested. Never reused.
   */
  readonly barrier: number;
}

/** Also the answer to {@link PaxosSnapshotNeeded}. */
export interface PaxosHeartbeatReply {
  readonly type: "paxosHeartbeatReply";
  readonly ballot: Term;
  readonly number: number;
  readonly barrier: number;
  /** The sender has everything up to here durably, in this ballot or chosen. */
  readonly match: LogIndex;
  /** The sender has received everything up to here, durable or not. Entries above it may be lost. */
  readonly received: LogIndex;
}

/** Sent instead of entries that the leader has trimmed; also serves as a heartbeat. */
export interface PaxosSnapshotNeeded {
  readonly type: "paxosSnapshotNeeded";
  readonly ballot: Term;
  readonly freeFrom: LogIndex;
  readonly chosen: LogIndex;
  /** With a state snapshot of this index or a later one, the leader can continue. */
  readonly atLeast: LogIndex;
  readonly number: number;
  readonly barrier: number;
}

/** The sender, leader or candidate of `ballot`, asks the receiver to take over. */
export interface TakeOver {
  readonly type: "takeOver";
  readonly ballot: Term;
}

/** Ballot leader election (OmniPaxos §5): a member that answers within the round is connected. */
export interface ElectionRequest {
  readonly type: "electionRequest";
  /** Counted by the sender of the request. */
  readonly round: number;
}

export interface ElectionReply {
  readonly type: "electionReply";
  readonly round: number;
  /** The sender's own ballot. */
  readonly ballot: Term;
  /** The highest ballot that the sender knows. */
  readonly leader: Term;
  /** True if the sender hears from a leader that has a quorum. */
  readonly happy: boolean;
}
