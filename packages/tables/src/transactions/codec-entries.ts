/** Encodes the entries of a branch: for each slot the head of the branch, and what belongs to the slot. */
import { ByteReader, ByteWriter, type Codec, codec, DecodeError } from "@quipu/core";
import { copiedKeyFields, listOf } from "../common/codec-fields.ts";
import { outcomeCodec } from "../common/codec-outcome.ts";
import { readContent, writeContent } from "../common/counter-entry.ts";
import { compareBytes, makeStoreKey, storeKeyHeadBytes } from "../common/store-key.ts";
import {
  onceCodec,
  protocolCodec,
  slotsCodec,
  type TransactionId,
  transactionIdCodec,
  type TransactionOnce,
} from "../common/transaction-id.ts";
import { tieWith } from "../storage/kept-entries.ts";
import type { Accepted, PlacedOutcome } from "./answers.ts";
import {
  Branch,
  type BranchHead,
  type BranchSlot,
  type EntryChange,
  type Reservation,
  type ReservedRoom,
} from "./branch.ts";

const { flag, varint } = codec;

/** A copy that does not refer to the bytes from which it was read. */
export function copied(once: TransactionOnce | null): TransactionOnce | null {
  if (once === null) return null;
  return { ...once, id: once.id.slice(), first: { ...once.first, key: once.first.key.slice() } };
}

export const copiedOnceCodec: Codec<TransactionOnce | null> = codec.mapped(onceCodec, (once) => once, copied);

export const placedOutcomesCodec: Codec<readonly PlacedOutcome[]> = listOf(
  codec.struct<PlacedOutcome>({ place: varint, outcome: outcomeCodec }),
);

/** The id of the transaction is in the store key. */
const headCodec = codec.struct<Omit<BranchHead, "transaction">>({
  startedAtMs: varint,
  deadlineMs: varint,
  protocol: protocolCodec,
  participants: slotsCodec,
  remembers: flag,
  once: copiedOnceCodec,
});

const progressCodec = codec.struct<Pick<Branch, "state" | "decidedAtMs" | "promisedAttempt" | "accepted">>({
  state: codec.oneOf(["prepared", "committed", "aborted"]),
  decidedAtMs: varint,
  promisedAttempt: varint,
  accepted: codec.nullable(codec.struct<Accepted>({ attempt: varint, commit: flag, decidedAtMs: varint })),
});

const changeCodec = codec.struct<EntryChange>({
  ...copiedKeyFields,
  wasRemoved: flag,
  content: codec.nullable({ bytesMin: 3, write: writeContent, read: readContent }),
});

const reserved = { ...copiedKeyFields, room: codec.struct<ReservedRoom>({ keys: varint, bytes: varint }) };

const reservationsCodec = listOf(
  codec.union<Reservation, "mode">("mode", {
    add: [0, { ...reserved, delta: codec.int64, place: varint }],
    read: [1, reserved],
    write: [2, { ...reserved, entries: listOf(changeCodec), hold: codec.nullable(codec.copiedBytes) }],
    fields: [3, reserved],
  }),
);

/**
 * Encodes one slot of a branch. `isFirst` is true for its lowest slot. Only that one has the participants and the
 * idempotency key, because both may be long and there may be thousands of slots.
 */
export function writeBranchSlot(
  writer: ByteWriter,
  part: BranchSlot,
  isFirst: boolean = part === part.branch.slots[0],
): void {
  const { branch, reservations, outcomes } = part;
  headCodec.write(writer, isFirst ? branch.head : { ...branch.head, participants: [], once: null });
  progressCodec.write(writer, branch);
  reservationsCodec.write(writer, reservations);
  placedOutcomesCodec.write(writer, outcomes);
}

/** Decodes one slot of a branch. `known` is the branch, if another of its slots is already loaded. */
export function readBranchSlot(
  reader: ByteReader,
  transaction: TransactionId,
  slot: number,
  known: Branch | undefined,
): BranchSlot {
  const head = { transaction, ...headCodec.read(reader) };
  const branch = known ?? new Branch(head);
  if (head.participants.length > 0 || head.once !== null) branch.head = head;
  Object.assign(branch, progressCodec.read(reader));
  const entry = branch.in(slot);
  for (const reservation of reservationsCodec.read(reader)) entry.reservations.push(reservation);
  for (const outcome of placedOutcomesCodec.read(reader)) entry.outcomes.push(outcome);
  return entry;
}

// Makes the store keys of entries that belong to a transaction: a slot and the transaction id.

const writer = new ByteWriter(64);
const reader = new ByteReader();

export function transactionStoreKey(prefix: number, slot: number, transaction: TransactionId): Uint8Array {
  writer.reset();
  transactionIdCodec.write(writer, transaction);
  const key = makeStoreKey(prefix, slot, 0, writer.length);
  key.set(writer.bytes(), storeKeyHeadBytes);
  return key;
}

/** The tie of {@link transactionStoreKey}, without making the key. Every entry needs a tie, few need the key. */
export function transactionStoreKeyTie(prefix: number, slot: number, transaction: TransactionId): number {
  const { primarySlot, node, incarnation, number } = transaction;
  const head = tieWith(tieWith(tieWith(prefix, slot >>> 8), slot & 0xff), 0);
  const anchored = tieWith(tieWith(head, primarySlot & 0xff), primarySlot >>> 8);
  return tieWithVarint(tieWithVarint(tieWithVarint(anchored, node), incarnation), number);
}

/** Adds to a tie the bytes that {@link ByteWriter.varint} writes for `value`. */
function tieWithVarint(tie: number, value: number): number {
  let result = tie;
  let rest = value;
  while (rest >= 128) {
    result = tieWith(result, (rest % 128) | 128);
    rest = Math.floor(rest / 128);
  }
  return tieWith(result, rest);
}

/** The transaction id in a store key. */
export function transactionOfKey(storeKey: Uint8Array, prefix: number, slot: number): TransactionId {
  reader.reset(storeKey, storeKeyHeadBytes);
  const transaction = transactionIdCodec.read(reader);
  if (reader.remaining !== 0) throw new DecodeError(`${reader.remaining} bytes too many behind a transaction's id`);
  // Keys are made again from the id, so they must be encoded exactly as here.
  const own = transactionStoreKey(prefix, slot, transaction);
  if (compareBytes(own, storeKey) !== 0) throw new DecodeError("not the key of this transaction");
  return transaction;
}
