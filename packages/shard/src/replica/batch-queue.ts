/**
 * The batches of a replica that are not appended yet: the open one, which takes new requests, the full ones that wait
 * for room in flight, and spare ones. Counts the waiting items and bytes, so that the replica can refuse in time.
 */
import { invariant } from "@quipu/core";
import type { ReplicaLimits } from "../common/limits.ts";
import { Batch, type LogSharing } from "./batch.ts";

/** The maximum number of batches kept for reuse: enough for those in flight, the open one, and a few full ones. */
const spareBatchesMax = 8;

/**
 * The maximum cost of a record, in requests that may use their whole budget of steps: about the number of clients of a
 * busy server.
 */
const recordCostMax = 64;
/** The most steps of all requests of a record together. So a larger budget does not lengthen the worst pause. */
const recordStepsMax = 64_000_000;
/** A record is applied without a pause, so it should take about this many steps. */
const recordStepsTarget = 500_000;

export class BatchQueue {
  readonly #seed: number;
  readonly #sharing: LogSharing;
  readonly #stepsMax: () => number;
  readonly #limits: ReplicaLimits;
  #open: Batch;
  /** The closed batches that wait for their turn, oldest first. */
  readonly #full: Batch[] = [];
  readonly #spare: Batch[] = [];
  /** True if the open batch must be closed after the present item. */
  isOpenFull = false;
  /** A batch with this cost is full. */
  #costMax = recordCostMax;
  #queuedBytes = 0;
  #queuedItems = 0;
  #finishedCalls = 0;

  /** `seed` is the seed for the hash tables of the batches. `stepsMax` returns the budget of a request. */
  constructor(limits: ReplicaLimits, seed: number, sharing: LogSharing, stepsMax: () => number) {
    this.#stepsMax = stepsMax;
    this.#seed = seed;
    this.#sharing = sharing;
    this.#limits = limits;
    this.#open = new Batch(seed, sharing);
  }

  /** The batch that takes new requests. Call {@link BatchQueue.pushed} after adding each item. */
  get open(): Batch {
    return this.#open;
  }

  /** The batches that wait, oldest first. */
  get all(): readonly Batch[] {
    return [...this.#full, this.#open];
  }

  /** True if no batch waits here. Batches that were taken may still be in flight. */
  get isEmpty(): boolean {
    return this.#open.isEmpty && this.#full.length === 0;
  }

  /** The size of the full batches, in bytes. */
  get queuedBytes(): number {
    return this.#queuedBytes;
  }

  /** The number of items pushed and not yet finished, including those of batches in flight. */
  get queuedItems(): number {
    return this.#queuedItems;
  }

  /** The sum of {@link Batch.callCount} of the batches finished since the start. */
  get finishedCalls(): number {
    return this.#finishedCalls;
  }

  get hasTooManyItems(): boolean {
    return this.#queuedItems > this.#limits.queuedItemsMax;
  }

  get hasTooManyBytes(): boolean {
    return this.#queuedBytes > this.#limits.queuedBytesMax;
  }

  /**
   * Counts an item that was pushed onto the open batch. Returns true if that filled the batch, so that a new one is
   * open.
   */
  pushed(): boolean {
    this.#queuedItems += 1;
    const batch = this.#open;
    const isCostly = batch.cost > 0 && batch.cost >= Math.min(this.#costMax, this.#costMaxOfBudget);
    if (batch.byteLength < this.#limits.recordBytesTarget && !isCostly && !this.isOpenFull) return false;
    this.isOpenFull = false;
    this.closeOpen();
    return true;
  }

  get #costMaxOfBudget(): number {
    return recordStepsMax / this.#stepsMax();
  }

  /**
   * Reports that a batch of this cost took `steps` steps. Adjusts the cost limit so that later batches take about
   * {@link recordStepsTarget}.
   */
  noteSteps(cost: number, steps: number): void {
    if (cost < 1) return;
    const fitting = (cost * recordStepsTarget) / Math.max(1, steps);
    this.#costMax = Math.max(1, Math.min(fitting, 2 * this.#costMax, recordCostMax));
  }

  /** Closes the open batch, so that the next item starts a new record. */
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

  /** Removes and returns the batch that {@link BatchQueue.next} returned. */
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

  /**
   * Removes and returns all waiting batches, so that they can be refused. They are taken all at once, so that callers
   * that resubmit when refused cannot keep the loop going.
   */
  takeAll(): readonly Batch[] {
    const waiting: Batch[] = [];
    while (this.next() !== undefined) waiting.push(this.take());
    return waiting;
  }

  /** Removes and returns all waiting batches, in order, for another queue to answer. */
  handOver(): readonly Batch[] {
    const waiting = this.takeAll();
    for (const batch of waiting) this.#queuedItems -= batch.itemCount;
    return waiting;
  }

  /** Adds a batch of another queue, before the open one. */
  adopt(batch: Batch): void {
    this.#queuedItems += batch.itemCount;
    this.#queuedBytes += batch.byteLength;
    this.#full.push(batch);
  }

  /** Returns an empty batch. Also used for records without commands. */
  spare(): Batch {
    return this.#spare.pop() ?? new Batch(this.#seed, this.#sharing);
  }

  /**
   * Stops counting the batch's items as waiting. Call it before answering them, because an answer may trigger code that
   * checks the limits.
   */
  finished(batch: Batch): void {
    this.#queuedItems -= batch.itemCount;
    this.#finishedCalls += batch.callCount;
  }

  /** Finishes a batch whose callers were answered while its record is still in flight. */
  giveUp(batch: Batch): void {
    this.finished(batch);
    batch.giveUp();
  }

  /** Keeps a batch for reuse, after all its items are answered. */
  recycle(batch: Batch): void {
    batch.reset();
    if (this.#spare.length < spareBatchesMax) this.#spare.push(batch);
  }
}
