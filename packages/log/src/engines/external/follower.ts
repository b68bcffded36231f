/**
 * Follows a log on its service: learns of new heads, fetches the batches of other nodes, and delivers everything to the
 * readers in order. Batches that this node appended are delivered without a read. Readers have been given everything
 * below `end`. Damaged batches are a gap for them, and the log goes on above it.
 */
import { type Clock, DecodeError, invariant, isVersionError, lsn, QuipuError, type Random } from "@quipu/core";
import type { LogGap } from "../../loglet.ts";
import { RecordWindow } from "../../record-window.ts";
import { Readers, type ReaderSource } from "../reader.ts";
import { type Batch, batchVersionError, checksumSeed, decodeBatch } from "./batch.ts";
import { BatchIndex } from "./batch-index.ts";
import { Heads } from "./heads.ts";
import { Pauses } from "./pauses.ts";
import type { PollTicks } from "./poll-ticks.ts";
import type { ExternalLog, LogHead } from "./service.ts";
import type { ExternalEngineSettings } from "./settings.ts";
import { SharedCall } from "./shared-call.ts";

export interface FollowerOptions {
  readonly log: ExternalLog;
  readonly name: string;
  readonly describe: string;
  readonly head: LogHead;
  readonly clock: Clock;
  readonly random: Random;
  readonly settings: ExternalEngineSettings;
  readonly ticks: PollTicks;
  readonly onHeadRead: (read: Promise<unknown>) => void;
  /** Called after a batch was delivered. */
  readonly onBatch: (batch: Batch) => void;
  /** Called if the log as a whole is damaged or of another version, or a reader threw. Delivery stops. */
  readonly onFailure: (error: unknown) => void;
}

/** One in this many polls of the head is linearizable; the others are cheap reads. */
const pollsPerFresh = 16;
/** The size of one read by a reader that is behind. */
const readBytesMax = 2 * 1024 * 1024;

export class Follower implements ReaderSource {
  readonly readers: Readers = new Readers(this);
  readonly heads: Heads;
  readonly batches: BatchReader;
  readonly pauses: Pauses;
  readonly #options: FollowerOptions;
  readonly #index: BatchIndex;
  readonly #catchUp: SharedCall<void>;
  readonly #watch: { readonly close: () => void } | undefined;
  #window: RecordWindow;
  /** Batches below this number were delivered, or were trimmed or damaged before this node read them. */
  #nextBatch: number;
  #skippedBelow = 0;
  #end: number;
  #isClosed = false;
  #checks = 0;
  /**
   * True if a hint without a batch number arrived since the last poll. `#hintedTo` is the highest batch number in a
   * hint.
   */
  #hinted = false;
  #hintedTo = 0;
  #isAppending = false;
  /** Ends the wait for the next poll. */
  #wake: (() => void) | undefined;
  #polledAtMs: number;
  /** The time since which every poll has failed, and the last error. */
  #failure: { readonly sinceMs: number; readonly text: string } | undefined;

  constructor(options: FollowerOptions) {
    const { log, describe, head, clock, settings } = options;
    this.#options = options;
    this.pauses = new Pauses(clock, options.random);
    this.#nextBatch = head.nextBatch;
    this.#end = head.tail;
    this.#window = new RecordWindow(settings.windowBytesMax);
    this.#index = new BatchIndex(settings.indexMax, head.nextBatch);
    this.heads = new Heads(log, describe, head, {
      changed: () => this.#headChanged(),
      reading: options.onHeadRead,
      damaged: (error) => this.fail(error),
    });
    const seed = checksumSeed(options.name);
    this.batches = new BatchReader({ log, heads: this.heads, index: this.#index, describe, checksumSeed: seed });
    this.#catchUp = new SharedCall(() => this.#catchUpNow());
    this.#polledAtMs = clock.monotonicMs();
    this.#watch = log.watch?.((nextBatch) => this.#hint(nextBatch));
    void this.#follow();
  }

  /** First position not yet delivered. */
  get end(): number {
    return this.#end;
  }

  get first(): number {
    return this.heads.newest.trimmedUpTo + 1;
  }

  get nextBatch(): number {
    return this.#nextBatch;
  }

  /** This node may never see the batches below this number. */
  get goneBelow(): number {
    return Math.max(this.#skippedBelow, this.heads.newest.firstBatch);
  }

  /**
   * The reason why the service is unreachable, as readable text. Undefined if it is reachable, or has failed only
   * briefly.
   */
  get problem(): string | undefined {
    const { clock, settings } = this.#options;
    if (this.#failure === undefined || clock.monotonicMs() - this.#failure.sinceMs < settings.awayMs) return undefined;
    return this.#failure.text;
  }

  get isClosed(): boolean {
    return this.#isClosed;
  }

  /** True if everything below the newest known head was delivered. */
  get isAtHead(): boolean {
    return this.#nextBatch === this.heads.newest.nextBatch;
  }

  /** True if there are batches to fetch. */
  get #isBehind(): boolean {
    return this.#nextBatch < this.heads.newest.nextBatch;
  }

  /** True if the log is sealed and all of it was delivered. */
  get isFinal(): boolean {
    return this.heads.newest.sealed && this.isAtHead;
  }

  /** Returns a head read after the call, with everything below it delivered. Rejects with the service's error. */
  async refresh(expectsBatches: boolean = true): Promise<LogHead> {
    return await this.#refresh(() => this.heads.fresh(), expectsBatches);
  }

  /**
   * Like {@link refresh}, for a log that is known to have moved beyond batch `number`. A cheap read is enough if it
   * confirms that.
   */
  async refreshBeyond(number: number): Promise<LogHead> {
    const head = await this.#refresh(() => this.heads.recent(), true);
    return head.nextBatch > number || head.sealed ? head : await this.refresh();
  }

  async #refresh(readHead: () => Promise<unknown>, expectsBatches: boolean): Promise<LogHead> {
    // The new head probably brings one or two batches: fetch them in parallel with the head itself.
    const early = expectsBatches ? this.#pull(this.#nextBatch) : Promise.resolve();
    await Promise.all([readHead(), early.catch(() => undefined)]);
    // Catch up to the newest head, which may have arrived while batches were being fetched.
    while (!this.#isClosed && this.#isBehind) await this.#catchUp.call();
    return this.heads.newest;
  }

  /**
   * While this node's append is in flight, a hint of one more batch is probably about that append, whose answer brings
   * the batch.
   */
  set isAppending(isAppending: boolean) {
    this.#isAppending = isAppending;
    if (this.#isHinted) this.#wake?.();
  }

  get #isHinted(): boolean {
    return this.#hinted || this.#hintedTo > this.#nextBatch + (this.#isAppending ? 1 : 0);
  }

  /** Records a successful append of this node: `batch` is in the log, and `head` is the head after it. */
  appended(batch: Batch, head: LogHead): void {
    this.#polledAtMs = this.#options.clock.monotonicMs();
    this.#failure = undefined;
    // Deliver the batch before learning the head, which would otherwise start a fetch of this batch.
    if (batch.number === this.#nextBatch) this.#take(batch);
    this.heads.learn(head);
  }

  /** Takes a batch that the service has acknowledged to another node, and the token of the head after it. */
  receive(bytes: Uint8Array, token: string): void {
    const batch = this.batches.decodeIfOwn(bytes);
    if (batch === undefined || this.#isClosed || batch.number < this.#nextBatch) return;
    if (batch.number > this.#nextBatch || batch.first !== this.#end) return this.#hint(batch.number + 1);
    const tail = lsn(batch.first + batch.records.length);
    const head = { ...this.heads.newest, nextBatch: batch.number + 1, tail, token };
    this.#options.log.learn?.(head, bytes);
    this.#take(batch);
    try {
      this.heads.learn(head);
    } catch (error) {
      this.fail(error);
    }
  }

  fail(error: unknown): void {
    if (this.#isClosed) return;
    this.close();
    this.#options.onFailure(error);
  }

  close(): void {
    this.#isClosed = true;
    this.readers.closeAll();
    this.#watch?.close();
    this.pauses.end();
    this.#wake?.();
  }

  // Returns cached records from position `from` on, for readers that subscribed after their delivery.

  recent(from: number): readonly Uint8Array[] | undefined {
    return this.#window.batchFrom(from);
  }

  async older(from: number): Promise<readonly Uint8Array[] | LogGap | undefined> {
    for (let failures = 1; !this.#isClosed; failures++) {
      try {
        return await this.#readFrom(from).catch((error: unknown) => this.#gapFrom(from, error));
      } catch (error) {
        if (isPermanent(error)) throw error;
        await this.pauses.pause(this.pauses.backOffMs(failures));
      }
    }
    return undefined;
  }

  async #readFrom(from: number): Promise<readonly Uint8Array[] | undefined> {
    const end = this.#end;
    const found = await this.batches.find(from);
    if (found === undefined) return undefined;
    let batches = await this.batches.read(found, readBytesMax);
    const last = batches.at(-1);
    // The search has ended before a damaged batch.
    if (last !== undefined && last.first + last.records.length <= from)
      batches = await this.batches.read(last.number + 1, readBytesMax);
    const records: Uint8Array[] = [];
    for (const batch of batches) {
      // Records at or above `end` are delivered once the local tail has passed them.
      if (batch.first >= end) break;
      for (const [i, bytes] of batch.records.entries()) if (batch.first + i >= from) records.push(bytes);
      this.#index.mark(batch.number + 1, batch.first + batch.records.length);
    }
    if (batches.length > 0 && records.length === 0) {
      throw this.batches.contradiction(found, `position ${from} is not in it`);
    }
    return batches.length === 0 ? undefined : records;
  }

  /** Returns the gap that a damaged batch leaves for a reader at `from`. Rethrows other errors. */
  async #gapFrom(from: number, error: unknown): Promise<LogGap | undefined> {
    if (!(error instanceof DamagedBatch)) throw error;
    const { first } = await this.batches.nextAfter(error);
    return first > from ? { type: "gap", trimmedUpTo: lsn(first - 1), damage: error.message } : undefined;
  }

  #hint(nextBatch: number | undefined): void {
    if (this.#isClosed) return;
    if (nextBatch === undefined && !this.#isAppending) this.#hinted = true;
    else this.#hintedTo = Math.max(this.#hintedTo, nextBatch ?? this.#nextBatch + 1);
    if (this.#isHinted) this.#wake?.();
  }

  /** Polls the head periodically, sooner after a hint, and fetches new batches. */
  async #follow(): Promise<void> {
    const { clock } = this.#options;
    let failures = 0;
    while (!this.#isClosed && !this.isFinal) {
      await this.#untilPoll(failures === 0 ? 0 : this.pauses.backOffMs(failures));
      if (this.isClosed) return;
      const isHinted = this.#isHinted;
      this.#hinted = false;
      this.#hintedTo = 0;
      this.#polledAtMs = clock.monotonicMs();
      try {
        // A caller that needs a linearizable answer asks for it. An occasional linearizable read here detects lost
        // data.
        this.#checks += 1;
        const isCheap = this.#checks % pollsPerFresh !== 0;
        await this.#refresh(() => (isCheap ? this.heads.recent() : this.heads.fresh()), isHinted);
        failures = 0;
        this.#failure = undefined;
      } catch (error) {
        if (isPermanent(error)) this.fail(error);
        failures += 1;
        const text = error instanceof Error ? error.message : String(error);
        this.#failure = { sinceMs: this.#failure?.sinceMs ?? this.#polledAtMs, text };
      }
    }
    this.#watch?.close();
  }

  /**
   * Waits `pauseMs` if it is positive, otherwise for a hint or the next tick. A log skips a tick if it has just heard
   * from the service. A long pause ends at a tick too, so that the logs share their requests during an outage.
   */
  async #untilPoll(pauseMs: number): Promise<void> {
    const { clock, settings, ticks } = this.#options;
    if (pauseMs > 0 && pauseMs < settings.pollMs / 2) return this.pauses.pause(pauseMs);
    const dueAtMs =
      (pauseMs > 0 ? clock.monotonicMs() + pauseMs - settings.pollMs : this.#polledAtMs) + settings.pollMs / 2;
    let cancelTick: (() => void) | undefined;
    const onTick = (): void => {
      cancelTick = undefined;
      this.#wake?.();
    };
    while (!this.#isClosed && !this.isFinal && (pauseMs > 0 || (!this.#isHinted && !this.#isBehind))) {
      const awaited = (cancelTick ??= ticks.next(onTick));
      await new Promise<void>((resolve) => (this.#wake = resolve));
      this.#wake = undefined;
      if (cancelTick !== awaited && clock.monotonicMs() >= dueAtMs) return;
    }
    cancelTick?.();
  }

  #headChanged(): void {
    const { firstBatch, trimmedUpTo } = this.heads.newest;
    if (firstBatch > this.#nextBatch) this.#passOver(firstBatch, trimmedUpTo);
    this.#checkEnd();
    if (this.#isBehind || this.isFinal) this.#wake?.();
  }

  /** Skips batches that were trimmed or damaged before this node read them. */
  #passOver(nextBatch: number, upTo: number, damage?: string): void {
    this.#nextBatch = this.#skippedBelow = nextBatch;
    this.#end = upTo + 1;
    this.#window = new RecordWindow(this.#options.settings.windowBytesMax);
    this.#index.restart(nextBatch);
    this.readers.skip(upTo, damage);
  }

  /** Skips a damaged batch, unless another node has passed it on meanwhile. Rethrows other errors. */
  async #passOverDamage(error: unknown): Promise<readonly Batch[]> {
    if (!(error instanceof DamagedBatch)) throw error;
    const { number, first } = await this.batches.nextAfter(error);
    // A read may be ahead of the known head. It is repeated when the head has arrived.
    const isNext = this.#nextBatch === error.number && number > error.number;
    if (isNext && !this.#isClosed) this.#passOver(number, first - 1, error.message);
    return [];
  }

  async #catchUpNow(): Promise<void> {
    while (!this.#isClosed && this.#isBehind) await this.#pull(this.#nextBatch);
  }

  /** Fetches batches from number `from` on, which is not delivered yet, and delivers the new ones. */
  async #pull(from: number): Promise<void> {
    try {
      const reading = this.batches.read(from, readBytesMax);
      for (const batch of await reading.catch((error: unknown) => this.#passOverDamage(error))) {
        if (this.#isClosed) return;
        // Another read, or the answer to an append, may have delivered it already.
        if (batch.number < this.#nextBatch) continue;
        if (batch.first !== this.#end) {
          throw this.batches.contradiction(batch.number, `it begins at position ${batch.first}, not ${this.#end}`);
        }
        this.#take(batch);
      }
    } catch (error) {
      if (isPermanent(error)) this.fail(error);
      throw error;
    }
  }

  #take(batch: Batch): void {
    invariant(batch.number === this.#nextBatch, `batch ${batch.number} is not ${this.#nextBatch}`);
    invariant(batch.first === this.#end, `batch ${batch.number} begins at ${batch.first}, not ${this.#end}`);
    this.#nextBatch += 1;
    this.#end += batch.records.length;
    this.#window.push(batch.first, batch.records);
    this.#index.add(batch.number, batch.first);
    try {
      this.readers.deliver(batch.first, batch.records);
    } catch (error) {
      this.fail(error);
      return;
    }
    this.#options.onBatch(batch);
    this.#checkEnd();
  }

  /** The end of the delivered batches must equal the tail in the head. */
  #checkEnd(): void {
    const { nextBatch, tail } = this.heads.newest;
    if (this.#nextBatch !== nextBatch || this.#end === tail) return;
    this.fail(
      this.batches.contradiction(nextBatch - 1, `it ends before position ${this.#end}, the log's tail is ${lsn(tail)}`),
    );
  }
}

/** True for a bug, damage, or data of another version. Reading again would not help. */
function isPermanent(error: unknown): boolean {
  return !(error instanceof QuipuError) || error.code === "LOG_CORRUPT" || isVersionError(error);
}

/** A batch is missing or does not decode. The others can still be read, and the log takes appends. */
class DamagedBatch extends QuipuError {
  readonly number: number;

  constructor(describe: string, number: number, what: string, cause?: unknown) {
    super("LOG_CORRUPT", `${describe}, batch ${number}: ${what}`, { cause });
    this.number = number;
  }
}

interface BatchReaderOptions {
  readonly log: ExternalLog;
  readonly heads: Heads;
  readonly index: BatchIndex;
  /** Service and log, for error messages. */
  readonly describe: string;
  readonly checksumSeed: number;
}

/**
 * Reads batches of one log and verifies what the log promises: numbers and positions without gaps, correct checksums,
 * and that a missing batch was trimmed. Also finds the batch that holds a position.
 */
class BatchReader {
  readonly #options: BatchReaderOptions;

  constructor(options: BatchReaderOptions) {
    this.#options = options;
  }

  /**
   * Returns batches from number `from` on. An empty result means that `from` was trimmed, which the newest head
   * confirms, or that it is not written yet. Rejects with {@link DamagedBatch}, VERSION_TOO_OLD, or the service's error.
   */
  async read(from: number, bytesMax: number): Promise<readonly Batch[]> {
    const { log, heads, describe } = this.#options;
    const isWritten = from < heads.newest.nextBatch;
    const found = await log.read(from, bytesMax);
    if (found.length > 0) return this.#decoded(from, found);
    if (!isWritten) return [];
    // If another node has passed the batch on, this node's server may have been behind.
    if (from < (await heads.fresh()).firstBatch) return [];
    const again = await log.read(from, bytesMax);
    if (again.length > 0) return this.#decoded(from, again);
    const head = await heads.fresh();
    if (from < head.firstBatch) return [];
    throw new DamagedBatch(describe, from, `it is missing, but the log has batches up to ${head.nextBatch - 1}`);
  }

  /** Returns the first batch from number `from` on, and below `below`, that is neither damaged nor trimmed. */
  async firstIntact(from: number, below: number): Promise<Batch | undefined> {
    const { heads } = this.#options;
    for (let number = from; number < below; number = Math.max(number + 1, heads.newest.firstBatch)) {
      try {
        const [batch] = await this.read(number, 1);
        if (batch !== undefined) return batch;
      } catch (error) {
        if (!(error instanceof DamagedBatch)) throw error;
      }
    }
    return undefined;
  }

  /** Returns where the log goes on after damage: at the next intact batch, or else at the newest known head. */
  async nextAfter({ number }: DamagedBatch): Promise<Pick<Batch, "number" | "first">> {
    const { nextBatch, tail } = this.#options.heads.newest;
    return (await this.firstIntact(number + 1, nextBatch)) ?? { number: nextBatch, first: tail };
  }

  /** Returns undefined if the bytes are not a batch of this log. */
  decodeIfOwn(bytes: Uint8Array): Batch | undefined {
    try {
      return decodeBatch(bytes, this.#options.checksumSeed);
    } catch (error) {
      if (error instanceof DecodeError) return undefined;
      throw error;
    }
  }

  /**
   * Returns the number of the batch that holds `position`, which must lie below the tail. Returns undefined if the
   * newest head shows that it was trimmed. If that batch is damaged, the result may be the last intact one before it.
   */
  async find(position: number): Promise<number | undefined> {
    const { heads, index } = this.#options;
    const known = index.find(position);
    if (known !== undefined) return known;
    // Most readers begin here.
    if (position === heads.newest.trimmedUpTo + 1) return heads.newest.firstBatch;
    let low = heads.newest.firstBatch;
    let high = index.oldest?.number ?? heads.newest.nextBatch;
    // The batch lies in [low, high).
    while (high - low > 1) {
      const middle = Math.floor((low + high) / 2);
      const batch = await this.firstIntact(middle, high);
      if (position <= heads.newest.trimmedUpTo) return undefined;
      if (batch !== undefined && batch.first <= position) low = batch.number;
      else high = middle;
    }
    return position <= heads.newest.trimmedUpTo ? undefined : Math.max(low, heads.newest.firstBatch);
  }

  /** Returns the error for an intact batch that contradicts the others or the head. No part of such a log can be trusted. */
  contradiction(number: number, what: string): QuipuError {
    return new QuipuError("LOG_CORRUPT", `${this.#options.describe}, batch ${number}: ${what}`);
  }

  #decoded(from: number, found: readonly Uint8Array[]): readonly Batch[] {
    const batches: Batch[] = [];
    let next: number | undefined;
    for (const [i, bytes] of found.entries()) {
      const batch = i === 0 ? this.#decode(from, bytes) : this.#decodeNext(from + i, bytes, next);
      // Return the intact batches before the damaged one; a read that begins there reports the damage.
      if (batch === undefined) break;
      next = batch.first + batch.records.length;
      batches.push(batch);
    }
    return batches;
  }

  #decodeNext(number: number, bytes: Uint8Array, first: number | undefined): Batch | undefined {
    try {
      const batch = this.#decode(number, bytes);
      return batch.first === first ? batch : undefined;
    } catch (error) {
      if (error instanceof QuipuError) return undefined;
      throw error;
    }
  }

  #decode(number: number, bytes: Uint8Array): Batch {
    const { checksumSeed, describe } = this.#options;
    try {
      const batch = decodeBatch(bytes, checksumSeed);
      if (batch.number !== number) throw new DecodeError(`it is batch ${batch.number}`);
      return batch;
    } catch (error) {
      if (!(error instanceof DecodeError)) throw error;
      const unsupported = batchVersionError(`${describe}, batch ${number}`, bytes, checksumSeed);
      throw unsupported ?? new DamagedBatch(describe, number, error.message, error);
    }
  }
}
