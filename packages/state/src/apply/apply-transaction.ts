/**
 * Applies several operations at one position, after their watches and conditions. As in Redis' MULTI, an error does not
 * undo the other operations, unless the transaction is all or nothing.
 */
import { type Int64, int64Compare, unreachable } from "@quipu/core";
import { samePosition } from "@quipu/tables/common/keys";
import { array, failure, nil, type OutcomeValue, refusedAt, refusedName } from "@quipu/tables/common/outcome";
import { scriptName } from "@quipu/tables/scripts/script-store";
import type { State } from "@quipu/tables/state";
import { removeOverdueKey } from "../access/overdue.ts";
import { fenced } from "../access/present-lock.ts";
import { isKeyInDoubt, timeInDoubt } from "../access/time-in-doubt.ts";
import { versionAt } from "../access/version.ts";
import { refusalOfBucket } from "../operations/buckets.ts";
import {
  applyOperation,
  canBeUndone,
  eachImpliedKey,
  eachKey,
  isInDoubt,
  type Operation,
} from "../operations/operations.ts";
import type { TransactionCommand } from "../record/command.ts";
import type { Condition, Watch } from "../record/step-commands.ts";
import { mayBeTooLarge, SpreadSize } from "./spread-size.ts";

export function applyTransaction(state: State, command: TransactionCommand): OutcomeValue {
  const { operations } = command;
  const before = state.index;
  const outcome = attempt(state, command);
  state.index = before + operations.length; // The next index does not depend on the outcome.
  return outcome;
}

/**
 * True if a watch, a condition or an error has stopped the whole transaction, or if each of its commands has failed.
 * A command that fails has no effects. INDOUBT is no failure: it stands for a reply that was too long or is lost.
 */
export function isRefusedTransaction(reply: OutcomeValue): boolean {
  const replies = reply.type === "array" ? reply.items : [reply];
  return (
    reply.type === "nil" ||
    (replies.length > 0 && replies.every((each) => each.type === "error" && each.code !== "INDOUBT"))
  );
}

function attempt(state: State, command: TransactionCommand): OutcomeValue {
  const { watches, conditions, operations } = command;
  if (state.hasOverdue) removeOverdueOfAll(state, command);
  if (isWorkInDoubt(state, command)) return timeInDoubt;
  if (!watches.every((watch) => isUnchanged(state, watch))) return nil;
  const unmet = conditions.find((condition) => !isMet(state, condition));
  if (unmet !== undefined) return refusalOfCondition(unmet);
  if (lacksScript(state, operations)) return failure("NO_SCRIPT");
  if (command.atomicity === "all" && !operations.every(canBeUndone)) return failure("INVALID_ARGUMENT");
  if (mayBeTooLarge(state, command)) return runMeasured(state, command);
  const { outcomes, failedAt } = runOrUndo(state, operations, command.atomicity);
  return failedAt < 0 ? array(outcomes) : refusedAt(outcomes[failedAt] as OutcomeValue, failedAt);
}

/** Applies the operations, and rolls them back if they are too large for several shards. */
function runMeasured(state: State, { operations, atomicity }: TransactionCommand): OutcomeValue {
  const size = new SpreadSize(state);
  state.journal.begin();
  const { outcomes, failedAt } = runOperations(state, operations, atomicity, size);
  const refusal = failedAt < 0 ? size.refusalOf(operations) : refusedAt(outcomes[failedAt] as OutcomeValue, failedAt);
  if (refusal === undefined) state.journal.commit();
  else state.journal.rollBack();
  return refusal ?? array(outcomes);
}

/** Like {@link runOperations}, but if an error stops it, rolls back the changes of the earlier operations. */
export function runOrUndo(
  state: State,
  operations: readonly Operation[],
  atomicity: "all" | "each",
): ReturnType<typeof runOperations> {
  // An operation that fails has changed nothing.
  if (atomicity === "each" || operations.length === 1) return runOperations(state, operations, atomicity);
  state.journal.begin();
  const result = runOperations(state, operations, atomicity);
  if (result.failedAt < 0) state.journal.commit();
  else state.journal.rollBack();
  return result;
}

/**
 * Applies operations in order. With "all" it stops at the first error or limited bucket, and returns its index as `failedAt`; otherwise
 * `failedAt` is -1.
 */
export function runOperations(
  state: State,
  operations: readonly Operation[],
  atomicity: "all" | "each",
  size?: SpreadSize,
): { readonly outcomes: readonly OutcomeValue[]; readonly failedAt: number } {
  const outcomes: OutcomeValue[] = [];
  for (const operation of operations) {
    size?.note(operation);
    let outcome = applyOperation(state, operation);
    if (operation.type === "throttle" && atomicity === "all")
      outcome = refusalOfBucket(operation, outcome, state) ?? outcome;
    outcomes.push(outcome);
    if (outcome.type === "error" && atomicity === "all") return { outcomes, failedAt: outcomes.length - 1 };
  }
  return { outcomes, failedAt: -1 };
}

/** Removes expired keys before watches and conditions are checked, so that they see the same as the operations. */
export function removeOverdueOfAll(
  state: State,
  { watches, conditions, operations }: Pick<TransactionCommand, "watches" | "conditions" | "operations">,
): void {
  for (const { database, key } of [...watches, ...conditions]) removeOverdueKey(state, database, key);
  const remove = (database: number, key: Uint8Array): void => removeOverdueKey(state, database, key);
  for (const operation of operations) {
    eachKey(operation, remove);
    eachImpliedKey(state, operation, remove);
  }
}

type BranchOrTransaction = Pick<TransactionCommand, "watches" | "conditions" | "operations" | "atomicity">;

/** True if any part depends on a time in doubt. Even a MULTI is then refused as a whole, so that a retry is safe. */
export function isWorkInDoubt(
  state: State,
  { watches, conditions, operations, atomicity }: BranchOrTransaction,
): boolean {
  if (state.context.doubtedMs === 0) return false;
  // Only running a script shows if it needs the time, and by then a MULTI cannot take back its other commands.
  if (atomicity === "each" && operations.some(({ type }) => type === "runScript" || type === "readScript")) return true;
  const names = [...watches, ...conditions.filter(({ type }) => type !== "locked")];
  return names.some((name) => isKeyInDoubt(state, name)) || operations.some((each) => isInDoubt(state, each));
}

export function isUnchanged(state: State, watch: Watch): boolean {
  return samePosition(versionAt(state, watch), watch.version);
}

/** True if the condition is met. A missing counter counts as 0. A byte string meets no numeric condition. */
export function isMet(state: State, condition: Condition): boolean {
  if (condition.type === "locked") return state.locks.isHeldBy(condition, condition.value, state);
  const id = state.counters.find(condition.database, condition.key);
  if (condition.type === "exists") return condition.expected === id >= 0;
  const value: Int64 | Uint8Array = id < 0 ? 0 : state.counters.value(id);
  if (typeof value === "object") return false;
  switch (condition.type) {
    case "equals":
      return value === condition.value;
    case "atLeast":
      return int64Compare(value, condition.value) >= 0;
    case "atMost":
      return int64Compare(value, condition.value) <= 0;
    default:
      return unreachable(condition);
  }
}

/** Returns the error for a condition that is not met. */
export function refusalOfCondition(condition: Condition): Extract<OutcomeValue, { readonly type: "error" }> {
  if (condition.type === "locked") return fenced(condition, condition.value);
  return { type: "error", code: "PRECONDITION_FAILED", detail: { type: "condition", key: refusedName(condition.key) } };
}

/** True if one of the operations would get NO_SCRIPT, if they ran in this order. */
export function lacksScript({ scripts }: State, operations: readonly Operation[]): boolean {
  let loaded: Set<string> | undefined;
  let isFlushed = false;
  for (const operation of operations) {
    if (operation.type === "loadScript") {
      isFlushed ||= operation.script === null;
      loaded = operation.script === null ? undefined : (loaded ?? new Set()).add(scriptName(operation.script.hash));
    } else if ((operation.type === "runScript" || operation.type === "readScript") && operation.source === null) {
      const { hash } = operation;
      if (loaded?.has(scriptName(hash)) !== true && (isFlushed || scripts.get(hash) === undefined)) return true;
    } else if ((operation.type === "compareImage" || operation.type === "swapImage") && operation.script !== null) {
      if (scripts.get(operation.script) === undefined) return true;
    }
  }
  return false;
}
