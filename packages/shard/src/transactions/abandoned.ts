/**
 * Completes a transaction of another coordinator, which has died or is slow. The decision is in the log of the primary
 * shard, or with a majority of the participants; nothing is decided here. So several nodes may do this at the same
 * time, even together with the coordinator.
 */
import type { Clock, Random } from "@quipu/core";
import type { CommitProtocol, OutcomeValue, PlacedOutcome, TransactionId } from "@quipu/state";
import { storedReply } from "./reply-plan.ts";
import { isTooLong, type Steps } from "./steps.ts";
import { terminate, type Verdict } from "./termination.ts";
import { replyTooLong } from "./tidying.ts";

export interface Abandoned {
  readonly transaction: TransactionId;
  readonly protocol: CommitProtocol;
  readonly deadlineMs: number;
  /** All slots in which something may be left to finish, those of the primary shard first. */
  readonly participants: readonly number[];
}

export interface AbandonedOptions {
  readonly steps: Steps;
  readonly clock: Clock;
  readonly random: Random;
  /** The monotonic time after which no step is repeated. */
  readonly untilMs: number;
  /** True if the caller has a reservation of the transaction (`termination.ts`). */
  readonly isPreparedHere: boolean;
  /**
   * Makes the reply that is stored under the idempotency key. Only a caller that has the request can recognise a
   * refusal, which is forgotten early. If absent, the outcomes are stored for the whole retention.
   */
  readonly toStore?: (outcomes: readonly OutcomeValue[]) => OutcomeValue;
}

interface Decision extends Verdict {
  /** Outcomes of the primary shard's branch, if that shard has decided. */
  readonly outcomes: readonly PlacedOutcome[];
}

/** Completes an abandoned transaction. Resolves to false if a shard that is needed did not answer in time. */
export async function completeAbandoned(abandoned: Abandoned, options: AbandonedOptions): Promise<boolean> {
  const { transaction, protocol, participants, deadlineMs } = abandoned;
  const { steps, untilMs } = options;
  const decision = protocol === "two" ? await askPrimary(abandoned, options) : await askMajority(abandoned, options);
  if (decision === undefined) return false;
  const { commit, decidedAtMs } = decision;
  const step = { type: "finish", transaction, commit, decidedAtMs, deadlineMs } as const;
  // With two phases, the primary shard did its work when it decided.
  const toFinish = participants.slice(commit && protocol === "two" ? 1 : 0);
  const results = await steps.insistAll(toFinish, step, untilMs);
  if (results.some(({ type }) => type === "lost" || type === "failed")) return false;
  if (!commit) return true;
  const outcomes = [...decision.outcomes];
  for (const result of results) if (result.type === "committed") outcomes.push(...result.outcomes);
  const isWhole = results.every(({ type }) => type === "committed");
  return await tidy(abandoned, isWhole ? replyOf(outcomes, options) : null, options);
}

/**
 * Asks the primary shard for the decision. It answers "unknown" for transactions that are complete, so reservations
 * that are still left belong to an aborted one.
 */
async function askPrimary(abandoned: Abandoned, { steps, untilMs }: AbandonedOptions): Promise<Decision | undefined> {
  const { transaction, deadlineMs } = abandoned;
  const result = await steps.insist(transaction.primarySlot, { type: "resolve", transaction, deadlineMs }, untilMs);
  if (result.type === "committed") return { commit: true, ...result };
  const isAborted = result.type === "aborted" || result.type === "unknown";
  return isAborted ? { commit: false, decidedAtMs: 0, outcomes: [] } : undefined;
}

async function askMajority(abandoned: Abandoned, options: AbandonedOptions): Promise<Decision | undefined> {
  const { steps, clock, random, untilMs, isPreparedHere } = options;
  const nowMs = (): number => clock.monotonicMs();
  const verdict = await terminate(steps, abandoned, { random, untilMs, nowMs, isPreparedHere });
  return verdict && { ...verdict, outcomes: [] };
}

/**
 * Returns the reply to store, made of the outcomes by place. Null if some are missing, which happens only if no shard
 * has to remember them.
 */
function replyOf(placed: readonly PlacedOutcome[], { toStore = storedReply }: AbandonedOptions): OutcomeValue | null {
  const items: OutcomeValue[] = [];
  for (const { place, outcome } of placed) items[place] = outcome;
  return Object.keys(items).length === items.length ? toStore(items) : null;
}

async function tidy(abandoned: Abandoned, reply: OutcomeValue | null, options: AbandonedOptions): Promise<boolean> {
  const { transaction, participants } = abandoned;
  const { steps, untilMs } = options;
  const complete = { type: "complete", transactions: [{ transaction, reply }] } as const;
  const completed = await steps.insist(transaction.primarySlot, complete, untilMs);
  if (isTooLong(completed) && reply !== replyTooLong) return await tidy(abandoned, replyTooLong, options);
  if (completed.type === "lost" || completed.type === "failed") return false;
  for (const [slot] of steps.byShard(participants.slice(1))) {
    void steps.send(slot, { type: "forget", transactions: [transaction] });
  }
  return true;
}
