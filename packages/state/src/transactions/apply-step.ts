/**
 * Applies the steps of transactions over shards. Each step looks up what the shard knows of its transaction, and does
 * what is left to do.
 */
import { unreachable } from "@quipu/core";
import type { TransactionId } from "@quipu/tables/common/transaction-id";
import type { State } from "@quipu/tables/state";
import type { StepAnswer } from "@quipu/tables/transactions/answers";
import type { TransactionStep } from "../record/step-commands.ts";
import { applyAmendment } from "./amend.ts";
import { applyDecide, applyResolve } from "./decide.ts";
import { applyComplete, applyForget, applyFinish } from "./finish.ts";
import { applyPrepare } from "./prepare.ts";
import { applyRefuse } from "./replies.ts";
import type { Stall } from "./stall.ts";
import { applyAttempt, applyPreCommit } from "./three-phase.ts";

/** Returns a stall if the step has to wait. The answer is valid until the next command is applied. */
export function applyStep(state: State, step: TransactionStep): StepAnswer | Stall {
  return state.checker === undefined ? answerOf(state, step) : state.checker.during(step, answerOf);
}

function answerOf(state: State, step: TransactionStep): StepAnswer | Stall {
  if ("deadlineMs" in step && step.deadlineMs > state.logTimeMs + state.limits.transactionLifetimeMaxMs) {
    return { type: "failed", code: "INVALID_ARGUMENT" };
  }
  if (state.merge.isDrainingAt(state.logTimeMs) && isNew(state, step)) return { type: "die" };
  switch (step.type) {
    case "prepare":
      return applyPrepare(state, step);
    case "amend":
      return applyAmendment(state, step);
    case "decide":
      return applyDecide(state, step);
    case "refuse":
      return applyRefuse(state, step);
    case "resolve":
      return applyResolve(state, step);
    case "attempt":
      return applyAttempt(state, step);
    case "preCommit":
      return applyPreCommit(state, step);
    case "finish":
      return applyFinish(state, step);
    case "complete":
      return applyComplete(state, step);
    case "forget":
      return applyForget(state, step);
    default:
      return unreachable(step);
  }
}

/**
 * Takes the place of a step that an operator has voided (docs/design/state-machine.md#failed-commands). If it were only
 * skipped, recovery would send it again, and the shard would stop again. So the shard gives up its part of the
 * transaction. It stores no change, because that code may have the bug. If the transaction is committed, its retries get
 * INDOUBT, so that none runs again.
 */
export function voidStep(state: State, step: TransactionStep): void {
  // The other participants have to learn that the transaction is committed, and a retry that it must not run again.
  if (step.type === "finish" && state.branches.get(step.transaction)?.state === "prepared")
    return void applyFinish(state, step, true);
  for (const transaction of transactionsOf(step)) {
    const branch = state.branches.get(transaction);
    if (branch?.state === "prepared") {
      const { deadlineMs } = branch.head;
      applyFinish(state, { type: "finish", transaction, deadlineMs, commit: false, decidedAtMs: 0 });
    } else applyComplete(state, { type: "complete", transactions: [{ transaction, outcomes: null }] });
  }
}

export function transactionsOf(step: TransactionStep): readonly TransactionId[] {
  if (step.type === "complete") return step.transactions.map(({ transaction }) => transaction);
  return step.type === "forget" ? step.transactions : [step.transaction];
}

/** True if the step would begin a transaction on this shard. */
function isNew({ branches, decisions }: State, step: TransactionStep): boolean {
  return (
    "work" in step && branches.get(step.transaction) === undefined && decisions.get(step.transaction) === undefined
  );
}
