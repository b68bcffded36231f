/** Which entries go to the new shard when a shard is split. */
import type { SlotSet } from "@quipu/routing";
import { systemDatabase } from "../common/codec-fields.ts";

export class SplitRange {
  readonly #leaving: SlotSet;

  constructor(leaving: SlotSet) {
    this.#leaving = leaving;
  }

  /** Data of the cluster itself stay, whatever their slots are: the first shard has them. */
  hasKey(database: number, slot: number): boolean {
    return database !== systemDatabase && this.#leaving.has(slot);
  }

  hasSlot(slot: number): boolean {
    return this.#leaving.has(slot);
  }
}
