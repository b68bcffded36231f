/**
 * Finds the watched keys that a record has changed (docs/design/interfaces.md#events).
 *
 * It listens to the change tracker, which sees every change: commands, expiry, transactions, scripts. While no key is
 * watched, this costs one comparison for each record.
 */
import { ByteReader, DecodeError, type Int64, type Lsn } from "@quipu/core";
import { keySlot, type ShardMerge } from "@quipu/routing";
import { systemDatabase } from "@quipu/tables/common/codec-fields";
import type { KeyType } from "@quipu/tables/common/counter-entry";
import { tagOf } from "@quipu/tables/common/customer-name";
import { featureLevelMax } from "@quipu/tables/common/feature-level";
import { clientDatabaseOf, clientKeyOf } from "@quipu/tables/common/field-name";
import { type KeyName, keyText } from "@quipu/tables/common/keys";
import { RecordHeader } from "@quipu/tables/common/record-header";
import type { SplitCommand } from "@quipu/tables/common/split-command";
import type { KeyStore } from "@quipu/tables/counters/key-store";
import type { State } from "@quipu/tables/state";
import { warnedName, type Warning } from "@quipu/tables/warnings/warning-store";
import { eachKey, isRead, namesNoKey, type Operation, isOnCustomer } from "../operations/operations.ts";
import { isDecision } from "../operations/plans.ts";
import { readCommand } from "../record/codec.ts";
import { operationsOf } from "../record/command.ts";
import { isStep } from "../record/step-commands.ts";
import type { StateScriptRunner } from "../scripts/script-runner.ts";

/**
 * The value of a watched key, or null if it does not exist. Strings and collections may be large, so only their type is
 * reported.
 */
export type WatchedValue = Int64 | KeyType | null;

export interface WatchedChange extends KeyName {
  /** The value after the record. */
  readonly value: WatchedValue;
}

/** Channels are watched as the keys of two databases that no table has. */
export const channelDatabases = { plain: 254, sharded: 255 } as const;

/** A published message. Its channel is a key of one of the {@link channelDatabases}. */
export interface WatchedMessage extends KeyName {
  /** Its number among all messages of the record. */
  readonly index: number;
  readonly message: Uint8Array;
}

export interface WatchedRecord {
  readonly position: Lsn;
  /** One change for each key, in the order of their first changes. */
  readonly changes: readonly WatchedChange[];
  /** The messages that the record has published on watched channels. */
  readonly messages: readonly WatchedMessage[];
  /** The warnings that the record has raised for watched keys. */
  readonly warnings: readonly Warning[];
  /**
   * False if `changes` is incomplete, because the record has changed more than {@link watchedKeysMax} watched keys or
   * flushed a large database.
   */
  readonly isWhole: boolean;
  /** The bytes of the record. Valid only during the call. */
  readonly bytes: Uint8Array;
  /** The last operation of a script on each watched key, by {@link keyText}. Valid only during the call. */
  readonly byScripts: ReadonlyMap<string, ChangedBy>;
  /** Set if the record has split the shard. */
  readonly split: SplitCommand | undefined;
  /** Set if the record has frozen the shard, or has given it the slots of another one. */
  readonly merge: ShardMerge | undefined;
}

export interface KeyWatcher {
  /** True if the key is watched. Called before each change of a key. */
  wants(database: number, key: Uint8Array): boolean;
  /** Called after a record that has changed watched keys, or the epoch of the shard. Must not change the machine. */
  applied(record: WatchedRecord): void;
}

/**
 * The most watched keys reported for one record. More change at once only if a database is flushed, or very many keys
 * expire.
 */
export const watchedKeysMax = 10_000;

interface Noted extends KeyName {
  readonly existed: boolean;
}

export function watchedValue(counters: KeyStore, id: number): WatchedValue {
  if (id < 0) return null;
  const value = counters.value(id);
  if (typeof value !== "object") return value;
  return counters.collections.typeOf(id);
}

export class KeyWatch {
  readonly #state: State;
  readonly #runner: Pick<StateScriptRunner, "onWrite">;
  readonly #watcher: KeyWatcher;
  readonly #noted = new Map<string, Noted>();
  readonly #byScripts = new Map<string, ChangedBy>();
  readonly #stopListening: () => void;
  #isWhole = true;
  /** The entry that this record has changed last, or -1. */
  #lastId = -1;
  #bytes: Uint8Array = new Uint8Array(0);
  /** False between records, when entries may change for other reasons, such as a split. */
  #isInRecord = false;

  constructor(state: State, runner: Pick<StateScriptRunner, "onWrite">, watcher: KeyWatcher) {
    this.#runner = runner;
    this.#state = state;
    this.#watcher = watcher;
    this.#stopListening = state.counters.tracker.listen((id) => this.#note(id));
    runner.onWrite = (operation) => this.#noteOfScript(operation);
  }

  close(): void {
    this.#stopListening();
    this.#runner.onWrite = undefined;
  }

  beginRecord(bytes: Uint8Array): void {
    this.#bytes = bytes;
    this.#isInRecord = true;
    this.#lastId = -1;
  }

  #note(id: number): void {
    const { counters } = this.#state;
    const database = counters.database(id);
    // A change of a field is also one of its hash.
    if (!this.#isInRecord || database >= systemDatabase || counters.departed?.has(id) === true) return;
    // One command changes several fields of an entry. An id that is given to another key is absent at its first change.
    if (id === this.#lastId && counters.isPresent(id)) return;
    this.#lastId = id;
    const key = counters.key(id);
    if (!this.#watcher.wants(database, key) || this.#state.isImporting(keySlot(key))) return;
    const name = keyText(database, key);
    if (this.#noted.has(name)) return;
    if (this.#noted.size === watchedKeysMax) this.#isWhole = false;
    else this.#noted.set(name, { database, key, existed: counters.isPresent(id) });
  }

  /** Records a script's operation on watched keys. The keys that it has changed are already in `#noted`. */
  #noteOfScript(operation: Operation): void {
    eachChange(operation, (name, changedBy) => {
      if (this.#noted.has(name)) noteCause(this.#byScripts, name, changedBy);
    });
  }

  endRecord(): void {
    this.#isInRecord = false;
    const { lsn, split, appliedMerge: merge, warnings: all } = this.#state;
    const { publications } = this.#state.context;
    const isNewEpoch = (split ?? merge) !== undefined;
    if (this.#state.counters.removals.allRemovedAt === lsn) this.#isWhole = false;
    if (this.#noted.size + publications.length === 0 && this.#isWhole && !isNewEpoch) return;
    const warnings = all.afterRecord(lsn - 1).filter((warning) => {
      const { database, key } = warnedName(warning);
      return warning.raisedAt === undefined && this.#watcher.wants(database, key);
    });
    const changes = [...this.#noted.values()].flatMap((noted) => this.#changeOf(noted) ?? []);
    const messages = publications.flatMap(({ isSharded, channel: key, message }, index) => {
      const database = isSharded ? channelDatabases.sharded : channelDatabases.plain;
      return this.#watcher.wants(database, key) ? [{ database, key, index, message }] : [];
    });
    const isWhole = this.#isWhole;
    this.#noted.clear();
    this.#isWhole = true;
    if (changes.length + messages.length > 0 || !isWhole || isNewEpoch) {
      this.#watcher.applied({
        position: lsn,
        changes,
        messages,
        warnings,
        isWhole,
        bytes: this.#bytes,
        byScripts: this.#byScripts,
        split,
        merge,
      });
    }
    this.#byScripts.clear();
  }

  /**
   * Returns the change of a noted key, or undefined if it has no new version, for example because the change was
   * undone.
   */
  #changeOf({ database, key, existed }: Noted): WatchedChange | undefined {
    const { counters, lsn } = this.#state;
    const id = counters.find(database, key);
    const hasChanged = id < 0 ? existed : counters.versionLsn(id) === lsn;
    return hasChanged ? { database, key, value: watchedValue(counters, id) } : undefined;
  }
}

// Finds the last operation on each key of a record, for readers of events that ask for the cause of a change.

/**
 * The cause of a change. "end": nothing in the record names the key, so an expiry or a deadline was reached. "unknown":
 * a cross-shard transaction, or an operation on all keys. "setIf": a SET with a condition. "…WithEnd": a change of the
 * value, and then of its expiry.
 */
export type ChangedBy = Write | `${Write}WithEnd` | "end" | "unknown";

type Write = Operation["type"] | "setIf" | "removeRanks";

/** The causes that may have left the value as it was. */
const keepingValue: readonly ChangedBy[] = ["expire", "getAndExpire", "persist", "setIf"];

/** Notes the next cause for a key. An EXPIRE does not hide the one before, because limiters send it with each change. */
function noteCause(causes: Map<string, ChangedBy>, name: string, next: ChangedBy): void {
  const before = causes.get(name);
  if (next !== "expire" || before === undefined || keepingValue.includes(before)) causes.set(name, next);
  else if (!before.endsWith("WithEnd")) causes.set(name, `${before as Write}WithEnd`);
}

/**
 * Calls `onChange` with each key that the operation names, and the kind of change. Returns false if it covers a whole
 * database.
 */
function eachChange(operation: Operation, onChange: (name: string, changedBy: ChangedBy) => void): boolean {
  if (isOnCustomer(operation)) return isRead(operation);
  const changedBy = changeOf(operation);
  return eachKey(operation, (database, key) => {
    if (database === systemDatabase || namesNoKey(operation)) return;
    onChange(keyText(clientDatabaseOf(database), clientKeyOf(database, key)), changedBy);
  });
}

function changeOf(operation: Operation): ChangedBy {
  const { type } = operation;
  if (type === "removeRange" && operation.range.type === "rank") return "removeRanks";
  if (type !== "set" && type !== "getAndExpire") return type;
  const setsEnd = operation.expiry.type === "in" || operation.expiry.type === "at";
  if (type === "set") return setsEnd ? "setWithEnd" : operation.condition === "always" ? type : "setIf";
  return setsEnd ? type : "persist";
}

/**
 * Returns a function that gives the last operation on a key. `byScripts` has the operations of scripts, which the
 * record does not contain.
 */
export function lastOperations(
  record: Uint8Array,
  byScripts: ReadonlyMap<string, ChangedBy>,
): (name: KeyName) => ChangedBy {
  const found = new Map<string, ChangedBy>();
  /** The customers whose counters a decision may have added to. */
  const decided = new Set<string>();
  let others: ChangedBy = "end";
  const reader = new ByteReader(record);
  const header = new RecordHeader();
  if (!header.read(reader, featureLevelMax)) return () => "unknown";
  try {
    for (let left = header.commandCount; left > 0; left--) {
      const command = readCommand(reader);
      // Later steps of a transaction do not name its keys.
      if (isStep(command)) others = "unknown";
      for (const operation of operationsOf(command)) {
        if (isRead(operation)) continue;
        if (isDecision(operation) || operation.type === "takeTicket" || operation.type === "followPass") {
          decided.add(customerOf(operation));
          continue;
        }
        const isOnKeys = eachChange(operation, (name, changedBy) => {
          const change = operation.type === "runScript" ? byScripts.get(name) : changedBy;
          if (change !== undefined) noteCause(found, name, change);
        });
        if (!isOnKeys) others = "unknown";
      }
    }
  } catch (error) {
    if (!(error instanceof DecodeError)) throw error;
    others = "unknown";
  }
  return (name) =>
    found.get(keyText(name.database, name.key)) ?? (decided.size > 0 && decided.has(customerOf(name)) ? "add" : others);
}

const customerOf = ({ database, key }: KeyName): string => keyText(database, tagOf(key) ?? new Uint8Array(0));
