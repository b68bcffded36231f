/**
 * The final decisions on transactions that this shard has recorded: as the primary shard, or as a participant that
 * learned of an abort before it was asked to prepare.
 *
 * Aborted and complete transactions are remembered until their deadline has passed, after which nothing can be prepared
 * or decided. They concern no key, so they are stored under the primary slot, and a split has to copy them, like
 * sessions.
 */
import { type ByteReader, type ByteWriter, DecodeError, invariant, NumberMap } from "@quipu/core";
import type { HashSum } from "../common/hash.ts";
import { outcomeBytes } from "../common/outcome.ts";
import { onceCodec, slotsCodec, type TransactionId, type TransactionOnce } from "../common/transaction-id.ts";
import type { ExpiryHeap } from "../storage/expiry-heap.ts";
import { type EntryKind, KeptEntries } from "../storage/kept-entries.ts";
import type { EndingTable } from "../storage/state-table.ts";
import type { IndexedOutcome } from "./answers.ts";
import {
  copiedOnceCodec,
  indexedOutcomesCodec,
  transactionOfKey,
  transactionStoreKey,
  transactionStoreKeyTie,
} from "./branch.ts";
import { isPendingReply, type PendingReplies } from "./pending-replies.ts";
import { type OfTransaction, TransactionMap } from "./transaction-map.ts";
import { exportFacts, type TableMerge, valueOf } from "../storage/table-merge.ts";
import { type SplitChild, splitBySlot, type TableSplit } from "../storage/table-split.ts";

/** First byte of its keys in the store. */
const prefix = 0x64; // d

/** A transaction that is committed here and not complete. */
export interface Commitment {
  readonly transaction: TransactionId;
  readonly protocol: "two";
  readonly startedAtMs: number;
  readonly deadlineMs: number;
  readonly decidedAtMs: number;
  readonly participants: readonly number[];
  readonly outcomes: readonly IndexedOutcome[];
  readonly once: TransactionOnce | null;
}

export class Decision implements OfTransaction<Decision> {
  readonly transaction: TransactionId;
  readonly deadlineMs: number;
  /**
   * A commitment until the transaction is complete on all shards; then "complete". An aborted transaction has only
   * "aborted".
   */
  state: Commitment | "aborted" | "complete";
  /** Id among the entries of the table. */
  entry = -1;
  nextAlike: Decision | undefined = undefined;

  constructor(transaction: TransactionId, deadlineMs: number, state: Decision["state"]) {
    this.transaction = transaction;
    this.deadlineMs = deadlineMs;
    this.state = state;
  }
}

const kind: EntryKind<Decision> = {
  storeKey: ({ transaction }) => transactionStoreKey(prefix, transaction.primarySlot, transaction),
  storeKeyTie: ({ transaction }) => transactionStoreKeyTie(prefix, transaction.primarySlot, transaction),
  encode,
};

export class DecisionStore implements EndingTable {
  readonly prefix: number = prefix;
  readonly entries: KeptEntries<Decision>;
  readonly #decisions = new TransactionMap<Decision>();
  /** Decisions that are not complete yet, by entry: a few among thousands. */
  readonly commitments: NumberMap<Commitment> = new NumberMap();
  readonly #replies: PendingReplies;
  #byteLength = 0;
  /** A due decision may wait this long for a tick, because no client waits for it to be forgotten. */
  readonly tickDelayMs = 10_000;

  constructor(replies: PendingReplies, writer: ByteWriter, sum: HashSum) {
    this.#replies = replies;
    this.entries = new KeptEntries(kind, writer, sum);
  }

  get size(): number {
    return this.entries.size;
  }

  /** Approximate size of the outcomes. */
  get byteLength(): number {
    return this.#byteLength;
  }

  get(transaction: TransactionId): Decision | undefined {
    return this.#decisions.get(transaction);
  }

  add(transaction: TransactionId, deadlineMs: number, state: Decision["state"]): void {
    invariant(this.get(transaction) === undefined, "C2: a transaction is decided twice");
    const decision = new Decision(transaction, deadlineMs, state);
    this.#decisions.add(decision);
    decision.entry = this.entries.add(decision);
    if (typeof state === "string") return this.#rememberUntilDeadline(decision);
    this.commitments.set(decision.entry, state);
    this.#byteLength += bytesOf(state);
    if (isPendingReply(state)) this.#replies.add(state);
  }

  /** Entries end when log time is after the deadline. */
  #rememberUntilDeadline({ entry, deadlineMs }: Decision): void {
    this.entries.expiry.set(entry, deadlineMs + 1);
  }

  /**
   * Records that the transaction is complete on all shards. It is forgotten after its deadline, when no step can ask
   * for it any more.
   */
  complete(decision: Decision, logTimeMs: number): void {
    const commitment = decision.state;
    invariant(typeof commitment === "object", "C6: completed what is not committed");
    this.commitments.delete(decision.entry);
    this.#byteLength -= bytesOf(commitment);
    if (isPendingReply(commitment)) this.#replies.remove(commitment);
    if (logTimeMs > decision.deadlineMs) return this.#remove(decision);
    this.entries.beforeChange(decision.entry);
    decision.state = "complete";
    this.#rememberUntilDeadline(decision);
  }

  /** Removes a commitment whose primary slot moves to another shard. */
  #cut(id: number): void {
    const commitment = this.commitments.get(id);
    invariant(commitment !== undefined, "cut what is not committed");
    this.commitments.delete(id);
    this.#byteLength -= bytesOf(commitment);
    if (isPendingReply(commitment)) this.#replies.remove(commitment);
    this.#remove(this.entries.item(id));
  }

  #remove(decision: Decision): void {
    this.#decisions.delete(decision);
    this.entries.remove(decision.entry);
  }

  get expiry(): ExpiryHeap {
    return this.entries.expiry;
  }

  /** Forgets a decision. Log time is after its deadline, so no step of the transaction can be applied any more. */
  end(id: number): void {
    this.#remove(this.entries.item(id));
  }

  /**
   * A commitment moves with its primary slot. Both shards must know that a transaction was aborted or is complete,
   * because a late step may reach either.
   */
  split(child: SplitChild): TableSplit {
    const slotOf = (id: number): number | undefined => this.commitments.get(id)?.transaction.primarySlot;
    return splitBySlot(this.entries, child, slotOf, (id) => this.#cut(id));
  }

  /** The target learns the ends of transactions, unless it knows them. A frozen source has no commitments. */
  merge(): TableMerge {
    return {
      export: (source) => exportFacts(this.entries, source, (id) => this.commitments.get(id) === undefined),
      import: (entry) => {
        const { slot, key } = entry;
        if (this.get(transactionOfKey(key, prefix, slot)) === undefined) this.load(slot, key, valueOf(entry));
      },
    };
  }

  load(slot: number, storeKey: Uint8Array, reader: ByteReader): void {
    const transaction = transactionOfKey(storeKey, prefix, slot);
    if (slot !== transaction.primarySlot) throw new DecodeError("a decision outside of its primary's slot");
    if (this.get(transaction) !== undefined) throw new DecodeError("key twice");
    const state = states[reader.u8()];
    if (state === undefined) throw new DecodeError("unknown decision");
    const deadlineMs = reader.varint();
    this.add(transaction, deadlineMs, state === "committed" ? readCommitment(reader, transaction, deadlineMs) : state);
  }
}

function bytesOf({ outcomes }: Commitment): number {
  let bytes = 0;
  for (const { outcome } of outcomes) bytes += outcomeBytes(outcome);
  return bytes;
}

/** The states of a decision, by their tag in the encoding. */
const states = ["committed", "aborted", "complete"] as const;

function encode(writer: ByteWriter, { state, deadlineMs }: Decision): void {
  writer.u8(states.indexOf(typeof state === "string" ? state : "committed"));
  writer.varint(deadlineMs);
  if (typeof state === "string") return;
  writer.varint(state.startedAtMs);
  writer.varint(state.decidedAtMs);
  slotsCodec.write(writer, state.participants);
  indexedOutcomesCodec.write(writer, state.outcomes);
  onceCodec.write(writer, state.once);
}

function readCommitment(reader: ByteReader, transaction: TransactionId, deadlineMs: number): Commitment {
  const startedAtMs = reader.varint();
  const decidedAtMs = reader.varint();
  const participants = slotsCodec.read(reader);
  const outcomes = indexedOutcomesCodec.read(reader);
  const once = copiedOnceCodec.read(reader);
  return { transaction, protocol: "two", startedAtMs, deadlineMs, decidedAtMs, participants, outcomes, once };
}
