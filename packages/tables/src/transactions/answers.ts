/**
 * The answers to the steps of a transaction (`record/step-commands.ts`). In logs, stores and outcomes, an answer is an
 * array whose first item is the number of its kind.
 */
import type { ErrorCode } from "@quipu/core";
import type { ErrorDetail, OutcomeValue } from "../common/outcome.ts";
import type { CommitProtocol, TransactionId } from "../common/transaction-id.ts";

/** The last `preCommit` that a participant has accepted. */
export interface Accepted {
  readonly attempt: number;
  readonly commit: boolean;
  readonly decidedAtMs: number;
}

/** The outcome of one operation, with its place in the whole transaction. */
export interface PlacedOutcome {
  readonly place: number;
  readonly outcome: OutcomeValue;
}

export type StepAnswer =
  /**
   * `prepare`: the participant votes yes. Has the outcomes of operations that read or replace; those of additions are
   * known only at the finish.
   */
  | { readonly type: "prepared"; readonly outcomes: readonly PlacedOutcome[] }
  /**
   * `decide`, `finish`, `resolve`: committed, with the outcomes of this shard's branch, and the log time of the
   * decision.
   */
  | { readonly type: "committed"; readonly outcomes: readonly PlacedOutcome[]; readonly decidedAtMs: number }
  /** The transaction is aborted, by this step or an earlier one. */
  | { readonly type: "aborted" }
  /**
   * `prepare`, `decide`: an older transaction has an intent on a key. The coordinator aborts this attempt and makes a
   * new one with the same `startedAtMs`.
   */
  | { readonly type: "die" }
  /** `prepare`, `decide`: a watched key was changed. */
  | { readonly type: "changed" }
  /** `prepare`, `decide`: operation `place`, or condition `-1 - place`, would fail, and the atomicity is "all". */
  | {
      readonly type: "refused";
      readonly place: number;
      readonly code: ErrorCode;
      readonly detail?: ErrorDetail | undefined;
    }
  /** The deadline has passed, in the log time of this shard. */
  | { readonly type: "late" }
  /** The reply that is stored under the idempotency key, or why there is none (mismatch, expired, overloaded). */
  | { readonly type: "replied"; readonly reply: OutcomeValue }
  /** The idempotency key belongs to another transaction that is committed but not complete. Complete it first. */
  | {
      readonly type: "pending";
      readonly transaction: TransactionId;
      readonly protocol: CommitProtocol;
      readonly deadlineMs: number;
      readonly participants: readonly number[];
    }
  /**
   * `attempt`, `preCommit`: the attempt is promised, or the decision accepted. `accepted` is the last pre-commit on
   * this shard, if any.
   */
  | {
      readonly type: "promised";
      readonly accepted: Accepted | null;
      readonly isPrepared: boolean;
    }
  /** `attempt`, `preCommit`: a higher attempt was promised. */
  | { readonly type: "outbid"; readonly attempt: number }
  /** `complete`, `forget`. */
  | { readonly type: "done" }
  /**
   * This shard does not know the transaction: it is complete or forgotten, or its step never came. `resolve` gives this
   * answer only after the deadline. A node that still has a reservation may then abort it, because no transaction is
   * complete before all participants have finished.
   */
  | { readonly type: "unknown" }
  /** Nothing was done: a limit is reached (OVERLOADED), or the step is malformed. */
  | { readonly type: "failed"; readonly code: ErrorCode };
