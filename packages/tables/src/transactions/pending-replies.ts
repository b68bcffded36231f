/**
 * The idempotency keys of incomplete transactions for which this is the primary shard. Their replies are not stored
 * yet.
 */
import type { CommitProtocol, TransactionId, TransactionOnce } from "../common/transaction-id.ts";
import { ByteTable } from "../storage/byte-table.ts";

interface Pending {
  readonly transaction: TransactionId;
  readonly protocol: CommitProtocol;
  readonly deadlineMs: number;
  readonly participants: readonly number[];
  readonly once: TransactionOnce | null;
}

export type PendingReply = Pending & { readonly once: TransactionOnce };

/** True if the transaction has an idempotency key whose reply is not stored yet. */
export function isPendingReply<Of extends Pending>(of: Of): of is Of & PendingReply {
  return of.once !== null;
}

/** Keys of this many words are stored in their entry: those of SDK sessions, and UUIDs without dashes. */
const inlineKeyWords = 8;

export class PendingReplies {
  readonly #seed: number;
  /** By slot and key. Created when needed, because a process may have hundreds of machines. */
  #table: ByteTable | undefined;
  /** By id in the table. */
  readonly #replies: (PendingReply | undefined)[] = [];

  /** `seed` is the hash seed of the table. */
  constructor(seed: number) {
    this.#seed = seed;
  }

  get size(): number {
    return this.#table?.size ?? 0;
  }

  /** Returns the pending reply for the id `bytes[start, end)` in the scope of `slot`, if any. */
  get(slot: number, bytes: Uint8Array, start: number = 0, end: number = bytes.length): PendingReply | undefined {
    if (this.#table === undefined || this.#table.size === 0) return undefined;
    const id = this.#table.find(slot, bytes, start, end);
    return id < 0 ? undefined : this.#replies[id];
  }

  add(reply: PendingReply): void {
    this.#table ??= new ByteTable(this.#seed, 0, inlineKeyWords);
    const { id: key } = reply.once;
    const { primarySlot } = reply.transaction;
    const found = this.#table.find(primarySlot, key, 0, key.length);
    const id = found >= 0 ? found : this.#table.insert(primarySlot, key, 0, key.length);
    this.#replies[id] = reply;
  }

  remove({ transaction, once }: PendingReply): void {
    const id = this.#table?.find(transaction.primarySlot, once.id, 0, once.id.length) ?? -1;
    if (id < 0) return;
    this.#table?.remove(id);
    this.#replies[id] = undefined;
  }
}
