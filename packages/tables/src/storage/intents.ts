/**
 * The intents that cross-shard transactions have on keys until they finish, and the commands that wait for these keys.
 * Only keys with an intent or a waiting command are in the table. So a command looks up only its own keys, and none at
 * all while there are no such transactions.
 *
 * The amount that a transaction adds is kept at the counter ({@link KeyStore.reserve}), not here, so additions that
 * fit do not wait for one another.
 */
import type { Int64, Lsn } from "@quipu/core";
import { isCustomerName } from "../common/customer-name.ts";
import type { Database, KeyName } from "../common/keys.ts";
import { type Age, oldestOf, type TransactionId } from "../common/transaction-id.ts";
import { ByteTable, tableKeyBytesMax } from "./byte-table.ts";
import { KeyGroups } from "./key-groups.ts";

/**
 * The mode of an intent. Transactions can share a key if their intents have the same mode, unless that is `write`.
 *
 * - `read`: nobody changes the key.
 * - `add`: additions to a counter.
 * - `fields`: additions to fields of a hash. Each such field also has an intent, with `add`.
 * - `write`: exclusive.
 *
 * With `read` and `write`, the intent on a hash covers all its fields.
 */
export type IntentMode = "add" | "fields" | "read" | "write";

export interface Need extends KeyName {
  mode: IntentMode;
  /** With the mode `add`: the amount, if it is known. */
  readonly delta?: Int64 | undefined;
  /** The number of times that `delta` is added. Default 1. */
  readonly count?: number;
}

/** False for a name that no table can hold. Nothing can change such a key, so it needs no intent. */
export function mayHaveIntent({ key }: KeyName): boolean {
  return key.length <= tableKeyBytesMax;
}

/** The keys that a command needs, and how it uses them. */
export interface Needs {
  /** A plain command may name a key twice, and so may a branch that only adds. */
  readonly keys: readonly Need[];
  /** True for commands on whole databases, such as FLUSHALL. */
  readonly everything: boolean;
  /** More keys, to which the command adds without naming them: the counters of a hold that it settles. */
  readonly implied?: readonly KeyName[];
}

/** The ticket of a command in the wait queue of one key. */
export interface Ticket {
  readonly intent: KeyIntents;
  readonly waiting: Waiting;
  mode: IntentMode;
  /** True if the command only waits for the key because it needs whole databases. */
  isIncidental: boolean;
  next: Ticket | undefined;
  previous: Ticket | undefined;
}

export interface WaitingFields {
  /** The record of the command, and its index there. */
  readonly lsn: Lsn;
  readonly command: number;
  /** Log time at which the command is refused. */
  readonly dueMs: number;
  /** The oldest among this command's transaction and all those that it waits for, directly or indirectly. */
  readonly oldest: Age | null;
  /** Null for a command that is not a step. */
  readonly transaction: TransactionId | null;
  /** The command as it is in the record. */
  readonly bytes: Uint8Array;
  /** The command's {@link Needs.implied} when it arrived, which cannot be derived from its bytes. */
  readonly implied: readonly KeyName[];
  /** The `resourceBits` that its sender had exhausted. */
  readonly exhausted: number;
}

/** A command that waits for keys with intents. */
export class Waiting {
  readonly fields: WaitingFields;
  readonly storeKey: Uint8Array;
  /** The command's tickets in the wait queues of all keys that it needs. */
  tickets: Ticket[] = [];
  /** Id among the entries of the table. */
  entry = -1;
  /** True for a command on whole databases. It has a ticket for each key with an owner or an earlier waiting command. */
  needsEverything = false;

  constructor(fields: WaitingFields, storeKey: Uint8Array) {
    this.fields = fields;
    this.storeKey = storeKey;
  }

  get oldest(): Age | null {
    return this.fields.oldest;
  }

  /** Negative if this command came first. */
  compare(other: Waiting): number {
    return this.fields.lsn - other.fields.lsn || this.fields.command - other.fields.command;
  }
}

/** A transaction with an intent on a key: its branch on this shard. */
interface Owner extends Age {
  readonly ordinal: number;
}

/** The transactions that have an intent on one key, and the queue of commands that wait for it. */
export class KeyIntents {
  /** The id in the table; -1 for {@link IntentTable.everything}. */
  readonly id: number;
  readonly database: Database;
  readonly key: Uint8Array;
  /** The mode of all owners. Valid while there is one. */
  mode: IntentMode = "read";
  /** The earliest of the owners. Most keys have only one. */
  #owner: Owner | undefined;
  /** The number of further intents of each owner. A branch has one for each of its additions. */
  #others: Map<Owner, number> | undefined;
  first: Ticket | undefined;
  last: Ticket | undefined;

  constructor(id: number, database: Database, key: Uint8Array) {
    this.id = id;
    this.database = database;
    this.key = key;
  }

  /** True if a transaction has an intent on the key; false if commands only wait for it. */
  get isOwned(): boolean {
    return this.#owner !== undefined;
  }

  /** True if a transaction or a waiting command needs this very key, and not only a command on whole databases. */
  get isClaimed(): boolean {
    let ticket = this.first;
    while (ticket?.waiting.needsEverything === true) ticket = ticket.next;
    return this.isOwned || ticket !== undefined;
  }

  /** The owner with the earliest intent on the key. */
  get firstOwner(): Owner | undefined {
    return this.#owner;
  }

  addOwner(owner: Owner): void {
    if (this.#owner === undefined) this.#owner = owner;
    else (this.#others ??= new Map()).set(owner, (this.#others.get(owner) ?? 0) + 1);
  }

  /** Removes one intent of the owner. Returns false if it had none on this key. */
  release(owner: Owner): boolean {
    if (this.#removeOther(owner)) return true;
    if (this.#owner !== owner) return false;
    this.#owner = this.#others?.keys().next().value;
    if (this.#owner !== undefined) this.#removeOther(this.#owner);
    return true;
  }

  #removeOther(owner: Owner): boolean {
    const count = this.#others?.get(owner) ?? 0;
    if (count > 1) this.#others?.set(owner, count - 1);
    else this.#others?.delete(owner);
    return count > 0;
  }

  /** True if the owners allow another intent with this mode. Ignores the wait queue. */
  admits(mode: IntentMode): boolean {
    return !this.isOwned || (mode === this.mode && mode !== "write");
  }

  /** The oldest transaction for which a new command would wait. */
  get oldest(): Age | null {
    // The last command already waits for all others.
    if (this.last !== undefined) return this.last.waiting.oldest;
    let oldest: Age | null = this.#owner ?? null;
    for (const owner of this.#others?.keys() ?? []) oldest = oldestOf(oldest, owner);
    return oldest;
  }
}

export class IntentTable {
  readonly #seed: number;
  #table: ByteTable | undefined;
  readonly #intents: (KeyIntents | undefined)[] = [];
  readonly #byDatabase = new KeyGroups((id) => (this.#intents[id] as KeyIntents).key);
  /** The number of keys with intents or waiting commands. */
  size = 0;
  /** The number of keys with intents. Whoever adds or releases an owner keeps it. */
  ownedCount = 0;
  /** The wait queue of commands on whole databases; later commands wait behind them. It has no owner. */
  readonly everything: KeyIntents = new KeyIntents(-1, 0, new Uint8Array(0));

  /** `seed` is that of the counter table, so that a key has the same hash in both. */
  constructor(seed: number) {
    this.#seed = seed;
  }

  /**
   * False if no command on the key with this hash has to wait. Usually costs one read of a short array. Call it only
   * while there are intents.
   */
  mayConcern(hash: number | undefined): boolean {
    return hash === undefined || this.everything.first !== undefined || (this.#table as ByteTable).mayHave(hash);
  }

  /** Returns the intents on a key, if any. `hash` is the hash of the key, if known. */
  find(
    database: Database,
    bytes: Uint8Array,
    start: number = 0,
    end: number = bytes.length,
    hash?: number,
  ): KeyIntents | undefined {
    if (this.size === 0) return undefined;
    const id = (this.#table as ByteTable).find(database, bytes, start, end, hash);
    return id < 0 ? undefined : this.#intents[id];
  }

  /** Returns the entry of a key, and creates it if needed. Use it at once: see {@link IntentTable.dropIfIdle}. */
  ensure(database: Database, key: Uint8Array): KeyIntents {
    this.#table ??= new ByteTable(this.#seed, 0, 0);
    const found = this.#table.find(database, key, 0, key.length);
    if (found >= 0) return this.#intents[found] as KeyIntents;
    const id = this.#table.insert(database, key, 0, key.length);
    const intent = new KeyIntents(id, database, key.slice());
    this.#intents[id] = intent;
    this.#byDatabase.change(database, id, key.length, 1);
    this.size++;
    return intent;
  }

  dropIfIdle(intent: KeyIntents): void {
    if (intent.isOwned || intent.first !== undefined || intent.id < 0) return;
    this.#byDatabase.change(intent.database, intent.id, intent.key.length, -1);
    (this.#table as ByteTable).remove(intent.id);
    this.#intents[intent.id] = undefined;
    this.size--;
  }

  /** Returns the entries of a customer's keys, in no defined order. An invalid name has none. */
  ofCustomer({ database, key }: KeyName): readonly KeyIntents[] {
    if (!isCustomerName(key)) return [];
    return this.#byDatabase.ofCustomer(database, key).map((id) => this.#intents[id] as KeyIntents);
  }

  /** Yields the entries of all keys, in no defined order. */
  *all(): Generator<KeyIntents, void> {
    for (const intent of this.#intents) if (intent !== undefined) yield intent;
  }
}
