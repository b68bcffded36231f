/**
 * Groups `shard-steps` and `large-split`: the time without a successful write of a counter while its shard is split, or
 * moves to other nodes. At the end, the counter must equal the acknowledged increments.
 */
import { setTimeout as pause } from "node:timers/promises";
import { keySlot } from "@quipu/routing";
import { connect } from "quipudb-client";
import { FailoverLoad } from "../failover-load.ts";
import { quipuAddress, startCluster } from "../peers/quipu-cluster.ts";
import { type BenchOptions, print } from "../report.ts";
import { fill } from "./moves.ts";

const repetitions = 10;
/** The number of other counters, spread over all shards. They give splits and moves data to copy. */
const counters = 100_000;
/** The pause before and after each step, so that a gap can be attributed to the step. */
const quietMs = 500;
/** The measured counter. It is in the second of two shards. */
const key = "{a}steps";

/** The number of counters in the shard of `--only large-split`. */
const manyCounters = 2_000_000;

/**
 * Measures a large split with one counter that stays and one that leaves. It uses a single server, so that two cores
 * are enough.
 */
export async function benchmarkLargeSplit({ pairs, scale }: BenchOptions): Promise<void> {
  const count = Math.round(manyCounters * scale);
  print(`\n### Time without a successful write, ms: half of ${count} counters leave their shard\n`);
  print(
    "| round | nothing happens | a counter that stays | one that leaves | the whole split, s |\n|--:|--:|--:|--:|--:|",
  );
  for (let round = 1; round <= pairs; round++) {
    const cluster = await startCluster(1, undefined, 1);
    try {
      const client = await connect(quipuAddress(cluster.ports));
      await fill(client, count, (number) => `counter ${number}`);
      await client.close();
      const loads = await Promise.all(["{b}steps", key].map((name) => FailoverLoad.start(cluster.ports, name)));
      const silences = async (step: () => Promise<unknown>): Promise<number[]> => {
        for (const load of loads) load.mark();
        await step();
        // Keep measuring, because the checkpoints of both halves are part of the split.
        await pause(20 * quietMs);
        return loads.map((load) => Math.round(load.longestGapMs));
      };
      await silences(() => pause(0));
      const calm = Math.max(...(await silences(() => pause(0))));
      let ms = performance.now();
      const split = await silences(async () => {
        await cluster.splitShard(0, { first: 8_192, last: 16_383 });
        ms = performance.now() - ms;
      });
      await Promise.all(loads.map((load) => load.stop()));
      print(`| ${[round, calm, ...split, (ms / 1000).toFixed(1)].join(" | ")} |`);
    } finally {
      await cluster.stop();
    }
  }
}

export async function benchmarkShardSteps({ scale }: BenchOptions): Promise<void> {
  const cluster = await startCluster(4, undefined, 2);
  try {
    const client = await connect(quipuAddress(cluster.ports));
    await fill(client, Math.round(counters * scale), (number) => `counter ${number}`);
    await client.close();
    const load = await FailoverLoad.start(cluster.ports, key);
    const moves = [
      ["n1", "n2", "n3"],
      ["n2", "n3", "n4"],
    ] as const;
    await cluster.moveShard(1, moves[1]);
    const silences = new Map<string, number[]>();
    const add = (name: string, ms: number): void => void silences.set(name, [...(silences.get(name) ?? []), ms]);
    const slot = keySlot(new TextEncoder().encode(key));
    let [shard, slots] = [1, { first: 8_192, last: 16_383 }];
    for (let round = 0; round < repetitions; round++) {
      add("nothing happens", await silenceOf(load, () => pause(quietMs)));
      add("move", await silenceOf(load, () => cluster.moveShard(shard, moves[round % 2] ?? [])));
      const middle = Math.floor((slots.first + slots.last) / 2);
      const isUpper = slot > middle;
      // The half with the counter leaves.
      const half = isUpper ? { first: middle + 1, last: slots.last } : { first: slots.first, last: middle };
      add("split", await silenceOf(load, async () => void (shard = await cluster.splitShard(shard, half))));
      slots = half;
    }
    await load.stop();
    print(`\n### Time without a successful write of a counter, ms (four nodes, ${counters * scale} other counters)\n`);
    print("| step | times | median | maximum |\n|---|--:|--:|--:|");
    for (const [name, all] of silences) {
      const sorted = all.toSorted((left, right) => left - right);
      const median = sorted[Math.floor(sorted.length / 2)] ?? 0;
      print(`| ${name} | ${sorted.length} | ${median.toFixed(0)} | ${(sorted.at(-1) ?? 0).toFixed(0)} |`);
    }
  } finally {
    await cluster.stop();
  }
}

async function silenceOf(load: FailoverLoad, step: () => Promise<void>): Promise<number> {
  await pause(quietMs);
  load.mark();
  await step();
  await pause(quietMs);
  return load.longestGapMs;
}
