/**
 * A log position for each hash slot. The positions of a slot only grow, whichever shards it passes through, so these keep
 * their meaning across splits and merges.
 */
import { keySlot, slotCount, SlotSet } from "@quipu/routing";

export const allSlots: SlotSet = SlotSet.of([[0, slotCount - 1]]);

/** The slots from `first` up to the next run. Their position is Infinity if none of their past changes is wanted. */
export interface SlotRun {
  readonly first: number;
  readonly position: number;
}

/** Immutable. */
export class SlotPositions {
  /** In ascending order, from slot 0. */
  readonly runs: readonly SlotRun[];

  private constructor(runs: readonly SlotRun[]) {
    this.runs = runs;
  }

  static all(position: number): SlotPositions {
    return new SlotPositions([{ first: 0, position }]);
  }

  /** Returns undefined unless the runs ascend from slot 0. */
  static of(runs: readonly SlotRun[]): SlotPositions | undefined {
    const ascend = runs.every(({ first }, at) => first < (runs[at + 1]?.first ?? slotCount));
    return runs[0]?.first === 0 && ascend ? new SlotPositions(runs) : undefined;
  }

  /** `slot:position` for each run. */
  get text(): string {
    return this.runs.map(({ first, position }) => `${first}:${position === Infinity ? 0 : position}`).join(",");
  }

  ofKey(key: Uint8Array): number {
    const slot = this.runs.length === 1 ? 0 : keySlot(key);
    return (this.runs.findLast(({ first }) => first <= slot) as SlotRun).position;
  }

  lowest(slots: SlotSet = allSlots): number {
    return this.#fold(slots, Math.min, Infinity);
  }

  highest(slots: SlotSet = allSlots): number {
    return this.#fold(slots, Math.max, 0);
  }

  /** Returns positions in which these slots have at least `position`. */
  raised(slots: SlotSet, position: number): SlotPositions {
    return this.changed(slots, (own) => Math.max(own, position));
  }

  /** Returns positions in which those of these slots that had none have `position`. */
  begun(slots: SlotSet, position: number): SlotPositions {
    return this.changed(slots, (own) => (own === Infinity ? position : own));
  }

  /** Returns positions in which the other slots have none. */
  within(slots: SlotSet): SlotPositions {
    return this.changed(allSlots.without(slots), () => Infinity);
  }

  changed(slots: SlotSet, change: (position: number) => number): SlotPositions {
    const runs: SlotRun[] = [];
    this.#cut(slots, (first, own, isInside) => {
      const position = isInside ? change(own) : own;
      if (position !== runs.at(-1)?.position) runs.push({ first, position });
    });
    return new SlotPositions(runs);
  }

  #fold(slots: SlotSet, choose: (left: number, right: number) => number, initial: number): number {
    let chosen = initial;
    this.#cut(slots, (_, position, isInside) => {
      if (isInside) chosen = choose(chosen, position);
    });
    return chosen;
  }

  /** Visits the runs in pieces that are all inside or all outside of the slots. */
  #cut({ ranges }: SlotSet, visit: (first: number, position: number, isInside: boolean) => void): void {
    for (let slot = 0, run = 0, range = 0; slot < slotCount;) {
      const [first, last] = ranges[range] ?? [slotCount, slotCount];
      const runEnd = this.runs[run + 1]?.first ?? slotCount;
      visit(slot, (this.runs[run] as SlotRun).position, slot >= first);
      slot = Math.min(runEnd, slot >= first ? last + 1 : first);
      if (slot === runEnd) run++;
      if (slot > last) range++;
    }
  }
}
