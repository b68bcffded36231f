/**
 * Which counters of a node's shards get the most changes, by samples, for people who look at the node. Like {@link SlotSampler}, it reads the
 * keys of one record in so many milliseconds.
 */
import type { Clock } from "@quipu/core";
import { eachKeyIn, type KeyName } from "@quipu/state";

const sampleIntervalMs = 50;
/** Of a record; the first ones say as much as the others. */
const operationsMax = 64;
/** What was seen counts half after this time. */
const halfLifeMs = 30_000;
/** Above that, the quieter half is forgotten. */
const keysMax = 1_024;
/** Weights grow instead of shrinking; above this, all start again. */
const weightMax = 2 ** 40;

export interface BusyKey extends KeyName {
  /** Of all changes of counters that this node sees, 0 to 1. */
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
  /** When a sample weighs 1. */
  #originMs: number;

  constructor(clock: Pick<Clock, "monotonicMs">) {
    this.#clock = clock;
    this.#originMs = clock.monotonicMs();
  }

  /** A replica of this node has applied the record. */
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
      const name = `${database}:${latin1(key)}`;
      const known = this.#keys.get(name);
      if (known === undefined) this.#keys.set(name, { database, key: key.slice(), weight: weight * times });
      else known.weight += weight * times;
    });
    if (this.#keys.size > keysMax) this.#forgetQuiet();
  }

  /** The busiest first. */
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

function latin1(bytes: Uint8Array): string {
  let text = "";
  for (const byte of bytes) text += String.fromCharCode(byte);
  return text;
}
