/** Samples the changes of a node's shards, to find the busiest counters for operators, and slots for the planner. */
import { type Clock, SeededRandom, stringOfBytes } from "@quipu/core";
import { keySlot, type ShardMap } from "@quipu/routing";
import {
  type CounterMachine,
  eachKeyIn,
  isDecision,
  isRead,
  type KeyName,
  type KeySource,
  readRecordId,
} from "@quipu/state";

/** The maximum number of tracked keys, and of tracked slots per shard. */
const keysMax = 1_024;
const slotsMax = 256;
/** A slot with a smaller share of its shard's changes is not reported. */
const slotShareMin = 0.2;
/** The minimum number of samples of a shard for a meaningful result. */
const slotSamplesMin = 20;

export interface BusyKey extends KeyName {
  /** The key's share of the counter changes that this node has seen in the last minute, 0 to 1. */
  readonly share: number;
  /** Set if the key is the name of a customer, whose decisions count as one change each. */
  readonly isCustomer?: true;
}

export interface BusySlot {
  readonly shard: number;
  readonly slot: number;
  /** The slot's share of the changes of its shard, 0 to 1. */
  readonly share: number;
}

type AppliedState = Pick<CounterMachine, "appliedLsn" | "lastChangeOf" | "read" | "hasTransactions">;

export class Sampler {
  readonly #clock: Pick<Clock, "monotonicMs">;
  readonly #sampling = new RecordSampling();
  /** The changes of counters, by a character for the database, one for the kind, and one for each byte of the key. */
  readonly #keys = new Tally<string>(keysMax);
  /** By shard, the commands for each slot. A refused command is work too, so it counts. */
  readonly #shards = new Map<number, { readonly epoch: number; readonly slots: Tally<number> }>();

  constructor(clock: Pick<Clock, "monotonicMs">) {
    this.#clock = clock;
  }

  /** Called with each record that a replica of this node has applied. Its `state` tells which commands were refused. */
  applied(shard: number, record: Uint8Array, state?: AppliedState): void {
    const nowMs = this.#clock.monotonicMs();
    const weight = this.#sampling.weightOf(record, nowMs);
    if (weight === 0) return;
    const epoch = readRecordId(record)?.epoch ?? 0;
    let sampled = this.#shards.get(shard);
    // The busiest slot may have left the shard in a split.
    if (sampled === undefined || epoch > sampled.epoch) sampled = { epoch, slots: new Tally(slotsMax) };
    this.#shards.set(shard, sampled);
    const { slots } = sampled;
    eachKeyIn(record, operationsMax, (key, times, database, isCounter, source) => {
      slots.add(keySlot(key), weight * times, nowMs);
      const isCustomer = source !== undefined && isDecision(source.operation);
      if (!isCustomer) {
        if (!isCounter || (source !== undefined && isRead(source.operation))) return;
        if (state !== undefined && !hasChanged(state, { database, key }, source)) return;
      }
      this.#keys.add(String.fromCharCode(database, Number(isCustomer)) + stringOfBytes(key), weight * times, nowMs);
    });
    slots.trim();
    this.#keys.trim();
  }

  /** Drops the samples of shards that the map has forgotten. */
  forget(map: ShardMap): void {
    map.prune(this.#shards);
  }

  /** Returns up to `countMax` keys, the busiest first. */
  busiestKeys(countMax: number): readonly BusyKey[] {
    const shares = this.#keys.shares(this.#clock.monotonicMs());
    return shares.slice(0, countMax).map(([name, share]) => ({
      database: name.charCodeAt(0),
      key: Uint8Array.from(name.slice(2), (character) => character.charCodeAt(0)),
      share,
      ...(name.charCodeAt(1) === 1 && { isCustomer: true }),
    }));
  }

  /** The busiest slot of each shard that has one. */
  get busiestSlots(): readonly BusySlot[] {
    return [...this.#shards].flatMap(([shard, { slots }]) => {
      const [slot, share] = slots.shares(this.#clock.monotonicMs())[0] ?? [0, 0];
      // The shard may have been merged or moved away.
      if (slots.samples === 0) this.#shards.delete(shard);
      return slots.samples < slotSamplesMin || share < slotShareMin ? [] : [{ shard, slot, share }];
    });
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

/** Shares cover the present period and the one before it, so at most a minute. */
const periodMs = 30_000;

class Period<Name> {
  readonly weights = new Map<Name, number>();
  total = 0;
  samples = 0;
}

/** Adds up the weights of recent samples by name. */
class Tally<Name> {
  readonly #namesMax: number;
  #present = new Period<Name>();
  #previous = new Period<Name>();
  #periodNumber = 0;
  /** The shares, until the next sample. An idle node is asked for them again and again. */
  #shares: readonly (readonly [Name, number])[] | undefined;

  constructor(namesMax: number) {
    this.#namesMax = namesMax;
  }

  get samples(): number {
    return this.#present.samples + this.#previous.samples;
  }

  add(name: Name, weight: number, nowMs: number): void {
    const period = this.#advance(nowMs);
    period.weights.set(name, (period.weights.get(name) ?? 0) + weight);
    period.total += weight;
    period.samples += 1;
    this.#shares = undefined;
  }

  /** If there are too many names, keeps the busiest, and leaves half of the room free. */
  trim(): void {
    const { weights } = this.#present;
    if (weights.size <= this.#namesMax) return;
    for (const [name] of busiestFirst(weights).slice(this.#namesMax / 2)) weights.delete(name);
  }

  /** Returns each name's share of all weights, the highest first. */
  shares(nowMs: number): readonly (readonly [Name, number])[] {
    const present = this.#advance(nowMs);
    if (this.#shares !== undefined) return this.#shares;
    const both = new Map(this.#previous.weights);
    for (const [name, weight] of present.weights) both.set(name, (both.get(name) ?? 0) + weight);
    const total = present.total + this.#previous.total;
    return (this.#shares = busiestFirst(both).map(([name, weight]) => [name, weight / total]));
  }

  /** Forgets the periods that are over, and returns the present one. */
  #advance(nowMs: number): Period<Name> {
    const number = Math.floor(nowMs / periodMs);
    if (number === this.#periodNumber) return this.#present;
    this.#previous = number === this.#periodNumber + 1 ? this.#present : new Period();
    this.#present = new Period();
    this.#periodNumber = number;
    this.#shares = undefined;
    return this.#present;
  }
}

function busiestFirst<Name>(weights: ReadonlyMap<Name, number>): readonly (readonly [Name, number])[] {
  return [...weights].sort((left, right) => right[1] - left[1]);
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
