/**
 * One batch: the commands of this node's callers that will become one record, and the caller that waits for each item.
 *
 * Items are kept in parallel arrays, not as objects, because a batch holds thousands of them and is filled in one turn
 * and drained in one turn.
 */
import type { QuipuError } from "@quipu/core";
import { type Command, costOf, isStep, type ReadOperation, RecordBuilder } from "@quipu/state";
import { tooLarge } from "../common/log-errors.ts";
import type { Caller, OnceAddRequest, ReadRequest } from "../requests/caller.ts";
import type { Screening } from "./screening.ts";

/** The index of an item that is a local reply. Negative indexes mark items that are not commands of the record. */
export const localReplyItem = -1;
export const readItem = -2;
export const failureItem = -3;

/**
 * Tells if other nodes write to the log too. `isShared` changes once from false to true, when the first other node
 * joins the cluster.
 */
export interface LogSharing {
  readonly isShared: boolean;
}

/** The initial capacity of a batch, in items. */
const firstItems = 256;

export class Batch {
  readonly builder: RecordBuilder;
  // The caller of each item; only the first #itemCount are valid. The arrays keep their size on reset, so that they
  // need not grow again.
  #callers: (Caller | undefined)[] = new Array<Caller | undefined>(firstItems).fill(undefined);
  #tags: Int32Array = new Int32Array(firstItems);
  #indexes: Int32Array = new Int32Array(firstItems);
  #itemCount = 0;
  /** The operations of SDK batches, less one for each batch. */
  #batchedCount = 0;
  /** The requests of the items at `readItem`, in item order. `failures` does the same for `failureItem`. */
  readonly reads: ReadRequest[] = [];
  readonly failures: QuipuError[] = [];
  /** The indexes of transaction steps, whose replies need not be in order. */
  readonly #steps = new Set<number>();
  /** Indexes of reads that are logged, because this node has no replica: they change nothing. */
  readonly #loggedReads = new Set<number>();
  /** The finished record; set when the batch is closed, empty for a batch that logs nothing. */
  record: Uint8Array = new Uint8Array(0);
  /** The record's number under this incarnation; 0 while the batch is open or logs nothing. */
  number = 0;
  /** The number of appends of the record that were not refused. With 0, it is certainly not in the log. */
  copies = 0;
  /**
   * Set if the record is too large for this log, for example in a datastore. Callers get this
   * error, unless the record was written before.
   */
  tooLarge: QuipuError | undefined;
  /** Monotonic time at which its record was appended first. */
  submittedMs = 0;
  /** Monotonic time at which the log delivered its record. */
  committedMs = 0;
  /** Monotonic time at which its first item arrived. */
  openedMs = 0;
  /** True if its callers have got INDOUBT. The record itself is repeated until it is applied. */
  isGivenUp = false;
  /** Set if a request has to be checked before the batch is written. */
  screening: Screening | undefined;

  /** The sum of {@link costOf} of its commands and reads. */
  cost = 0;

  #readBytes = 0;

  /** The size of the batch in bytes: its commands, and the keys of its reads. */
  get byteLength(): number {
    return this.builder.byteLength + this.#readBytes;
  }

  readonly #sharing: LogSharing;

  /** `seed`: see {@link RecordBuilder}. */
  constructor(seed: number, sharing: LogSharing) {
    this.builder = new RecordBuilder(seed);
    this.#sharing = sharing;
  }

  get itemCount(): number {
    return this.#itemCount;
  }

  /** The number of commands as clients count them: each operation of an SDK batch is one. */
  get callCount(): number {
    return this.#itemCount + this.#batchedCount;
  }

  get isEmpty(): boolean {
    return this.#itemCount === 0;
  }

  caller(item: number): Caller {
    return this.#callers[item] as Caller;
  }

  has(caller: Caller): boolean {
    return this.#itemCount > 0 && this.#callers.lastIndexOf(caller, this.#itemCount - 1) >= 0;
  }

  /** Returns the tag that the caller gave the item, a 32-bit integer. */
  tag(item: number): number {
    return this.#tags[item] as number;
  }

  /** Index of the item's command in the record (>= 0; folded adds share one), or one of the constants above. */
  index(item: number): number {
    return this.#indexes[item] as number;
  }

  /**
   * True if there is anything to log. If other nodes write too, what is applied here may be behind what they have
   * acknowledged. Then reads need a position in the log as well: that of an empty record.
   */
  get logs(): boolean {
    return this.builder.commandCount > 0 || (this.#sharing.isShared && this.reads.length > 0);
  }

  push(caller: Caller, tag: number, index: number): void {
    const item = this.#itemCount++;
    if (item === this.#tags.length) this.#grow();
    this.#callers[item] = caller;
    this.#tags[item] = tag;
    this.#indexes[item] = index;
  }

  #grow(): void {
    const tags = new Int32Array(this.#tags.length * 2);
    const indexes = new Int32Array(tags.length);
    tags.set(this.#tags);
    indexes.set(this.#indexes);
    this.#tags = tags;
    this.#indexes = indexes;
  }

  /** Adds an addition with an idempotency key. */
  pushOnceAdd(caller: Caller, tag: number, request: OnceAddRequest): void {
    const { id, retentionMs, bornAtMs, add } = request;
    const { database, bytes, start, end, delta } = add;
    const { builder } = this;
    const { bytes: name, start: from, end: to } = id;
    const index = builder.onceAdd(
      name,
      from,
      to,
      retentionMs,
      bornAtMs,
      database,
      bytes,
      start,
      end,
      delta,
      caller.user,
    );
    this.push(caller, tag, index);
  }

  /**
   * Adds any command. One whose encoding takes more than `bytesMax` is refused, in order with the caller's other
   * replies.
   */
  pushCommand(caller: Caller, tag: number, command: Command, bytesMax: number): void {
    if (!this.pushIfShort(caller, tag, command, bytesMax)) this.pushFailure(caller, tag, tooLarge(bytesMax));
  }

  /** Like {@link Batch.pushCommand}, but returns false instead of refusing the command. */
  pushIfShort(caller: Caller, tag: number, command: Command, bytesMax: number): boolean {
    const index = this.builder.command(command, bytesMax, caller.user);
    if (index < 0) return false;
    this.cost += costOf(command);
    if (command.type === "session") this.#batchedCount += command.operations.length - 1;
    if (isStep(command)) this.#steps.add(index);
    this.push(caller, tag, index);
    return true;
  }

  isStep(index: number): boolean {
    return this.#steps.has(index);
  }

  /** Adds a read as a command of the record, so that the node that applies the record evaluates it. */
  pushLoggedRead(caller: Caller, tag: number, operation: ReadOperation, bytesMax: number): void {
    const index = this.builder.commandCount;
    this.pushCommand(caller, tag, operation, bytesMax);
    // If it was refused, the next command gets this index, and that may be a write.
    if (this.builder.commandCount > index) this.#loggedReads.add(index);
  }

  isRead(index: number): boolean {
    return this.#loggedReads.has(index);
  }

  pushRead(caller: Caller, tag: number, { type, operation, ifReserved }: ReadRequest): void {
    // A later add must not be folded into a run before this index: the read would see it.
    this.builder.endRuns();
    this.cost += costOf(operation);
    this.#readBytes += keyBytesOf(operation);
    this.reads.push({ type, operation, ifReserved });
    this.push(caller, tag, readItem);
  }

  /** Adds a refusal, which is delivered in order after the caller's unfinished commands. */
  pushFailure(caller: Caller, tag: number, error: QuipuError): void {
    this.failures.push(error);
    this.push(caller, tag, failureItem);
  }

  /** Drops the items, because all callers were answered before the record was applied. */
  giveUp(): void {
    this.isGivenUp = true;
    this.#forgetItems();
  }

  /** Makes the batch open and empty again. */
  reset(): void {
    this.builder.reset();
    this.#forgetItems();
    this.record = new Uint8Array(0);
    this.number = 0;
    this.copies = 0;
    this.tooLarge = undefined;
    this.isGivenUp = false;
    this.screening = undefined;
    this.cost = 0;
  }

  #forgetItems(): void {
    // A connection that is gone must not be kept alive by a spare batch.
    this.#callers.fill(undefined, 0, this.#itemCount);
    this.#itemCount = 0;
    this.#batchedCount = 0;
    this.reads.length = 0;
    this.#readBytes = 0;
    this.failures.length = 0;
    if (this.#steps.size > 0) this.#steps.clear();
    if (this.#loggedReads.size > 0) this.#loggedReads.clear();
  }
}

function keyBytesOf(operation: ReadOperation): number {
  if ("keys" in operation) return operation.keys.reduce((sum, key) => sum + key.length, 0);
  if ("key" in operation) return operation.key.length;
  return "pattern" in operation ? (operation.pattern?.length ?? 0) : 0;
}
