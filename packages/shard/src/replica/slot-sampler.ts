/**
 * Estimates which slots of a node's shards change most often. It samples the keys of one record per interval, so it
 * costs nothing per command, and one read of the clock per record.
 */
import type { Clock } from "@quipu/core";
import { eachKeyIn, readRecordId } from "@quipu/state";
import { keySlot } from "@quipu/routing";

const sampleIntervalMs = 20;
/** The maximum number of operations sampled from one record. The first ones are as representative as the rest. */
const operationsMax = 64;
/** The weight of a sample halves in this time. */
const halfLifeMs = 30_000;
/** The maximum number of tracked slots per shard. Beyond it, the less busy half is forgotten. */
const slotsMax = 256;
/** New samples get growing weights, so that old ones need not be decayed. Above this weight, sampling starts over. */
const weightMax = 2 ** 40;
/** A slot with a smaller share of its shard's changes is not reported. */
const shareMin = 0.2;
/** The minimum number of samples for a meaningful result. */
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
  /** The slot's share of the changes of its shard, 0 to 1. */
  readonly share: number;
}

export class SlotSampler {
  readonly #clock: Pick<Clock, "monotonicMs">;
  readonly #shards: Map<number, Sampled> = new Map();
  #sampledMs = Number.NEGATIVE_INFINITY;
  /** The time at which a sample has weight 1. */
  #originMs: number;

  constructor(clock: Pick<Clock, "monotonicMs">) {
    this.#clock = clock;
    this.#originMs = clock.monotonicMs();
  }

  /** Called with each record that a replica of this node has applied. */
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
