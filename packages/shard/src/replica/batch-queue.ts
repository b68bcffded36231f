/**
 * The batches of a replica that are not on their way yet: the open one, which takes what callers submit now, those that
 * were full and wait for room in flight, and spare ones. Counts what waits, so that the replica can refuse in time.
 */
import { invariant } from "@quipu/core";
import type { ReplicaLimits } from "../common/limits.ts";
import { Batch, type LogSharing } from "./batch.ts";

/** Batches kept for reuse: those in flight, one open, a few that were full. */
const spareBatchesMax = 8;

/** Requests in a record that may take all their steps: those of as many clients as a busy server has. */
const recordCostMax = 64;
/** A record is applied without a pause, so it should take about this many steps. */
const recordStepsTarget = 500_000;

export class BatchQueue {
  readonly #seed: number;
  readonly #sharing: LogSharing;
  readonly #recordBytesTarget: number;
  readonly #queuedBytesMax: number;
  readonly #queuedItemsMax: number;
  #open: Batch;
  /** Closed because they were full. Oldest first. */
  readonly #full: Batch[] = [];
  readonly #spare: Batch[] = [];
  /** Nothing more may come into the open batch. */
  isOpenFull = false;
  /** A batch with this cost is full. */
  #costMax = recordCostMax;
  #queuedBytes = 0;
  #queuedItems = 0;
  #finishedItems = 0;

  /** `seed`: of the hash tables of batches. */
  constructor(limits: ReplicaLimits, seed: number, sharing: LogSharing) {
    this.#seed = seed;
    this.#sharing = sharing;
    this.#recordBytesTarget = limits.recordBytesTarget;
    this.#queuedBytesMax = limits.queuedBytesMax;
    this.#queuedItemsMax = limits.queuedItemsMax;
    this.#open = new Batch(seed, sharing);
  }

  /** Takes what callers submit now; each item is announced with {@link BatchQueue.pushed}. */
  get open(): Batch {
    return this.#open;
  }

  /** Nothing waits here; batches that were taken may be in progress. */
  get isEmpty(): boolean {
    return this.#open.isEmpty && this.#full.length === 0;
  }

  /** Bytes of full batches. */
  get queuedBytes(): number {
    return this.#queuedBytes;
  }

  /** Items pushed and not yet finished, those of batches in progress included. */
  get queuedItems(): number {
    return this.#queuedItems;
  }

  /** Since the start. */
  get finishedItems(): number {
    return this.#finishedItems;
  }

  get hasTooManyItems(): boolean {
    return this.#queuedItems > this.#queuedItemsMax;
  }

  get hasTooManyBytes(): boolean {
    return this.#queuedBytes > this.#queuedBytesMax;
  }

  /** An item was pushed onto the open batch. True if that filled it, so that another is open now. */
  pushed(): boolean {
    this.#queuedItems += 1;
    const batch = this.#open;
    if (batch.byteLength < this.#recordBytesTarget && batch.cost < this.#costMax && !this.isOpenFull) return false;
    this.isOpenFull = false;
    this.#queuedBytes += batch.byteLength;
    this.#full.push(batch);
    this.#open = this.spare();
    return true;
  }

  /** A batch of this cost has taken so many steps. Later ones are cut so that they take about as long as they should. */
  noteSteps(cost: number, steps: number): void {
    if (cost < 1) return;
    const fitting = (cost * recordStepsTarget) / Math.max(1, steps);
    this.#costMax = Math.max(1, Math.min(fitting, 2 * this.#costMax, recordCostMax));
  }

  /** What comes next gets a record of its own. */
  closeOpen(): void {
    if (this.#open.isEmpty) return;
    this.#queuedBytes += this.#open.byteLength;
    this.#full.push(this.#open);
    this.#open = this.spare();
  }

  /** The batch whose turn is next; undefined if nothing waits. */
  next(): Batch | undefined {
    const batch = this.#full[0] ?? this.#open;
    return batch.isEmpty ? undefined : batch;
  }

  /** Removes the batch that {@link BatchQueue.next} gave. */
  take(): Batch {
    const full = this.#full.shift();
    if (full !== undefined) {
      this.#queuedBytes -= full.byteLength;
      return full;
    }
    const batch = this.#open;
    invariant(!batch.isEmpty, "an empty batch was taken");
    this.#open = this.spare();
    return batch;
  }

  /** All that wait, to be refused. Taken first: callers that submit again when they are refused come behind, and keep nothing going. */
  takeAll(): readonly Batch[] {
    const waiting: Batch[] = [];
    while (this.next() !== undefined) waiting.push(this.take());
    return waiting;
  }

  /** All that wait, in order: another queue answers them. */
  handOver(): readonly Batch[] {
    const waiting = this.takeAll();
    for (const batch of waiting) this.#queuedItems -= batch.itemCount;
    return waiting;
  }

  /** A batch of another queue; it comes before the open one. */
  adopt(batch: Batch): void {
    this.#queuedItems += batch.itemCount;
    this.#queuedBytes += batch.byteLength;
    this.#full.push(batch);
  }

  /** An empty batch: for a record without commands, too. */
  spare(): Batch {
    return this.#spare.pop() ?? new Batch(this.#seed, this.#sharing);
  }

  /** Its items no longer count as waiting. Before they are answered: what they set off may look at the limits. */
  finished(batch: Batch): void {
    this.#queuedItems -= batch.itemCount;
    this.#finishedItems += batch.itemCount;
  }

  /** Its callers were answered, but its record is still in progress. */
  giveUp(batch: Batch): void {
    this.finished(batch);
    batch.giveUp();
  }

  /** All its items are answered: it may be used again. */
  recycle(batch: Batch): void {
    batch.reset();
    if (this.#spare.length < spareBatchesMax) this.#spare.push(batch);
  }
}
