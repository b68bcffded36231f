/** Finishes a branch: its reservations become values, or are given back. Then the branch is forgotten. */
import type { Int64 } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { systemDatabase } from "@quipu/tables/common/codec-fields";
import type { KeyName } from "@quipu/tables/common/keys";
import { failure, integer, type OutcomeValue } from "@quipu/tables/common/outcome";
import type { TransactionId } from "@quipu/tables/common/transaction-id";
import type { State } from "@quipu/tables/state";
import type { StepAnswer } from "@quipu/tables/transactions/answers";
import type { Branch, EntryChange, Reservation } from "@quipu/tables/transactions/branch";
import { minimumOfRate } from "../access/bounds.ts";
import { valueOfNew } from "../access/first-value.ts";
import { redoEntries } from "../access/key-changes.ts";
import { presentLock } from "../access/present-lock.ts";
import { createCounter } from "../access/windows.ts";
import { afterSteps } from "../common/fold.ts";
import { endHoldIfDue } from "../holds/known-hold.ts";
import type { CompleteCommand, FinishCommand, ForgetCommand } from "../record/step-commands.ts";
import { applyFromEscrow } from "./escrow.ts";
import { answerAgain } from "./prepare.ts";
import { storeReply } from "./replies.ts";

/** If the step `isVoided`, a commit loses its changes on this shard. */
export function applyFinish(state: State, step: FinishCommand, isVoided = false): StepAnswer {
  const { transaction, commit, deadlineMs } = step;
  const branch = state.branches.get(transaction);
  if (branch === undefined) {
    if (commit) return { type: "unknown" };
    state.waitQueue.cancelSteps(transaction);
    fence(state, transaction, deadlineMs, "aborted");
    return { type: "aborted" };
  }
  if (branch.state !== "prepared") return answerAgain(branch);
  if (commit) state.catchUpWith(step.decidedAtMs);
  const { protocol, remembers } = branch.head;
  state.branches.beforeChange(branch);
  branch.state = commit ? "committed" : "aborted";
  if (isVoided) state.branches.replaceOutcomes(branch, failure("INDOUBT"));
  settle(state, branch, commit && !isVoided);
  branch.decidedAtMs = commit ? step.decidedAtMs : 0;
  const answer = answerAgain(branch);
  // A new coordinator of a three-phase transaction needs the branch until all participants have finished.
  if (commit && (protocol === "three" || remembers)) return answer;
  state.branches.remove(branch);
  if (!commit) fence(state, transaction, deadlineMs, "aborted");
  return answer;
}

/** Remembers the decision until the deadline, because a late step may still come. */
export function fence(
  state: State,
  transaction: TransactionId,
  deadlineMs: number,
  decision: "aborted" | "complete",
): void {
  if (state.logTimeMs > deadlineMs || state.decisions.get(transaction) !== undefined) return;
  state.decisions.add(transaction, deadlineMs, decision);
}

/** Ends all reservations. If the transaction is committed, they become values. */
export function settle(state: State, branch: Branch, commit: boolean): void {
  const reservations: Reservation[] = [];
  for (const slot of branch.slots) for (const reservation of slot.reservations) reservations.push(reservation);
  if (commit) applyReservations(state, branch, reservations);
  else state.index += reservations.length;
  // Release only after all changes, because a hash must not expire before its fields have changed.
  for (const reservation of reservations) {
    const intent = state.branches.release(branch, reservation);
    // Other transactions with an intent on the key rely on it until they are complete; no new one joins them
    // (`isOverdue`).
    if (!intent.isOwned && state.context.pinnedMs === undefined) expireIfDue(state, reservation);
    state.waitQueue.changed(intent);
  }
  for (const slot of branch.slots) slot.reservations = [];
  state.branches.settled(branch);
  for (const name of reservations) {
    endHoldIfDue(state, name);
    presentLock(state, name);
  }
}

/** Each reservation takes an index of the record. */
function applyReservations(state: State, branch: Branch, reservations: readonly Reservation[]): void {
  const holds: (KeyName & { readonly hold: Uint8Array })[] = [];
  for (const each of reservations) {
    if (each.mode !== "write") continue;
    for (const { name, image } of each.holds)
      holds.push({ database: each.database, key: name ?? each.key, hold: image });
  }
  // Holds refer to counters, so they are removed before the counters change, and restored afterwards.
  for (const { database, key } of holds) state.holds.drop(database, key);
  const placed = branch.slots.flatMap((slot) => slot.reservations.map((reservation) => ({ slot, reservation })));
  // A hold may have counters in other slots, whose values must follow the order of the operations.
  if (reservations.some(({ mode }) => mode === "hold"))
    placed.sort((left, right) => indexOf(left.reservation) - indexOf(right.reservation));
  for (const { slot, reservation } of placed) {
    state.index++;
    const outcome = become(state, reservation);
    if (outcome !== undefined) state.branches.addOutcome(slot, { index: indexOf(reservation), outcome });
  }
  for (const { database, key, hold } of holds) state.holds.putImage(database, key, hold);
  const publications = branch.slots
    .flatMap((slot) => slot.publications)
    .sort((left, right) => left.index - right.index);
  for (const each of publications) state.context.publications.push({ ...each, index: state.index });
}

function indexOf(reservation: Reservation): number {
  return reservation.mode === "add" || reservation.mode === "hold" ? reservation.index : -1;
}

/** Applies a reservation. Returns the outcome of an addition, or of an operation in escrow. */
function become(state: State, reservation: Reservation): OutcomeValue | undefined {
  const { counters } = state;
  const { database, key } = reservation;
  if (reservation.mode === "add") {
    const found = counters.lookup(database, key, 0, key.length);
    const present = found >= 0 && counters.isPresent(found);
    const id = present ? found : createCounter(state, database, key, 0, key.length, found);
    // Only additions were applied since the reservation, and they left room for this one.
    const before = present ? (counters.value(id) as Int64) : 0;
    const value =
      minimumOfRate(state, reservation, before) ??
      (present ? afterSteps(before, reservation.delta, 1) : valueOfNew(state, reservation));
    counters.write(id, value, state.lsn, state.index);
    return integer(value);
  }
  if (reservation.mode === "hold") return applyFromEscrow(state, reservation.operation);
  if (reservation.mode === "write") redoEntries(state, ownEntries(state, reservation.entries));
  return undefined;
}

/** A machine with one slot lacks the keys of the others, so their changes would leave it with parts of large sets. */
function ownEntries({ onlySlot }: State, entries: readonly EntryChange[]): readonly EntryChange[] {
  if (onlySlot === undefined) return entries;
  return entries.filter(({ database, key }) => database === systemDatabase || keySlot(key) === onlySlot);
}

/** Removes the key if it has expired, and lets its grants end. They only stayed because it was reserved. */
export function expireIfDue(state: State, { database, key }: Reservation): void {
  const id = state.counters.find(database, key);
  if (id < 0) return;
  if (state.counters.grants.isDue(id, state.logTimeMs)) state.counters.grants.reschedule(id);
  const expiresAtMs = state.counters.expiresAt(id);
  if (expiresAtMs < 0 || expiresAtMs > state.logTimeMs || state.counters.rates.postpone(id, state.logTimeMs)) return;
  state.counters.remove(id, state.lsn, state.index);
  state.expiredKeys++;
}

/**
 * Stores the replies of transactions that all participants have finished, and drops their other data from the primary
 * shard.
 */
export function applyComplete(state: State, { transactions }: CompleteCommand): StepAnswer {
  for (const { transaction, outcomes } of transactions) {
    const decision = state.decisions.get(transaction);
    if (decision !== undefined && typeof decision.state === "object") {
      const { once } = decision.state;
      state.decisions.complete(decision, state.logTimeMs);
      if (once !== null) storeReply(state, transaction, once, outcomes);
      continue;
    }
    const branch = state.branches.get(transaction);
    if (branch?.state !== "committed") continue;
    if (branch.head.once !== null) storeReply(state, transaction, branch.head.once, outcomes);
    forget(state, branch);
  }
  return { type: "done" };
}

/** Drops the branches of finished transactions from a participant. */
export function applyForget(state: State, { transactions }: ForgetCommand): StepAnswer {
  for (const transaction of transactions) {
    const branch = state.branches.get(transaction);
    // A branch with reservations is never forgotten.
    if (branch !== undefined && branch.state !== "prepared") forget(state, branch);
  }
  return { type: "done" };
}

function forget(state: State, branch: Branch): void {
  state.branches.remove(branch);
  // With two phases, no step can follow a commit: only the primary shard is asked, and a prepare is never sent again.
  if (branch.state === "committed" && branch.head.protocol === "two") return;
  fence(state, branch.transaction, branch.head.deadlineMs, branch.state === "aborted" ? "aborted" : "complete");
}
