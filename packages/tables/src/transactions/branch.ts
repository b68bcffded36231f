/**
 * A branch: the prepared part of a transaction on this shard. It has the reservations, and the data that other nodes
 * need to complete the transaction without its coordinator. A branch is stored under the slots of its keys, so that
 * slots can move to other shards. Each slot's entry also contains the head of the branch, but only the first has the
 * participants and the idempotency key.
 */
import type { Int64 } from "@quipu/core";
import type { CounterContent } from "../common/counter-entry.ts";
import type { KeyName } from "../common/keys.ts";
import type { Age, CommitProtocol, TransactionId, TransactionOnce } from "../common/transaction-id.ts";
import type { Accepted, PlacedOutcome } from "./answers.ts";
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
  /** The new entry of the hold with this id, or null if it does not change. */
  readonly hold: Uint8Array | null;
}

/** The keys and bytes that a reservation counts against the limits of the shard. */
export interface ReservedRoom {
  readonly keys: number;
  readonly bytes: number;
}

export type Reservation = KeyName & { readonly room: ReservedRoom } & (
    | { readonly mode: "add"; readonly delta: Int64; readonly place: number }
    | { readonly mode: "read" | "fields" }
    | ({ readonly mode: "write" } & KeyChanges)
  );

/** The part of a branch that belongs to one slot. */
export interface BranchSlot {
  readonly branch: Branch;
  readonly slot: number;
  reservations: Reservation[];
  /** Outcomes that are known after the prepare. */
  readonly outcomes: PlacedOutcome[];
  /** Id among the entries of the table. */
  entry: number;
}

export interface BranchHead {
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

  /** Outcomes by place. Do not keep the array: the branch may change it. */
  get outcomes(): readonly PlacedOutcome[] {
    const [first] = this.#slots;
    if (first !== undefined && this.#slots.length === 1 && first.outcomes.length <= 1) return first.outcomes;
    const outcomes: PlacedOutcome[] = [];
    for (const slot of this.#slots) for (const outcome of slot.outcomes) outcomes.push(outcome);
    return outcomes.sort((left, right) => left.place - right.place);
  }

  has(slot: number): boolean {
    return this.#slots[this.#placeOf(slot)]?.slot === slot;
  }

  /** Returns the part in `slot`, and creates an empty one if needed. */
  in(slot: number): BranchSlot {
    const place = this.#placeOf(slot);
    const present = this.#slots[place];
    if (present?.slot === slot) return present;
    const added: BranchSlot = { branch: this, slot, reservations: [], outcomes: [], entry: -1 };
    if (present === undefined) this.#slots.push(added);
    else this.#slots.splice(place, 0, added);
    return added;
  }

  /** Forgets the part in `slot`, which exists. */
  cut(slot: number): void {
    this.#slots.splice(this.#placeOf(slot), 1);
  }

  /** The index of the slot, or where to insert it. */
  #placeOf(slot: number): number {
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
