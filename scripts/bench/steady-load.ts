/** A load that keeps running during an event on the servers, and reports its throughput and latency. */
import type { Client } from "quipudb-client";

const callers = 16;

export interface Latencies {
  readonly perSecond: number;
  readonly p99Ms: number;
  readonly longestMs: number;
}

/** Callers that add to one counter, or to several in turn, without a pause. */
export class SteadyLoad {
  #ms: number[] = [];
  #sinceMs = performance.now();
  #isStopping = false;
  readonly #callers: Promise<unknown>;

  constructor(client: Client, key: string, keys = 1) {
    let next = 0;
    const call = async (): Promise<void> => {
      while (!this.#isStopping) {
        const startMs = performance.now();
        await client.counter(keys === 1 ? key : `${key} ${next++ % keys}`).add(1);
        this.#ms.push(performance.now() - startMs);
      }
    };
    this.#callers = Promise.all(Array.from({ length: callers }, call));
    // stop() reports a failed caller.
    this.#callers.catch(() => {});
  }

  /** Returns the throughput and latency since the last call. */
  take(): Latencies {
    const sorted = this.#ms.toSorted((left, right) => left - right);
    const seconds = (performance.now() - this.#sinceMs) / 1000;
    this.#ms = [];
    this.#sinceMs = performance.now();
    return {
      perSecond: sorted.length / seconds,
      p99Ms: sorted[Math.floor(sorted.length * 0.99)] ?? Number.NaN,
      longestMs: sorted.at(-1) ?? Number.NaN,
    };
  }

  async stop(): Promise<void> {
    this.#isStopping = true;
    await this.#callers;
  }
}
