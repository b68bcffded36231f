/**
 * Lets the calls of one turn share their steps. Transactions that only add are sent as one transaction, and so are calls
 * on holds over several slots. The shards then prepare, decide and remember one instead of many. If that is refused, it
 * has changed nothing, and each call is sent alone (`Dispatcher`). So each still fails by itself.
 */
import { Buffer } from "node:buffer";
import { type ReplyValue, RespWriter } from "@quipu/protocol";
import { add, itemsOf, type TransactionWords } from "./operations.ts";

/** A call as a part of a transaction. */
export interface Sharer extends TransactionWords {
  /** Set for a call on a hold, which is one operation. Returns the complete command that it is when sent alone. */
  readonly command?: () => readonly string[];
}

const writer = new RespWriter(3, (bytes) => Buffer.allocUnsafe(bytes));

/** Returns the words as bulk strings. */
export function encodeWords(words: readonly string[]): Uint8Array {
  for (const word of words) writer.bulkText(word);
  return writer.take();
}

/** The most transactions in one batch. Beyond some dozens, nearly all the work is that for each key. */
const sharersMax = 128;
/** The size of a transaction that is worth sharing. Together they stay far below the limits of one transaction. */
const countersMax = 8;
const bodyBytesMax = 1024;
/** After so many transactions without a refusal, a batch may have one more. */
const successesPerSharer = 32;

/** True for a small call on a hold, and for a small transaction that has nothing but additions, of three words each. */
export function mayShare({ asked, keys, words, body, command }: Sharer): boolean {
  if (body.length > bodyBytesMax) return false;
  // The first key of a hold is its id.
  if (command !== undefined) return keys.length <= 1 + countersMax;
  return asked.length <= countersMax && words === 3 * asked.length && asked.every((operation) => operation === add);
}

/** Divides the reply to a shared batch among its calls. Each of them gets an error. */
export function repliesOfEach(
  sharers: readonly Sharer[],
  reply: ReplyValue | undefined,
): readonly (ReplyValue | undefined)[] {
  if (!Array.isArray(reply)) return sharers.map(() => reply);
  const items = itemsOf(reply);
  let end = 0;
  return sharers.map(({ asked, command }) =>
    command === undefined ? items.slice(end, (end += asked.length)) : items[end++],
  );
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
