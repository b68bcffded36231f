/**
 * The answers to the steps of a transaction (`record/step-commands.ts`). In logs, stores and outcomes, an answer is an
 * array whose first item is the number of its kind.
 */
import { type ErrorCode, InvariantViolation, unreachable } from "@quipu/core";
import type { ErrorDetail } from "../common/error-detail.ts";
import { array, failure, integer, nil, one, type OutcomeValue, zero } from "../common/outcome.ts";
import type { CommitProtocol, TransactionId } from "../common/transaction-id.ts";

/** The last `preCommit` that a participant has accepted. */
export interface Accepted {
  readonly attempt: number;
  readonly commit: boolean;
  readonly decidedAtMs: number;
}

/** The outcome of one operation, with its index in the whole transaction. */
export interface IndexedOutcome {
  readonly index: number;
  readonly outcome: OutcomeValue;
}

export type StepAnswer =
  /**
   * `prepare`: the participant votes yes. Has the outcomes of operations that read or replace; those of additions are
   * known only at the finish.
   */
  | { readonly type: "prepared"; readonly outcomes: readonly IndexedOutcome[] }
  /**
   * `decide`, `finish`, `resolve`: committed, with the outcomes of this shard's branch, and the log time of the
   * decision.
   */
  | { readonly type: "committed"; readonly outcomes: readonly IndexedOutcome[]; readonly decidedAtMs: number }
  /** The transaction is aborted, by this step or an earlier one. */
  | { readonly type: "aborted" }
  /**
   * `prepare`, `decide`: an older transaction has an intent on a key. The coordinator aborts this attempt and makes a
   * new one with the same `startedAtMs`.
   */
  | { readonly type: "die" }
  /** `prepare`, `decide`: a watched key was changed. */
  | { readonly type: "changed" }
  /** `prepare`, `decide`: operation `index`, or condition `-1 - index`, would fail, and the atomicity is "all". */
  | {
      readonly type: "refused";
      readonly index: number;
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

// Converts the answers of steps to outcomes and back: an array whose first item is the number of the kind.

/** The number of each kind of answer. These never change, because answers travel between nodes. */
const kinds: Readonly<Record<Exclude<StepAnswer["type"], "failed">, number>> = {
  prepared: 1,
  committed: 2,
  aborted: 3,
  die: 4,
  changed: 5,
  refused: 6,
  late: 7,
  replied: 8,
  pending: 9,
  promised: 10,
  outbid: 11,
  done: 12,
  unknown: 13,
};

export function encodeStepAnswer(answer: StepAnswer): OutcomeValue {
  if (answer.type === "failed") return failure(answer.code);
  if (answer.type === "prepared") return array(withPlaced([integer(kinds.prepared)], answer.outcomes));
  if (answer.type === "committed") {
    return array(withPlaced([integer(kinds.committed), integer(answer.decidedAtMs)], answer.outcomes));
  }
  const kind = integer(kinds[answer.type]);
  switch (answer.type) {
    case "refused":
      return array([kind, integer(answer.index), failure(answer.code, answer.detail)]);
    case "replied":
      return array([kind, answer.reply]);
    case "pending": {
      const { primarySlot, node, incarnation, number } = answer.transaction;
      const phases = answer.protocol === "two" ? 2 : 3;
      const numbers = [primarySlot, node, incarnation, number, phases, answer.deadlineMs, ...answer.participants];
      return array([kind, ...numbers.map(integer)]);
    }
    case "promised": {
      const { accepted, isPrepared } = answer;
      const last =
        accepted === null
          ? nil
          : array([integer(accepted.attempt), accepted.commit ? one : zero, integer(accepted.decidedAtMs)]);
      return array([kind, last, isPrepared ? one : zero]);
    }
    case "outbid":
      return array([kind, integer(answer.attempt)]);
    case "aborted":
    case "die":
    case "changed":
    case "late":
    case "done":
    case "unknown":
      return array([kind]);
    default:
      return unreachable(answer);
  }
}

/** Appends each outcome with its index to `items`. */
function withPlaced(items: OutcomeValue[], outcomes: readonly IndexedOutcome[]): readonly OutcomeValue[] {
  for (const { index, outcome } of outcomes) items.push(integer(index), outcome);
  return items;
}

/** Decodes the answer of a step. Passing any other outcome is a bug of the caller. */
export function decodeStepAnswer(outcome: OutcomeValue): StepAnswer {
  if (outcome.type === "error") return { type: "failed", code: outcome.code };
  const items = outcome.type === "array" ? outcome.items : [];
  const kind = numberOf(items[0]);
  if (kind === kinds.prepared) return { type: "prepared", outcomes: placedOf(items, 1) };
  if (kind === kinds.committed) {
    return { type: "committed", decidedAtMs: numberOf(items[1]), outcomes: placedOf(items, 2) };
  }
  const rest = items.slice(1);
  switch (kind) {
    case kinds.refused:
      return { type: "refused", index: numberOf(rest[0]), ...errorOf(rest[1]) };
    case kinds.replied:
      return { type: "replied", reply: rest[0] ?? nil };
    case kinds.pending:
      return pendingOf(rest.map(numberOf));
    case kinds.promised:
      return { type: "promised", accepted: acceptedOf(rest[0]), isPrepared: numberOf(rest[1]) === 1 };
    case kinds.outbid:
      return { type: "outbid", attempt: numberOf(rest[0]) };
    default:
      return plainOf(kind);
  }
}

function plainOf(kind: number): StepAnswer {
  for (const type of ["aborted", "die", "changed", "late", "done", "unknown"] as const) {
    if (kinds[type] === kind) return { type };
  }
  throw new InvariantViolation(`no step answers kind ${kind}`);
}

/** Reads pairs of index and outcome from `items[first]` on. */
function placedOf(items: readonly OutcomeValue[], first: number): readonly IndexedOutcome[] {
  const placed: IndexedOutcome[] = [];
  for (let at = first; at + 1 < items.length; at += 2) {
    placed.push({ index: numberOf(items[at]), outcome: items[at + 1] as OutcomeValue });
  }
  return placed;
}

function pendingOf(numbers: readonly number[]): StepAnswer {
  const [primarySlot = 0, node = 0, incarnation = 0, number = 0, phases, deadlineMs = 0, ...participants] = numbers;
  const transaction = { primarySlot, node, incarnation, number };
  return { type: "pending", transaction, protocol: phases === 2 ? "two" : "three", deadlineMs, participants };
}

function acceptedOf(item: OutcomeValue | undefined): Accepted | null {
  if (item?.type !== "array") return null;
  const [attempt, commit, decidedAtMs] = item.items;
  return { attempt: numberOf(attempt), commit: numberOf(commit) === 1, decidedAtMs: numberOf(decidedAtMs) };
}

function numberOf(item: OutcomeValue | undefined): number {
  if (item?.type === "integer" && typeof item.value === "number") return item.value;
  throw new InvariantViolation(`not the answer of a step: ${item?.type ?? "nothing"} where a number belongs`);
}

function errorOf(item: OutcomeValue | undefined): Omit<Extract<OutcomeValue, { readonly type: "error" }>, "type"> {
  if (item?.type === "error") return { code: item.code, ...(item.detail === undefined ? {} : { detail: item.detail }) };
  throw new InvariantViolation(`not the answer of a step: ${item?.type ?? "nothing"} where an error belongs`);
}
