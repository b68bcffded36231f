/** Simulated disks for the state stores of tests. */
import { setImmediate } from "node:timers/promises";
import { SeededRandom } from "@quipu/core";
import { SimulatedDisk } from "@quipu/simulator";
import type { ManualClock } from "../src/testing/manual-clock.ts";

export function newDisk(seed: number = 1): SimulatedDisk {
  return new SimulatedDisk({ random: new SeededRandom(seed), complete: queueMicrotask });
}

/** Makes all writes fail with `code`, until the disk's fault rule is removed. */
export function failWrites(disk: SimulatedDisk, code: "ENOSPC" | "EIO"): void {
  disk.fault = ({ type }) => (type === "write" ? { type: "error", code } : undefined);
}

/** Like {@link ManualClock.settle}, but also waits for chains of disk operations of any length. */
export async function settleWithDisks(clock: ManualClock): Promise<void> {
  await clock.settle();
  await setImmediate();
  await clock.settle();
}
