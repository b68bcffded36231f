/**
 * The contract of a consensus core: a synchronous, total, deterministic function from an input to ordered effects. It
 * uses no clock, no randomness except the injected one, no promises and no I/O. One shell drives every core, in
 * production and in the simulator.
 *
 * - Remote input never throws: invalid messages are dropped and counted. A broken local invariant throws
 *   InvariantViolation, and the owner of the core ends the process.
 * - The core replicates records. State snapshots are transferred above the log; a core only learns "the log begins
 *   after index i, term t, with this configuration" ({@link LogStart}).
 * - Effects are carried out in the order given. `persist` effects become durable in order (FIFO), and several may be
 *   in flight. Messages in `sendAfter` are sent only once their persist is durable; `send` effects at once.
 */
import type { Random } from "@quipu/core";
import type { Configuration, LogIndex, MemberId, Term } from "./quantities.ts";

/** One entry of the log. The log owns `data`, which must not be changed. */
export type Entry = { readonly index: LogIndex; readonly term: Term } & EntryContent;

export type EntryContent =
  /** A client's record. Only these are delivered to readers. */
  | { readonly kind: "record"; readonly data: Uint8Array }
  /** Opens a leader's term (Raft §8). */
  | { readonly kind: "noop" }
  /** In force as soon as it is in the log (Raft §6). */
  | { readonly kind: "configuration"; readonly configuration: Configuration }
  /** Once it is committed, the log ends here for good; entries after it are void. */
  | { readonly kind: "seal" };

/** The state that must survive a crash, in addition to the log. */
export interface HardState {
  /** Latest term that this member has seen; never decreases. */
  readonly term: Term;
  /** The candidate that got this member's vote in `term`, if any. Always undefined in Multi-Paxos. */
  readonly vote: MemberId | undefined;
  /**
   * Only for Multi-Paxos: the highest ballot in which this member accepted anything, and the first slot for which that
   * ballot's leader was free to choose a value. From that slot on, no value accepted in a lower ballot can be chosen.
   */
  readonly accepted?: { readonly ballot: Term; readonly freeFrom: LogIndex };
  /**
   * Only for Multi-Paxos: slots up to this one were chosen and durable on this member when it was last saved, which
   * happens occasionally. Without it a member begins at the log's start: this is safe, but a new leader proposes
   * everything since then again.
   */
  readonly chosen?: LogIndex;
}

/** The log begins after `index`: everything up to it is committed, applied and contained in state snapshots. */
export interface LogStart {
  /** The last trimmed index, or 0 if nothing was trimmed. */
  readonly index: LogIndex;
  /** Term of the entry at `index`; 0 at index 0. */
  readonly term: Term;
  /**
   * The configuration at `index`. Empty in a member that has not joined a cluster: it waits to be contacted, and never
   * campaigns.
   */
  readonly configuration: Configuration;
}

/**
 * The state that a member finds on its disk at start. A new member has a zero hard state, the bootstrap start and no
 * entries.
 */
export interface RestoredState {
  readonly hardState: HardState;
  readonly start: LogStart;
  /** Above `start.index`, ascending; without gaps in Raft, possibly with gaps in Multi-Paxos. */
  readonly entries: readonly Entry[];
}

/** A message with its destination. Immutable. */
export interface Envelope<Message> {
  readonly to: MemberId;
  readonly message: Message;
}

/** Identifies a request. The shell chooses it, and it is unique for the lifetime of a core. */
export type RequestId = number;

export type Input<Message> =
  /** A fixed interval of time has passed. */
  | { readonly type: "tick" }
  | { readonly type: "receive"; readonly from: MemberId; readonly message: Message }
  /** Appends all records at contiguous positions, or none. Answered by `proposed` or `reply`. */
  | { readonly type: "propose"; readonly request: RequestId; readonly records: readonly Uint8Array[] }
  /** Ends the log for good. Answered by `proposed` or `reply`; if a seal is already committed, by `reply` "sealed". */
  | { readonly type: "seal"; readonly request: RequestId }
  /** Answered by `barrierReady` or `reply`. */
  | { readonly type: "readBarrier"; readonly request: RequestId }
  /**
   * Changes to these voters and learners through a joint configuration, which the leader leaves by itself. Answered by
   * `proposed` (for the joint entry) or `reply`.
   */
  | {
      readonly type: "changeMembers";
      readonly request: RequestId;
      readonly voters: readonly MemberId[];
      readonly learners: readonly MemberId[];
    }
  /**
   * Transfers the leadership, as a best effort. A leader gives up after an election timeout. A follower that is a voter
   * and names itself as the target campaigns at once; this replaces a leader that must leave and does not know it.
   */
  | { readonly type: "transferLeadership"; readonly to: MemberId }
  /** The persist with this token is durable. Sent in order; one may confirm all earlier ones. */
  | { readonly type: "persisted"; readonly token: number }
  /** Synced snapshots hold the state up to `upTo` (committed and delivered): the log may begin after it. */
  | { readonly type: "trim"; readonly upTo: LogIndex }
  /**
   * A state snapshot of exactly `start.index` is durable on this member. The log restarts after it, unless it has a
   * matching entry there and continues further. `isOwn` is true if this member has delivered its log up to there,
   * even before a restart.
   */
  | { readonly type: "installed"; readonly start: LogStart; readonly isOwn?: boolean }
  /**
   * A hint that the process of a member has ended. If that is the leader, this member no longer refuses votes for its
   * sake, and stands for election if `campaigns` is set.
   */
  | { readonly type: "leaderDown"; readonly member: MemberId; readonly campaigns: boolean }
  /** A leader sends each member a heartbeat at once. No time passes, so no timeout ends before they can answer. */
  | { readonly type: "heartbeatNow" };

/** The reason why a request was refused. All reasons are definite: nothing was or will be appended. */
export type ReplyReason =
  /** This member is not the leader, or is transferring its leadership: retry with `leader`, or later. */
  | "dropped"
  | "sealed"
  /** A named limit is reached. */
  | "overloaded"
  /** Only for changeMembers: another change is in progress, the change is empty, or a new voter is too far behind. */
  | "refused";

export type Effect<Message> =
  | {
      readonly type: "persist";
      /** Increases by one with each persist. */
      readonly token: number;
      /** The new hard state, or undefined if it is unchanged. */
      readonly hardState: HardState | undefined;
      /**
       * The log restarts after this point, and all entries are removed; otherwise undefined. Applied before
       * `truncateFrom` and `append`.
       */
      readonly restart: LogStart | undefined;
      /** Entries up to this are no longer needed; else undefined. */
      readonly trim: LogStart | undefined;
      /** Entries from this index on are removed before `append`. Undefined if none are. */
      readonly truncateFrom: LogIndex | undefined;
      /** Raft: after the last entry, without gaps. Multi-Paxos: each entry replaces the one at its index, if any. */
      readonly append: readonly Entry[];
      readonly sendAfter: readonly Envelope<Message>[];
    }
  | { readonly type: "send"; readonly envelope: Envelope<Message> }
  /**
   * Entries up to `upTo` are committed by the group AND durable on this member: deliver them. Increases. Read the
   * entries with {@link ConsensusCore.entry}.
   */
  | { readonly type: "commit"; readonly upTo: LogIndex }
  /** The request's entries are in the leader's log at `first..last` in `term`, but not yet committed. */
  | {
      readonly type: "proposed";
      readonly request: RequestId;
      readonly term: Term;
      readonly first: LogIndex;
      readonly last: LogIndex;
    }
  /** Everything that was committed before the request arrived is at or below `index`. */
  | { readonly type: "barrierReady"; readonly request: RequestId; readonly index: LogIndex }
  | {
      readonly type: "reply";
      readonly request: RequestId;
      readonly reason: ReplyReason;
      readonly leader: MemberId | undefined;
    }
  /** The leader has trimmed entries that this member needs: fetch a state snapshot of at least `atLeast`. Repeated. */
  | { readonly type: "needSnapshot"; readonly from: MemberId; readonly atLeast: LogIndex }
  | {
      readonly type: "role";
      readonly role: Role;
      readonly term: Term;
      readonly leader: MemberId | undefined;
    }
  /** The configuration in force has changed, possibly back to an earlier one by truncation. */
  | { readonly type: "configuration"; readonly configuration: Configuration; readonly index: LogIndex };

export type Role = "follower" | "preCandidate" | "candidate" | "leader";

export interface ConsensusCore<Message> {
  /** Processes one input and returns the effects to carry out, in order. */
  step(input: Input<Message>): readonly Effect<Message>[];
  /** The entry at `index`, while the log has it. */
  entry(index: LogIndex): Entry | undefined;
  /** The log start that belongs to a state snapshot of `index`; undefined if it is not known yet, or no longer. */
  startAt(index: LogIndex): LogStart | undefined;
  /** For status pages, membership policy, tests and the simulator's invariants. Cheap; returns a new frozen object. */
  inspect(): CoreView;
}

export interface CoreView {
  readonly member: MemberId;
  readonly role: Role;
  readonly term: Term;
  readonly vote: MemberId | undefined;
  readonly leader: MemberId | undefined;
  /** Log: entries are `start.index + 1 .. last`. */
  readonly start: LogStart;
  readonly last: LogIndex;
  readonly lastTerm: Term;
  /** The size of these entries, as the setting `retainedBytesMax` counts it. */
  readonly retainedBytes: number;
  /** `start.index <= delivered <= committed <= last`; delivered also <= persisted. */
  readonly committed: LogIndex;
  readonly delivered: LogIndex;
  /** Every entry up to this one is durable on this member in its current version. */
  readonly persisted: LogIndex;
  /** Index of the committed seal. */
  readonly sealedAt: LogIndex | undefined;
  readonly configuration: Configuration;
  /** Index of the entry that contains the configuration; `start.index` if it is not in the log. */
  readonly configurationIndex: LogIndex;
  /** The known progress of each other member. Empty unless this member is the leader. */
  readonly progress: readonly MemberProgress[];
  /** Number of invalid messages that were dropped. */
  readonly droppedMessages: number;
}

export interface MemberProgress {
  readonly member: MemberId;
  readonly state: "probe" | "replicate" | "snapshot";
  /** The member's log is durable and equal to the leader's up to this index; `match < next`. */
  readonly match: LogIndex;
  readonly next: LogIndex;
  /** True if the leader has heard from the member recently. */
  readonly active: boolean;
}

export interface CoreOptions<Settings> {
  readonly member: MemberId;
  readonly random: Random;
  readonly settings: Settings;
  readonly restored: RestoredState;
  /** Makes the entry for a proposed record, so that the driver can keep its encoding with it. Default: a plain object. */
  readonly entryOf?: (index: LogIndex, term: Term, record: Uint8Array) => Entry;
}
