/** The messages between Raft members: one variant per meaning. Every message carries its sender's term. */
import type { Entry } from "../contract.ts";
import type { LogIndex, Term } from "../quantities.ts";

export type RaftMessage =
  | AppendEntries
  | AppendAccepted
  | AppendRejected
  | Heartbeat
  | HeartbeatReply
  | RequestVote
  | VoteReply
  | TimeoutNow
  | SnapshotNeeded;

/** Replicates entries to a follower (Raft §5.3). */
export interface AppendEntries {
  readonly type: "appendEntries";
  readonly term: Term;
  /** The entry before the first of `entries`. */
  readonly previousIndex: LogIndex;
  readonly previousTerm: Term;
  /** Without gaps, from `previousIndex + 1`; may be empty. */
  readonly entries: readonly Entry[];
  readonly commit: LogIndex;
  /** See {@link Heartbeat.barrier}. */
  readonly barrier: number;
}

/** The sender's log matches the leader's up to `match`, and is durable up to there. */
export interface AppendAccepted {
  readonly type: "appendAccepted";
  readonly term: Term;
  readonly match: LogIndex;
  readonly barrier: number;
}

/** The previous entry was missing or of another term. */
export interface AppendRejected {
  readonly type: "appendRejected";
  readonly term: Term;
  /** `previousIndex` of the refused message, to recognize a late refusal. */
  readonly rejected: LogIndex;
  /**
   * A hint where the logs may match: the leader can continue from `hintIndex`, whose term on the sender is `hintTerm`.
   */
  readonly hintIndex: LogIndex;
  readonly hintTerm: Term;
  readonly barrier: number;
}

export interface Heartbeat {
  readonly type: "heartbeat";
  readonly term: Term;
  /** The commit position, but never above what the receiver is known to have. */
  readonly commit: LogIndex;
  /**
   * Increases within a term. A member that echoes at least b accepted the sender as leader after barrier b was
   * requested (Raft §8, thesis §6.4). Never reused.
   */
  readonly barrier: number;
}

export interface HeartbeatReply {
  readonly type: "heartbeatReply";
  readonly term: Term;
  readonly barrier: number;
}

/** Raft §5.2, §5.4.1. As a pre-vote (thesis §9.6) it asks about `term` without changing any member's term. */
export interface RequestVote {
  readonly type: "requestVote";
  readonly term: Term;
  readonly preVote: boolean;
  readonly lastIndex: LogIndex;
  readonly lastTerm: Term;
  /**
   * True if the leadership was transferred to the sender. The receiver then answers even if it hears from a leader
   * (thesis §4.2.3).
   */
  readonly transfer: boolean;
}

export interface VoteReply {
  readonly type: "voteReply";
  /** For a granted pre-vote the requested term, otherwise the sender's own. */
  readonly term: Term;
  readonly preVote: boolean;
  readonly granted: boolean;
}

/** The receiver must campaign at once (thesis §3.10). */
export interface TimeoutNow {
  readonly type: "timeoutNow";
  readonly term: Term;
}

/**
 * Sent instead of entries that the leader has trimmed; also serves as a heartbeat. The receiver answers with
 * AppendRejected and the end of its log.
 */
export interface SnapshotNeeded {
  readonly type: "snapshotNeeded";
  readonly term: Term;
  /** With a state snapshot of this index or a later one, the leader can continue. */
  readonly atLeast: LogIndex;
  readonly commit: LogIndex;
  readonly barrier: number;
}
