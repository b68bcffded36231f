/**
 * The command that splits a shard (docs/design/sharding.md#splits): some of its slots go to a new shard. It is alone in
 * its record. After it, the two shards are independent.
 */
import { type Codec, codec } from "@quipu/core";
import { isRange, slotCount, type Slots, SlotSet } from "@quipu/routing";

const rangeCodec: Codec<Slots> = {
  bytesMin: 4,
  write(writer, [first, last]) {
    writer.u16(first);
    writer.u16(last);
  },
  read: (reader) => [reader.u16(), reader.u16()],
};

/** The ranges must ascend and not touch, so that each set has one encoding. */
function rangesFault(ranges: readonly Slots[]): string | undefined {
  const wrong = ranges.find(([first, last], at) => !isRange(first, last) || first < (ranges[at - 1]?.[1] ?? -2) + 2);
  return wrong && `no range of slots: ${wrong.join("-")}`;
}

export const slotSetCodec: Codec<SlotSet> = codec.mapped(
  codec.checked(codec.list(rangeCodec, slotCount / 2), rangesFault),
  ({ ranges }: SlotSet) => ranges,
  (ranges) => SlotSet.of(ranges),
);

/** The fields after the opcode. */
export const splitCodec = codec.struct({
  type: codec.constant("split"),
  /** The number of the new shard. */
  child: codec.varint,
  /** The epoch of both shards after the split: one more than the current epoch. */
  epoch: codec.varint,
  /**
   * The last position before the log of the new shard, higher than any that the old shard has reached. So the versions
   * of a counter still grow after it has moved.
   */
  base: codec.varint,
  leaving: slotSetCodec,
  staying: slotSetCodec,
  /** True if the planner has asked for the split. Only a restore reads it, because it has no later shard map. */
  isPlanned: codec.optional(codec.flag),
});

export type SplitCommand = codec.ValueOf<typeof splitCodec>;
