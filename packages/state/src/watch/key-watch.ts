/**
 * Finds which watched keys a record has changed (decision 0052).
 *
 * It listens to the tracker of changes, which every change passes: commands, expiry, transactions, scripts. While no key is watched, this
 * costs one comparison for each record.
 */
import type { Int64, Lsn } from "@quipu/core";
import { systemDatabase } from "../common/codec-fields.ts";
import { hashValue } from "../common/hash-value.ts";
import { type KeyName, keyText } from "../common/keys.ts";
import type { SplitCommand } from "../common/split-command.ts";
import type { Operation } from "../operations/operations.ts";
import type { StateScriptRunner } from "../scripts/script-runner.ts";
import type { CounterStore } from "../tables/counters/counter-store.ts";
import type { State } from "../tables/state.ts";
import { warnedName, type Warning } from "../tables/warnings/warning.ts";
import { type ChangedBy, eachChange } from "./last-operations.ts";

/** Null: the key does not exist. Strings and hashes may be large, so only their type is told. */
export type WatchedValue = Int64 | "string" | "hash" | null;

export interface WatchedChange extends KeyName {
  /** After the record. */
  readonly value: WatchedValue;
}

export interface WatchedRecord {
  readonly position: Lsn;
  /** One for each key, in the order of their first changes. */
  readonly changes: readonly WatchedChange[];
  /** What rules have warned of, of watched keys. */
  readonly warnings: readonly Warning[];
  /** False: it has changed more than {@link watchedKeysMax} watched keys, or flushed a large database, and `changes` has only some. */
  readonly isWhole: boolean;
  /** Its bytes. Valid only during the call. */
  readonly bytes: Uint8Array;
  /** What scripts have done last to watched keys, by {@link keyText}. Valid only during the call. */
  readonly byScripts: ReadonlyMap<string, ChangedBy>;
  /** Set if the record has split the shard. */
  readonly split: SplitCommand | undefined;
}

export interface KeyWatcher {
  /** Asked before each change of a key. */
  wants(database: number, key: Uint8Array): boolean;
  /** After a record that has changed watched keys, or has split the shard. Must not change the machine. */
  applied(record: WatchedRecord): void;
}

/** In one record. More change together only if a database is deleted, or very many keys expire. */
export const watchedKeysMax = 10_000;

interface Noted extends KeyName {
  readonly existed: boolean;
}

export function watchedValue(counters: CounterStore, id: number): WatchedValue {
  if (id < 0) return null;
  const value = counters.value(id);
  if (typeof value !== "object") return value;
  return value === hashValue ? "hash" : "string";
}

export class KeyWatch {
  readonly #state: State;
  readonly #runner: Pick<StateScriptRunner, "onWrite">;
  readonly #watcher: KeyWatcher;
  readonly #noted = new Map<string, Noted>();
  readonly #byScripts = new Map<string, ChangedBy>();
  readonly #stopListening: () => void;
  #isWhole = true;
  #bytes: Uint8Array = new Uint8Array(0);
  /** False: entries change because the shard is divided, for example. */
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
  }

  #note(id: number): void {
    const { counters } = this.#state;
    const database = counters.database(id);
    // A change of a field is also one of its hash.
    if (!this.#isInRecord || database >= systemDatabase || counters.departed?.has(id) === true) return;
    const key = counters.key(id);
    if (!this.#watcher.wants(database, key)) return;
    const name = keyText(database, key);
    if (this.#noted.has(name)) return;
    if (this.#noted.size === watchedKeysMax) this.#isWhole = false;
    else this.#noted.set(name, { database, key, existed: counters.isPresent(id) });
  }

  /** The keys that it has changed are noted by then. */
  #noteOfScript(operation: Operation): void {
    eachChange(operation, (name, changedBy) => {
      if (this.#noted.has(name)) this.#byScripts.set(name, changedBy);
    });
  }

  endRecord(): void {
    this.#isInRecord = false;
    const { lsn, split, warnings: all } = this.#state;
    if (this.#state.counters.removals.allRemovedAt === lsn) this.#isWhole = false;
    if (this.#noted.size === 0 && this.#isWhole && split === undefined) return;
    const warnings = all.afterRecord(lsn - 1).filter((warning) => {
      const { database, key } = warnedName(warning);
      return this.#watcher.wants(database, key);
    });
    const changes = [...this.#noted.values()].flatMap((noted) => this.#changeOf(noted) ?? []);
    const isWhole = this.#isWhole;
    this.#noted.clear();
    this.#isWhole = true;
    if (changes.length > 0 || !isWhole || split !== undefined) {
      this.#watcher.applied({
        position: lsn,
        changes,
        warnings,
        isWhole,
        bytes: this.#bytes,
        byScripts: this.#byScripts,
        split,
      });
    }
    this.#byScripts.clear();
  }

  /** Undefined: the key has no new version, because the change was undone, for example. */
  #changeOf({ database, key, existed }: Noted): WatchedChange | undefined {
    const { counters, lsn } = this.#state;
    const id = counters.find(database, key);
    const hasChanged = id < 0 ? existed : counters.versionLsn(id) === lsn;
    return hasChanged ? { database, key, value: watchedValue(counters, id) } : undefined;
  }
}
