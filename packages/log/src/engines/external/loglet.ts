/** A log on an external service as a loglet. Positions are dense, from 1. */
import { type Clock, invariant, Listeners, lsn, type Lsn, QuipuError, type Random } from "@quipu/core";
import type { Appended, BatchExchange, LogDelivery, Loglet, Subscription, Tail } from "../../loglet.ts";
import type { AppendQueue } from "./append-queue.ts";
import { checksumSeed } from "./batch.ts";
import { BatchWriter, type BeforeTurn } from "./batch-writer.ts";
import { Follower } from "./follower.ts";
import type { ExternalFailpoint } from "./failpoint.ts";
import { LogRewound } from "./known-batch.ts";
import type { PollTicks } from "./poll-ticks.ts";
import type { ExternalLog, LogHead } from "./service.ts";
import type { ExternalEngineSettings } from "./settings.ts";
import type { Throttle } from "./throttle.ts";

export interface ExternalLogletOptions {
  readonly log: ExternalLog;
  /** Name of the engine. */
  readonly engine: string;
  /** The log's name on the service. */
  readonly name: string;
  /** Service and log, for errors. */
  readonly describe: string;
  readonly valueBytesMax: number;
  /** The head when the log was opened. */
  readonly head: LogHead;
  readonly clock: Clock;
  readonly random: Random;
  readonly settings: ExternalEngineSettings;
  readonly ticks: PollTicks;
  readonly queue: AppendQueue;
  readonly throttle: Throttle | undefined;
  readonly failpoint: ExternalFailpoint | undefined;
  readonly onDamage: (error: QuipuError) => void;
  readonly onHeadRead: (read: Promise<unknown>) => void;
  readonly onRefusal: (error: QuipuError) => void;
  readonly beforeTurn: BeforeTurn | undefined;
  readonly onRewind: ((check: () => Promise<unknown>) => Promise<void>) | undefined;
}

/** The maximum number of unanswered calls of `tail()`. */
const tailsMax = 16_384;

export class ExternalLoglet implements Loglet {
  readonly engine: string;
  readonly batches: BatchExchange = {
    written: new Listeners(),
    receive: (batch, token) => this.#follower.receive(batch, token),
  };
  readonly #options: ExternalLogletOptions;
  readonly #follower: Follower;
  readonly #appends: BatchWriter;
  /** The number of waiting callers of `tail`. */
  #tails = 0;
  /** This handle has seen the service delete all batches below this number. */
  #deletedBelow = 1;
  /** The reason why this handle is closed; undefined while it is open. */
  #closed: QuipuError | undefined;

  constructor(options: ExternalLogletOptions) {
    this.engine = options.engine;
    this.#options = options;
    const follower = new Follower({
      ...options,
      onBatch: (batch) => this.#appends.delivered(batch),
      onFailure: (error) => this.#fail(error),
    });
    this.#follower = follower;
    this.#appends = new BatchWriter({
      ...options,
      follower,
      exchange: this.batches,
      checksumSeed: checksumSeed(options.name),
    });
  }

  get needsRollover(): boolean {
    return this.#follower.heads.newest.needsRollover;
  }

  get isLeaderless(): boolean {
    return this.#follower.problem !== undefined;
  }

  get problem(): string | undefined {
    return this.#closed?.code === "LOG_CORRUPT" ? this.#closed.message : this.#follower.problem;
  }

  append(records: readonly Uint8Array[]): Promise<Appended> {
    return this.#appends.append(records);
  }

  async tail(): Promise<Tail> {
    const { describe } = this.#options;
    if (this.#tails >= tailsMax) {
      throw new QuipuError("OVERLOADED", `${describe}: ${this.#tails} reads are waiting for the tail of the log`);
    }
    this.#tails += 1;
    try {
      if (!this.#follower.isFinal) await this.#untilReached(() => this.#follower.heads.fresh());
    } finally {
      this.#tails -= 1;
    }
    if (this.#closed !== undefined) throw this.#closed;
    // Include batches that arrived meanwhile: everything delivered lies below the tail.
    const { tail, sealed } = this.#follower.heads.newest;
    return { tail: lsn(Math.max(tail, this.#follower.end)), sealed };
  }

  read(from: Lsn, onDelivery: (delivery: LogDelivery) => void): Subscription {
    if (this.#closed !== undefined) return { close: () => undefined };
    return this.#follower.readers.add(from, onDelivery);
  }

  /** Trims whole batches only. Rejects if the service is full or stays unreachable; a repeated call finishes the work. */
  trim(upTo: Lsn): Promise<void> {
    return this.#untilReached(() => this.#trim(upTo));
  }

  async #trim(upTo: Lsn): Promise<void> {
    const { heads, batches } = this.#follower;
    if (upTo >= this.#follower.end) await this.#follower.refresh();
    if (this.#closed !== undefined) throw this.#closed;
    invariant(upTo < this.#follower.end, `trim to ${upTo}, but the tail is ${this.#follower.end}`);
    let firstBatch = this.#follower.nextBatch;
    let trimmedUpTo: number = upTo;
    if (upTo <= heads.newest.trimmedUpTo) {
      // A service moves the head first and deletes afterwards, so the head doesn't show that the batches are gone.
      ({ firstBatch, trimmedUpTo } = heads.newest);
    } else if (upTo + 1 < this.#follower.end) {
      const found = await batches.find(upTo + 1);
      const first = found === undefined ? undefined : await batches.firstIntact(found, found + 1);
      if (first === undefined) return;
      firstBatch = first.number;
      trimmedUpTo = first.first - 1;
    }
    if (firstBatch <= this.#deletedBelow) return;
    // If the service was restored from a snapshot meanwhile, this fails. The restored copy still needs these batches.
    await heads.fresh();
    await this.#options.log.trim(firstBatch, lsn(trimmedUpTo));
    this.#deletedBelow = Math.max(this.#deletedBelow, firstBatch);
    // An append in flight may use the old head; its condition fails and it retries. Later appends use the new head.
    await heads.fresh();
  }

  async seal(): Promise<void> {
    if (this.#follower.heads.newest.sealed) return;
    await this.#untilReached(() => this.#options.log.seal());
    // Later appends on this handle then see the seal without asking the service.
    await this.#untilReached(() => this.#follower.heads.fresh());
  }

  close(): Promise<void> {
    this.#close(new QuipuError("SHUTTING_DOWN", `${this.#options.describe}: the log is closed`));
    return Promise.resolve();
  }

  async #untilReached(action: () => Promise<unknown>): Promise<void> {
    const unlessClosed = (): Promise<unknown> => (this.#closed === undefined ? action() : Promise.reject(this.#closed));
    await this.#follower.pauses.untilReached(this.#options.settings.deadlineMs, unlessClosed);
  }

  #fail(error: unknown): void {
    const { describe, onDamage, onRewind } = this.#options;
    const known = error instanceof QuipuError ? error : undefined;
    const reason = known ?? new QuipuError("LOG_CORRUPT", `${describe}: a reader failed`, { cause: error });
    this.#close(reason);
    onDamage(reason);
    if (reason instanceof LogRewound) void onRewind?.(() => this.#follower.heads.fresh());
  }

  #close(error: QuipuError): void {
    if (this.#closed !== undefined) return;
    this.#closed = error;
    this.#follower.close();
    this.#appends.close(error);
  }
}
