/**
 * Three-phase commit: all participants prepare, including the primary shard; a majority pre-commits the decision
 * (`termination.ts`); then all finish. Once all are prepared, no single shard can block the transaction.
 */
import type { Attempt, AttemptResult } from "./attempt.ts";
import { preCommit, terminate, type TerminateOptions } from "./termination.ts";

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
    return attempt.doubt("no majority of the shards answered in time, so the transaction may be committed");
  attempt.isDeciding = false;
  attempt.abort();
  return { type: "again", because: "late" };
}
