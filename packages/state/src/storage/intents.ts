/**
 * Keys that transactions over shards claim until they are finished, and the commands that wait for them. A key that no transaction
 * claims and no command waits for is not here, so a command looks only for its own keys, and where there are no such transactions
 * for none.
 *
 * How much a transaction adds is not here but at the counter ({@link CounterStore.reserve}): additions that fit do not wait
 * for one another.
 */
import type { Int64, Lsn } from "@quipu/core";
import type { Database, KeyName } from "../common/keys.ts";
import { type Age, oldestOf } from "../common/transaction-age.ts";
import type { TransactionId } from "../common/transaction-id.ts";
import { ByteTable } from "./byte-table.ts";

/**
 * Transactions share a key if they claim it in the same mode, unless that is `write`.
 *
 * - `read`: nobody changes the key.
 * - `add`: additions to a counter.
 * - `fields`: additions to fields of a hash. Each such field is claimed too, with `add`.
 * - `write`: exclusive.
 *
 * With `read` and `write`, the claim on a hash stands for all its fields.
 */
export type IntentMode = "add" | "fields" | "read" | "write";

export interface Need extends KeyName {
  mode: IntentMode;
  /** With the mode `add`: the amount, if it is known. */
  readonly delta?: Int64 | undefined;
  /** How often `delta` is added. Default 1. */
  readonly count?: number;
}

/** The keys that a command needs, and how it uses them. */
export interface Needs {
  /** A plain command may name a key twice. */
  readonly keys: readonly Need[];
  /** True for commands on whole databases, such as FLUSHALL. */
  readonly everything: boolean;
  /** More keys, to which the command adds without naming them: the counters of a hold that it settles. */
  readonly implied?: readonly KeyName[];
}

/** The place of a command in the line of one key. */
export interface Place {
  readonly intent: KeyIntents;
  readonly waiting: Waiting;
  mode: IntentMode;
  next: Place | undefined;
  previous: Place | undefined;
}

export interface WaitingFields {
  /** The record of the command, and its index there. */
  readonly lsn: Lsn;
  readonly command: number;
  /** Log time at which the command is refused. */
  readonly dueMs: number;
  /** The oldest transaction among this one and all that it waits for, also indirectly. */
  readonly oldest: Age | null;
  /** Null for a command that is not a step. */
  readonly transaction: TransactionId | null;
  /** The command as it is in the record. */
  readonly bytes: Uint8Array;
  /** Its {@link Needs.implied} when it came. They are not in its bytes. */
  readonly implied: readonly KeyName[];
  /** The `resourceBits` that its sender had exhausted. */
  readonly exhausted: number;
}

/** A command that waits for keys that transactions claim. */
export class Waiting {
  readonly fields: WaitingFields;
  readonly storeKey: Uint8Array;
  /** Its places in the lines of all keys that it needs. */
  readonly places: Place[] = [];
  /** Id among the entries of the table. */
  entry = -1;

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

/** A transaction that claims a key: its branch on this shard. */
interface Owner extends Age {
  readonly ordinal: number;
}

export class KeyIntents {
  /** Id in the table; -1 for the claim on everything. */
  readonly id: number;
  readonly database: Database;
  readonly key: Uint8Array;
  /** The mode of all owners. Valid while there is one. */
  mode: IntentMode = "read";
  /** The earliest of the owners. Most claims have only one. */
  #owner: Owner | undefined;
  #others: Set<Owner> | undefined;
  first: Place | undefined;
  last: Place | undefined;

  constructor(id: number, database: Database, key: Uint8Array) {
    this.id = id;
    this.database = database;
    this.key = key;
  }

  /** True if a transaction claims the key; false if commands only wait for it. */
  get isOwned(): boolean {
    return this.#owner !== undefined;
  }

  /** The owner that has claimed the key before all others. */
  get firstOwner(): Owner | undefined {
    return this.#owner;
  }

  intent(owner: Owner): void {
    if (this.#owner === undefined) this.#owner = owner;
    else (this.#others ??= new Set()).add(owner);
  }

  /** False: it did not claim the key. */
  release(owner: Owner): boolean {
    if (this.#owner !== owner) return this.#others?.delete(owner) === true;
    this.#owner = undefined;
    if (this.#others === undefined || this.#others.size === 0) return true;
    const [next] = this.#others;
    if (next !== undefined) this.#others.delete(next);
    this.#owner = next;
    return true;
  }

  /** True if the owners allow another one with this mode. Does not look at the line. */
  admits(mode: IntentMode): boolean {
    return !this.isOwned || (mode === this.mode && mode !== "write");
  }

  /** The oldest transaction for which a new command would wait. */
  get oldest(): Age | null {
    // The last command already waits for all others.
    if (this.last !== undefined) return this.last.waiting.oldest;
    let oldest: Age | null = this.#owner ?? null;
    for (const owner of this.#others ?? []) oldest = oldestOf(oldest, owner);
    return oldest;
  }
}

export class IntentTable {
  readonly #seed: number;
  #table: ByteTable | undefined;
  readonly #intents: (KeyIntents | undefined)[] = [];
  /** Keys that are claimed or waited for. */
  size = 0;
  /** Commands on whole databases wait for this claim, and later commands wait behind them. It has no owner. */
  readonly everything: KeyIntents = new KeyIntents(-1, 0, new Uint8Array(0));

  /** `seed`: that of the counters' table, so that a key has the same hash in both. */
  constructor(seed: number) {
    this.#seed = seed;
  }

  /**
   * False if no command on the key with this hash has to wait. Usually one look into a short array. Called only while
   * there are claims.
   */
  mayConcern(hash: number | undefined): boolean {
    return hash === undefined || this.everything.first !== undefined || (this.#table as ByteTable).mayHave(hash);
  }

  /** `hash`: of the key, where it is known. */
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

  /** Returns the claim on a key, and creates it if needed. Use it at once: see {@link IntentTable.dropIfIdle}. */
  ensure(database: Database, key: Uint8Array): KeyIntents {
    this.#table ??= new ByteTable(this.#seed, 0, 0);
    const found = this.#table.find(database, key, 0, key.length);
    if (found >= 0) return this.#intents[found] as KeyIntents;
    const id = this.#table.insert(database, key, 0, key.length);
    const intent = new KeyIntents(id, database, key.slice());
    this.#intents[id] = intent;
    this.size++;
    return intent;
  }

  dropIfIdle(intent: KeyIntents): void {
    if (intent.isOwned || intent.first !== undefined || intent.id < 0) return;
    (this.#table as ByteTable).remove(intent.id);
    this.#intents[intent.id] = undefined;
    this.size--;
  }

  /** All there are, in no order. */
  *all(): Generator<KeyIntents, void> {
    for (const intent of this.#intents) if (intent !== undefined) yield intent;
  }
}
