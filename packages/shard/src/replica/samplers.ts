/** Samples the changes of a node's shards, to find the busiest counters and slots. */
import { type Clock, SeededRandom, stringOfBytes } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { type CounterMachine, eachKeyIn, isRead, type KeyName, type KeySource, readRecordId } from "@quipu/state";

/** The maximum number of tracked keys. Beyond it, the less busy half is forgotten. */
const keysMax = 1_024;
/** Shares cover the present period and the one before it, so at most a minute. */
const periodMs = 30_000;

export interface BusyKey extends KeyName {
  /** The key's share of the counter changes that this node has seen in the last minute, 0 to 1. */
  readonly share: number;
}

interface Period {
  /** The estimated changes, by a character for the database and one for each byte of the key. */
  readonly keys: Map<string, number>;
  total: number;
}

const newPeriod = (): Period => ({ keys: new Map(), total: 0 });

type AppliedState = Pick<CounterMachine, "appliedLsn" | "lastChangeOf" | "read" | "hasTransactions">;

/** Reads some of the records that a node applies. */
export class Sampler {
  readonly keys: BusyKeys;
  readonly slots: BusySlots;
  readonly #clock: Pick<Clock, "monotonicMs">;
  readonly #sampling = new RecordSampling();

  constructor(clock: Pick<Clock, "monotonicMs">) {
    this.#clock = clock;
    this.keys = new BusyKeys(clock);
    this.slots = new BusySlots(clock.monotonicMs());
  }

  /** Called with each record that a replica of this node has applied. Its `state` tells which commands were refused. */
  applied(shard: number, record: Uint8Array, state?: AppliedState): void {
    const nowMs = this.#clock.monotonicMs();
    const weight = this.#sampling.weightOf(record, nowMs);
    if (weight === 0) return;
    const slotWeight = weight * this.slots.weightAt(nowMs);
    const sampled = this.slots.of(shard, readRecordId(record)?.epoch ?? 0);
    const period = this.keys.periodToChange();
    eachKeyIn(record, operationsMax, (key, times, database, isCounter, source) => {
      const slot = keySlot(key);
      sampled.slots.set(slot, (sampled.slots.get(slot) ?? 0) + slotWeight * times);
      sampled.total += slotWeight * times;
      sampled.samples += 1;
      if (!isCounter || (source !== undefined && isRead(source.operation))) return;
      if (state !== undefined && !hasChanged(state, { database, key }, source)) return;
      const name = String.fromCharCode(database) + stringOfBytes(key);
      period.keys.set(name, (period.keys.get(name) ?? 0) + weight * times);
      period.total += weight * times;
    });
    if (period.keys.size > keysMax) forgetQuiet(period.keys, keysMax / 2);
    if (sampled.slots.size > slotsMax) forgetQuiet(sampled.slots, slotsMax / 2);
  }
}

/** Estimates which counters of a node's shards change most often, for operators. */
class BusyKeys {
  readonly #clock: Pick<Clock, "monotonicMs">;
  #present = newPeriod();
  #previous = newPeriod();
  #periodNumber = 0;
  /** The keys in their order, until the next sample. An idle node is asked for them again and again. */
  #sorted: readonly (readonly [string, number])[] | undefined;

  constructor(clock: Pick<Clock, "monotonicMs">) {
    this.#clock = clock;
  }

  /** Returns the present period, for a new sample. */
  periodToChange(): Period {
    this.#sorted = undefined;
    return this.#advance();
  }

  /** Returns up to `countMax` keys, the busiest first. */
  busiest(countMax: number): readonly BusyKey[] {
    const present = this.#advance();
    if (this.#sorted === undefined) {
      const both = new Map(this.#previous.keys);
      for (const [name, changes] of present.keys) both.set(name, (both.get(name) ?? 0) + changes);
      this.#sorted = busiestFirst(both);
    }
    return this.#sorted.slice(0, countMax).map(([name, changes]) => ({
      database: name.charCodeAt(0),
      key: Uint8Array.from(name.slice(1), (character) => character.charCodeAt(0)),
      share: changes / (present.total + this.#previous.total),
    }));
  }

  /** Forgets the periods that are over, and returns the present one. */
  #advance(): Period {
    const number = Math.floor(this.#clock.monotonicMs() / periodMs);
    if (number === this.#periodNumber) return this.#present;
    this.#previous = number === this.#periodNumber + 1 ? this.#present : newPeriod();
    this.#present = newPeriod();
    this.#periodNumber = number;
    this.#sorted = undefined;
    return this.#present;
  }
}

/** True if the last record has changed the counter, or reserved some of it, which leaves its version as it is. */
function hasChanged(state: AppliedState, name: KeyName, source: KeySource | undefined): boolean {
  if (state.lastChangeOf(name).position.lsn === state.appliedLsn) return true;
  if (source === undefined) return false;
  const { command, operation } = source;
  // The record that finishes a transaction over shards names no keys, so its vote stands for it.
  if (command.type === "prepare") return state.hasTransactions;
  if (operation.type !== "hold") return false;
  return state.read({ type: "holdInfo", database: operation.database, key: operation.key }).type === "array";
}

/** The weight of a sample halves in this time. */
const halfLifeMs = 30_000;
/** Above this weight, sampling starts over. */
const weightMax = 2 ** 40;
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

/** Estimates which slots of a node's shards get the most commands. A refused command is work too, so it counts. */
class BusySlots {
  readonly #shards: Map<number, SampledShard> = new Map();
  /** The time at which a sample has weight 1. Later ones weigh more, so that old ones need not be decayed. */
  #originMs: number;

  constructor(nowMs: number) {
    this.#originMs = nowMs;
  }

  /** Returns the weight of a sample that is taken now. */
  weightAt(nowMs: number): number {
    const weight = 2 ** ((nowMs - this.#originMs) / halfLifeMs);
    if (weight <= weightMax) return weight;
    this.#shards.clear();
    this.#originMs = nowMs;
    return 1;
  }

  /** Returns the samples of a shard. They start over with each epoch, because the busiest slot may have left in a split. */
  of(shard: number, epoch: number): SampledShard {
    const known = this.#shards.get(shard);
    if (known !== undefined && epoch <= known.epoch) return known;
    const sampled = { epoch, slots: new Map<number, number>(), total: 0, samples: 0 };
    this.#shards.set(shard, sampled);
    return sampled;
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

/** The maximum number of operations sampled from one record: about a millisecond, for which clients wait. */
const operationsMax = 1_024;
/** The small records that are sampled in a second. At a lower rate, all are. */
const samplesPerSecond = 50;
/** A record of this size, about 16 keys, costs as much as one more sample. */
const bytesPerSample = 512;
/** Sampling ends after `operationsMax`, so no record costs more than this many samples. */
const costMax = 64;

/**
 * Chooses records by chance, and weighs each by the inverse of its probability (Horvitz and Thompson, 1952). A choice by
 * time would prefer the first record after each pause. It costs nothing per command.
 */
class RecordSampling {
  readonly #random = new SeededRandom(0);
  /** The cost of sampling all records of about the last second. */
  #load = 0;
  #atMs = Number.NEGATIVE_INFINITY;

  /** Returns the number of records for which this one stands, or 0 if it is skipped. */
  weightOf({ length }: Uint8Array, nowMs: number): number {
    this.#load = this.#load * Math.exp((this.#atMs - nowMs) / 1_000) + Math.min(1 + length / bytesPerSample, costMax);
    this.#atMs = nowMs;
    const weight = Math.max(1, this.#load / samplesPerSecond);
    return this.#random.uint32() * weight < 2 ** 32 ? weight : 0;
  }
}
