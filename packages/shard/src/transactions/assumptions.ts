/**
 * Checks the coordinator's assumptions about the commands of a transaction against the votes of the shards.
 *
 * - The operations of a RENAME, for example, are built for the outcomes that its probes are assumed to have
 *   (`command-shares.ts`).
 * - The changes of a script are right for the images on which it ran (`script-shares.ts`).
 * - In a MULTI, each command is executed entirely or not at all: an MSET whose second value is out of bounds sets
 *   nothing, and the commands after it are executed. So if a shard refuses an operation, the other operations of the
 *   same command are withheld.
 *
 * All shards vote before anything is decided. If an assumption was wrong, the coordinator amends the branches with
 * what it has learned. The keys stay reserved, so the first wrong assumption is then correct.
 */
import type { ErrorCode } from "@quipu/core";
import {
  type CommandPlan,
  isTimeInDoubt,
  isWholeOrNothing,
  type Moment,
  type Operation,
  refusalOfBucket,
  refusalOf,
  type ScriptOperation,
} from "@quipu/state";
import type { AttemptFailure, Votes } from "./attempt.ts";
import { hasSameShares, type Probed } from "./command-shares.ts";
import { type Assumption, type FlatTransaction, nothingAssumed } from "./flat-transaction.ts";
import { isSharedScript, type ScriptPass } from "./script-shares.ts";

/** True if the coordinator has to see the outcomes of all shards before the transaction may commit. */
export function hasAssumptions({ atomicity, replies }: FlatTransaction): boolean {
  return replies.some(
    (plan) => plan.probes > 0 || plan.type === "script" || (atomicity === "each" && isWholeOrNothing(plan)),
  );
}

/** The errors of a request that has used up its steps or the size of its reply. */
export const budgetCodes: readonly ErrorCode[] = ["TOO_MANY_STEPS", "VALUE_TOO_LARGE"];

export interface Revision {
  /** The assumptions for the next attempt, one for each command. */
  readonly assumptions: readonly Assumption[];
  /** The reason why the attempt must not commit, or undefined if it may. */
  readonly attemptFailure: AttemptFailure | undefined;
}

/**
 * Compares the votes with the assumptions. `outcomes` are those of the votes, by index, and undefined for successful
 * additions. `isAtLimit` is true if the user has exhausted a resource.
 */
export function revise(
  flat: FlatTransaction,
  outcomes: Votes,
  isAtLimit: boolean,
  now: () => Moment,
  scripts?: ScriptPass,
): Revision {
  let attemptFailure: AttemptFailure | undefined;
  let hasNewRun = false;
  const assumptions = flat.commands.map(({ operation, assumption }, index) => {
    const plan = flat.replies[index] as CommandPlan;
    const own = outcomes.slice(plan.index, plan.index + plan.count);
    const isAll = flat.atomicity === "all";
    // The shards have run their operations as those of a MULTI, in which a limited bucket is no error.
    const limited = isAll && operation.type === "throttle" ? refusalOfBucket(operation, own[0], now()) : undefined;
    const voted = { assumption, plan, own: limited === undefined ? own : [limited], isAll };
    const isScript = scripts !== undefined && isSharedScript(operation);
    if (!isScript) scripts?.skip(operation);
    // Its votes lack the changes of that script. They could undo what an earlier attempt has learned, again and again.
    if (!isScript && hasNewRun) return assumption;
    const [revised, failure] = isScript
      ? reviseScript(operation, voted, scripts)
      : reviseShares(operation, voted, isAtLimit);
    attemptFailure ??= failure;
    hasNewRun ||= isScript && failure !== undefined;
    return revised;
  });
  return { assumptions, attemptFailure };
}

/** A command with the outcomes of its operations. */
interface Voted {
  readonly assumption: Assumption;
  readonly plan: CommandPlan;
  readonly own: Votes;
  /** True if its error refuses the whole transaction. */
  readonly isAll: boolean;
}

type Revised = readonly [Assumption, AttemptFailure | undefined];

export const wrongAssumption: AttemptFailure = { type: "again", because: "assumption" };

function reviseShares(operation: Operation, { assumption, plan, own, isAll }: Voted, isAtLimit: boolean): Revised {
  const probed = own.slice(0, plan.probes) as Probed;
  const isAsAssumed =
    plan.probes === 0 || hasSameShares(operation, assumption.probed, probed, assumption.isOnOneShard === true);
  const refusal = isAsAssumed ? refusalOf(plan, own) : undefined;
  const isPartly = refusal !== undefined && isWholeOrNothing(plan);
  // If the other operations were withheld, the refused one would find the room, the steps or the bytes of the reply
  // that they have used. So each attempt would reverse the finding of the last.
  const isShardFull = isPartly && refusal.code === "OVERLOADED" && !isAtLimit;
  const isOverBudget = isPartly && isBudgetError(plan, refusal.code) && own[plan.probes]?.type !== "error";
  // The command itself may have succeeded although its probe found no room, so its reply cannot be that error.
  // But a collection that is too large for RENAME is the command's own error.
  const unprobed = probed.find(
    (each) => each.type === "error" && budgetCodes.includes(each.code) && each.detail?.type !== "collection",
  );
  const withheld = isPartly ? own.slice(plan.probes).map((outcome) => outcome?.type !== "error") : [];
  const revised = { probed: isAsAssumed ? assumption.probed : probed, withheld };
  const error = unprobed ?? (isAll || isShardFull || isOverBudget ? refusal : undefined);
  if (error?.type === "error") return [revised, { ...error, type: "refused", index: plan.index }];
  return [revised, isAsAssumed && withheld.join() === assumption.withheld.join() ? undefined : wrongAssumption];
}

function reviseScript(call: ScriptOperation, { assumption, plan, own, isAll }: Voted, scripts: ScriptPass): Revised {
  // A shard has no room or no steps left, while others may have accepted their changes.
  const refusal = refusalOf(plan, own);
  if (refusal !== undefined) return [nothingAssumed, { ...refusal, type: "refused", index: plan.index }];
  const run = scripts.run(call, assumption.run, own);
  if (run === undefined) return [nothingAssumed, { type: "again", because: "conflict" }];
  if (run.reply.type === "error" && (isAll || isTimeInDoubt(run.reply)))
    return [nothingAssumed, { ...run.reply, type: "refused", index: plan.index }];
  return run === assumption.run ? [assumption, undefined] : [{ run, ...nothingAssumed }, wrongAssumption];
}

/**
 * True if the error means that the request has used up its steps or the size of its reply. In an MSET, VALUE_TOO_LARGE is
 * about one value.
 */
function isBudgetError({ type }: CommandPlan, code: ErrorCode): boolean {
  return code === "TOO_MANY_STEPS" || (code === "VALUE_TOO_LARGE" && (type === "hold" || type === "settle"));
}
