/**
 * Applies the primary shard's work and the decision in one record (the last participant's vote is the decision: Gray,
 * 1978), and answers later questions about the decision.
 */
import type { State } from "@quipu/tables/state";
import type { Need } from "@quipu/tables/storage/intents";
import type { StepAnswer } from "@quipu/tables/transactions/answers";
import type { Decision } from "@quipu/tables/transactions/decisions";
import { removeOverdueOfAll, runOrUndo } from "../apply/apply-transaction.ts";
import { keptOnce } from "../apply/retention.ts";
import type { DecideCommand, ResolveCommand } from "../record/step-commands.ts";
import { needsOfWork } from "./needs.ts";
import { areAllNamed, hasRoom, indexedOutcomes, refusalOf, refusedAt } from "./prepare.ts";
import { replyKnown } from "./replies.ts";
import { type Stall, stallOf } from "./stall.ts";

export function applyDecide(state: State, step: DecideCommand): StepAnswer | Stall {
  const { transaction, work, once, deadlineMs, preparedAtMs } = step;
  const known = state.decisions.get(transaction);
  if (known !== undefined) return decisionAnswer(known);
  if (Math.max(state.logTimeMs, preparedAtMs) > deadlineMs) return { type: "late" };
  state.catchUpWith(preparedAtMs);
  const reply = once === null ? null : replyKnown(state, transaction, once);
  if (reply !== null) return reply;
  const needs = needsOfWork(work);
  if (needs === undefined) return { type: "failed", code: "INVALID_ARGUMENT" };
  const stall = stallOf(state, { keys: needs, everything: false, operations: work.operations });
  if (stall?.lets(step) === true) return stall;
  if (!hasRoom(state)) return { type: "failed", code: "OVERLOADED" };
  const answer = stall === undefined ? commit(state, step, needs) : ({ type: "die" } as const);
  // Any other answer is recorded as an abort, because the other participants may already have heard of it.
  if (answer.type !== "committed") state.decisions.add(transaction, deadlineMs, "aborted");
  return answer;
}

function commit(state: State, step: DecideCommand, needs: readonly Need[]): StepAnswer {
  const { transaction, deadlineMs, startedAtMs, participants, work } = step;
  if (!areAllNamed(state, work, needs)) return { type: "failed", code: "ABORTED" };
  if (state.hasOverdue) removeOverdueOfAll(state, work);
  const refusal = refusalOf(state, work);
  if (refusal !== null) return refusal;
  const { outcomes, failedAt } = runOrUndo(state, work.operations, work.atomicity);
  if (failedAt >= 0) return refusedAt(outcomes, work.indexes, failedAt);
  const decidedAtMs = state.logTimeMs;
  const placed = indexedOutcomes(outcomes, work.indexes);
  state.decisions.add(transaction, deadlineMs, {
    transaction,
    protocol: "two",
    startedAtMs,
    deadlineMs,
    decidedAtMs,
    participants,
    outcomes: placed,
    once: keptOnce(state, step.once),
  });
  return { type: "committed", outcomes: placed, decidedAtMs };
}

function decisionAnswer({ state }: Decision): StepAnswer {
  if (typeof state === "string") return { type: state === "aborted" ? "aborted" : "unknown" };
  return { type: "committed", outcomes: state.outcomes, decidedAtMs: state.decidedAtMs };
}

/**
 * Returns the decision on a transaction. If there is none, aborts it before its deadline; after the deadline nothing
 * can be decided, and the answer is "unknown".
 */
export function applyResolve(state: State, { transaction, deadlineMs }: ResolveCommand): StepAnswer {
  const known = state.decisions.get(transaction);
  if (known !== undefined) return decisionAnswer(known);
  if (state.logTimeMs > deadlineMs) return { type: "unknown" };
  state.waitQueue.cancelSteps(transaction);
  state.decisions.add(transaction, deadlineMs, "aborted");
  return { type: "aborted" };
}
