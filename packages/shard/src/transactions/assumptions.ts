/**
 * Checks the coordinator's assumptions about the commands of a transaction against the votes of the shards.
 *
 * - The operations of a RENAME, for example, are built for the outcomes that its probes are assumed to have
 *   (`command-shares.ts`).
 * - In a MULTI, each command is executed entirely or not at all: an MSET whose second value is out of bounds sets
 *   nothing, and the commands after it are executed. So if a shard refuses an operation, the other operations of the
 *   same command are withheld.
 *
 * All shards vote before anything is decided. If an assumption was wrong, the coordinator begins a new attempt with
 * what it has learned. The first wrong assumption is then correct, unless another client has changed its keys.
 */
import type { OutcomeValue } from "@quipu/state";
import type { No } from "./attempt.ts";
import { hasSameShares, type Probed } from "./command-shares.ts";
import type { Assumption, FlatTransaction } from "./flat-transaction.ts";
import { isWholeOrNothing, refusalOf } from "./reply-plan.ts";

/** True if the coordinator has to see the outcomes of all shards before the transaction may commit. */
export function hasAssumptions({ atomicity, replies }: FlatTransaction): boolean {
  return replies.some((plan) => plan.probes > 0 || (atomicity === "each" && isWholeOrNothing(plan)));
}

export interface Revision {
  /** The assumptions for the next attempt, one for each command. */
  readonly assumptions: readonly Assumption[];
  /** The reason why the attempt must not commit, or undefined if it may. */
  readonly no: No | undefined;
}

/**
 * Compares the votes with the assumptions. `outcomes` are those of the votes, by place, and undefined for successful
 * additions. `isAtLimit` is true if the user has exhausted a resource.
 */
export function revise(
  flat: FlatTransaction,
  outcomes: readonly (OutcomeValue | undefined)[],
  isAtLimit: boolean,
): Revision {
  const assumptions: Assumption[] = [];
  let no: No | undefined;
  let from = 0;
  for (const [index, plan] of flat.replies.entries()) {
    const { operation, assumption } = flat.commands[index] as FlatTransaction["commands"][number];
    const own = outcomes.slice(from, from + plan.count);
    const probed = own.slice(0, plan.probes) as Probed;
    const isAsAssumed =
      plan.probes === 0 || hasSameShares(operation, assumption.probed, probed, assumption.isOnOneShard === true);
    const refusal = isAsAssumed ? refusalOf(plan, own) : undefined;
    const isPartly = refusal !== undefined && isWholeOrNothing(plan);
    // If the other operations were withheld, the refused one would find the room or the steps that they have used. So
    // each attempt would reverse the finding of the last.
    const isShardFull = isPartly && refusal.code === "OVERLOADED" && !isAtLimit;
    const isOutOfSteps = isPartly && refusal.code === "TOO_MANY_STEPS" && own[plan.probes]?.type !== "error";
    if (refusal !== undefined && (flat.atomicity === "all" || isShardFull || isOutOfSteps)) {
      no ??= { ...refusal, type: "refused", place: from };
    }
    const withheld = isPartly ? own.slice(plan.probes).map((outcome) => outcome?.type !== "error") : [];
    if (!isAsAssumed || withheld.join() !== assumption.withheld.join()) no ??= { type: "again", because: "assumption" };
    assumptions.push({ probed: isAsAssumed ? assumption.probed : probed, withheld });
    from += plan.count;
  }
  return { assumptions, no };
}
