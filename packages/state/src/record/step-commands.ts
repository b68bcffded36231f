/**
 * The commands of a transaction over several shards (docs/design/transactions.md#commit). Its current coordinator
 * appends them to the logs of the participating shards. Each may come any number of times, from any node, in any order;
 * none takes effect twice. Their answers are in `answers.ts`.
 *
 *   two-phase      participants   prepare ───────────── finish ── forget
 *                  primary shard             decide ───────────── complete
 *                                            resolve, by any node that finds the deadline passed
 *
 *   three-phase    participants   prepare ── preCommit ── finish ── forget
 *                  (the primary shard is one)  attempt, preCommit: by a new coordinator
 */
import type { Int64 } from "@quipu/core";
import type { KeyName, Position } from "@quipu/tables/common/keys";
import type { OutcomeValue } from "@quipu/tables/common/outcome";
import type { CommitProtocol, TransactionId, TransactionOnce } from "@quipu/tables/common/transaction-id";
import type { Operation } from "../operations/operations.ts";

/** A watched key and the version that it must still have (WATCH). */
export interface Watch extends KeyName {
  readonly version: Position;
}

/**
 * A condition on a key. If it is not met, nothing of the transaction is done. Conditions are checked before the
 * operations. A missing counter counts as 0. A byte string meets only `exists`.
 */
export type Condition = KeyName &
  (
    | { readonly type: "exists"; readonly expected: boolean }
    | { readonly type: "equals"; readonly value: Int64 }
    | { readonly type: "atLeast"; readonly value: Int64 }
    | { readonly type: "atMost"; readonly value: Int64 }
    /** `key` names a lock, and `value` is the fencing token that holds it. Otherwise the error is FENCED. */
    | { readonly type: "locked"; readonly value: Int64 }
  );

/** The work of a transaction on one shard. */
export interface BranchWork {
  readonly watches: readonly Watch[];
  readonly conditions: readonly Condition[];
  /** Each operation has one key, which is on this shard. */
  readonly operations: readonly Operation[];
  /** For each operation, its index in the whole transaction. Outcomes are put in order by it. */
  readonly indexes: readonly number[];
  /**
   * "all": if an operation fails, nothing is done (HTTP, SDK, MSETNX, RENAME). "each": the other operations are still
   * done, as in MULTI.
   */
  readonly atomicity: "all" | "each";
}

interface OfTransaction {
  readonly transaction: TransactionId;
}

/** Age and end of a transaction, the same in all its commands. */
interface Timed extends OfTransaction {
  /**
   * Start of the first attempt, in ms since the epoch. If two transactions conflict, the older one waits and the
   * younger one starts again (wait-die).
   */
  readonly startedAtMs: number;
  /** Log time, in ms. After it the transaction cannot be prepared or decided. */
  readonly deadlineMs: number;
}

/** Asks a participant to vote, and to reserve its keys if it votes yes. */
export interface PrepareCommand extends Timed {
  readonly type: "prepare";
  readonly work: BranchWork;
  readonly protocol: CommitProtocol;
  /** A slot of each participant, that of the primary shard first. Other nodes need them if the coordinator dies. */
  readonly participants: readonly number[];
  /**
   * If true, the branch keeps its outcomes after the finish, until `forget`, because another node may need them for the
   * reply.
   */
  readonly remembers: boolean;
  /** The idempotency key. Set only for the primary shard of a three-phase transaction, which gets no `decide`. */
  readonly once: TransactionOnce | null;
}

/**
 * Replaces the work of a prepared branch, and lets nobody have its keys in between. Unlike other steps, a coordinator sends
 * it only once, and only after it has the answer to the previous one.
 */
export interface AmendCommand extends Omit<PrepareCommand, "type"> {
  readonly type: "amend";
  /** A log time. It is the same in all amendments of an attempt, so that unchanged operations compute the same again. */
  readonly atMs: number;
}

/** Two-phase: the primary shard does its work and decides, in one record. */
export interface DecideCommand extends Timed {
  readonly type: "decide";
  readonly work: BranchWork;
  /** A slot of each participant, as in {@link PrepareCommand}. */
  readonly participants: readonly number[];
  readonly once: TransactionOnce | null;
  /**
   * The log time at which all other participants had prepared; 0 if there are none. The primary shard's log time
   * advances at least to it. So if all logs are cut at one moment, each decision before the cut has its votes there
   * too.
   */
  readonly preparedAtMs: number;
}

/**
 * Reports that a participant has refused a transaction under an idempotency key. The refusal is a reply like any other:
 * the primary shard stores it unless it already has one, and answers `replied` with the stored reply (or `pending`). So
 * a repeated request gets the reply of the first one, even if its watches or conditions now fail because the first one
 * was applied.
 */
export interface RefuseCommand extends OfTransaction {
  readonly type: "refuse";
  readonly once: TransactionOnce;
  /** The refusal. OVERLOADED is not stored, so with it the step only looks for an earlier reply. */
  readonly reply: OutcomeValue;
}

/**
 * Asks the primary shard for its decision. If there is none, the shard aborts the transaction, and so rejects a late
 * `decide`.
 */
export interface ResolveCommand extends OfTransaction {
  readonly type: "resolve";
  readonly deadlineMs: number;
}

/**
 * A restore promises this attempt for each prepared three-phase transaction, and higher attempts need the answers of all
 * participants. The cut may have the `finish` of one of them, and yet lack the pre-commits of a majority. If it has
 * none, no client has a reply yet, and the transaction is aborted: the original cluster may have done so after the cut.
 */
export const restoredAttempt: number = 2 ** 20;

/** Three-phase: a new coordinator asks what was pre-committed, and for a promise to ignore lower attempts. */
export interface AttemptCommand extends OfTransaction {
  readonly type: "attempt";
  /** The attempt number, which is higher for each new coordinator. The first coordinator has 0. */
  readonly attempt: number;
  readonly deadlineMs: number;
}

/**
 * Three-phase: the proposed decision. It is final when a majority of the participants has accepted it under one
 * attempt.
 */
export interface PreCommitCommand extends OfTransaction {
  readonly type: "preCommit";
  readonly attempt: number;
  readonly commit: boolean;
  readonly deadlineMs: number;
  /**
   * The time for `finish`; 0 for an abort. It is part of the decision, so that every node that finishes the transaction
   * uses the same time. A restore relies on that.
   */
  readonly decidedAtMs: number;
}

/** Delivers the decision to a participant, whose reservations become values or are dropped. */
export interface FinishCommand extends OfTransaction {
  readonly type: "finish";
  readonly commit: boolean;
  /** The log time of the decision. The participant's log time advances at least to it. */
  readonly decidedAtMs: number;
  /**
   * The transaction's deadline. An abort that arrives before its prepare is remembered until then, and refuses the
   * prepare.
   */
  readonly deadlineMs: number;
}

/**
 * Tells the primary shard that every finish is durable. It builds the reply by the plan that came with its work,
 * stores that under the idempotency key, and keeps nothing else of the transaction.
 */
export interface CompleteCommand {
  readonly type: "complete";
  /**
   * `outcomes` are those of all branches, by index. Null if there is no idempotency key, or if they are lost or too long
   * for a record: a retry then gets INDOUBT.
   */
  readonly transactions: readonly (OfTransaction & { readonly outcomes: readonly OutcomeValue[] | null })[];
}

/** Tells a participant that the primary shard has completed these transactions, so that it can drop their outcomes. */
export interface ForgetCommand {
  readonly type: "forget";
  readonly transactions: readonly TransactionId[];
}

export type TransactionStep =
  | PrepareCommand
  | AmendCommand
  | DecideCommand
  | RefuseCommand
  | ResolveCommand
  | AttemptCommand
  | PreCommitCommand
  | FinishCommand
  | CompleteCommand
  | ForgetCommand;
