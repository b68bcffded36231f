/**
 * Finds the open holds of a user by the prefixes of their ids and counters, so that an admin can release them. It works
 * in slices, outside the log.
 */
import type { KeyName } from "@quipu/tables/common/keys";
import { clocksAgreeMsMax } from "@quipu/tables/common/limits";
import { beginsWith } from "@quipu/tables/common/store-key";
import type { State } from "@quipu/tables/state";
import { mayChangeAll } from "../holds/commands.ts";

/** Entries in one slice: a few milliseconds. */
const sliceEntries = 50_000;
/** The most holds that one search finds, so that their ids fit into one message to another node. */
const foundHoldsMax = 2_000;

export class HoldSearch {
  /** The holds found, at most {@link foundHoldsMax}. Search again after they are released. */
  readonly found: KeyName[] = [];
  readonly #prefixes: readonly Uint8Array[];
  readonly #untilMs: number;
  #id = 0;

  /** Holds that were opened after the log time `untilMs` are left out. */
  constructor(prefixes: readonly Uint8Array[], untilMs: number) {
    this.#prefixes = prefixes;
    this.#untilMs = untilMs;
  }

  /** Checks the next slice. Returns false when it has seen all holds, or has found enough. */
  scan(state: State): boolean {
    const { holds } = state;
    const end = Math.min(this.#id + sliceEntries, holds.idLimit);
    const futureMs = Math.max(state.clockMs, this.#untilMs) + clocksAgreeMsMax;
    for (; this.#id < end; this.#id++) {
      const id = this.#id;
      if (!holds.isOpen(id) || holds.isPart(id) || holds.isImported(id)) continue;
      // A hold from the future was opened under a clock that has turned out to be wrong.
      if (holds.openedAtMs(id) > this.#untilMs && holds.openedAtMs(id) <= futureMs) continue;
      const key = holds.name(id);
      if (!this.#prefixes.some((prefix) => beginsWith(key, prefix))) continue;
      // A hold with counters outside the prefixes was opened by an admin.
      if (!mayChangeAll(holds.found(id), { writable: this.#prefixes })) continue;
      if (this.found.push({ database: holds.database(id), key }) === foundHoldsMax) return false;
    }
    return this.#id < holds.idLimit;
  }
}
