/** Group `large-merge`: how long keys wait while two shards with a million counters each are merged. */
import { setTimeout as pause } from "node:timers/promises";
import { type Client, connect } from "quipudb-client";
import { spread } from "../pairs.ts";
import { quipuAddress, startCluster } from "../peers/quipu-cluster.ts";
import { type BenchOptions, print, withRange } from "../report.ts";
import { SteadyLoad } from "../steady-load.ts";
import { fill } from "./moves.ts";

const countersOfShard = 1_000_000;
/** The time for the checkpoints after a fill or a split. */
const settleMs = 15_000;
/** About as long as a merge and the time after it, because a longer time has longer waits by chance. */
const calmMs = 25_000;
/** The time after a merge that counts as part of it. The nodes delete the source after ten seconds. */
const afterMs = 12_000;
const waitMsGoal = 100;

export async function benchmarkLargeMerge({ pairs, scale }: BenchOptions): Promise<void> {
  const counters = Math.round(countersOfShard * scale);
  const cluster = await startCluster(3, undefined, 2);
  let client: Client | undefined;
  try {
    client = await connect(quipuAddress(cluster.ports), { requestTimeoutMs: 60_000 });
    await fill(client, 2 * counters, (number) => `counter ${number}`);
    // The callers go through all counters, so that many change after they were copied.
    const load = new SteadyLoad(client, "counter", 2 * counters);
    const rounds: Record<"seconds" | "calmMs" | "mergingMs" | "aboveMs" | "rate", number>[] = [];
    for (let round = 0; round < pairs; round++) {
      const source = round === 0 ? 1 : await cluster.splitShard(0, { first: 8_192, last: 16_383 });
      await pause(settleMs);
      load.take();
      await pause(calmMs);
      const [calm, startMs] = [load.take(), performance.now()];
      await cluster.mergeShards(source, 0);
      const seconds = (performance.now() - startMs) / 1000;
      const merging = load.take();
      await pause(afterMs);
      const longestMs = Math.max(merging.longestMs, load.take().longestMs);
      const waits = { calmMs: calm.longestMs, mergingMs: longestMs, aboveMs: longestMs - calm.longestMs };
      rounds.push({ seconds, ...waits, rate: merging.perSecond / calm.perSecond });
    }
    await load.stop();
    const of = (field: keyof (typeof rounds)[number], digits: number): string =>
      withRange(spread(rounds.map((round) => round[field])), digits);
    print(`\n### Two shards with ${counters} counters each are merged, on three nodes: median (range)\n`);
    print("| measurement | | target |\n|---|--:|--:|");
    print(`| the merge takes, s | ${of("seconds", 1)} | – |`);
    print(`| adds meanwhile, beside those before | ${of("rate", 2)} | – |`);
    print(`| longest wait of an add without a merge, ms | ${of("calmMs", 0)} | – |`);
    print(`| with it, ms | ${of("mergingMs", 0)} | – |`);
    print(`| the difference, ms | ${of("aboveMs", 0)} | ≤ ${waitMsGoal} |`);
  } finally {
    await client?.close();
    await cluster.stop();
  }
}
