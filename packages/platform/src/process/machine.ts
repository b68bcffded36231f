/** Reads the size of the machine's memory, and how much of it is used. */
import { totalmem } from "node:os";
import { getHeapSpaceStatistics, getHeapStatistics, setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { controlGroupMemoryBytes } from "./control-group.ts";

/** The limit of a container can change while it runs, and is read again after this time. */
const limitKeptMs = 2_000;
let limit = { bytes: 0, readMs: -Infinity };

/** Returns the memory of the machine, or the limit of the container if that is lower. */
export function machineMemoryBytes(): number {
  const readMs = performance.now();
  if (readMs - limit.readMs >= limitKeptMs) limit = { bytes: Math.min(totalmem(), controlGroupMemoryBytes()), readMs };
  return limit.bytes;
}

/** The most that the young generation takes of the heap's limit: three times the semi-space of bin/quipu. */
const youngBytesMax = 96 * 1024 ** 2;

/** Returns the resident size of the process, and the use and the limit of the heap's old generation. */
export function readMemory(): Readonly<Record<"residentBytes" | "heapBytes" | "heapBytesMax", number>> {
  const old = getHeapSpaceStatistics().filter((space) => !space.space_name.startsWith("new_"));
  const limit = getHeapStatistics().heap_size_limit;
  return {
    residentBytes: process.memoryUsage.rss(),
    heapBytes: old.reduce((sum, space) => sum + space.space_used_size, 0),
    heapBytesMax: Math.max(limit / 2, limit - youngBytesMax),
  };
}

let collect: (() => void) | undefined;

/** Runs a full garbage collection. Only a new context gets the function for that, so the global object stays as it is. */
export function collectGarbage(): void {
  if (collect === undefined) setFlagsFromString("--expose-gc");
  collect ??= runInNewContext("gc") as () => void;
  collect();
}
