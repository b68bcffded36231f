/**
 * Handles the idempotency key of a whole transaction. The primary shard stores its reply with those of other commands.
 */
import { failure, type OutcomeValue } from "@quipu/tables/common/outcome";
import type { TransactionId, TransactionOnce } from "@quipu/tables/common/transaction-id";
import type { State } from "@quipu/tables/state";
import type { StepAnswer } from "@quipu/tables/transactions/answers";
import { answerOnce, storeOnce } from "../apply/apply-once.ts";
import type { RefuseCommand } from "../record/step-commands.ts";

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

export function storeReply(
  state: State,
  { primarySlot }: TransactionId,
  once: TransactionOnce,
  reply: OutcomeValue,
): void {
  storeOnce(state, primarySlot, once, reply);
}

/** Stores a participant's refusal under the transaction's idempotency key, unless the key is already known. */
export function applyRefuse(state: State, { transaction, once, reply }: RefuseCommand): StepAnswer {
  const known = replyKnown(state, transaction, once);
  if (known !== null) return known;
  // If OVERLOADED were stored, every retry would get it.
  if (reply.type !== "error" || reply.code !== "OVERLOADED")
    storeOnce(state, transaction.primarySlot, once, reply, true);
  return { type: "replied", reply };
}
