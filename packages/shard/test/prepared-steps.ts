/**
 * The steps of a transaction over shards that another node coordinates, for tests that choose when it is prepared and
 * finished.
 */
import type { Operation, TransactionStep } from "@quipu/state";

const idOf = (number: number) => ({ primarySlot: 0, node: 9, incarnation: 1, number }) as const;

/** `number` names the transaction, and is its age: a lower one is older. */
export function prepareStep(number: number, deadlineMs: number, operations: readonly Operation[]): TransactionStep {
  const indexes = operations.map((_, index) => index);
  return {
    type: "prepare",
    transaction: idOf(number),
    deadlineMs,
    startedAtMs: number,
    work: { watches: [], conditions: [], atomicity: "all", operations, indexes },
    protocol: "two",
    participants: [0, 1],
    remembers: false,
    once: null,
  };
}

export function finishStep(number: number, deadlineMs: number, commit: boolean = true): TransactionStep {
  return { type: "finish", transaction: idOf(number), deadlineMs, commit, decidedAtMs: 1 };
}
