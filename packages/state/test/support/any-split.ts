/** Splits for the codec, with any fields there can be. */
import fc from "fast-check";
import { type Slots, SlotSet, slotCount } from "@quipu/routing";
import type { SplitCommand } from "@quipu/tables/common/split-command";
import { anyCount } from "./fields.ts";

const slots = fc.array(
  fc.nat(slotCount - 1).map((slot): Slots => [slot, Math.min(slot + 9, slotCount - 1)]),
  { maxLength: 3 },
);
const slotSet = slots.map((ranges) => SlotSet.of(ranges));

export const anySplit: fc.Arbitrary<SplitCommand> = fc.record({
  type: fc.constant("split" as const),
  child: anyCount,
  epoch: anyCount,
  base: anyCount,
  leaving: slotSet,
  staying: slotSet,
  isPlanned: fc.constantFrom(undefined, true),
});
