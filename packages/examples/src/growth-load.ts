/**
 * Additions to many counters, by a number of callers that changes while it runs, and a ledger that is independent of
 * the cluster.
 */
import { type Random, SeededRandom } from "@quipu/core";
import { delay } from "@quipu/testkit/delay";
import type { Client } from "quipudb-client";

const counters = 2_000;
/** One in this many additions goes to the same hot counter. */
const hottestShare = 5;
/** The interval at which an idle caller checks whether it is needed again. */
const idleMs = 20;

export interface GrowthDifference {
  readonly key: string;
  readonly expected: number;
  readonly found: bigint | null;
}

export class GrowthLoad {
  /** The number of callers that should be active. */
  wanted = 0;
  /** Additions that were answered. */
  added = 0;
  /** Additions that got an error. */
  readonly failures: string[] = [];
  readonly #client: Client;
  readonly #random: Random;
  readonly #ledger = new Map<string, number>();
  readonly #callers: readonly Promise<void>[];
  #isOver = false;

  constructor(client: Client, seed: number, callersMax: number) {
    this.#client = client;
    this.#random = new SeededRandom(seed);
    this.#callers = Array.from({ length: callersMax }, (_, index) => this.#call(index));
  }

  async #call(index: number): Promise<void> {
    while (!this.#isOver) {
      if (index >= this.wanted) {
        await delay(idleMs);
        continue;
      }
      const key = `demo:${this.#random.chance(1, hottestShare) ? "hottest" : this.#random.below(counters)}`;
      try {
        await this.#client.counter(key).add(1);
        this.#ledger.set(key, (this.#ledger.get(key) ?? 0) + 1);
        this.added += 1;
      } catch (error) {
        this.failures.push(String(error));
      }
    }
  }

  /** Resolves when every addition is answered. */
  async stop(): Promise<void> {
    this.#isOver = true;
    await Promise.all(this.#callers);
  }

  get counters(): number {
    return this.#ledger.size;
  }

  async differences(): Promise<readonly GrowthDifference[]> {
    const found = await Promise.all([...this.#ledger.keys()].map((key) => this.#client.counter(key).get()));
    return [...this.#ledger]
      .map(([key, expected], index) => ({ key, expected, found: found[index] ?? null }))
      .filter((counter) => counter.found !== BigInt(counter.expected));
  }
}
