/**
 * Watches how much memory and disk a node has left (docs/design/storage.md#limits). It says when each will be full, and
 * has the node's replicas report a shortage before the operating system would end the process or refuse a write.
 */
import type { Clock, Logger } from "@quipu/core";
import type { ExternalService } from "@quipu/log";
import { Controller, type ControllerMonitor, type WriteGate } from "@quipu/shard";
import { type CounterMachine, shortageBits, shortageMs } from "@quipu/state";
import { diskReserveBytes } from "@quipu/store";
import { datastoreShareMax } from "../datastore/datastore.ts";

/** What the operating system reports, in bytes. */
export interface MachineReadings {
  /** The memory of the machine or the container, or the part of it that the operator has given to this node. */
  readonly memoryBytes: number;
  readonly residentBytes: number;
  /** The old generation of the JavaScript heap has a limit of its own. Strings, locks and sessions are there. */
  readonly heapBytes: number;
  readonly heapBytesMax: number;
  readonly diskBytes: number;
  readonly freeDiskBytes: number;
}

/** The use of the memory or the disk of a node, or of its datastore. */
export interface Capacity {
  readonly resource: "memory" | "disk" | "datastore";
  readonly usedBytes: number;
  /** At this size, the node's shards refuse what would take more. */
  readonly limitBytes: number;
  /** The time until then, at the growth of the last hour: 0 if it is full, null if it does not grow. */
  readonly fullInSeconds: number | null;
}

/** The use at which the memory or the disk of a node is at its very end. */
export type Ceilings = Readonly<Record<"memory" | "disk", number>>;

export interface CapacityWatchOptions {
  readonly clock: Clock;
  readonly log: Logger;
  readonly gate: WriteGate;
  readonly read: () => Promise<MachineReadings>;
  /** Returns how full the node's datastore is, if that has a known limit. */
  readonly datastoreRoom?: () => ExternalService["room"];
  /** Returns the states of a standby, which has no replicas. */
  readonly standbyStates?: () => readonly Pick<CounterMachine, "memoryBytes" | "filterBytes">[];
  /** Gets each measurement. Returns true if the shards can do without this node, and so need not refuse anything for it. */
  readonly isSpared?: (capacities: readonly Capacity[], ceilings: Ceilings) => boolean;
  readonly monitor?: ControllerMonitor | undefined;
}

const checkIntervalMs = 250;
/** The rest of the memory is for clients, checkpoints, and the filters of idempotency keys, which go on growing. */
const memoryShareMax = 0.85;
/** The share of the memory that not even these filters get. */
const lastMemoryShare = 0.07;
/** Dead buffers, waiting requests and a checkpoint take this much on any machine. A tiny one keeps a quarter instead. */
const headroomBytesMin = 128 * 1024 ** 2;
/** A state may always have this size. In a tiny container the process alone reaches the limit, and no deletion helps. */
const stateBytesMin = 8 * 1024 ** 2;
/** A process that has grown by this share of its limit has not reused the memory that was freed. */
const regrowthShare = 0.02;

const advice = {
  memory:
    "the memory is full, so new keys and holds are refused: delete keys, or give the node more memory, or add nodes",
  disk: "the disk is nearly full, so new keys, holds and idempotency keys are refused: free some space, or enlarge the volume",
  datastore:
    "the datastore is nearly full, so new keys, holds and idempotency keys are refused: delete keys, or raise its limit",
  filters:
    "the memory is used up, so new idempotency keys are refused too: give the node more memory, or keep them for a shorter time, or delete keys and restart it",
} as const;

export class CapacityWatch {
  /** Empty until the first check. */
  status: readonly Capacity[] = [];
  readonly #options: CapacityWatchOptions;
  readonly #controller: Controller;
  readonly #trends = { memory: new Trend(), disk: new Trend(), datastore: new Trend() };
  /** The size of the state when the process had its highest memory so far. */
  #peak = { processBytes: 0, stateBytes: 0 };
  /** The smallest state since then, and the highest memory of the process before the state grew again. */
  #low = this.#peak;
  #reportedMs = -Infinity;
  /** The resources for which new keys are refused. */
  #short: readonly Capacity["resource"][] = [];

  constructor(options: CapacityWatchOptions) {
    this.#options = options;
    this.#controller = new Controller(options, {
      name: "capacity",
      intervalMs: checkIntervalMs,
      reconcile: () => this.check(),
    });
  }

  close(): Promise<void> {
    return this.#controller.close();
  }

  /** Returns the bytes that are left below the limit. Infinity before the first check. */
  roomOf(resource: Capacity["resource"]): number {
    const found = this.status.find((each) => each.resource === resource);
    return found === undefined ? Infinity : Math.max(0, found.limitBytes - found.usedBytes);
  }

  async check(): Promise<void> {
    const { clock, gate, log, read } = this.#options;
    const readings = await read().catch((error: unknown) => this.#controller.failed(error));
    if (readings === undefined) return;
    const { diskBytes, freeDiskBytes } = readings;
    const reserveBytes = diskReserveBytes(diskBytes);
    const [before, room] = [this.#short, this.#options.datastoreRoom?.()];
    this.status = [
      this.#memory(readings),
      // Some file systems report no size.
      ...(diskBytes > 0 ? [this.#capacity("disk", diskBytes - freeDiskBytes, diskBytes - reserveBytes)] : []),
      ...(room === undefined ? [] : [this.#capacity("datastore", room.usedBytes, datastoreShareMax * room.bytesMax)]),
    ];
    const ceilings = { memory: (1 - lastMemoryShare) * readings.memoryBytes, disk: diskBytes };
    const isSpared = this.#options.isSpared?.(this.status, ceilings) === true;
    this.#short = this.status.flatMap(({ resource, fullInSeconds }) =>
      fullInSeconds === 0 && (resource === "datastore" || !isSpared) ? resource : [],
    );
    let shortages = 0;
    for (const { resource, fullInSeconds, usedBytes, limitBytes } of this.status) {
      const [isFull, wasFull] = [this.#short.includes(resource), before.includes(resource)];
      if (isFull && !wasFull) log.warn({ usedBytes, limitBytes }, advice[resource]);
      if (wasFull && fullInSeconds !== 0) log.info({ usedBytes, limitBytes }, `the ${resource} has room again`);
      if (!isFull) continue;
      shortages |= resource === "memory" ? shortageBits.memory : shortageBits.disk;
      this.#controller.alarm(advice[resource]);
    }
    if (!isSpared && this.#haveFiltersNoRoom(readings)) {
      // Only the shortage of the disk refuses idempotency keys.
      shortages = shortageBits.memory | shortageBits.disk;
      this.#controller.alarm(advice.filters);
    }
    gate.shortages = shortages;
    gate.diskRoomBytes = this.roomOf("disk");
    if (shortages === 0 || clock.monotonicMs() - this.#reportedMs < shortageMs / 4) return;
    this.#reportedMs = clock.monotonicMs();
    for (const replica of gate.replicas) replica.moveTime();
  }

  #sum(what: "memoryBytes" | "filterBytes"): number {
    const { gate, standbyStates } = this.#options;
    const states = gate.replicas.size > 0 ? [...gate.replicas].map(({ machine }) => machine) : standbyStates?.();
    return (states ?? []).reduce((sum, state) => sum + state[what], 0);
  }

  /** Filters go on growing when the memory is full, and cannot use that of deleted entries. They must not take the rest. */
  #haveFiltersNoRoom({ memoryBytes, residentBytes }: MachineReadings): boolean {
    const filterBytes = this.#sum("filterBytes");
    const lastBytes = lastMemoryShare * memoryBytes;
    return filterBytes > lastBytes && residentBytes > memoryBytes - lastBytes;
  }

  #memory(readings: MachineReadings): Capacity {
    const { memoryBytes, heapBytes, heapBytesMax } = readings;
    const stateBytes = this.#sum("memoryBytes");
    const usedBytes = Math.max(
      this.#usedMemory(readings, stateBytes),
      this.#haveFiltersNoRoom(readings) ? readings.residentBytes : 0,
    );
    const limitBytes = Math.min(
      memoryShareMax * memoryBytes,
      memoryBytes - Math.min(headroomBytesMin, memoryBytes / 4),
    );
    const isTiny = stateBytes + this.#sum("filterBytes") < stateBytesMin && heapBytes < memoryShareMax * heapBytesMax;
    return this.#capacity(
      "memory",
      usedBytes,
      Math.max(limitBytes, isTiny ? usedBytes + stateBytesMin - stateBytes : 0),
    );
  }

  /** The process keeps the memory of deleted entries for new ones. So what was deleted since its peak counts as free. */
  #usedMemory({ residentBytes, heapBytes, heapBytesMax, memoryBytes }: MachineReadings, stateBytes: number): number {
    const processBytes = Math.max(residentBytes, (heapBytes / heapBytesMax) * memoryBytes);
    const [low, regrowthBytes] = [this.#low, regrowthShare * memoryBytes];
    // Deletions and their checkpoint take memory too. Only growth with new entries makes a new peak.
    const hasGrown = stateBytes > low.stateBytes + regrowthBytes / 4;
    if (stateBytes >= this.#peak.stateBytes || (hasGrown && processBytes > low.processBytes + regrowthBytes)) {
      this.#peak = this.#low = { processBytes, stateBytes };
    } else if (!hasGrown) {
      this.#low = {
        processBytes: Math.max(low.processBytes, processBytes),
        stateBytes: Math.min(low.stateBytes, stateBytes),
      };
    }
    const freedBytes = this.#peak.stateBytes - stateBytes;
    return Math.max(0, Math.min(processBytes, Math.max(processBytes, this.#peak.processBytes) - freedBytes));
  }

  #capacity(resource: Capacity["resource"], usedBytes: number, limitBytes: number): Capacity {
    const perSecond = this.#trends[resource].add(this.#options.clock.monotonicMs(), usedBytes);
    const fullInSeconds =
      usedBytes >= limitBytes ? 0 : perSecond > 0 ? Math.ceil((limitBytes - usedBytes) / perSecond) : null;
    return { resource, usedBytes: Math.round(usedBytes), limitBytes: Math.round(limitBytes), fullInSeconds };
  }
}

const sampleMs = 10_000;
const samplesMax = 360;
const samplesMin = 30;

/** The growth of a size. Merges and garbage make it go up and down, so only the low points count. */
class Trend {
  readonly #samples: number[] = [];
  #nextMs = -Infinity;
  #perSecond = 0;

  /** Takes the present size, and returns the growth in bytes a second. */
  add(nowMs: number, bytes: number): number {
    if (nowMs < this.#nextMs) return this.#perSecond;
    this.#nextMs = nowMs + sampleMs;
    const samples = this.#samples;
    if (samples.push(bytes) > samplesMax) samples.shift();
    if (samples.length < samplesMin) return 0;
    const third = Math.floor(samples.length / 3);
    const [early, middle, late] = [3, 2, 1].map((back) =>
      Math.min(...samples.slice(-back * third).slice(0, third)),
    ) as [number, number, number];
    // One step, such as an import, is no trend.
    this.#perSecond = Math.min(middle - early, late - middle) / ((third * sampleMs) / 1000);
    return this.#perSecond;
  }
}
