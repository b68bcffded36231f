/**
 * The planner's measure of load ("work"): one number for what a shard costs a node, where 1 is about the capacity of a
 * node of size 1. A constant part makes idle shards count too, and keeps small changes of small loads from causing
 * moves.
 */
import type { PlannedNode, PlannedShard } from "./cluster-picture.ts";

/**
 * The commands per second that a node of size 1 can handle, measured on one core (docs/benchmarks.md). Only the ratios
 * of these constants matter.
 */
const commandsPerNode = 100_000;
const bytesPerNode = 4 * 1024 ** 3;
/** The load of an idle shard (heartbeats, checkpoints, a table entry). It equals 1,000 commands/s. */
const idleWork = 0.01;

/** The largest valid `size` label. Larger values are taken for typing errors. */
const sizeMax = 1_000;

/** Returns the load of one replica of the shard. Every replica applies every change and stores every key. */
export function replicaWork({ bytes, commandsPerSecond }: PlannedShard): number {
  return idleWork + commandsPerSecond / commandsPerNode + bytes / bytesPerNode;
}

/** Returns the additional load of the shard's leader, which sends every record to the other replicas. */
export function leaderWork({ commandsPerSecond }: PlannedShard): number {
  return idleWork + commandsPerSecond / commandsPerNode;
}

/** Returns the node's `size` label as a number. Undefined if it is missing or invalid. */
export function sizeLabel({ labels }: PlannedNode): number | undefined {
  const { size } = labels;
  const number = Number(size);
  return size !== undefined && number > 0 && number <= sizeMax ? number : undefined;
}
