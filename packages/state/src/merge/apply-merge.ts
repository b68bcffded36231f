/** Applies the steps of a merge, on its source and on its target (docs/design/sharding.md#merges). */
import { invariant } from "@quipu/core";
import type { ShardMerge } from "@quipu/routing";
import type { ImportStep, MergeCommand } from "@quipu/tables/common/merge-command";
import { failure, ok, type OutcomeValue, zero } from "@quipu/tables/common/outcome";
import { compareBytes } from "@quipu/tables/common/store-key";
import type { State } from "@quipu/tables/state";
import type { Branch } from "@quipu/tables/transactions/branch";
import { applyFinish } from "../transactions/finish.ts";
import { discardImported, importEntries } from "./import-entries.ts";

/**
 * The length of a source's first drain; each further one is twice as long, so slow commits let a merge end. A drain ends
 * with the freeze. So only a stuck transaction makes clients wait this long, which is well within their timeouts.
 */
const firstDrainMs = 2_000;
/** Far more than a coordinator gives an attempt. A shard that fails again and again must not cause drains of hours. */
const drainMsMax = 128_000;

/**
 * Returns ok if the step is done, and 0 if it has to be sent again. Errors: ABORTED if the attempt cannot go on, and
 * OVERLOADED if the target is short of memory or disk.
 */
export function applyMerge(state: State, { merge, step }: MergeCommand, isAlone: boolean): OutcomeValue {
  const { sourceSlots, targetSlots } = merge;
  invariant(state.merge.frozen === undefined, `M6: a frozen source applies the step "${step.type}"`);
  const isValid =
    isAlone && merge.source > 0 && sourceSlots.size > 0 && sourceSlots.without(targetSlots).equals(sourceSlots);
  if (!isValid) return failure("INVALID_ARGUMENT");
  const [epoch, slots] = step.type === "freeze" ? [merge.sourceEpoch, sourceSlots] : [merge.targetEpoch, targetSlots];
  if (epoch !== state.epoch + 1 || state.slots?.equals(slots) === false) return failure("ABORTED");
  if (step.type === "freeze") return freeze(state, merge, step.flushes, step.rulesVersion);
  if (merge.id <= state.merge.progress.cancelledId) return step.type === "cancel" ? ok : failure("ABORTED");
  if (step.type === "import") return applyImport(state, merge, step);
  if (step.type === "rules") return awaitRules(state, merge, step.version);
  // Versions of keys must not go back, so the positions of this log first have to be above those of the source.
  if (step.type === "begin" && state.lsn < merge.base) return zero;
  state.merge.stopImport();
  if (!discardImported(state)) return zero;
  state.slots = slots;
  if (step.type === "cancel")
    state.merge.change({ role: { type: "none" }, cancelledId: merge.id, rulesVersionMax: null });
  else {
    const role = { type: "importing", merge, attempt: step.attempt, next: 1, rest: new Uint8Array(0) } as const;
    state.merge.change({ role, hasImported: true });
  }
  return ok;
}

/** Returns the number of flushes of all databases. */
export function flushCountOf({ flushes }: State): number {
  return flushes.reduce((sum, count) => sum + count, 0);
}

/** From now on, the target adopts no newer rules than its source has. Returns ok if the two have the same. */
function awaitRules(state: State, merge: ShardMerge, version: number): OutcomeValue {
  if (state.merge.imported?.id !== merge.id) return failure("ABORTED");
  state.merge.change({ rulesVersionMax: Math.max(version, state.merge.progress.rulesVersionMax ?? 0) });
  return state.counters.rules.list.version === version ? ok : zero;
}

/** A shard freezes only without transactions (M5). While it has some, it drains: it lets no new ones begin. */
function freeze(state: State, merge: ShardMerge, flushes: number, rulesVersion: number): OutcomeValue {
  if (flushes !== flushCountOf(state) || state.merge.imported !== undefined) return failure("ABORTED");
  const { list, areWindowsSettled } = state.counters.rules;
  if (list.version !== rulesVersion || !areWindowsSettled || awaitsTransactions(state)) return zero;
  if (state.branches.size > 0 || state.decisions.commitments.size > 0) {
    const { role } = state.merge.progress;
    const lengthMs = role.type === "draining" ? Math.min(2 * role.lengthMs, drainMsMax) : firstDrainMs;
    state.merge.change({ role: { type: "draining", untilMs: state.logTimeMs + lengthMs, lengthMs } });
    return zero;
  }
  state.merge.change({ role: { type: "frozen", merge } });
  beginEpoch(state, merge);
  return ok;
}

/**
 * True while a transaction from before the end of the latest drain is open. No other drain begins until then, so a stuck
 * transaction keeps the others away only once (M9).
 */
export function awaitsTransactions({ merge, branches, decisions, logTimeMs }: State): boolean {
  const { role } = merge.progress;
  if (role.type !== "draining") return false;
  // A start time may be from a shard whose log time is ahead.
  const beforeMs = merge.isDrainingAt(logTimeMs) ? Infinity : role.untilMs;
  for (const { head } of branches.all()) if (head.startedAtMs < beforeMs) return true;
  for (const { startedAtMs } of decisions.commitments.values()) if (startedAtMs < beforeMs) return true;
  return false;
}

function applyImport(state: State, merge: ShardMerge, step: ImportStep): OutcomeValue {
  const { role } = state.merge.progress;
  if (role.type !== "importing" || role.merge.id !== merge.id || role.attempt !== step.attempt)
    return failure("ABORTED");
  if (step.number !== role.next) return step.number < role.next ? ok : zero;
  if (step.mayRefuse && state.context.exhausted !== 0) return failure("OVERLOADED");
  invariant(state.lsn >= role.merge.base, `M8: the target imports at ${state.lsn}, below ${role.merge.base}`);
  // If an entry cannot be decoded, the attempt must not go on.
  state.merge.stopImport();
  state.catchUpWith(step.timeMs);
  state.merge.change({ role: { ...role, next: role.next + 1, rest: importEntries(state, merge, role.rest, step) } });
  if (step.isLast) takeOver(state, merge);
  state.noteOverdue();
  return ok;
}

function takeOver(state: State, merge: ShardMerge): void {
  const { sourceSlots, targetSlots } = merge;
  state.merge.change({ role: { type: "none" }, rulesVersionMax: null });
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
  while (!discardImported(state));
  if (state.merge.frozen !== undefined) state.epoch--;
  state.merge.change({ role: { type: "none" }, cancelledId: 0, rulesVersionMax: null });
  state.noteOverdue();
}
