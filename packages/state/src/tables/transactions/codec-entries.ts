/** Encodes the entries of a branch: for each slot the head of the branch, and what belongs to the slot. */
import { type ByteReader, type ByteWriter, type Codec, codec } from "@quipu/core";
import { copiedKeyFields, listOf } from "../../common/codec-fields.ts";
import { outcomeCodec } from "../../common/codec-outcome.ts";
import { readContent, writeContent } from "../../common/counter-entry.ts";
import {
  onceCodec,
  protocolCodec,
  slotsCodec,
  type TransactionId,
  type TransactionOnce,
} from "../../common/transaction-id.ts";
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
 * Encodes one slot of a branch. `isFirst` is true for its lowest slot. Only that one has the participants, because
 * there may be thousands of both slots and participants.
 */
export function writeBranchSlot(
  writer: ByteWriter,
  part: BranchSlot,
  isFirst: boolean = part === part.branch.slots[0],
): void {
  const { branch, reservations, outcomes } = part;
  headCodec.write(writer, isFirst ? branch.head : { ...branch.head, participants: [] });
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
  if (head.participants.length > 0) branch.head = head;
  Object.assign(branch, progressCodec.read(reader));
  const entry = branch.in(slot);
  for (const reservation of reservationsCodec.read(reader)) entry.reservations.push(reservation);
  for (const outcome of placedOutcomesCodec.read(reader)) entry.outcomes.push(outcome);
  return entry;
}
