/**
 * Lets the transactions of one turn share their steps. Those that only add are sent as one transaction, and so are
 * calls on holds, so the shards prepare, decide and remember one instead of many. If that is refused, it has changed nothing, and each of them is sent
 * alone (`Dispatcher`). So each still fails by itself.
 */
import type { ReplyValue } from "@quipu/protocol/resp";
import { add, itemsOf, type TransactionWords } from "./operations.ts";

/** The most transactions in one batch. Beyond some dozens, nearly all the work is that for each key. */
const sharersMax = 128;
/** The size of a transaction that is worth sharing. Together they stay far below the limits of one transaction. */
const additionsMax = 8;
const bodyBytesMax = 1024;
/** After so many transactions without a refusal, a batch may have one more. */
const successesPerSharer = 32;

/** True for a small transaction that has nothing but additions, of three words each. */
export function mayShare({ asked, words, body }: TransactionWords): boolean {
  const isSmall = asked.length <= additionsMax && body.length <= bodyBytesMax;
  return isSmall && words === 3 * asked.length && asked.every((operation) => operation === add);
}

/** True for a call on a hold with few counters. */
export function mayShareHold({ keys, body }: TransactionWords): boolean {
  return keys.length <= 1 + additionsMax && body.length <= bodyBytesMax;
}

/** Divides the reply to a shared batch among its transactions. Each of them gets an error. */
export function repliesOfEach(
  sharers: readonly TransactionWords[],
  reply: ReplyValue | undefined,
): readonly (ReplyValue | undefined)[] {
  let end = 0;
  return sharers.map(({ asked }) => (Array.isArray(reply) ? itemsOf(reply).slice(end, (end += asked.length)) : reply));
}

/**
 * The number of transactions that may share a batch. A refusal wastes the whole batch, so the number follows how often
 * that happens, by additive increase and multiplicative decrease (Chiu and Jain, 1989). At 1, nothing is shared.
 */
export class SharingLimit {
  #limit = sharersMax;

  get value(): number {
    return Math.floor(this.#limit);
  }

  succeeded(transactions: number): void {
    this.#limit = Math.min(sharersMax, this.#limit + transactions / successesPerSharer);
  }

  failed(): void {
    this.#limit = Math.max(1, this.#limit / 2);
  }
}
