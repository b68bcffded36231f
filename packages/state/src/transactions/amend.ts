/** Amends a prepared branch: aborts it and prepares other work in one step, ahead of all commands that wait for its keys. */
import { keyText } from "@quipu/tables/common/keys";
import { ScriptClock } from "@quipu/tables/scripts/script-clock";
import type { State } from "@quipu/tables/state";
import type { Need } from "@quipu/tables/storage/intents";
import type { StepAnswer } from "@quipu/tables/transactions/answers";
import type { Branch } from "@quipu/tables/transactions/branch";
import { removeOverdueOfAll } from "../apply/apply-transaction.ts";
import type { AmendCommand } from "../record/step-commands.ts";
import { expireIfDue, fence, settle } from "./finish.ts";
import { needsOfWork } from "./needs.ts";
import { areAllNamed, vote } from "./prepare.ts";
import { stallOf } from "./stall.ts";

/** After any answer but "prepared", the coordinator has to abort the transaction. */
export function applyAmendment(state: State, step: AmendCommand): StepAnswer {
  const branch = state.branches.get(step.transaction);
  // Once a decision is proposed or another coordinator has taken over, the branch must stay as it is.
  if (branch?.state !== "prepared" || branch.promisedAttempt > 0 || branch.accepted !== null) return { type: "late" };
  if (state.logTimeMs > step.deadlineMs) return { type: "late" };
  const needs = needsOfWork(step.work);
  if (needs === undefined) return { type: "failed", code: "INVALID_ARGUMENT" };
  const keys = notReserved(branch, needs);
  if (keys.length > 0 && stallOf(state, { keys, everything: false }) !== undefined) return { type: "die" };
  if (state.hasOverdue && areAllNamed(state, step.work, needs)) removeOverdueOfAll(state, step.work);
  const reservations = branch.slots.flatMap((slot) => slot.reservations);
  state.context.pinnedMs = step.atMs;
  state.branches.beforeChange(branch);
  branch.state = "aborted";
  settle(state, branch, false);
  state.branches.remove(branch);
  const { clockMs, scriptClock } = state;
  // Scripts must get the same times in each amendment, or those that read their results would never be valid.
  state.scriptClock = new ScriptClock();
  // The writer's clock is rarely ahead. In whole seconds, its lead is the same for the next amendment.
  state.clockMs = step.atMs + 1_000 * Math.ceil((clockMs - state.logTimeMs) / 1_000);
  const answer = vote(state, { ...step, type: "prepare" }, needs);
  state.clockMs = clockMs;
  scriptClock.merge(state.scriptClock);
  state.scriptClock = scriptClock;
  state.context.pinnedMs = undefined;
  for (const each of reservations) if (!state.nameHasIntent(each.database, each.key)) expireIfDue(state, each);
  if (answer.type !== "prepared") fence(state, step.transaction, step.deadlineMs, "aborted");
  return answer;
}

/** Returns the needs that the reservations of the branch do not cover. That of an addition covers only one. */
function notReserved({ slots }: Branch, needs: readonly Need[]): readonly Need[] {
  const textOf = ({ database, key, mode, delta }: Omit<Need, "mode"> & { readonly mode: string }): string =>
    `${mode} ${mode === "add" ? delta : ""} ${keyText(database, key)}`;
  const reserved = new Map<string, number>();
  for (const text of slots.flatMap(({ reservations }) => reservations.map(textOf)))
    reserved.set(text, (reserved.get(text) ?? 0) + 1);
  return needs.filter((need) => {
    if (reserved.has(textOf({ ...need, mode: "write" }))) return false;
    const count = reserved.get(textOf(need)) ?? 0;
    if (count > 0) reserved.set(textOf(need), count - 1);
    return count === 0;
  });
}
