/**
 * The commands of a transaction over several shards (decision 0018): what its coordinator, whoever that is at the moment, appends
 * to the logs of the shards that take part. Each may come any number of times, from anybody, in any order: none of them does its
 * work twice. What each answers is in `answers.ts`.
 *
 *   two-phase      participants   prepare ───────────── finish ── forget
 *                  primary                    decide ───────────── complete
 *                                            resolve, by whoever finds that a deadline has passed
 *
 *   three-phase    participants   prepare ── preCommit ── finish ── forget
 *                  (the primary is one)  attempt, preCommit: by whoever takes over
 */
import type { Int64 } from "@quipu/core";
import type { KeyName, Position } from "../common/keys.ts";
import type { OutcomeValue } from "../common/outcome.ts";
import type { CommitProtocol, TransactionId, TransactionOnce } from "../common/transaction-id.ts";
import type { Operation } from "../operations/operations.ts";

/** A watched key and the version that it must still have (WATCH). */
export interface Watch extends KeyName {
  readonly version: Position;
}

/**
 * What must be true of a key; otherwise nothing of the transaction is done. Checked before the operations. A counter
 * that does not exist counts as 0. A byte string meets only `exists`.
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

/** What a transaction asks of one shard. */
export interface BranchWork {
  readonly watches: readonly Watch[];
  readonly conditions: readonly Condition[];
  /** Each operation has one key, which is on this shard. */
  readonly operations: readonly Operation[];
  /** For each operation, its place in the whole transaction. Outcomes are put in order by it. */
  readonly places: readonly number[];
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

/** Asks a participant to vote, and to reserve what it votes for. */
export interface PrepareCommand extends Timed {
  readonly type: "prepare";
  readonly work: BranchWork;
  readonly protocol: CommitProtocol;
  /** A slot of each participant, the primary's first. Other nodes need them if the coordinator dies. */
  readonly participants: readonly number[];
  /**
   * True: the branch keeps its outcomes after the finish, until `forget`, because another node may need them for the
   * reply.
   */
  readonly remembers: boolean;
  /** Only for the primary of a three-phase transaction, which gets no `decide`. */
  readonly once: TransactionOnce | null;
}

/** Two-phase: the primary does its work and decides, in one record. */
export interface DecideCommand extends Timed {
  readonly type: "decide";
  readonly work: BranchWork;
  /** As in `prepare`. */
  readonly participants: readonly number[];
  readonly once: TransactionOnce | null;
  /**
   * Log time at which all others had prepared. The primary's log time moves at least to it. So if all logs are cut at
   * one moment, each decision in them has its votes there too. 0: there are no others.
   */
  readonly preparedAtMs: number;
}

/**
 * A participant has said no to a transaction under an idempotency key. That is a reply like any other: the primary remembers it,
 * unless there is one already, and answers `replied` with what it remembers (or `pending`). So a repeated request hears what the
 * first one did, also where its watches or conditions do not hold any more because that one was done.
 */
export interface RefuseCommand extends OfTransaction {
  readonly type: "refuse";
  readonly once: TransactionOnce;
  /** Never an array, so it cannot be mistaken for outcomes by place. */
  readonly reply: OutcomeValue;
}

/**
 * Asks the primary for its decision. If there is none, the primary aborts the transaction now, and so rejects a late
 * `decide`.
 */
export interface ResolveCommand extends OfTransaction {
  readonly type: "resolve";
  readonly deadlineMs: number;
}

/** Three-phase: a node that takes over asks what was pre-committed, and for a promise to ignore lower attempts. */
export interface AttemptCommand extends OfTransaction {
  readonly type: "attempt";
  /** Higher for each node that takes over. The first coordinator has 0. */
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
   * The time for `finish`; 0 with an abort. It is a part of the decision, so that every node that finishes the transaction names
   * the same one: a restore relies on that.
   */
  readonly decidedAtMs: number;
}

/** The decision reaches a participant. Reservations become values, or go. */
export interface FinishCommand extends OfTransaction {
  readonly type: "finish";
  readonly commit: boolean;
  /** Log time of the decision: a participant's goes at least so far. */
  readonly decidedAtMs: number;
  /** An abort that comes before its prepare is remembered until then, and refuses it. */
  readonly deadlineMs: number;
}

/** Every finish is durable: the primary keeps the reply under the idempotency key, and nothing else of the transaction. */
export interface CompleteCommand {
  readonly type: "complete";
  /** `reply`: of the whole transaction, an array of outcomes by place; null where there is no idempotency key. */
  readonly transactions: readonly (OfTransaction & { readonly reply: OutcomeValue | null })[];
}

/** The primary has completed them: a participant need not remember the outcomes any more. */
export interface ForgetCommand {
  readonly type: "forget";
  readonly transactions: readonly TransactionId[];
}

export type TransactionStep =
  | PrepareCommand
  | DecideCommand
  | RefuseCommand
  | ResolveCommand
  | AttemptCommand
  | PreCommitCommand
  | FinishCommand
  | CompleteCommand
  | ForgetCommand;
