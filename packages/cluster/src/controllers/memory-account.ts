/**
 * Works out how much of a node's memory is in use, and what else fits (docs/design/storage.md#limits). The resident size
 * alone does not say that, because the allocator keeps freed memory for the next entries, of whichever shard.
 *
 *     0 ─────── process and shards ─────── limit ── copy of a split ── its checkpoint ── high-water mark ─────── memory
 */
import type { MachineSizes, MemoryBudget } from "@quipu/shard";

/** What the operating system and V8 report, in bytes. */
export interface MemoryReadings {
  /** The memory of the machine or the container, or the part of it that the operator has given to this node. */
  readonly memoryBytes: number;
  readonly residentBytes: number;
  /** The old generation of the JavaScript heap has a limit of its own. Strings, locks and sessions are there. */
  readonly heapBytes: number;
  readonly heapBytesMax: number;
}

export interface MemoryUse {
  readonly usedBytes: number;
  /** At this size, new keys are refused. */
  readonly limitBytes: number;
  readonly budget: MemoryBudget | undefined;
}

/** The rest of the memory is for clients, checkpoints, splits, and the filters of idempotency keys, which go on growing. */
const memoryShareMax = 0.85;
/** Dead buffers, waiting requests and a checkpoint take this much on any machine. A tiny one keeps a quarter instead. */
const headroomBytesMin = 128 * 1024 ** 2;
/** The share of the headroom that the copy of a split may take. Its checkpoint takes as much again. */
const copyShare = 0.3;
/** The share of the headroom that these two and their garbage may leave resident. */
const highShare = 0.7;
/** A state may always have this size. In a tiny container the process alone reaches the limit, and no deletion helps. */
const stateBytesMin = 8 * 1024 ** 2;
/** The process beside its state, under load. An idle one takes half of that. In a tiny container, it gets a share of the limit. */
const loadedProcessBytes = 224 * 1024 ** 2;
const loadedProcessShareMax = 0.6;
/** A change by less than this share of the memory may be garbage, or an error of the estimates. */
const noticeableShare = 0.02;
/** The time after which nothing refers to a dropped replica any more. */
const droppedMs = 500;

/** Returns the part of a node's memory limit that its state may take. */
export function stateBytesMaxOf(limitBytes: number): number {
  return limitBytes - Math.min(loadedProcessBytes, loadedProcessShareMax * limitBytes);
}

/** Returns the size of the shards that a node with this memory can load: that of a full node's, with the copy of a split. */
export function loadableBytesOf(memoryBytes: number): number {
  const headroomBytes = headroomOf(memoryBytes);
  return Math.floor(stateBytesMaxOf(memoryBytes - headroomBytes) + copyShare * headroomBytes);
}

function headroomOf(memoryBytes: number): number {
  return Math.max((1 - memoryShareMax) * memoryBytes, Math.min(headroomBytesMin, memoryBytes / 4));
}

interface Marks {
  readonly limitBytes: number;
  /** Splits and their garbage may leave the process at this size. Beyond it, freed memory has not been reused. */
  readonly highBytes: number;
  readonly noticeableBytes: number;
}

export class MemoryAccount {
  readonly #collectGarbage: (() => void) | undefined;
  /** The largest state for which the process has had room, and the size of the process then. */
  #peak = { processBytes: 0, stateBytes: 0 };
  /** The smallest state since then, and the highest memory of the process before the state grew again. */
  #low = this.#peak;
  /** The most that the state and the copies of splits have taken together. */
  #withCopiesBytes = 0;
  /** The most that the machines have held since the last garbage collection, and the time since which they hold much less. */
  #held: { readonly bytes: number; readonly lessSinceMs?: number } = { bytes: 0 };
  /** The lowest resident size since the last garbage collection above the high-water mark. */
  #lowestBytes = 0;

  constructor(collectGarbage: (() => void) | undefined) {
    this.#collectGarbage = collectGarbage;
  }

  /** Takes a measurement. `sizes` are the sums over the node's replicas. */
  update(nowMs: number, readings: MemoryReadings, sizes: MachineSizes): MemoryUse {
    const { memoryBytes, residentBytes, heapBytes, heapBytesMax } = readings;
    const { memoryBytes: stateBytes, filterBytes, copyBytes, unfreedBytes } = sizes;
    const headroomBytes = headroomOf(memoryBytes);
    const limitBytes = Math.round(memoryBytes - headroomBytes);
    const spareBytes = copyShare * headroomBytes;
    const marks = {
      limitBytes,
      highBytes: limitBytes + highShare * headroomBytes,
      noticeableBytes: noticeableShare * memoryBytes,
    };
    // An idle node must not take so much that load would end it, so it counts as large as it would be under load.
    const stateBytesMax = stateBytesMaxOf(limitBytes);
    const ofStateBytes = limitBytes - (stateBytesMax - stateBytes);
    const usedBytes = Math.max(this.#usedBytes(readings, sizes, marks), ofStateBytes);
    const roomBytes = limitBytes - usedBytes;
    // Garbage comes and goes, and must not make the planner move shards.
    const heldBytesMax = Math.max(this.#peak.stateBytes, stateBytes + roomBytes);
    const splitBytes = copyBytes + unfreedBytes;
    const garbageBytes = this.#collect(nowMs, stateBytes + splitBytes, readings, marks);
    // A copy reuses what earlier ones have freed. Of new memory above the limit, it leaves half to its checkpoint.
    const belowHighBytes = limitBytes + 2 * spareBytes - Math.max(residentBytes, limitBytes);
    const newBytes = Math.max(0, limitBytes - residentBytes) + Math.min(belowHighBytes / 2, belowHighBytes);
    const reusedBytes = this.#withCopiesBytes - stateBytes;
    const isTiny = stateBytes + filterBytes < stateBytesMin && heapBytes < memoryShareMax * heapBytesMax;
    return {
      // A copy may take most of the room for keys, and new keys must not take that part again.
      usedBytes: Math.max(usedBytes, ofStateBytes + splitBytes - spareBytes),
      limitBytes: Math.max(limitBytes, isTiny ? usedBytes + stateBytesMin - stateBytes : 0),
      budget: {
        shardBytesMax: Math.max(stateBytesMin, filterBytes + Math.min(stateBytesMax, heldBytesMax)),
        copyBytesMax: Math.max(
          0,
          Math.min(reusedBytes + newBytes, Math.max(0, roomBytes / 2, roomBytes - spareBytes) + spareBytes),
        ),
        unfreedBytes: splitBytes + garbageBytes,
      },
    };
  }

  /** What has left the state since its peak counts as free. So a node can hold again what it has held before. */
  #usedBytes(readings: MemoryReadings, { memoryBytes: stateBytes, copyBytes }: MachineSizes, marks: Marks): number {
    const { memoryBytes, residentBytes, heapBytes, heapBytesMax } = readings;
    const { limitBytes, highBytes, noticeableBytes } = marks;
    const ofHeapBytes = (heapBytes / heapBytesMax) * memoryBytes;
    const processBytes = Math.max(residentBytes, ofHeapBytes);
    const low = this.#low;
    // Deletions and their checkpoint take memory too. Only growth with new entries makes a new peak.
    const hasGrown = stateBytes > low.stateBytes + noticeableBytes / 4;
    const isRegrown = hasGrown && processBytes > Math.max(highBytes, low.processBytes + noticeableBytes);
    // The part of a copy that fits below the limit is room for keys later.
    const fittingBytes = stateBytes + Math.max(0, copyBytes - Math.max(0, processBytes - limitBytes));
    this.#withCopiesBytes = Math.max(isRegrown ? 0 : this.#withCopiesBytes, stateBytes + copyBytes);
    if (fittingBytes >= this.#peak.stateBytes || isRegrown) {
      this.#peak = { processBytes, stateBytes: fittingBytes };
      this.#low = { processBytes, stateBytes };
    } else if (!hasGrown) {
      this.#low = {
        processBytes: Math.max(low.processBytes, processBytes),
        stateBytes: Math.min(low.stateBytes, stateBytes),
      };
    }
    const freedBytes = this.#peak.stateBytes - stateBytes;
    const highestBytes = Math.max(processBytes, this.#peak.processBytes);
    const isReusing = freedBytes > noticeableBytes / 4 && processBytes < highBytes;
    const fullBytes = isReusing ? Math.min(highestBytes, Math.max(limitBytes, ofHeapBytes)) : highestBytes;
    return Math.max(0, Math.min(processBytes, fullBytes - freedBytes));
  }

  /**
   * V8 knows neither when a shard has left nor how near the limit is, and would let the process grow before it looks for
   * garbage. Returns the bytes for which a collection is due.
   */
  #collect(nowMs: number, bytes: number, { residentBytes, memoryBytes }: MemoryReadings, marks: Marks): number {
    const { bytes: most, lessSinceMs = nowMs } = this.#held;
    const hasShrunk = bytes <= most - marks.noticeableBytes && residentBytes > memoryBytes / 2;
    const isDropped = hasShrunk && nowMs - lessSinceMs >= droppedMs;
    this.#held = isDropped ? { bytes } : { bytes: Math.max(most, bytes), ...(hasShrunk && { lessSinceMs }) };
    const isRising = residentBytes > Math.max(marks.highBytes, this.#lowestBytes + marks.noticeableBytes);
    this.#lowestBytes = isRising ? residentBytes : Math.min(this.#lowestBytes, residentBytes);
    if (isDropped || isRising) this.#collectGarbage?.();
    return hasShrunk ? this.#held.bytes - bytes : 0;
  }
}
