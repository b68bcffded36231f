/** The ports of a node in production. Tests replace them to inject faults. */
import type { Clock } from "@quipu/core";
import type { MachineOptions } from "@quipu/state";
import { NodeClock } from "./node-clock.ts";
import { NodeDisk, type WatchedDisk } from "./node-disk.ts";

export interface NodePorts {
  readonly clock: Clock;
  /** Opens a disk with `directory` as its root. */
  openDisk(directory: string): WatchedDisk;
  /** Tests only: makes chosen commands throw while they are applied. */
  readonly beforeApply?: MachineOptions["beforeApply"];
}

/** Returns the production ports. `onSync` is called with the duration of each fdatasync. */
export function nodePorts(onSync: (durationMs: number) => void, isResting?: () => boolean): NodePorts {
  return { clock: new NodeClock(undefined, isResting), openDisk: (directory) => new NodeDisk(directory, { onSync }) };
}
