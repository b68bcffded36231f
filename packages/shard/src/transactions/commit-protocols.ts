/** The commit protocols of transactions over shards: two-phase and three-phase commit. */
import { type Attempt, type AttemptResult, failureOf } from "./attempt.ts";
import type { Branch } from "./branches.ts";
import type { StepResult } from "./steps.ts";
import { preCommit, terminate, type TerminateOptions } from "./termination.ts";

/**
 * Two-phase commit. The primary shard's vote and the decision are one record: the other participants prepare, the
 * primary shard does its work and commits, and the others finish.
 */
export async function twoPhase(attempt: Attempt): Promise<AttemptResult> {
  const { branches } = attempt.options;
  const attemptFailure = await attempt.prepare(attempt.isReadOnly ? branches : branches.slice(1));
  // A single machine would report the first refusal in the order of the command, and that may be one of the primary
  // shard.
  if (attemptFailure?.type === "refused" && !attempt.isReadOnly)
    return (await attempt.prepare(branches.slice(0, 1), attemptFailure)) ?? attemptFailure;
  if (attemptFailure !== undefined) return attemptFailure;
  if (attempt.isReadOnly) return attempt.release();
  attempt.isDeciding = true;
  const primary = branches[0] as Branch;
  const decision = await attempt.inTurn(primary, () => decide(attempt, primary));
  if (decision === undefined)
    return attempt.doubt("the deciding shard did not respond in time, so the transaction may have been committed");
  if (decision.type === "committed") {
    attempt.take(decision.outcomes);
    return await attempt.finish(decision.decidedAtMs);
  }
  attempt.isDeciding = false;
  attempt.abort();
  return failureOf(decision);
}

/** Sends the decide step to the primary shard. Resolves to undefined if the decision is not known. */
async function decide(attempt: Attempt, { slot, slots, work }: Branch): Promise<StepResult | undefined> {
  const { steps, transaction, startedAtMs, deadlineMs, once, untilMs, user } = attempt.options;
  const { participants } = attempt;
  const preparedAtMs = steps.logTimeMs(participants.slice(1));
  const first = await steps.sendWork(
    slots,
    { type: "decide", transaction, startedAtMs, deadlineMs, preparedAtMs, work, participants, once },
    user,
    attempt.map,
  );
  if (first.type !== "lost" || first.error.outcome === "definite") return first;
  // The decide may be in the log, or still arrive. The resolve makes the primary shard abort the transaction if it has
  // not decided.
  const settled = await steps.insist(slot, { type: "resolve", transaction, deadlineMs }, untilMs);
  // "unknown": other nodes have completed the transaction, or it was aborted long ago.
  return settled.type === "committed" || settled.type === "aborted" ? settled : undefined;
}

/**
 * Three-phase commit: all participants prepare, including the primary shard; a majority pre-commits the decision
 * (`termination.ts`); then all finish. Once all are prepared, no single shard can block the transaction.
 */
export async function threePhase(
  attempt: Attempt,
  options: Pick<TerminateOptions, "random" | "nowMs">,
): Promise<AttemptResult> {
  const { branches, steps, transaction, deadlineMs, untilMs } = attempt.options;
  const { participants } = attempt;
  const attemptFailure = await attempt.prepare(branches);
  if (attemptFailure !== undefined) return attemptFailure;
  if (attempt.isReadOnly) return attempt.release();
  attempt.isDeciding = true;
  const proposal = { transaction, deadlineMs, participants };
  const verdict =
    (await preCommit(steps, proposal, 0, { commit: true, decidedAtMs: steps.logTimeMs(participants) })) ??
    (await terminate(steps, proposal, { ...options, untilMs, isPreparedHere: false }));
  if (verdict?.commit === true) return await attempt.finish(verdict.decidedAtMs);
  if (verdict === undefined)
    return attempt.doubt(
      "a majority of the shards did not respond in time, so the transaction may have been committed",
    );
  attempt.isDeciding = false;
  attempt.abort();
  return { type: "again", because: "late" };
}
