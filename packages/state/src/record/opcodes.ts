/**
 * First bytes of commands that are not operations; the others are in `operations/`.
 *
 * An opcode is never reused or changed, because new code replays old logs. A new one needs a higher feature level.
 */
import type { TransactionStep } from "./step-commands.ts";

export const opcodes: Readonly<Record<"once" | "session" | "transaction" | "split" | TransactionStep["type"], number>> =
  {
    once: 2, // A command under an idempotency key.
    session: 3, // A numbered batch of an SDK session.
    transaction: 4, // MULTI … EXEC, Q.TRANSACTION.
    split: 5, // Some slots of the shard go to a new one.

    // Steps of a transaction over shards.
    prepare: 6,
    decide: 7,
    resolve: 8,
    attempt: 9,
    preCommit: 10,
    finish: 11,
    complete: 12,
    forget: 13,
    refuse: 14,
    amend: 15,
  };

/** True if the command is a step of a cross-shard transaction. */
export function isStep(command: { readonly type: string }): command is TransactionStep {
  return command.type in opcodes && opcodes[command.type as keyof typeof opcodes] >= opcodes.prepare;
}
