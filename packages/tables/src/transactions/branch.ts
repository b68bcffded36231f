/**
 * A branch: the prepared part of a transaction on this shard. It has the reservations, and the data that other nodes
 * need to complete the transaction without its coordinator. A branch is stored under the slots of its keys, so that
 * slots can move to other shards. Each slot's entry also contains the head of the branch, but only the first has the
 * participants and the idempotency key.
 */
import { ByteReader, ByteWriter, codec, type Codec, DecodeError, type Int64 } from "@quipu/core";
import { copiedKeyFields, listOf } from "../common/codec-fields.ts";
import { outcomeCodec } from "../common/codec-outcome.ts";
import { type CounterContent, readContent, writeContent } from "../common/counter-entry.ts";
import type { KeyName } from "../common/keys.ts";
import { type IndexedPublication, publicationFields } from "../common/publication.ts";
import { compareBytes, makeStoreKey, storeKeyHeadBytes } from "../common/store-key.ts";
import {
  type Age,
  type CommitProtocol,
  onceCodec,
  protocolCodec,
  slotsCodec,
  type TransactionId,
  transactionIdCodec,
  type TransactionOnce,
} from "../common/transaction-id.ts";
import type { IntentMode } from "../storage/intents.ts";
import { tieWith } from "../storage/kept-entries.ts";
import type { Accepted, IndexedOutcome } from "./answers.ts";
import type { OfTransaction } from "./transaction-map.ts";

/** The change of one counter, hash or field. */
export interface EntryChange extends KeyName {
  /** True if the old entry was removed before it got the new content. */
  readonly wasRemoved: boolean;
  /** The new content, or null if the entry does not exist afterwards. */
  readonly content: CounterContent | null;
}

/** Everything that a transaction changes under one name. */
export interface KeyChanges {
  /** The entry of the key, and those of its fields if it is or was a hash. */
  readonly entries: readonly EntryChange[];
  /** The new entries of the hold with this id, and of the receipts of this counter. */
  readonly holds: readonly HoldChange[];
}

export interface HoldChange {
  /** The name of the entry, or null if that is the key itself. */
  readonly name: Uint8Array | null;
  readonly image: Uint8Array;
}

const holdChangeCodec = codec.struct<HoldChange>({ name: codec.nullable(codec.copiedBytes), image: codec.copiedBytes });

/** The keys and bytes that a reservation counts against the limits of the shard. */
export interface ReservedRoom {
  readonly keys: number;
  readonly bytes: number;
}

export const noRoom: ReservedRoom = { keys: 0, bytes: 0 };

export type Reservation = KeyName & { readonly room: ReservedRoom } & (
    | { readonly mode: "add"; readonly delta: Int64; readonly index: number }
    | { readonly mode: "read" | "fields" }
    | ({ readonly mode: "write" } & KeyChanges)
    /** A hold in escrow, with the encoded operation that the commit applies to it. */
    | { readonly mode: "hold"; readonly operation: Uint8Array; readonly index: number }
    /** A counter of such a hold, with what the operation takes beyond the hold. That may be 0. */
    | { readonly mode: "held"; readonly delta: Int64 }
  );

/** Returns the mode of the intent that a reservation puts on its key. */
export function intentModeOf({ mode }: Reservation): IntentMode {
  return mode === "hold" ? "write" : mode === "held" ? "add" : mode;
}

/** The part of a branch that belongs to one slot. */
export interface BranchSlot {
  readonly branch: Branch;
  readonly slot: number;
  reservations: Reservation[];
  /** Outcomes that are known after the prepare. */
  readonly outcomes: IndexedOutcome[];
  /** The messages that a commit publishes. */
  readonly publications: IndexedPublication[];
  /** Id among the entries of the table. */
  entry: number;
}

interface BranchHead {
  readonly transaction: TransactionId;
  readonly startedAtMs: number;
  readonly deadlineMs: number;
  readonly protocol: CommitProtocol;
  readonly participants: readonly number[];
  readonly remembers: boolean;
  readonly once: TransactionOnce | null;
}

export class Branch implements Age, OfTransaction<Branch> {
  /** The head of the branch. It is replaced only during a load, by the head that has the participants. */
  head: BranchHead;
  state: "prepared" | "committed" | "aborted" = "prepared";
  /** Its number among the branches that this replica has prepared or loaded, from 1. Not a part of the state. */
  ordinal = 0;
  /** Set if the branch is committed. */
  decidedAtMs = 0;
  /** Three-phase: the highest attempt promised. The branch ignores lower ones. */
  promisedAttempt = 0;
  accepted: Accepted | null = null;
  /** The parts of the branch in ascending order of slots, so that the order of arrival does not matter. */
  readonly #slots: BranchSlot[] = [];
  nextAlike: Branch | undefined = undefined;

  constructor(head: BranchHead) {
    this.head = head;
  }

  get startedAtMs(): number {
    return this.head.startedAtMs;
  }

  get transaction(): TransactionId {
    return this.head.transaction;
  }

  get slots(): readonly BranchSlot[] {
    return this.#slots;
  }

  /** Outcomes by index. Do not keep the array: the branch may change it. */
  get outcomes(): readonly IndexedOutcome[] {
    const [first] = this.#slots;
    if (first !== undefined && this.#slots.length === 1 && first.outcomes.length <= 1) return first.outcomes;
    const outcomes: IndexedOutcome[] = [];
    for (const slot of this.#slots) for (const outcome of slot.outcomes) outcomes.push(outcome);
    return outcomes.sort((left, right) => left.index - right.index);
  }

  has(slot: number): boolean {
    return this.#slots[this.#indexOf(slot)]?.slot === slot;
  }

  /** Returns the part in `slot`, and creates an empty one if needed. */
  in(slot: number): BranchSlot {
    const index = this.#indexOf(slot);
    const present = this.#slots[index];
    if (present?.slot === slot) return present;
    const added: BranchSlot = { branch: this, slot, reservations: [], outcomes: [], publications: [], entry: -1 };
    if (present === undefined) this.#slots.push(added);
    else this.#slots.splice(index, 0, added);
    return added;
  }

  /** Forgets the part in `slot`, which exists. */
  cut(slot: number): void {
    this.#slots.splice(this.#indexOf(slot), 1);
  }

  /** The index of the slot, or where to insert it. */
  #indexOf(slot: number): number {
    let from = 0;
    let to = this.#slots.length;
    while (from < to) {
      const middle = (from + to) >>> 1;
      if ((this.#slots[middle] as BranchSlot).slot < slot) from = middle + 1;
      else to = middle;
    }
    return from;
  }
}

// Encodes the entries of a branch: for each slot the head of the branch, and what belongs to the slot.

const { flag, varint } = codec;

/** A copy that does not refer to the bytes from which it was read. */
export function copied(once: TransactionOnce | null): TransactionOnce | null {
  if (once === null) return null;
  return { ...once, id: once.id.slice(), first: { ...once.first, key: once.first.key.slice() } };
}

export const copiedOnceCodec: Codec<TransactionOnce | null> = codec.mapped(onceCodec, (once) => once, copied);

export const indexedOutcomesCodec: Codec<readonly IndexedOutcome[]> = listOf(
  codec.struct<IndexedOutcome>({ index: varint, outcome: outcomeCodec }),
);

const publicationsCodec = listOf(codec.struct<IndexedPublication>({ index: varint, ...publicationFields }));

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

export const changeCodec: codec.Codec<EntryChange> = codec.struct<EntryChange>({
  ...copiedKeyFields,
  wasRemoved: flag,
  content: codec.nullable({ bytesMin: 3, write: writeContent, read: readContent }),
});

export const roomCodec: codec.Codec<ReservedRoom> = codec.struct<ReservedRoom>({ keys: varint, bytes: varint });
const reserved = { ...copiedKeyFields, room: roomCodec };

const reservationsCodec = listOf(
  codec.union<Reservation, "mode">("mode", {
    add: [0, { ...reserved, delta: codec.int64, index: varint }],
    read: [1, reserved],
    write: [2, { ...reserved, entries: listOf(changeCodec), holds: listOf(holdChangeCodec) }],
    fields: [3, reserved],
    hold: [4, { ...reserved, operation: codec.copiedBytes, index: varint }],
    held: [5, { ...reserved, delta: codec.int64 }],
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
  indexedOutcomesCodec.write(writer, outcomes);
  publicationsCodec.write(writer, part.publications);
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
  for (const outcome of indexedOutcomesCodec.read(reader)) entry.outcomes.push(outcome);
  for (const publication of publicationsCodec.read(reader)) entry.publications.push(publication);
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
