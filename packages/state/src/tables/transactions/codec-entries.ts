/** Encodes the entries of a branch: for each slot the head of the branch, and what belongs to the slot. */
import { type ByteReader, type ByteWriter, DecodeError } from "@quipu/core";
import {
  itemsMax,
  readDatabase,
  readFlag,
  readOptionalBytes,
  writeDatabase,
  writeFlag,
  writeItemCount,
  writeOptionalBytes,
} from "../../common/codec-fields.ts";
import { readOutcome, writeOutcome } from "../../common/codec-outcome.ts";
import { readContent, writeContent } from "../../common/counter-entry.ts";
import {
  readOnce,
  readProtocol,
  readSlots,
  type TransactionId,
  type TransactionOnce,
  writeOnce,
  writeSlots,
} from "../../common/transaction-id.ts";
import type { PlacedOutcome } from "./answers.ts";
import { Branch, type BranchHead, type BranchSlot, type EntryChange, type Reservation } from "./branch.ts";

const branchStates: readonly Branch["state"][] = ["prepared", "committed", "aborted"];
const modes: readonly Reservation["mode"][] = ["add", "read", "write", "fields"];
/** The shortest encoding of a reservation: a mode, a database, a length and the room. */
const reservationBytesMin = 5;
/** The shortest encoding of a change: a database, a length and two flags. */
const changeBytesMin = 4;
/** The shortest encoding of a placed outcome: a place and a tag. */
const outcomeBytesMin = 2;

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
  const { head } = branch;
  writer.varint(head.startedAtMs);
  writer.varint(head.deadlineMs);
  writer.u8(head.protocol === "two" ? 2 : 3);
  writeSlots(writer, isFirst ? head.participants : []);
  writeFlag(writer, head.remembers);
  writeOnce(writer, head.once);
  writer.u8(branchStates.indexOf(branch.state));
  writer.varint(branch.decidedAtMs);
  writer.varint(branch.promisedAttempt);
  writeFlag(writer, branch.accepted !== null);
  if (branch.accepted !== null) {
    writer.varint(branch.accepted.attempt);
    writeFlag(writer, branch.accepted.commit);
    writer.varint(branch.accepted.decidedAtMs);
  }
  writeItemCount(writer, reservations.length);
  for (const reservation of reservations) writeReservation(writer, reservation);
  writePlacedOutcomes(writer, outcomes);
}

/** Decodes one slot of a branch. `known` is the branch, if another of its slots is already loaded. */
export function readBranchSlot(
  reader: ByteReader,
  transaction: TransactionId,
  slot: number,
  known: Branch | undefined,
): BranchSlot {
  const head = readHead(reader, transaction);
  const branch = known ?? new Branch(head);
  if (head.participants.length > 0) branch.head = head;
  const state = branchStates[reader.u8()];
  if (state === undefined) throw new DecodeError("unknown state of a branch");
  branch.state = state;
  branch.decidedAtMs = reader.varint();
  branch.promisedAttempt = reader.varint();
  branch.accepted = readFlag(reader)
    ? { attempt: reader.varint(), commit: readFlag(reader), decidedAtMs: reader.varint() }
    : null;
  const entry = branch.in(slot);
  const count = reader.itemCount(itemsMax, reservationBytesMin);
  for (let index = 0; index < count; index++) entry.reservations.push(readReservation(reader));
  entry.outcomes.push(...readPlacedOutcomes(reader));
  return entry;
}

function readHead(reader: ByteReader, transaction: TransactionId): BranchHead {
  const startedAtMs = reader.varint();
  const deadlineMs = reader.varint();
  const protocol = readProtocol(reader);
  const participants = readSlots(reader);
  const remembers = readFlag(reader);
  return { transaction, startedAtMs, deadlineMs, protocol, participants, remembers, once: copied(readOnce(reader)) };
}

/** A copy that does not refer to the bytes from which it was read. */
export function copied(once: TransactionOnce | null): TransactionOnce | null {
  if (once === null) return null;
  return { ...once, id: once.id.slice(), first: { ...once.first, key: once.first.key.slice() } };
}

function writeReservation(writer: ByteWriter, reservation: Reservation): void {
  writer.u8(modes.indexOf(reservation.mode));
  writeDatabase(writer, reservation.database);
  writer.bytesWithLength(reservation.key);
  writer.varint(reservation.room.keys);
  writer.varint(reservation.room.bytes);
  if (reservation.mode === "add") {
    writer.int64(reservation.delta);
    writer.varint(reservation.place);
  } else if (reservation.mode === "write") {
    writeItemCount(writer, reservation.entries.length);
    for (const change of reservation.entries) writeChange(writer, change);
    writeOptionalBytes(writer, reservation.hold);
  }
}

function readReservation(reader: ByteReader): Reservation {
  const mode = modes[reader.u8()];
  if (mode === undefined) throw new DecodeError("unknown mode of a reservation");
  const database = readDatabase(reader);
  const key = reader.bytes().slice();
  const room = { keys: reader.varint(), bytes: reader.varint() };
  if (mode === "read" || mode === "fields") return { mode, database, key, room };
  if (mode === "add") return { mode, database, key, room, delta: reader.int64(), place: reader.varint() };
  const entries = Array.from({ length: reader.itemCount(itemsMax, changeBytesMin) }, () => readChange(reader));
  return { mode, database, key, room, entries, hold: readOptionalBytes(reader)?.slice() ?? null };
}

function writeChange(writer: ByteWriter, { database, key, wasRemoved, content }: EntryChange): void {
  writeDatabase(writer, database);
  writer.bytesWithLength(key);
  writeFlag(writer, wasRemoved);
  writeFlag(writer, content !== null);
  if (content !== null) writeContent(writer, content);
}

function readChange(reader: ByteReader): EntryChange {
  const name = { database: readDatabase(reader), key: reader.bytes().slice() };
  return { ...name, wasRemoved: readFlag(reader), content: readFlag(reader) ? readContent(reader) : null };
}

export function writePlacedOutcomes(writer: ByteWriter, outcomes: readonly PlacedOutcome[]): void {
  writeItemCount(writer, outcomes.length);
  for (const { place, outcome } of outcomes) {
    writer.varint(place);
    writeOutcome(writer, outcome);
  }
}

export function readPlacedOutcomes(reader: ByteReader): PlacedOutcome[] {
  const count = reader.itemCount(itemsMax, outcomeBytesMin);
  const outcomes: PlacedOutcome[] = [];
  for (let index = 0; index < count; index++) {
    const place = reader.varint();
    outcomes.push({ place, outcome: readOutcome(reader) });
  }
  return outcomes;
}
