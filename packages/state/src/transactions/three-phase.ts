/**
 * The participant's side of three-phase commit (E3PC: Keidar and Dolev, 1995). It records promises and accepted
 * decisions, with which a majority can decide a transaction whose coordinator or primary shard has failed.
 */
import type { TransactionId } from "@quipu/tables/common/transaction-id";
import type { State } from "@quipu/tables/state";
import type { StepAnswer } from "@quipu/tables/transactions/answers";
import type { Branch } from "@quipu/tables/transactions/branch";
import type { AttemptCommand, PreCommitCommand } from "../record/step-commands.ts";
import { answerAgain } from "./prepare.ts";

/**
 * Promises to ignore lower attempts. Only one node gets the promise for an attempt; the others have to use a higher
 * one.
 */
export function applyAttempt(state: State, { transaction, deadlineMs, attempt }: AttemptCommand): StepAnswer {
  const branch = state.branches.get(transaction);
  if (branch === undefined) return answerUnprepared(state, transaction, deadlineMs);
  if (branch.state !== "prepared") return answerAgain(branch);
  if (attempt <= branch.promisedAttempt) return { type: "outbid", attempt: branch.promisedAttempt };
  state.branches.beforeChange(branch);
  branch.promisedAttempt = attempt;
  return promised(branch);
}

/** Accepts a proposed decision, unless a higher attempt was promised. */
export function applyPreCommit(state: State, step: PreCommitCommand): StepAnswer {
  const { transaction, deadlineMs, attempt, commit, decidedAtMs } = step;
  const branch = state.branches.get(transaction);
  if (branch === undefined) return answerUnprepared(state, transaction, deadlineMs);
  if (branch.state !== "prepared") return answerAgain(branch);
  if (attempt < branch.promisedAttempt) return { type: "outbid", attempt: branch.promisedAttempt };
  // A cut that has this proposal must have all votes (X5).
  if (commit) state.catchUpWith(decidedAtMs);
  state.branches.beforeChange(branch);
  branch.promisedAttempt = attempt;
  branch.accepted = { attempt, commit, decidedAtMs };
  return promised(branch);
}

function promised({ accepted }: Branch): StepAnswer {
  return { type: "promised", accepted, isPrepared: true };
}

/**
 * Answers for a participant that has no branch. Unless it already knows the outcome, it has not voted and never will,
 * so the transaction cannot be committed.
 */
function answerUnprepared(state: State, transaction: TransactionId, deadlineMs: number): StepAnswer {
  const known = state.decisions.get(transaction);
  if (known?.state === "aborted") return { type: "aborted" };
  if (known !== undefined || state.logTimeMs > deadlineMs) return { type: "unknown" };
  state.waitQueue.cancelSteps(transaction);
  state.decisions.add(transaction, deadlineMs, "aborted");
  return { type: "aborted" };
}
