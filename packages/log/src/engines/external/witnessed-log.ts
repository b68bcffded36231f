/**
 * Notices that a service without chained checksums (etcd, ZooKeeper) was restored from a snapshot, even if other nodes have
 * appended to the log since. It remembers the id of the newest batch that this node has seen, and looks for that batch
 * whenever the service may have been replaced: at the start, after a failed request, and after a silence.
 */
import { type Clock, DecodeError, type Lsn } from "@quipu/core";
import { checksumSeed, decodeBatch, hexOf, idOfBatch } from "./batch.ts";
import { KnownBatch, LogRewound, type MarkStore } from "./known-batch.ts";
import type { ExternalLog, LogHead } from "./service.ts";

export interface WitnessOptions {
  readonly name: string;
  /** Service and log, for errors. */
  readonly describe: string;
  readonly marks: MarkStore | undefined;
  readonly clock: Pick<Clock, "monotonicMs">;
  /** A time without a request that is longer than the interval of the polls. */
  readonly silenceMs: number;
}

export class WitnessedLog implements ExternalLog {
  readonly recent?: () => Promise<LogHead>;
  readonly watch?: NonNullable<ExternalLog["watch"]>;
  readonly #log: ExternalLog;
  readonly #options: WitnessOptions;
  readonly #known: KnownBatch;
  /** The time of the last request. Undefined while the known batch has to be looked for. */
  #askedMs: number | undefined;

  constructor(log: ExternalLog, options: WitnessOptions) {
    this.#log = log;
    this.#options = options;
    this.#known = new KnownBatch(options.name, options.marks);
    const recent = log.recent?.bind(log);
    if (recent !== undefined) this.recent = () => this.#checked(recent);
    if (log.watch !== undefined) this.watch = log.watch.bind(log);
  }

  head(): Promise<LogHead> {
    return this.#checked(() => this.#log.head());
  }

  async append(at: LogHead, batch: Uint8Array, tail: Lsn): Promise<LogHead | undefined> {
    const head = await this.#checked(() => this.#log.append(at, batch, tail));
    if (head !== undefined) this.#known.learn({ number: at.nextBatch, chain: hexOf(idOfBatch(batch)) });
    return head;
  }

  async read(from: number, bytesMax: number): Promise<readonly Uint8Array[]> {
    const batches = await this.#checked(() => this.#log.read(from, bytesMax));
    // A client may have repeated the request with a server that was restored meanwhile.
    if (this.#isInDoubt) await this.#checked(() => Promise.resolve());
    const number = from + batches.length - 1;
    const id = number > this.#known.newest.number ? this.#idOf(batches.at(-1), number) : undefined;
    if (id !== undefined) this.#known.learn({ number, chain: id });
    return batches;
  }

  learn(head: LogHead, batch: Uint8Array): void {
    this.#log.learn?.(head, batch);
    // In doubt, the older batch is the better witness: this one may be of another history.
    if (!this.#isInDoubt) this.#known.learn({ number: head.nextBatch - 1, chain: hexOf(idOfBatch(batch)) });
  }

  seal(): Promise<void> {
    return this.#checked(() => this.#log.seal());
  }

  trim(firstBatch: number, trimmedUpTo: Lsn): Promise<void> {
    return this.#checked(() => this.#log.trim(firstBatch, trimmedUpTo));
  }

  get #isInDoubt(): boolean {
    const { clock, silenceMs } = this.#options;
    return this.#askedMs === undefined || clock.monotonicMs() - this.#askedMs > silenceMs;
  }

  async #checked<Result>(request: () => Promise<Result>): Promise<Result> {
    try {
      if (this.#isInDoubt && this.#known.newest.number > 0) await this.#requireKnownBatch();
      this.#askedMs = this.#options.clock.monotonicMs();
      return await request();
    } catch (error) {
      this.#askedMs = undefined;
      throw error;
    }
  }

  /** A batch that is trimmed or damaged proves nothing. */
  async #requireKnownBatch(): Promise<void> {
    const { number, chain: id } = this.#known.newest;
    const { nextBatch } = await this.#log.head();
    const found = number < nextBatch ? (this.#idOf((await this.#log.read(number, 1))[0], number) ?? id) : undefined;
    if (found === id) return;
    const what = found === undefined ? `has only ${nextBatch - 1}` : "has a different batch with that number";
    throw new LogRewound(`${this.#options.describe}: this node knows batch ${number}, and the service ${what}`);
  }

  /** Undefined unless the bytes are the intact batch with this number. */
  #idOf(bytes: Uint8Array | undefined, number: number): string | undefined {
    try {
      const batch = bytes && decodeBatch(bytes, checksumSeed(this.#options.name));
      return batch?.number === number ? hexOf(batch.id) : undefined;
    } catch (error) {
      if (error instanceof DecodeError) return undefined;
      throw error;
    }
  }
}
