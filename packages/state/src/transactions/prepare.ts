/**
 * Prepares a branch. A yes vote means that all its operations can be applied whatever happens, and that their keys are
 * reserved until the finish.
 */
import { type Int64, int64Add, invariant } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { keyText } from "@quipu/tables/common/keys";
import type { OutcomeValue } from "@quipu/tables/common/outcome";
import { entriesOfNew, type State } from "@quipu/tables/state";
import { mayHaveIntent, type Need } from "@quipu/tables/storage/intents";
import type { IndexedOutcome, StepAnswer } from "@quipu/tables/transactions/answers";
import { Branch, noRoom, type Reservation } from "@quipu/tables/transactions/branch";
import { refusalOfAdd } from "../access/apply-run.ts";
import { bytesOfChanges, changesInJournal } from "../access/key-changes.ts";
import { timeInDoubt } from "../access/time-in-doubt.ts";
import {
  isMet,
  isUnchanged,
  isWorkInDoubt,
  lacksScript,
  refusalOfCondition,
  removeOverdueOfAll,
  runOperations,
} from "../apply/apply-transaction.ts";
import { keptOnce } from "../apply/retention.ts";
import { endHoldIfDue } from "../holds/known-hold.ts";
import type { Add } from "../operations/counters.ts";
import { eachImpliedKey, eachKey, type Operation } from "../operations/operations.ts";
import type { BranchWork, PrepareCommand } from "../record/step-commands.ts";
import { reservationsInEscrow } from "./escrow.ts";
import { additionsOf, type EscrowOperation, needsOfWork, operationsInEscrow } from "./needs.ts";
import { replyKnown } from "./replies.ts";
import { Stall, stallOf } from "./stall.ts";

export function applyPrepare(state: State, step: PrepareCommand): StepAnswer | Stall {
  const { transaction, work, once } = step;
  const known = state.branches.get(transaction);
  if (known !== undefined) return answerAgain(known);
  if (state.decisions.get(transaction) !== undefined) return { type: "aborted" };
  if (state.logTimeMs > step.deadlineMs) return { type: "late" };
  const reply = once === null ? null : replyKnown(state, transaction, once);
  if (reply !== null) return reply;
  const needs = needsOfWork(work);
  if (needs === undefined || needs.length + work.operations.length === 0)
    return { type: "failed", code: "INVALID_ARGUMENT" };
  const stall = stallOf(state, { keys: needs, everything: false, operations: work.operations });
  if (stall !== undefined) return stall.lets(step) ? stall : { type: "die" };
  return vote(state, step, needs);
}

/** Prepares a branch whose keys are free. */
export function vote(state: State, step: PrepareCommand, needs: readonly Need[]): StepAnswer {
  const { work } = step;
  // The hold was opened after the coordinator had read it.
  if (!areAllNamed(state, work, needs)) return { type: "failed", code: "ABORTED" };
  // In the trial run, the expiry of a hold would change counters that the branch has not claimed.
  for (const need of needs) if (need.mode === "write") endHoldIfDue(state, need);
  if (state.hasOverdue) removeOverdueOfAll(state, work);
  const refusal = refusalOf(state, work);
  if (refusal !== null) return refusal;
  if (!hasRoom(state)) return { type: "failed", code: "OVERLOADED" };
  const inEscrow = operationsInEscrow(work);
  if (inEscrow !== undefined) return reserveInEscrow(state, step, inEscrow);
  const additions = additionsOf(work);
  return additions === undefined ? reserve(state, step, needs) : reserveAdditions(state, step, additions);
}

/**
 * True if every key that the operations change without naming it is among the keys that the branch needs: exclusively,
 * unless it is in escrow.
 */
export function areAllNamed(state: State, work: BranchWork, needs: readonly Need[]): boolean {
  const { operations } = work;
  const isShared = operationsInEscrow(work) !== undefined;
  let areNamed = true;
  let written: ReadonlySet<string> | undefined;
  for (const operation of operations) {
    eachImpliedKey(state, operation, (database, key) => {
      written ??= new Set(
        needs.filter(({ mode }) => isShared || mode === "write").map((need) => keyText(need.database, need.key)),
      );
      areNamed &&= written.has(keyText(database, key));
    });
    if (!areNamed) return false;
  }
  return true;
}

/** Repeats the vote, or answers with the decision if there is one. */
export function answerAgain(branch: Branch): StepAnswer {
  if (branch.state === "aborted") return { type: "aborted" };
  if (branch.state === "prepared") return { type: "prepared", outcomes: branch.outcomes };
  return { type: "committed", outcomes: branch.outcomes, decidedAtMs: branch.decidedAtMs };
}

/** Returns the refusal of a branch, or null. Checks watches first, then conditions, then unknown scripts. */
export function refusalOf(state: State, work: BranchWork): StepAnswer | null {
  if (isWorkInDoubt(state, work)) return { ...timeInDoubt, type: "refused", index: 0 };
  if (!work.watches.every((watch) => isUnchanged(state, watch))) return { type: "changed" };
  const failed = work.conditions.findIndex((condition) => !isMet(state, condition));
  const condition = work.conditions[failed];
  if (condition === undefined) {
    return lacksScript(state, work.operations) ? { type: "refused", index: 0, code: "NO_SCRIPT" } : null;
  }
  const { code, detail } = refusalOfCondition(condition);
  return { type: "refused", index: -1 - failed, code, detail };
}

/** True if the shard may store another transaction. */
export function hasRoom({ branches, decisions, limits }: State): boolean {
  return (
    branches.size + decisions.size < limits.transactionsMax &&
    branches.byteLength + decisions.byteLength < limits.transactionBytesMax
  );
}

/**
 * Applies the operations with the usual code, records the results, and rolls everything back. So the commit has nothing
 * left to compute, and cannot fail.
 */
function reserve(state: State, step: PrepareCommand, needs: readonly Need[]): StepAnswer {
  const { operations, indexes, atomicity } = step.work;
  const [firstIndex, publishedBefore] = [state.index + 1, state.context.publications.length];
  state.journal.begin();
  const { outcomes, failedAt } = runOperations(state, operations, atomicity);
  const changes = changesInJournal(state);
  const publications = state.context.publications.slice(publishedBefore);
  state.journal.rollBack();
  if (failedAt >= 0) return refusedAt(outcomes, indexes, failedAt);
  if (bytesOfChanges(changes.values()) > state.limits.branchBytesMax)
    return { type: "failed", code: "VALUE_TOO_LARGE" };

  const slots = needs.map(({ key }) => keySlot(key));
  const branch = branchOf(state, step, slots);
  /** The keys that only get additions. */
  const added = new Set<string>();
  for (const [at, need] of needs.entries()) {
    const { database, mode } = need;
    const text = keyText(database, need.key);
    const changed = changes.get(text);
    if (mode !== "read") changes.delete(text);
    if (mode === "add") {
      added.add(text);
      continue;
    }
    if (!mayHaveIntent(need)) continue;
    const { reservations } = branch.in(slots[at] as number);
    const key = need.key.slice();
    const { entries, holds, room } = changed ?? same;
    reservations.push(
      mode === "write" ? { mode, database, key, entries, holds, room } : { mode, database, key, room: noRoom },
    );
  }
  for (const { entries } of changes.values()) invariant(entries.length === 0, "C4: changed a key that is not claimed");
  for (const [index, operation] of operations.entries()) {
    const outcome = outcomes[index] as OutcomeValue;
    const wholeIndex = indexes[index] as number;
    // An addition stays a delta, because other additions continue meanwhile. So its outcome is known only at the
    // finish.
    const isDelta = operation.type === "add" && added.has(keyText(operation.database, operation.key));
    if (isDelta && outcome.type === "integer")
      branch
        .in(keySlot(operation.key))
        .reservations.push(deltaOf(operation, wholeIndex, state.counters.find(operation.database, operation.key) < 0));
    else branch.in(slotOf(operation) ?? step.transaction.primarySlot).outcomes.push({ index: wholeIndex, outcome });
  }
  if (state.failpoint === "prepare-publishes") state.context.publications.push(...publications.splice(0));
  for (const publication of publications) {
    const index = publication.index - firstIndex;
    const slot = slotOf(operations[index] as Operation) ?? step.transaction.primarySlot;
    branch.in(slot).publications.push({ ...publication, index: indexes[index] as number });
  }
  state.branches.add(branch);
  return { type: "prepared", outcomes: branch.outcomes };
}

function deltaOf({ database, key, delta }: Add, index: number, isNew: boolean): Reservation {
  const entries = isNew ? entriesOfNew(database) : 0;
  const room = entries === 0 ? noRoom : { keys: entries, bytes: entries * key.length };
  return { mode: "add", database, key: key.slice(), room, delta, index };
}

function branchOf(state: State, step: PrepareCommand, slots: readonly number[]): Branch {
  const { transaction, startedAtMs, deadlineMs, protocol, participants, remembers } = step;
  const once = keptOnce(state, step.once);
  const branch = new Branch({ transaction, startedAtMs, deadlineMs, protocol, participants, remembers, once });
  // Create the slots in ascending order, because inserting one in between would move all later ones.
  for (const slot of slots.length > 2 ? new Uint16Array(slots).sort() : slots) branch.in(slot);
  return branch;
}

/**
 * Like {@link reserve}, for a branch that only adds. It needs no trial run if the additions fit in any order, and create
 * at most one counter.
 */
function reserveAdditions(state: State, step: PrepareCommand, additions: readonly Add[]): StepAnswer {
  const { counters, intents } = state;
  const ids = additions.map(({ database, key }) => counters.lookup(database, key, 0, key.length));
  const areNew = ids.map((id) => id < 0 || !counters.isPresent(id));
  const tight = tightCounters(state, additions, ids);
  if (tight.size > 0 || areNew.indexOf(true) !== areNew.lastIndexOf(true)) {
    const needs = new Map<string, Need>();
    for (const { database, key } of additions) {
      const text = keyText(database, key);
      // The additions may still fit in their own order. If others had an intent here, the step has waited for them.
      const isExclusive = needs.has(text) && tight.has(text) && intents.find(database, key)?.isOwned !== true;
      needs.set(text, { database, key, mode: isExclusive ? "write" : "add" });
    }
    return reserve(state, step, [...needs.values()]);
  }
  state.index += additions.length;
  const slots = additions.map(({ key }) => keySlot(key));
  const branch = branchOf(state, step, slots);
  additions.forEach((add, at) => {
    const reservation = deltaOf(add, step.work.indexes[at] as number, areNew[at] as boolean);
    branch.in(slots[at] as number).reservations.push(reservation);
  });
  state.branches.add(branch);
  return { type: "prepared", outcomes: branch.outcomes };
}

/**
 * Like {@link reserve}, for a branch in escrow. If its results depend on the values of its counters, it needs them
 * exclusively. While other transactions have them, it is refused with ABORTED, and the coordinator asks for that.
 */
function reserveInEscrow(state: State, step: PrepareCommand, operations: readonly EscrowOperation[]): StepAnswer {
  const { indexes } = step.work;
  const reservations = reservationsInEscrow(state, operations, indexes);
  if (reservations !== undefined) {
    state.index += operations.length;
    const slots = reservations.map(({ key }) => keySlot(key));
    const branch = branchOf(state, step, slots);
    reservations.forEach((each, at) => branch.in(slots[at] as number).reservations.push(each));
    state.branches.add(branch);
    return { type: "prepared", outcomes: branch.outcomes };
  }
  const work = { ...step.work, isInEscrow: undefined };
  const needs = needsOfWork(work) ?? [];
  if (needs.every(({ database, key, mode }) => state.intents.find(database, key)?.admits(mode) !== false))
    return vote(state, { ...step, work }, needs);
  // A command that fails anyway must not keep others from a busy counter.
  state.journal.begin();
  const { outcomes, failedAt } = runOperations(state, operations, "all");
  state.journal.rollBack();
  if (failedAt >= 0) return refusedAt(outcomes, indexes, failedAt);
  return { type: "refused", index: indexes[0] as number, code: "ABORTED" };
}

/** Returns the counters, as {@link keyText}, that refuse an addition or the sum of those with the same sign. */
function tightCounters(state: State, additions: readonly Add[], ids: readonly number[]): ReadonlySet<string> {
  const tight = new Set<string>();
  const [up, down] = [new Map<number | string, Int64>(), new Map<number | string, Int64>()];
  additions.forEach((add, at) => {
    const { database, key, delta } = add;
    const id = ids[at] as number;
    const name = id < 0 ? keyText(database, key) : id;
    const sums = delta > 0 ? up : down;
    const sum = int64Add(sums.get(name) ?? 0, delta);
    const fitsSum = sum === delta || (sum !== undefined && refusalOfAdd(state, id, { ...add, delta: sum }) === null);
    if (fitsSum && refusalOfAdd(state, id, add) === null) sums.set(name, sum);
    else tight.add(keyText(database, key));
  });
  return tight;
}

/** Returns the refusal of the whole branch for its first error. */
export function refusedAt(outcomes: readonly OutcomeValue[], indexes: readonly number[], failedAt: number): StepAnswer {
  const outcome = outcomes[failedAt];
  invariant(outcome?.type === "error", `operation ${failedAt} failed without an error`);
  return { type: "refused", index: indexes[failedAt] as number, code: outcome.code, detail: outcome.detail };
}

export function indexedOutcomes(
  outcomes: readonly OutcomeValue[],
  indexes: readonly number[],
): readonly IndexedOutcome[] {
  return outcomes.map((outcome, index) => ({ index: indexes[index] as number, outcome }));
}

/** The changes of a key with an exclusive intent that the transaction does not change. */
const same = { entries: [], holds: [], room: noRoom } as const;

/**
 * Returns the slot under which the outcome is stored. Undefined for a script without keys, which runs on the primary
 * shard.
 */
function slotOf(operation: Operation): number | undefined {
  let first: number | undefined;
  eachKey(operation, (_, key) => void (first ??= keySlot(key)));
  return first;
}
