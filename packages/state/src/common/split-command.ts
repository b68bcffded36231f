/**
 * The command that splits a shard (docs/design/sharding.md#splits): some of its slots go to a new shard. It is alone in
 * its record. After it, the two shards are independent.
 */
import { type ByteReader, type ByteWriter, DecodeError } from "@quipu/core";
import { isRange, type Slots, SlotSet, slotCount } from "@quipu/routing";

export interface SplitCommand {
  readonly type: "split";
  /** The number of the new shard. */
  readonly child: number;
  /** The epoch of both shards after the split: one more than the current epoch. */
  readonly epoch: number;
  /**
   * The last position before the log of the new shard, higher than any that the old shard has reached. So the versions
   * of a counter still grow after it has moved.
   */
  readonly base: number;
  readonly leaving: SlotSet;
  readonly staying: SlotSet;
}

export function writeSplit(writer: ByteWriter, { child, epoch, base, leaving, staying }: SplitCommand): void {
  writer.varint(child);
  writer.varint(epoch);
  writer.varint(base);
  writeSlotSet(writer, leaving);
  writeSlotSet(writer, staying);
}

export function readSplit(reader: ByteReader): SplitCommand {
  const [child, epoch, base] = [reader.varint(), reader.varint(), reader.varint()];
  return { type: "split", child, epoch, base, leaving: readSlotSet(reader), staying: readSlotSet(reader) };
}

export function writeSlotSet(writer: ByteWriter, { ranges }: SlotSet): void {
  writer.varint(ranges.length);
  for (const [first, last] of ranges) {
    writer.u16(first);
    writer.u16(last);
  }
}

/** Throws DecodeError if the ranges are not as {@link writeSlotSet} writes them: each set has one encoding. */
export function readSlotSet(reader: ByteReader): SlotSet {
  const count = reader.itemCount(slotCount / 2, 4);
  const ranges: Slots[] = [];
  for (let at = 0, next = 0; at < count; at++) {
    const [first, last] = [reader.u16(), reader.u16()];
    if (!isRange(first, last) || first < next) throw new DecodeError(`no range of slots: ${first}-${last}`);
    ranges.push([first, last]);
    next = last + 2;
  }
  return SlotSet.of(ranges);
}
