/** The branches that this shard has prepared and not forgotten, with their intents on keys. */
import { type ByteReader, ByteWriter, DecodeError, invariant } from "@quipu/core";
import type { HashSum } from "../common/hash.ts";
import { outcomeBytes, type OutcomeValue } from "../common/outcome.ts";
import type { TransactionId } from "../common/transaction-id.ts";
import type { KeyStore } from "../counters/key-store.ts";
import type { ExpiryHeap } from "../storage/expiry-heap.ts";
import type { IntentTable, KeyIntents } from "../storage/intents.ts";
import { type EntryKind, KeptEntries } from "../storage/kept-entries.ts";
import type { EndContext, EndingTable } from "../storage/state-table.ts";
import type { IndexedOutcome } from "./answers.ts";
import {
  type Branch,
  type BranchSlot,
  intentModeOf,
  readBranchSlot,
  type Reservation,
  transactionOfKey,
  transactionStoreKey,
  transactionStoreKeyTie,
  writeBranchSlot,
} from "./branch.ts";
import { isPendingReply, type PendingReplies } from "./pending-replies.ts";
import { TransactionMap } from "./transaction-map.ts";
import { staysInSource, type TableMerge } from "../storage/table-merge.ts";
import type { SplitChild, TableSplit } from "../storage/table-split.ts";

/** First byte of its keys in the store. */
const prefix = 0x70; // p

const kind: EntryKind<BranchSlot> = {
  storeKey: ({ branch, slot }) => transactionStoreKey(prefix, slot, branch.transaction),
  storeKeyTie: ({ branch, slot }) => transactionStoreKeyTie(prefix, slot, branch.transaction),
  encode: writeBranchSlot,
};

export class BranchStore implements EndingTable {
  readonly prefix: number = prefix;
  readonly #intents: IntentTable;
  readonly #counters: KeyStore;
  readonly #replies: PendingReplies;
  readonly entries: KeptEntries<BranchSlot>;
  readonly #branches = new TransactionMap<Branch>();
  /** Keys and bytes for which the reservations need room. */
  reservedKeys = 0;
  reservedBytes = 0;
  /**
   * The numbers of branches that this replica has prepared or loaded, and that it has finished. Not part of the state.
   */
  preparedCount = 0;
  finishedCount = 0;
  /** Approximate size of the outcomes. */
  #byteLength = 0;

  constructor(intents: IntentTable, counters: KeyStore, replies: PendingReplies, writer: ByteWriter, sum: HashSum) {
    this.#replies = replies;
    this.#intents = intents;
    this.#counters = counters;
    this.entries = new KeptEntries(kind, writer, sum);
  }

  get size(): number {
    return this.#branches.size;
  }

  get byteLength(): number {
    return this.#byteLength;
  }

  all(): Iterable<Branch> {
    return this.#branches.values();
  }

  get(transaction: TransactionId): Branch | undefined {
    return this.#branches.get(transaction);
  }

  /** Adds a branch with its reservations. Its transaction must not have another one here. */
  add(branch: Branch): void {
    for (const slot of branch.slots) slot.entry = this.entries.add(slot);
    this.#branches.add(branch);
    this.#reserve(branch);
  }

  #reserve(branch: Branch): void {
    branch.ordinal = ++this.preparedCount;
    if (branch.state !== "aborted" && isPendingReply(branch.head)) this.#replies.add(branch.head);
    const [first] = branch.slots;
    // The deadline has passed when log time is after it.
    if (first !== undefined && branch.state === "prepared")
      this.entries.expiry.set(first.entry, branch.head.deadlineMs + 1);
    for (const slot of branch.slots) {
      for (const reservation of slot.reservations) this.#addIntent(branch, reservation);
      this.#byteLength += bytesOf(slot);
    }
  }

  #addIntent(branch: Branch, reservation: Reservation): void {
    const { database, key, room } = reservation;
    const mode = intentModeOf(reservation);
    const intent = this.#intents.ensure(database, key);
    invariant(intent.admits(mode), "C4: reserved what another transaction claims");
    intent.mode = mode;
    if (!intent.isOwned) this.#intents.ownedCount++;
    intent.addOwner(branch);
    this.#changeReserved(reservation, 1);
    this.reservedKeys += room.keys;
    this.reservedBytes += room.bytes;
  }

  /**
   * Removes the branch's intent on a key. Pass the result to {@link WaitQueue.changed}, because a waiting command may
   * be able to run.
   */
  release(branch: Branch, reservation: Reservation): KeyIntents {
    const { database, key, room } = reservation;
    const intent = this.#intents.ensure(database, key);
    invariant(intent.release(branch), "C4: released what was not reserved");
    if (!intent.isOwned) this.#intents.ownedCount--;
    this.#changeReserved(reservation, -1);
    this.reservedKeys -= room.keys;
    this.reservedBytes -= room.bytes;
    return intent;
  }

  #changeReserved(reservation: Reservation, sign: 1 | -1): void {
    if (reservation.mode === "add" || (reservation.mode === "held" && reservation.delta !== 0))
      this.#counters.reserve(reservation.database, reservation.key, reservation.delta, sign);
  }

  addOutcome(slot: BranchSlot, outcome: IndexedOutcome): void {
    slot.outcomes.push(outcome);
    this.#byteLength += outcomeBytes(outcome.outcome);
  }

  /** Gives all operations of a prepared branch this outcome, also its additions. */
  replaceOutcomes(branch: Branch, outcome: OutcomeValue): void {
    for (const slot of branch.slots) {
      this.#byteLength -= bytesOf(slot);
      const known = [...slot.outcomes.splice(0), ...slot.reservations.filter((each) => "index" in each)];
      for (const { index } of known) slot.outcomes.push({ index, outcome });
      this.#byteLength += bytesOf(slot);
    }
  }

  /** Replaces the image of each hold that a commit would store. */
  changeHolds(change: (image: Uint8Array) => Uint8Array): void {
    for (const branch of this.all()) {
      this.beforeChange(branch);
      for (const slot of branch.slots) {
        slot.reservations = slot.reservations.map((each) =>
          each.mode === "write"
            ? { ...each, holds: each.holds.map(({ name, image }) => ({ name, image: change(image) })) }
            : each,
        );
      }
    }
  }

  /** Call this before any change of the branch. */
  beforeChange(branch: Branch): void {
    for (const { entry } of branch.slots) this.entries.beforeChange(entry);
  }

  /** Records that the branch is decided and has no reservations any more. */
  settled(branch: Branch): void {
    this.finishedCount++;
    if (branch.state === "aborted" && isPendingReply(branch.head)) this.#replies.remove(branch.head);
    for (const { entry } of branch.slots) this.entries.expiry.remove(entry);
  }

  remove(branch: Branch): void {
    invariant(branch.state !== "prepared", "C3: a branch is forgotten before it is finished");
    for (const slot of branch.slots) {
      this.entries.remove(slot.entry);
      this.#byteLength -= bytesOf(slot);
    }
    this.#branches.delete(branch);
    if (branch.state !== "aborted" && isPendingReply(branch.head)) this.#replies.remove(branch.head);
  }

  /** Each slot of a branch has an entry of its own. The lowest one in each shard has the participants. */
  split(child: SplitChild): TableSplit {
    const { entries } = this;
    const leaves = ({ slot }: BranchSlot): boolean => child.slots.has(slot);
    let firsts: ReadonlySet<BranchSlot | undefined> | undefined;
    const writer = new ByteWriter(256);
    return {
      copy: (id) => {
        const part = entries.item(id);
        if (!leaves(part)) return false;
        firsts ??= new Set([...this.all()].map(({ slots }) => slots.find(leaves)));
        writer.reset();
        writeBranchSlot(writer, part, firsts.has(part));
        child.put(entries.storeKey(id), writer.copy());
        return true;
      },
      cut: (id) => {
        if (!leaves(entries.item(id))) return false;
        this.#cut(id);
        return true;
      },
    };
  }

  /** A source freezes only without branches. */
  merge(): TableMerge {
    return staysInSource;
  }

  /** Removes the part of a branch in one slot, which moves to another shard. No command waits for its keys. */
  #cut(id: number): void {
    const { branch, slot, reservations } = this.entries.item(id);
    const intents = new Set(reservations.map((reservation) => this.release(branch, reservation)));
    for (const intent of intents) this.#intents.dropIfIdle(intent);
    this.#byteLength -= bytesOf(this.entries.item(id));
    this.entries.remove(id);
    // The next slot gets the participants.
    const [lowest, next] = branch.slots;
    if (lowest?.slot === slot && next !== undefined) this.entries.beforeChange(next.entry);
    branch.cut(slot);
    const [first] = branch.slots;
    if (first === undefined) {
      this.#branches.delete(branch);
      if (branch.state !== "aborted" && isPendingReply(branch.head)) this.#replies.remove(branch.head);
    } else if (branch.state === "prepared") this.entries.expiry.set(first.entry, branch.head.deadlineMs + 1);
  }

  /** The deadlines of the branches. */
  get expiry(): ExpiryHeap {
    return this.entries.expiry;
  }

  /** The deadline has passed, but the branch stays: a participant that has voted yes waits for the decision. */
  end(id: number, context: EndContext): void {
    context.stayed++;
    this.expiry.remove(id);
  }

  load(slot: number, storeKey: Uint8Array, reader: ByteReader): void {
    const transaction = transactionOfKey(storeKey, prefix, slot);
    const known = this.#branches.get(transaction);
    if (known?.has(slot) === true) throw new DecodeError("key twice");
    const entry = readBranchSlot(reader, transaction, slot, known);
    entry.entry = this.entries.add(entry);
    if (known === undefined) this.#branches.add(entry.branch);
  }

  finishLoad(): void {
    for (const branch of this.#branches.values()) {
      for (const each of branch.slots.flatMap(({ reservations }) => reservations)) {
        if (this.#intents.find(each.database, each.key)?.admits(intentModeOf(each)) === false)
          throw new DecodeError("reserved against another");
      }
      this.#reserve(branch);
    }
  }
}

function bytesOf({ outcomes, publications }: BranchSlot): number {
  let bytes = 0;
  for (const { outcome } of outcomes) bytes += outcomeBytes(outcome);
  for (const { channel, message } of publications) bytes += channel.length + message.length;
  return bytes;
}
