/**
 * Finds the keys that have changed after a position, in slices, for readers of events that were disconnected
 * (docs/design/interfaces.md#events).
 */
import type { Lsn } from "@quipu/core";
import { systemDatabase } from "@quipu/tables/common/codec-fields";
import type { Position } from "@quipu/tables/common/keys";
import type { State } from "@quipu/tables/state";
import { type WatchedChange, watchedValue } from "./key-watch.ts";

export interface FoundChange extends WatchedChange {
  /** The last change of the key. */
  readonly position: Position;
}

export interface ChangeSearchOptions {
  readonly after: number;
  readonly wants: (database: number, key: Uint8Array) => boolean;
  /** Receives each change, in no defined order. */
  readonly found: (change: FoundChange) => void;
}

/** Entries in one slice: about a millisecond, because most have not changed. */
const sliceEntries = 50_000;
/** The most changed entries in one slice: about a millisecond. */
const sliceChanges = 2_000;

export class ChangeSearch {
  readonly #options: ChangeSearchOptions;
  #id = 0;

  constructor(options: ChangeSearchOptions) {
    this.#options = options;
  }

  /** Checks the next slice. Returns false when it has seen all keys. */
  scan(state: State): boolean {
    const { counters } = state;
    const { after, wants, found } = this.#options;
    const end = Math.min(this.#id + sliceEntries, counters.idLimit);
    for (let changed = 0; this.#id < end && changed < sliceChanges; this.#id++) {
      const id = this.#id;
      if (!state.owns(id) || counters.versionLsn(id) <= after) continue;
      const database = counters.database(id);
      if (database >= systemDatabase) continue;
      changed++;
      const key = counters.key(id);
      if (!wants(database, key)) continue;
      const position = { lsn: counters.versionLsn(id) as Lsn, index: counters.versionIndex(id) };
      found({ database, key, value: watchedValue(counters, id), position });
    }
    return this.#id < counters.idLimit;
  }
}
