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
/** The number of pairs of counters that the script raises. Most pairs lie on two shards. */
const pairs = 10;
const raiseBoth = "return {redis.call('INCR', KEYS[1]), redis.call('INCR', KEYS[2])}";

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
  /** Calls of the script over two keys that were answered. */
  scriptCalls = 0;
  /** Requests that got an error or a wrong reply. */
  readonly failures: string[] = [];
  readonly #client: Client;
  readonly #random: Random;
  readonly #ledger = new Map<string, number>();
  readonly #callers: readonly Promise<void>[];
  #isOver = false;

  constructor(client: Client, seed: number, callersMax: number) {
    this.#client = client;
    this.#random = new SeededRandom(seed);
    this.#callers = [...Array.from({ length: callersMax }, (_, index) => this.#call(index)), this.#callScript()];
  }

  async #call(index: number): Promise<void> {
    while (!this.#isOver) {
      if (index >= this.wanted) {
        await delay(idleMs);
        continue;
      }
      const key = `grow:${this.#random.chance(1, hottestShare) ? "hottest" : this.#random.below(counters)}`;
      try {
        await this.#client.counter(key).add(1);
        this.#ledger.set(key, (this.#ledger.get(key) ?? 0) + 1);
        this.added += 1;
      } catch (error) {
        this.failures.push(String(error));
      }
    }
  }

  async #callScript(): Promise<void> {
    for (let call = 0; !this.#isOver; call++) {
      const keys = [`grow:left:${call % pairs}`, `grow:right:${call % pairs}`] as const;
      try {
        const reply = await this.#client.bulk.runIdempotent([
          "Q.ONCE",
          `call ${call}`,
          "EVAL",
          raiseBoth,
          "2",
          ...keys,
        ]);
        const value = (this.#ledger.get(keys[0]) ?? 0) + 1;
        for (const key of keys) this.#ledger.set(key, value);
        this.scriptCalls += 1;
        const isRight = Array.isArray(reply) && reply.map(Number).join() === `${value},${value}`;
        if (!isRight) this.failures.push(`the script did not raise ${keys.join(" and ")} to ${value}`);
      } catch (error) {
        this.failures.push(String(error));
      }
      await delay(idleMs);
    }
  }

  /** Resolves when every addition is answered. */
  async stop(): Promise<void> {
    this.#isOver = true;
    await Promise.all(this.#callers);
  }

  /** The value that each counter must have. */
  get ledger(): ReadonlyMap<string, number> {
    return this.#ledger;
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
