/**
 * Finds the original reply to a repeated command that can no longer be executed. It may have been executed while its
 * keys were on one shard. A client that repeats it under its idempotency key must get that reply, and not an error that
 * says that nothing was done.
 */
import { type ErrorCode, QuipuError } from "@quipu/core";
import type { StepAnswer, TransactionId, TransactionOnce } from "@quipu/state";
import type { Steps } from "./steps.ts";

const lastingCodes: ReadonlySet<ErrorCode> = new Set(["INVALID_ARGUMENT", "CROSS_SLOT", "VALUE_TOO_LARGE"]);

/**
 * True if every repetition would get this error too. After other errors the client tries again, and finds its reply
 * then.
 */
export function isImpossible({ code }: QuipuError): boolean {
  return lastingCodes.has(code);
}

/**
 * Resolves to the reply or pending transaction that an earlier request left under the idempotency key; to `refusal` if
 * there was none; or to INDOUBT if its shard does not answer.
 */
export async function replyToImpossible(
  steps: Steps,
  once: TransactionOnce,
  transaction: TransactionId,
  refusal: QuipuError,
  untilMs: number,
): Promise<Extract<StepAnswer, { readonly type: "replied" | "pending" }> | QuipuError> {
  // This step does not replace a reply that is stored already.
  const reply = { type: "error", code: refusal.code } as const;
  const result = await steps.insist(transaction.primarySlot, { type: "refuse", transaction, once, reply }, untilMs);
  if (result.type === "pending") return result;
  if (result.type !== "replied") return unknownReply(refusal);
  return result.reply.type === "error" && result.reply.code === refusal.code ? refusal : result;
}

export function unknownReply({ message }: QuipuError): QuipuError {
  return new QuipuError(
    "INDOUBT",
    `${message}; but an earlier request with this idempotency key may be done, so retry`,
  );
}
