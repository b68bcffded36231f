/**
 * Estimates which counters of a node's shards change most often, for operators. Like {@link SlotSampler}, it samples
 * the keys of one record per interval.
 */
import { type Clock, stringOfBytes } from "@quipu/core";
import { eachKeyIn, type KeyName } from "@quipu/state";

const sampleIntervalMs = 50;
/** The maximum number of operations sampled from one record. The first ones are as representative as the rest. */
const operationsMax = 64;
/** The weight of a sample halves in this time. */
const halfLifeMs = 30_000;
/** The maximum number of tracked keys. Beyond it, the less busy half is forgotten. */
const keysMax = 1_024;
/** New samples get growing weights, so that old ones need not be decayed. Above this weight, sampling starts over. */
const weightMax = 2 ** 40;

export interface BusyKey extends KeyName {
  /** The key's share of all counter changes that this node sees, 0 to 1. */
  readonly share: number;
}

interface Sampled extends KeyName {
  weight: number;
}

export class KeySampler {
  readonly #clock: Pick<Clock, "monotonicMs">;
  /** By database and key. */
  readonly #keys = new Map<string, Sampled>();
  #total = 0;
  #sampledMs = Number.NEGATIVE_INFINITY;
  /** The time at which a sample has weight 1. */
  #originMs: number;

  constructor(clock: Pick<Clock, "monotonicMs">) {
    this.#clock = clock;
    this.#originMs = clock.monotonicMs();
  }

  /** Called with each record that a replica of this node has applied. */
  applied(record: Uint8Array): void {
    const nowMs = this.#clock.monotonicMs();
    if (nowMs - this.#sampledMs < sampleIntervalMs) return;
    this.#sampledMs = nowMs;
    let weight = 2 ** ((nowMs - this.#originMs) / halfLifeMs);
    if (weight > weightMax) {
      this.#keys.clear();
      this.#total = 0;
      this.#originMs = nowMs;
      weight = 1;
    }
    eachKeyIn(record, operationsMax, (key, times, database, isCounter) => {
      if (!isCounter) return;
      this.#total += weight * times;
      const name = `${database}:${stringOfBytes(key)}`;
      const known = this.#keys.get(name);
      if (known === undefined) this.#keys.set(name, { database, key: key.slice(), weight: weight * times });
      else known.weight += weight * times;
    });
    if (this.#keys.size > keysMax) this.#forgetQuiet();
  }

  /** Returns up to `countMax` keys, the busiest first. */
  busiest(countMax: number): readonly BusyKey[] {
    return [...this.#keys.values()]
      .toSorted(heaviestFirst)
      .slice(0, countMax)
      .map(({ database, key, weight }) => ({ database, key, share: weight / this.#total }));
  }

  #forgetQuiet(): void {
    for (const [name] of [...this.#keys]
      .toSorted(([, left], [, right]) => heaviestFirst(left, right))
      .slice(keysMax / 2))
      this.#keys.delete(name);
  }
}

const heaviestFirst = (left: Sampled, right: Sampled): number => right.weight - left.weight;
