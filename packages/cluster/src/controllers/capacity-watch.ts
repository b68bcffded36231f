/**
 * Watches how much memory and disk a node has left (docs/design/storage.md#limits). It says when each will be full, and
 * has the node's replicas report a shortage before the operating system would end the process or refuse a write.
 */
import type { Clock, Logger } from "@quipu/core";
import type { ExternalService } from "@quipu/log";
import { Controller, type ControllerMonitor, type MachineSizes, type WriteGate } from "@quipu/shard";
import { shortageBits, shortageMs } from "@quipu/state";
import { diskReserveBytes } from "@quipu/store";
import { datastoreShareMax } from "../datastore/datastore.ts";
import { MemoryAccount, type MemoryReadings } from "./memory-account.ts";

/** What the operating system reports, in bytes. */
export interface MachineReadings extends MemoryReadings {
  readonly diskBytes: number;
  readonly freeDiskBytes: number;
}

type Glance = Pick<MachineReadings, "memoryBytes" | "residentBytes" | "freeDiskBytes">;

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
  /** Like `read`, for the figures that can change while the node rests. It is much cheaper. */
  readonly glance?: () => Promise<Glance>;
  /** Returns how full the node's datastore is, if that has a known limit. */
  readonly datastoreRoom?: () => ExternalService["room"];
  /** Returns the states of a standby, which has no replicas. */
  readonly standbyStates?: () => readonly MachineSizes[];
  /** Gets each measurement. Returns true if the shards can do without this node, and so need not refuse anything for it. */
  readonly isSpared?: (capacities: readonly Capacity[], ceilings: Ceilings) => boolean;
  readonly monitor?: ControllerMonitor | undefined;
}

const checkIntervalMs = 250;
/** The longest time between two whole checks of a resting node. */
const restingCheckMs = 5_000;
/** The share of the memory that not even the filters of idempotency keys get. */
const lastMemoryShare = 0.07;

const advice = {
  memory:
    "memory is full, so new keys and holds are rejected: delete keys, add nodes, or give the node more memory (if you store many strings, also raise --max-old-space-size in NODE_OPTIONS)",
  disk: "the disk is nearly full, so new keys, holds and idempotency keys are rejected: free up disk space, or expand the volume",
  datastore:
    "the datastore is nearly full, so new keys, holds and idempotency keys are rejected: delete keys or, with etcd, raise its quota and the etcd-quota-mebibytes setting",
  filters:
    "memory is exhausted, so new idempotency keys are also rejected: give the node more memory, or delete keys and restart it",
} as const;

export class CapacityWatch {
  /** Empty until the first check. */
  status: readonly Capacity[] = [];
  readonly #options: CapacityWatchOptions;
  readonly #controller: Controller;
  readonly #trends = { memory: new Trend(), disk: new Trend(), datastore: new Trend() };
  readonly #account: MemoryAccount;
  #reportedMs = -Infinity;
  /** The readings of the last check, and its time. */
  #checked: { readonly readings: Glance; readonly atMs: number } | undefined;
  /** The resources for which new keys are refused. */
  #short: readonly Capacity["resource"][] = [];

  constructor(options: CapacityWatchOptions) {
    this.#options = options;
    this.#account = new MemoryAccount(options.gate.resources.collectGarbage);
    this.#controller = new Controller(options, {
      name: "capacity",
      intervalMs: checkIntervalMs,
      reconcile: async () => void ((await this.#isFarFromFull()) || (await this.check())),
    });
  }

  /** True if the node rests, has little load, and still has half the room that it had at the last check. */
  async #isFarFromFull(): Promise<boolean> {
    const { clock, monitor, glance, datastoreRoom } = this.#options;
    const checked = this.#checked;
    if (monitor?.activity.restsFrom("load") !== true || checked === undefined || datastoreRoom?.() !== undefined)
      return false;
    if (clock.monotonicMs() - checked.atMs >= restingCheckMs) return false;
    // The check reports an error.
    const now = await glance?.().catch(() => undefined);
    return (
      now?.memoryBytes === checked.readings.memoryBytes &&
      now.residentBytes - checked.readings.residentBytes < this.roomOf("memory") / 2 &&
      checked.readings.freeDiskBytes - now.freeDiskBytes < this.roomOf("disk") / 2
    );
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
    this.#checked = { readings, atMs: clock.monotonicMs() };
    const { diskBytes, freeDiskBytes } = readings;
    const reserveBytes = diskReserveBytes(diskBytes);
    const before = this.#short;
    const room = this.#options.datastoreRoom?.();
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
      const isFull = this.#short.includes(resource);
      const wasFull = before.includes(resource);
      if (isFull && !wasFull) log.warn({ usedBytes, limitBytes }, advice[resource]);
      if (wasFull && fullInSeconds !== 0) log.info({ usedBytes, limitBytes }, `the ${resource} has free space again`);
      if (!isFull) continue;
      shortages |= resource === "memory" ? shortageBits.memory : shortageBits.disk;
      this.#controller.alarm(advice[resource]);
    }
    if (!isSpared && this.#haveFiltersNoRoom(readings)) {
      // Only the shortage of the disk refuses idempotency keys.
      shortages = shortageBits.memory | shortageBits.disk;
      this.#controller.alarm(advice.filters);
    }
    gate.resources.report({ shortages, diskBytes: this.roomOf("disk") });
    if (shortages === 0 || clock.monotonicMs() - this.#reportedMs < shortageMs / 4) return;
    this.#reportedMs = clock.monotonicMs();
    for (const replica of gate.resources.replicas) replica.moveTime();
  }

  #sum(what: keyof MachineSizes): number {
    const { gate, standbyStates } = this.#options;
    const { replicas } = gate.resources;
    const states = replicas.size > 0 ? [...replicas].map(({ machine }) => machine) : standbyStates?.();
    return (states ?? []).reduce((sum, state) => sum + state[what], 0);
  }

  /** Filters go on growing when the memory is full, and cannot use that of deleted entries. They must not take the rest. */
  #haveFiltersNoRoom({ memoryBytes, residentBytes }: MachineReadings): boolean {
    const filterBytes = this.#sum("filterBytes");
    const lastBytes = lastMemoryShare * memoryBytes;
    return filterBytes > lastBytes && residentBytes > memoryBytes - lastBytes;
  }

  #memory(readings: MachineReadings): Capacity {
    const { usedBytes, limitBytes, budget } = this.#account.update(this.#options.clock.monotonicMs(), readings, {
      memoryBytes: this.#sum("memoryBytes"),
      filterBytes: this.#sum("filterBytes"),
      copyBytes: this.#sum("copyBytes"),
      unfreedBytes: this.#sum("unfreedBytes"),
    });
    this.#options.gate.resources.report({ memory: budget });
    const ofFilters = this.#haveFiltersNoRoom(readings) ? readings.residentBytes : 0;
    return this.#capacity("memory", Math.max(usedBytes, ofFilters), limitBytes);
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
