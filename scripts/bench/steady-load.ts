/** A load that keeps running during an event on the servers, and reports its throughput and latency. */
import type { Client } from "quipudb-client";

const callers = 16;

export interface Latencies {
  readonly perSecond: number;
  /** Read it after the load has stopped: it sorts all latencies, and the open calls would count that time as a wait. */
  readonly p99Ms: number;
  readonly longestMs: number;
}

/** Callers that add to one counter, or to several in turn, without a pause. */
export class SteadyLoad {
  #ms: number[] = [];
  #longestMs = 0;
  #sinceMs = performance.now();
  #isStopping = false;
  readonly #callers: Promise<unknown>;

  constructor(client: Client, key: string, keys = 1) {
    let next = 0;
    const call = async (): Promise<void> => {
      while (!this.#isStopping) {
        const startMs = performance.now();
        await client.counter(keys === 1 ? key : `${key} ${next++ % keys}`).add(1);
        const ms = performance.now() - startMs;
        this.#ms.push(ms);
        this.#longestMs = Math.max(this.#longestMs, ms);
      }
    };
    this.#callers = Promise.all(Array.from({ length: callers }, call));
    // stop() reports a failed caller.
    this.#callers.catch(() => {});
  }

  /** Returns the throughput and latency since the last call. */
  take(): Latencies {
    const [ms, longestMs] = [this.#ms, this.#longestMs];
    const seconds = (performance.now() - this.#sinceMs) / 1000;
    this.#ms = [];
    this.#longestMs = 0;
    this.#sinceMs = performance.now();
    return {
      perSecond: ms.length / seconds,
      get p99Ms() {
        return ms.toSorted((left, right) => left - right)[Math.floor(ms.length * 0.99)] ?? Number.NaN;
      },
      longestMs: ms.length === 0 ? Number.NaN : longestMs,
    };
  }

  async stop(): Promise<void> {
    this.#isStopping = true;
    await this.#callers;
  }
}
