/**
 * The writes that wait for the next frame of the log, already encoded in it, and the indexes that each group will have
 * once they are durable.
 */
import { invariant, QuipuError } from "@quipu/core";
import { entryKind } from "./format.ts";
import { FrameBuilder } from "./frame-builder.ts";
import type { LogTables } from "./log-tables.ts";
import type { WriteAheadLogLimits } from "./options.ts";

/** Called exactly once, in queue order. Without an error, the write is durable. */
export type Completion = (error: QuipuError | undefined) => void;

/**
 * One atomic write: a GroupWrite, or the removal of a group. All have the same object shape, because every commit uses
 * them.
 */
export interface QueuedWrite {
  readonly group: number;
  /** True for a lone trim or removal, which is valid whatever happens to the writes before it. */
  readonly independent: boolean;
  readonly removes: boolean;
  readonly hardState: Uint8Array | undefined;
  readonly restartAt: number | undefined;
  /** First index that is still needed. */
  readonly firstNeeded: number | undefined;
  readonly truncateFrom: number | undefined;
  /** Index of records[0]. */
  readonly first: number;
  readonly records: readonly Uint8Array[];
  readonly done: Completion;
}

/** Writes that are refused because the disk is full, and the groups whose later writes depend on them. */
export class Refusal {
  /** In queue order. */
  writes: QueuedWrite[] = [];
  readonly groups: Set<number> = new Set();
  /** Groups with a queued write that replaces records, whether refused or not. */
  readonly replacing: Set<number> = new Set();
}

/**
 * A group's indexes once its queued writes are durable. The object is kept while nothing is queued, to avoid
 * allocations.
 */
interface QueuedState {
  firstIndex: number;
  nextIndex: number;
  /** Writes queued or in flight. At 0 the other fields are invalid, and the durable state applies. */
  writes: number;
}

const noPayload = new Uint8Array(0);
const noRecords: readonly Uint8Array[] = [];

export class WriteQueue {
  readonly #tables: LogTables;
  readonly #limits: WriteAheadLogLimits;
  readonly #states: Map<number, QueuedState> = new Map();
  #frame: FrameBuilder = new FrameBuilder();
  #waiting: QueuedWrite[] = [];

  constructor(tables: LogTables, limits: WriteAheadLogLimits) {
    this.#tables = tables;
    this.#limits = limits;
  }

  get empty(): boolean {
    return this.#waiting.length === 0;
  }

  /** Size on disk of the current frame. */
  get sizeBytes(): number {
    return this.#frame.sizeBytes;
  }

  get hasRecords(): boolean {
    return this.#waiting.some((write) => write.records.length > 0);
  }

  /** The next index of `group` once everything queued is durable. */
  nextIndex(group: number): number {
    const queued = this.#states.get(group);
    if (queued !== undefined && queued.writes > 0) return queued.nextIndex;
    return this.#tables.groups.get(group)?.nextIndex ?? 1;
  }

  /** The first index of `group` once everything queued is durable. */
  firstIndex(group: number): number {
    const queued = this.#states.get(group);
    if (queued !== undefined && queued.writes > 0) return queued.firstIndex;
    return this.#tables.groups.get(group)?.firstIndex ?? 1;
  }

  /** True while a write of `group` is queued or in flight. */
  has(group: number): boolean {
    return (this.#states.get(group)?.writes ?? 0) > 0;
  }

  get writes(): readonly QueuedWrite[] {
    return this.#waiting;
  }

  /** Queues a write. Throws OVERLOADED or VALUE_TOO_LARGE, and changes nothing, if there is no room. */
  push(write: QueuedWrite): void {
    if (!this.#states.has(write.group)) this.#checkGroups(write.group);
    this.#checkRoom(write);
    addEntries(this.#frame, write);
    this.#waiting.push(write);
    this.#count(write);
  }

  /** Returns the current frame and its writes, and continues with `next`, an empty frame. */
  take(next: FrameBuilder): { readonly frame: FrameBuilder; readonly writes: QueuedWrite[] } {
    invariant(next.empty, "W3: the next frame is not empty");
    const taken = { frame: this.#frame, writes: this.#waiting };
    this.#frame = next;
    this.#waiting = [];
    return taken;
  }

  /** Called when `write` is durable and the tables are updated. */
  settled(write: QueuedWrite): void {
    const queued = this.#states.get(write.group);
    invariant(queued !== undefined && queued.writes > 0, "a write of a group without queued writes became durable");
    queued.writes--;
    if (write.removes && queued.writes === 0) this.#states.delete(write.group);
  }

  /**
   * Removes the writes that `refuses` selects, and all later writes of the same groups, which depend on them. Removals
   * of groups and trims of durable records are kept. The indexes do not change until `forget`, because the groups'
   * owners do not know of the refusal yet.
   */
  refuse(refusal: Refusal, refuses: (write: QueuedWrite) => boolean): void {
    const kept: QueuedWrite[] = [];
    for (const write of this.#waiting) if (replaces(write)) refusal.replacing.add(write.group);
    for (const write of this.#waiting) {
      if (!refuses(write) && (!refusal.groups.has(write.group) || this.#isIndependent(write, refusal))) {
        kept.push(write);
        continue;
      }
      refusal.groups.add(write.group);
      refusal.writes.push(write);
    }
    this.#waiting = kept;
    this.#frame.reset();
    for (const write of kept) addEntries(this.#frame, write);
  }

  /**
   * Resets the refused groups' indexes to continue after their last durable record. Called just before the owners are
   * told, when no write is in flight.
   */
  forget(refusal: Refusal): void {
    for (const group of refusal.groups) this.#states.delete(group);
    for (const write of this.#waiting) {
      if (refusal.groups.has(write.group)) this.#count(write);
    }
  }

  /** Adds `write` to the queued state of its group. */
  #count(write: QueuedWrite): void {
    let queued = this.#states.get(write.group);
    if (queued === undefined) {
      queued = { firstIndex: 1, nextIndex: 1, writes: 0 };
      this.#states.set(write.group, queued);
    }
    if (queued.writes === 0) {
      const durable = this.#tables.groups.get(write.group);
      queued.firstIndex = durable?.firstIndex ?? 1;
      queued.nextIndex = durable?.nextIndex ?? 1;
    }
    queued.writes++;
    advance(queued, write);
  }

  #isIndependent(write: QueuedWrite, refusal: Refusal): boolean {
    if (!write.independent || write.removes) return write.independent;
    // The trim must cover only durable records that stay, not those that an earlier queued write was to replace.
    const durableNext = this.#tables.groups.get(write.group)?.nextIndex ?? 1;
    return !refusal.replacing.has(write.group) && (write.firstNeeded ?? 0) <= durableNext;
  }

  /** Removes all writes, because the log has failed. */
  clear(): readonly QueuedWrite[] {
    const writes = this.#waiting;
    this.#waiting = [];
    this.#frame.reset();
    this.#states.clear();
    return writes;
  }

  /** Every segment's head has entries for every group, so their number is limited. */
  #checkGroups(group: number): void {
    const { groups } = this.#tables;
    if (groups.has(group)) return;
    let count = groups.size + 1;
    for (const [other, { writes }] of this.#states) if (writes > 0 && !groups.has(other)) count++;
    invariant(count <= this.#limits.groupsMax, `more than ${this.#limits.groupsMax} groups`);
  }

  #checkRoom(write: QueuedWrite): void {
    let payloadBytes = write.hardState?.length ?? 0;
    for (const record of write.records) payloadBytes += record.length;
    if (this.#frame.sizeBytesWith(entryCount(write), payloadBytes) <= this.#limits.frameBytesMax) return;
    if (!this.#frame.empty) throw new QuipuError("OVERLOADED", "the write-ahead log's queue is full");
    throw new QuipuError("VALUE_TOO_LARGE", `${payloadBytes} bytes do not fit in one log frame`);
  }
}

/** Encodes the entries of a write in the order in which they are applied. */
function addEntries(frame: FrameBuilder, write: QueuedWrite): void {
  const { group } = write;
  if (write.hardState !== undefined) frame.add(entryKind.hardState, group, 0, write.hardState);
  if (write.removes) frame.add(entryKind.groupRemoved, group, 0, noPayload);
  if (write.restartAt !== undefined) frame.add(entryKind.restart, group, write.restartAt, noPayload);
  if (write.firstNeeded !== undefined) frame.add(entryKind.firstIndex, group, write.firstNeeded, noPayload);
  if (write.truncateFrom !== undefined) frame.add(entryKind.truncate, group, write.truncateFrom, noPayload);
  let index = write.first;
  for (const record of write.records) frame.add(entryKind.record, group, index++, record);
}

function entryCount(write: QueuedWrite): number {
  let count = write.records.length;
  if (write.hardState !== undefined) count++;
  if (write.removes) count++;
  if (write.restartAt !== undefined) count++;
  if (write.firstNeeded !== undefined) count++;
  if (write.truncateFrom !== undefined) count++;
  return count;
}

/** A write with only records. */
export function appendOf(group: number, first: number, records: readonly Uint8Array[], done: Completion): QueuedWrite {
  return {
    group,
    independent: false,
    removes: false,
    hardState: undefined,
    restartAt: undefined,
    firstNeeded: undefined,
    truncateFrom: undefined,
    first,
    records,
    done,
  };
}

/** A write that removes the group. */
export function removalOf(group: number, done: Completion): QueuedWrite {
  return { ...appendOf(group, 1, noRecords, done), independent: true, removes: true };
}

/** A write with only a trim. */
export function trimOf(group: number, firstNeeded: number, done: Completion): QueuedWrite {
  return { ...appendOf(group, 1, noRecords, done), independent: true, firstNeeded };
}

/** Updates the queued state of a group by `write`. */
function advance(state: QueuedState, write: QueuedWrite): void {
  if (write.removes) state.firstIndex = state.nextIndex = 1;
  if (write.restartAt !== undefined) state.firstIndex = state.nextIndex = write.restartAt;
  if (write.firstNeeded !== undefined) state.firstIndex = Math.max(state.firstIndex, write.firstNeeded);
  if (write.truncateFrom !== undefined) state.nextIndex = write.truncateFrom;
  if (write.records.length > 0) state.nextIndex = write.first + write.records.length;
}

function replaces(write: QueuedWrite): boolean {
  return write.restartAt !== undefined || write.truncateFrom !== undefined;
}

/** True if the write may make an older segment unnecessary. */
export function mayFree(write: QueuedWrite): boolean {
  return write.removes || (write.firstNeeded ?? write.restartAt ?? write.truncateFrom) !== undefined;
}

/** Turns the callback of a write into a promise, which resolves when the write is durable. */
export function durably(start: (done: Completion) => void): Promise<void> {
  return new Promise((resolve, reject) => {
    start((error) => (error === undefined ? resolve() : reject(error)));
  });
}
