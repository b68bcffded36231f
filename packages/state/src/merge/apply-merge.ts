/** Applies the steps of a merge, on its source and on its target (docs/design/sharding.md#merges). */
import type { ShardMerge } from "@quipu/routing";
import type { ImportStep, MergeCommand } from "@quipu/tables/common/merge-command";
import { failure, ok, type OutcomeValue, zero } from "@quipu/tables/common/outcome";
import { compareBytes } from "@quipu/tables/common/store-key";
import { noMergeProgress } from "@quipu/tables/merge/merge-table";
import type { State } from "@quipu/tables/state";
import type { Branch } from "@quipu/tables/transactions/branch";
import { applyFinish } from "../transactions/finish.ts";
import { discardImported, importEntries } from "./import-entries.ts";

/** The log time for which a refused freeze keeps new transactions away. It covers the pause until the next try. */
const drainMs = 100;

/**
 * Returns ok if the step is done, and 0 if it has to be sent again. Errors: CONFLICT if the attempt cannot go on, and
 * OVERLOADED if the target is short of memory or disk.
 */
export function applyMerge(state: State, { merge, step }: MergeCommand, isAlone: boolean): OutcomeValue {
  const { sourceSlots, targetSlots } = merge;
  const isValid =
    isAlone && merge.source > 0 && sourceSlots.size > 0 && sourceSlots.without(targetSlots).equals(sourceSlots);
  if (!isValid) return failure("INVALID_ARGUMENT");
  const [epoch, slots] = step.type === "freeze" ? [merge.sourceEpoch, sourceSlots] : [merge.targetEpoch, targetSlots];
  if (epoch !== state.epoch + 1 || state.slots?.equals(slots) === false) return failure("CONFLICT");
  if (step.type === "freeze") return freeze(state, merge, step.flushes);
  if (merge.id <= state.merge.progress.cancelledId) return step.type === "cancel" ? ok : failure("CONFLICT");
  if (step.type === "import") return applyImport(state, merge, step);
  // Versions of keys must not go back, so the positions of this log first have to be above those of the source.
  if (step.type === "begin" && state.lsn < merge.base) return zero;
  state.merge.change({ next: 0, rest: noMergeProgress.rest });
  if (!discardImported(state)) return zero;
  state.slots = slots;
  if (step.type === "cancel") state.merge.change({ importing: undefined, cancelledId: merge.id });
  else state.merge.change({ importing: merge, attempt: step.attempt, next: 1, hasImported: true });
  return ok;
}

/** Returns the number of flushes of all databases. */
export function flushCountOf({ flushes }: State): number {
  return flushes.reduce((sum, count) => sum + count, 0);
}

/** A shard freezes only without transactions, so two branches of one transaction never meet in the target. */
function freeze(state: State, merge: ShardMerge, flushes: number): OutcomeValue {
  if (flushes !== flushCountOf(state) || state.merge.progress.importing !== undefined) return failure("CONFLICT");
  if (!state.counters.rules.areWindowsSettled) return zero;
  const hasTransactions = state.branches.size > 0 || state.decisions.commitments.size > 0;
  if (hasTransactions && state.failpoint !== "merge-ignores-transactions") {
    state.merge.change({ drainsUntilMs: state.logTimeMs + drainMs });
    return zero;
  }
  state.merge.change({ frozen: merge });
  beginEpoch(state, merge);
  return ok;
}

function applyImport(state: State, merge: ShardMerge, step: ImportStep): OutcomeValue {
  const { importing, attempt, next } = state.merge.progress;
  if (importing?.id !== merge.id || attempt !== step.attempt || next === 0) return failure("CONFLICT");
  if (step.number !== next) return step.number < next ? ok : zero;
  if (step.mayRefuse && state.context.exhausted !== 0) return failure("OVERLOADED");
  // If an entry cannot be decoded, the attempt must not go on.
  state.merge.change({ next: 0 });
  if (state.failpoint !== "merge-keeps-own-time") state.catchUpWith(step.timeMs);
  state.merge.change({ next: next + 1, rest: importEntries(state, step) });
  if (step.isLast) takeOver(state, merge);
  state.noteOverdue();
  return ok;
}

function takeOver(state: State, merge: ShardMerge): void {
  const { sourceSlots, targetSlots } = merge;
  state.merge.change({ importing: undefined });
  state.slots = targetSlots.with(sourceSlots);
  state.retained.takeOver();
  state.holds.takeOver();
  state.counters.grants.expiry.putBack(state.counters.idLimit);
  state.counters.expiry.putBack(state.counters.idLimit);
  beginEpoch(state, merge);
  // From now on, a vote of this shard also counts for the slots of the source. That has no branch, so it has aborted
  // these transactions or never voted for them.
  const branches = [...state.branches.all()];
  const keyOf = ({ slots: [first] }: Branch): Uint8Array => state.branches.entries.storeKey(first?.entry ?? 0);
  for (const { head, state: decided } of branches.sort((left, right) => compareBytes(keyOf(left), keyOf(right)))) {
    const { transaction, deadlineMs, protocol, participants } = head;
    if (decided === "prepared" && protocol === "three" && participants.some((slot) => sourceSlots.has(slot)))
      applyFinish(state, { type: "finish", transaction, deadlineMs, commit: false, decidedAtMs: 0 });
  }
}

/** Voids the records that are on their way, and returns waiting commands to their senders, as a split does. */
function beginEpoch(state: State, merge: ShardMerge): void {
  state.waitQueue.returnAll();
  state.locks.answerAll(state);
  state.epoch++;
  state.appliedMerge = merge;
}

/** Takes back this shard's part in an unfinished merge: a source thaws, and a target drops what it has imported. */
export function abandonMerge(state: State): void {
  if (state.merge.entries.size === 0) return;
  const { frozen, hasImported } = state.merge.progress;
  while (!discardImported(state));
  if (frozen !== undefined) state.epoch--;
  state.merge.change({ ...noMergeProgress, hasImported });
  state.noteOverdue();
}
