/** The memory, disk and steps that the replicas of a node may use (docs/design/health.md). */
import type { CounterMachine } from "@quipu/state";

/** What the memory of a node takes, in the estimates of {@link CounterMachine.memoryBytes}. */
export interface MemoryBudget {
  /** The size that its shards may have together. */
  readonly shardBytesMax: number;
  /** The size of a second copy that it can hold for a while, even if it is full. */
  readonly copyBytesMax: number;
  /** The part of that which is taken: by the copies of splits, and by keys that have left but are not freed yet. */
  readonly unfreedBytes: number;
}

export type MachineSizes = Pick<CounterMachine, "memoryBytes" | "filterBytes" | "copyBytes" | "unfreedBytes">;

/** The result of the last look at the node's memory and disk. */
interface Room {
  /** The `shortageBits` that the node's replicas report in their records. The state machines do the refusing. */
  readonly shortages: number;
  /** The bytes that the disk takes before it is short. Infinity if unknown. */
  readonly diskBytes: number;
  /** Undefined if unknown. */
  readonly memory: MemoryBudget | undefined;
}

export interface NodeResourcesOptions {
  /** Returns the setting for the steps of a request, which the node's records carry. Undefined for the default. */
  readonly stepsMax?: () => number | undefined;
  /** Lets new entries use the memory of dropped ones at once. It pauses the process. */
  readonly collectGarbage?: () => void;
}

export class NodeResources {
  /** The replicas of the node, which add and remove themselves. An idle one has to write a record to report anything. */
  readonly replicas: Set<{ moveTime(): void; readonly machine: MachineSizes }> = new Set();
  readonly collectGarbage: (() => void) | undefined;
  readonly #stepsMax: NodeResourcesOptions["stepsMax"];
  #room: Room = { shortages: 0, diskBytes: Infinity, memory: undefined };

  constructor({ stepsMax, collectGarbage }: NodeResourcesOptions) {
    this.#stepsMax = stepsMax;
    this.collectGarbage = collectGarbage;
  }

  get stepsMax(): number | undefined {
    return this.#stepsMax?.();
  }

  get room(): Room {
    return this.#room;
  }

  report(measured: Partial<Room>): void {
    this.#room = { ...this.#room, ...measured };
  }
}
