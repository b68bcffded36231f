/**
 * Reads the log position of a shard's state from a node's disk, as a crash right now would leave it, without the code
 * under test.
 */
import type { SimulatedDisk } from "../disk.ts";

/** Returns the position of the shard's durable state, or 0 if there is none. */
export function durablePosition(disk: SimulatedDisk, shard: number): number {
  const start = disk.durable(`store/shard-${shard}`)?.subarray(0, 64);
  return Number(/"position":(\d+)/.exec(new TextDecoder().decode(start))?.[1] ?? 0);
}
