/**
 * One number for how much a shard asks of a node, so that nodes can be compared: 1 is about what a node of size 1 can do. The
 * constant part makes idle shards count as well, and keeps small changes of small loads from moving anything.
 */
import type { PlannedNode, PlannedShard } from "./cluster-picture.ts";

/** Only their ratios matter to the planner. Measured on one core: docs/benchmarks.md. */
const commandsPerNode = 100_000;
const bytesPerNode = 4 * 1024 ** 3;
/** Of an idle shard: heartbeats, checkpoints, a table entry. As much as 1,000 commands/s. */
const idleWork = 0.01;

/** Sizes beyond this are typing errors. */
const sizeMax = 1_000;

/** Of each replica: all of them apply every change, and have every key. */
export function replicaWork({ bytes, commandsPerSecond }: PlannedShard): number {
  return idleWork + commandsPerSecond / commandsPerNode + bytes / bytesPerNode;
}

/** What its leader does beside that: it sends every record to the others. */
export function leaderWork({ commandsPerSecond }: PlannedShard): number {
  return idleWork + commandsPerSecond / commandsPerNode;
}

/** Undefined: the label says no size. */
export function sizeLabel({ labels }: PlannedNode): number | undefined {
  const { size } = labels;
  const number = Number(size);
  return size !== undefined && number > 0 && number <= sizeMax ? number : undefined;
}
