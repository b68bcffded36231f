/**
 * Finds the counters that have not got the windows of their rules yet, in slices, so that a node can name them in
 * `enterWindows`.
 */
import type { KeyName } from "@quipu/tables/common/keys";
import { lacksWindow } from "@quipu/tables/rules/window-entry";
import type { State } from "@quipu/tables/state";

/** Entries in one slice: about a millisecond, and at most as many keys in one command. */
const sliceEntries = 2_000;
/** The most bytes of keys in one command. */
const sliceBytes = 256 * 1024;

export class WindowSearch {
  #found: KeyName[] = [];
  #id = 0;

  /** Checks the next slice. Returns false when it has seen all counters. */
  scan(state: State): boolean {
    const { counters } = state;
    const end = Math.min(this.#id + sliceEntries, counters.idLimit);
    let bytes = 0;
    for (; this.#id < end && bytes < sliceBytes; this.#id++) {
      if (!state.owns(this.#id) || !lacksWindow(state, this.#id)) continue;
      const key = counters.key(this.#id);
      bytes += key.length;
      this.#found.push({ database: counters.database(this.#id), key });
    }
    return this.#id < counters.idLimit;
  }

  /** Returns the counters found since the last call. */
  take(): readonly KeyName[] {
    const found = this.#found;
    this.#found = [];
    return found;
  }
}
