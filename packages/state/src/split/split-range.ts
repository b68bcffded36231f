/** Decides which entries move to the new shard in a split. */
import type { SlotSet } from "@quipu/routing";
import { systemDatabase } from "../common/codec-fields.ts";

export class SplitRange {
  readonly #leaving: SlotSet;

  constructor(leaving: SlotSet) {
    this.#leaving = leaving;
  }

  /** True if a key moves. Keys of the system database stay in the first shard, whatever their slots are. */
  hasKey(database: number, slot: number): boolean {
    return database !== systemDatabase && this.#leaving.has(slot);
  }

  hasSlot(slot: number): boolean {
    return this.#leaving.has(slot);
  }
}
