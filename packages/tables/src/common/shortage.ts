/**
 * A shortage: a node with a replica of the shard is running out of memory or disk (docs/design/storage.md#limits). What a
 * node measures must not decide an outcome, so it says so in its records. For a while after such a record, all replicas
 * refuse what would take more of it, whichever node sends the command.
 */
import { resourceBits } from "./owners.ts";

/** A set of shortages is a number with these bits. They are above the `resourceBits`, and errors have both. */
export const shortageBits: Readonly<Record<"memory" | "disk", number>> = { memory: 256, disk: 512 };

/** The log time for which a record's report holds. So the shortage of a node that has died ends by itself. */
export const shortageMs = 5_000;

/** The log times until which each shortage holds. */
export interface ShortageEnds {
  memoryMs: number;
  diskMs: number;
}

const ofMemory = resourceBits.keys | resourceBits.bytes | resourceBits.holds;
const ofDisk = ofMemory | resourceBits.idempotencyKeys;

/** Notes the shortages that a record reports. Returns those that hold now, with the resources that they exhaust. */
export function noteShortages(ends: ShortageEnds, reported: number, logTimeMs: number): number {
  const endMs = Math.min(logTimeMs + shortageMs, Number.MAX_SAFE_INTEGER);
  if ((reported & shortageBits.memory) !== 0) ends.memoryMs = endMs;
  if ((reported & shortageBits.disk) !== 0) ends.diskMs = endMs;
  return (
    (ends.memoryMs > logTimeMs ? shortageBits.memory | ofMemory : 0) |
    (ends.diskMs > logTimeMs ? shortageBits.disk | ofDisk : 0)
  );
}
