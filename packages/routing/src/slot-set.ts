/** A set of hash slots, as ranges. Immutable. */
import { invariant } from "@quipu/core";
import { slotCount } from "./slot.ts";

/** Slots `first` to `last`, inclusive. */
export type Slots = readonly [first: number, last: number];

export class SlotSet {
  /** The ranges in ascending order. They never touch, so equal sets have equal ranges. */
  readonly ranges: readonly Slots[];
  readonly size: number;
  /** One bit for each slot. Made at the first use, because many sets are only compared or stored. */
  #bits: Uint8Array | undefined;

  private constructor(ranges: readonly Slots[]) {
    this.ranges = ranges;
    this.size = ranges.reduce((size, [first, last]) => size + last - first + 1, 0);
  }

  /** Creates a set from ranges, which may touch, overlap and be in any order. */
  static of(ranges: Iterable<Slots>): SlotSet {
    const joined: [first: number, last: number][] = [];
    for (const [first, last] of [...ranges].sort((left, right) => left[0] - right[0])) {
      invariant(isRange(first, last), `not a range of slots: ${first}-${last}`);
      const before = joined.at(-1);
      if (before !== undefined && first <= before[1] + 1) before[1] = Math.max(before[1], last);
      else joined.push([first, last]);
    }
    return new SlotSet(joined);
  }

  has(slot: number): boolean {
    return (((this.#bits ??= bitsOf(this.ranges))[slot >>> 3] as number) & bit(slot)) !== 0;
  }

  equals(other: SlotSet): boolean {
    return (
      this.ranges.length === other.ranges.length &&
      this.ranges.every(([first, last], at) => first === other.ranges[at]?.[0] && last === other.ranges[at][1])
    );
  }

  /** Returns the slots that are in this set but not in `other`. */
  without(other: SlotSet): SlotSet {
    const left: Slots[] = [];
    for (const [first, last] of this.ranges) {
      let from = first;
      for (const [otherFirst, otherLast] of other.ranges) {
        if (otherLast < from || otherFirst > last) continue;
        if (otherFirst > from) left.push([from, otherFirst - 1]);
        from = otherLast + 1;
      }
      if (from <= last) left.push([from, last]);
    }
    return new SlotSet(left);
  }

  /** Returns the union of both sets. */
  with(other: SlotSet): SlotSet {
    return SlotSet.of([...this.ranges, ...other.ranges]);
  }
}

/** True if `first` and `last` are valid slots and `first <= last`. */
export function isRange(first: number, last: number): boolean {
  return Number.isInteger(first) && Number.isInteger(last) && first >= 0 && first <= last && last < slotCount;
}

function bitsOf(ranges: readonly Slots[]): Uint8Array {
  const bits = new Uint8Array(slotCount / 8);
  for (const [first, last] of ranges) {
    bits.fill(255, (first + 7) >>> 3, last >>> 3);
    for (let step = 0; step < 8 && first + step <= last; step++) {
      for (const slot of [first + step, last - step]) bits[slot >>> 3] = (bits[slot >>> 3] as number) | bit(slot);
    }
  }
  return bits;
}

function bit(slot: number): number {
  return 1 << (slot & 7);
}
