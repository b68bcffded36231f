/** Samples the changes of a node's shards, to find the busiest counters and slots. */
import { type Clock, stringOfBytes } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { eachKeyIn, type KeyName, readRecordId } from "@quipu/state";

const keyIntervalMs = 50;
/** The maximum number of tracked keys. Beyond it, the less busy half is forgotten. */
const keysMax = 1_024;

export interface BusyKey extends KeyName {
  /** The key's share of all counter changes that this node sees, 0 to 1. */
  readonly share: number;
}

/**
 * Estimates which counters of a node's shards change most often, for operators. Like {@link SlotSampler}, it samples
 * the keys of one record per interval.
 */
export class KeySampler {
  readonly #weights: SampleWeights;
  /** The weights, by a character for the database and one for each byte of the key. */
  readonly #keys = new Map<string, number>();
  #total = 0;
  /** The keys in their order, until the next sample. An idle node is asked for them again and again. */
  #sorted: readonly (readonly [string, number])[] | undefined;

  constructor(clock: Pick<Clock, "monotonicMs">) {
    this.#weights = new SampleWeights(clock, keyIntervalMs, () => {
      this.#keys.clear();
      this.#total = 0;
    });
  }

  /** Called with each record that a replica of this node has applied. */
  applied(record: Uint8Array): void {
    const weight = this.#weights.next();
    if (weight === 0) return;
    this.#sorted = undefined;
    eachKeyIn(record, operationsMax, (key, times, database, isCounter) => {
      this.#weights.countKey();
      if (!isCounter) return;
      this.#total += weight * times;
      const name = String.fromCharCode(database) + stringOfBytes(key);
      this.#keys.set(name, (this.#keys.get(name) ?? 0) + weight * times);
    });
    if (this.#keys.size > keysMax) forgetQuiet(this.#keys, keysMax / 2);
  }

  /** Returns up to `countMax` keys, the busiest first. */
  busiest(countMax: number): readonly BusyKey[] {
    return (this.#sorted ??= busiestFirst(this.#keys)).slice(0, countMax).map(([name, weight]) => ({
      database: name.charCodeAt(0),
      key: Uint8Array.from(name.slice(1), (character) => character.charCodeAt(0)),
      share: weight / this.#total,
    }));
  }
}

const slotIntervalMs = 20;
/** The maximum number of tracked slots per shard. Beyond it, the less busy half is forgotten. */
const slotsMax = 256;
/** A slot with a smaller share of its shard's changes is not reported. */
const shareMin = 0.2;
/** The minimum number of samples for a meaningful result. */
const samplesMin = 20;

interface SampledShard {
  readonly epoch: number;
  readonly slots: Map<number, number>;
  total: number;
  samples: number;
}

export interface BusySlot {
  readonly shard: number;
  readonly slot: number;
  /** The slot's share of the changes of its shard, 0 to 1. */
  readonly share: number;
}

/**
 * Estimates which slots of a node's shards change most often. It samples the keys of one record per interval, so it
 * costs nothing per command, and one read of the clock per record.
 */
export class SlotSampler {
  readonly #weights: SampleWeights;
  readonly #shards: Map<number, SampledShard> = new Map();

  constructor(clock: Pick<Clock, "monotonicMs">) {
    this.#weights = new SampleWeights(clock, slotIntervalMs, () => this.#shards.clear());
  }

  /** Called with each record that a replica of this node has applied. */
  applied(shard: number, record: Uint8Array): void {
    const weight = this.#weights.next();
    if (weight === 0) return;
    // The busiest slot may have left the shard in a split.
    const epoch = readRecordId(record)?.epoch ?? 0;
    if (epoch > (this.#shards.get(shard)?.epoch ?? 0)) this.#shards.delete(shard);
    const sampled = this.#shards.get(shard) ?? { epoch, slots: new Map<number, number>(), total: 0, samples: 0 };
    eachKeyIn(record, operationsMax, (key, times) => {
      this.#weights.countKey();
      const slot = keySlot(key);
      sampled.slots.set(slot, (sampled.slots.get(slot) ?? 0) + weight * times);
      sampled.total += weight * times;
      sampled.samples += 1;
    });
    if (sampled.samples === 0) return;
    this.#shards.set(shard, sampled);
    if (sampled.slots.size > slotsMax) forgetQuiet(sampled.slots, slotsMax / 2);
  }

  /** The busiest slot of each shard that has one. */
  get busiest(): readonly BusySlot[] {
    return [...this.#shards].flatMap(([shard, { slots, total, samples }]) => {
      const weight = Math.max(0, ...slots.values());
      if (samples < samplesMin || weight < shareMin * total) return [];
      const [slot = 0] = [...slots].find((each) => each[1] === weight) ?? [];
      return [{ shard, slot, share: weight / total }];
    });
  }
}

function busiestFirst<Name>(weights: ReadonlyMap<Name, number>): readonly (readonly [Name, number])[] {
  return [...weights].sort((left, right) => right[1] - left[1]);
}

function forgetQuiet<Name>(weights: Map<Name, number>, kept: number): void {
  for (const [name] of busiestFirst(weights).slice(kept)) weights.delete(name);
}

/** The maximum number of operations sampled from one record. The first ones are as representative as the rest. */
const operationsMax = 64;
/** A sample with more keys uses up several intervals, so that large records do not make sampling dearer. */
const keysPerInterval = 8;
/** The weight of a sample halves in this time. */
const halfLifeMs = 30_000;
/** Above this weight, sampling starts over. */
const weightMax = 2 ** 40;

/** Decides when to take a sample. New samples get growing weights, so that old ones need not be decayed. */
class SampleWeights {
  readonly #clock: Pick<Clock, "monotonicMs">;
  readonly #intervalMs: number;
  readonly #forgetAll: () => void;
  #sampledMs = Number.NEGATIVE_INFINITY;
  /** The number of keys in the last sample. */
  #keys = 0;
  /** The time at which a sample has weight 1. */
  #originMs: number;

  constructor(clock: Pick<Clock, "monotonicMs">, intervalMs: number, forgetAll: () => void) {
    this.#clock = clock;
    this.#intervalMs = intervalMs;
    this.#forgetAll = forgetAll;
    this.#originMs = clock.monotonicMs();
  }

  countKey(): void {
    this.#keys = Math.min(this.#keys + 1, operationsMax);
  }

  /** Returns the weight of a sample that is taken now, or 0 if none is due. */
  next(): number {
    const nowMs = this.#clock.monotonicMs();
    if (nowMs - this.#sampledMs < this.#intervalMs * Math.max(1, this.#keys / keysPerInterval)) return 0;
    this.#keys = 0;
    this.#sampledMs = nowMs;
    const weight = 2 ** ((nowMs - this.#originMs) / halfLifeMs);
    if (weight <= weightMax) return weight;
    this.#forgetAll();
    this.#originMs = nowMs;
    return 1;
  }
}
