/**
 * Which slots of a node's shards get the most changes, by samples: it reads the keys of one record in so many milliseconds, so commands
 * cost nothing more, and a record one look at the clock.
 */
import type { Clock } from "@quipu/core";
import { eachKeyIn, readRecordId } from "@quipu/state";
import { keySlot } from "@quipu/routing";

const sampleIntervalMs = 20;
/** Of a record; the first ones say as much as the others. */
const operationsMax = 64;
/** What was seen counts half after this time. */
const halfLifeMs = 30_000;
/** Of a shard. Above that, the quieter half is forgotten. */
const slotsMax = 256;
/** Weights grow instead of shrinking, so that a sample changes one number only; above this, all start again. */
const weightMax = 2 ** 40;
/** A slot that gets less is not worth a mention. */
const shareMin = 0.2;
/** Fewer samples say nothing. */
const samplesMin = 20;

interface Sampled {
  readonly epoch: number;
  readonly slots: Map<number, number>;
  total: number;
  samples: number;
}

export interface BusySlot {
  readonly shard: number;
  readonly slot: number;
  /** Of the changes of its shard, 0 to 1. */
  readonly share: number;
}

export class SlotSampler {
  readonly #clock: Pick<Clock, "monotonicMs">;
  readonly #shards: Map<number, Sampled> = new Map();
  #sampledMs = Number.NEGATIVE_INFINITY;
  /** When a sample weighs 1. */
  #originMs: number;

  constructor(clock: Pick<Clock, "monotonicMs">) {
    this.#clock = clock;
    this.#originMs = clock.monotonicMs();
  }

  /** A replica of this node has applied the record. */
  applied(shard: number, record: Uint8Array): void {
    const nowMs = this.#clock.monotonicMs();
    if (nowMs - this.#sampledMs < sampleIntervalMs) return;
    this.#sampledMs = nowMs;
    let weight = 2 ** ((nowMs - this.#originMs) / halfLifeMs);
    if (weight > weightMax) {
      this.#shards.clear();
      this.#originMs = nowMs;
      weight = 1;
    }
    // The busiest slot may have left the shard in a split.
    const epoch = readRecordId(record)?.epoch ?? 0;
    if (epoch > (this.#shards.get(shard)?.epoch ?? 0)) this.#shards.delete(shard);
    const sampled = this.#shards.get(shard) ?? { epoch, slots: new Map<number, number>(), total: 0, samples: 0 };
    eachKeyIn(record, operationsMax, (key, times) => {
      const slot = keySlot(key);
      sampled.slots.set(slot, (sampled.slots.get(slot) ?? 0) + weight * times);
      sampled.total += weight * times;
      sampled.samples += 1;
    });
    if (sampled.samples === 0) return;
    this.#shards.set(shard, sampled);
    if (sampled.slots.size > slotsMax) forgetQuiet(sampled.slots);
  }

  /** The busiest slot of each shard that has one. */
  get busiest(): readonly BusySlot[] {
    return [...this.#shards].flatMap(([shard, { slots, total, samples }]) => {
      const [slot, weight] = [...slots].reduce((most, each) => (each[1] > most[1] ? each : most), [0, 0]);
      return samples < samplesMin || weight < shareMin * total ? [] : [{ shard, slot, share: weight / total }];
    });
  }
}

function forgetQuiet(slots: Map<number, number>): void {
  const busiestFirst = [...slots].toSorted(([, left], [, right]) => right - left);
  for (const [slot] of busiestFirst.slice(slotsMax / 2)) slots.delete(slot);
}
