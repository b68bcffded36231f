/**
 * Handles the idempotency key of a whole transaction. The primary shard stores its reply with those of other commands.
 */
import { failure, isEncodable, type OutcomeValue } from "@quipu/tables/common/outcome";
import type { ReplyPlan } from "@quipu/tables/common/reply-plan";
import type { TransactionId, TransactionOnce } from "@quipu/tables/common/transaction-id";
import type { State } from "@quipu/tables/state";
import type { StepAnswer } from "@quipu/tables/transactions/answers";
import { answerOnce, storeOnce } from "../apply/apply-once.ts";
import { isRefusedTransaction } from "../apply/apply-transaction.ts";
import type { RefuseCommand } from "../record/step-commands.ts";
import { replyOf } from "./reply-plan.ts";

/** Returns the answer to a request with a known idempotency key, or null if the key is new. */
export function replyKnown(state: State, { primarySlot }: TransactionId, once: TransactionOnce): StepAnswer | null {
  const pending = state.pendingReplies.get(primarySlot, once.id);
  if (pending !== undefined) {
    const { fingerprint } = pending.once;
    const isSame = fingerprint.low === once.fingerprint.low && fingerprint.high === once.fingerprint.high;
    if (!isSame) return { type: "replied", reply: failure("IDEMPOTENCY_MISMATCH") };
    const { transaction, protocol, deadlineMs, participants } = pending;
    return { type: "pending", transaction, protocol, deadlineMs, participants };
  }
  const reply = answerOnce(state, primarySlot, once);
  return reply === null ? null : { type: "replied", reply };
}

const plainList: ReplyPlan = { commands: [], isArray: true, isRefused: false };

/** Stores the reply to a committed transaction, in the form in which a single shard stores it (X2). */
export function storeReply(
  state: State,
  { primarySlot }: TransactionId,
  once: TransactionOnce,
  outcomes: readonly OutcomeValue[] | null,
): void {
  const { plan = plainList, describes = false, first } = once;
  // A repetition of the request may be waiting for the reply, in the queue of this key.
  const intent = state.intents.find(first.database, first.key);
  if (intent?.first !== undefined) state.waitQueue.changed(intent);
  const made = outcomes === null ? undefined : replyOf(plan, outcomes, describes);
  if (made === undefined || !isEncodable(made.reply))
    return storeOnce(state, primarySlot, once, failure("INDOUBT"), false);
  const isRefused = plan.isArray ? isRefusedTransaction(made.reply) : plan.isRefused;
  storeOnce(state, primarySlot, once, made.reply, isRefused, made.description);
}

/** Stores a participant's refusal under the transaction's idempotency key, unless the key is already known. */
export function applyRefuse(state: State, { transaction, once, reply }: RefuseCommand): StepAnswer {
  const known = replyKnown(state, transaction, once);
  if (known !== null) return known;
  storeOnce(state, transaction.primarySlot, once, reply, true);
  return { type: "replied", reply };
}
