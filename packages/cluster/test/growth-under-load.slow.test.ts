/** What clients feel while three busy nodes grow to nine (docs/design/sharding.md#growth). */
import { SeededRandom } from "@quipu/core";
import type { RequestHandler } from "@quipu/shard";
import { RecordingCaller, text } from "@quipu/shard/testing";
import { OperatedCluster } from "@quipu/simulator/testing";
import { expect, test } from "vitest";
import { ClusterHandler, defaultPlannerSettings } from "../src/mod.ts";

const stepMs = 50;
const burstMs = 500;
const keys = Array.from({ length: 270 }, (_, number) => text(`counter ${number}`));

/** Keeps only the replies that are no numbers. */
class CountingCaller extends RecordingCaller {
  answered = 0;

  override deliverInteger(): void {
    this.answered++;
  }
}

/** A cluster with a client on node 1. The counts are about the shards that have keys. */
class Growing {
  readonly cluster: OperatedCluster;
  readonly caller = new CountingCaller();
  /** Replicas that were copied, in units of all keys. */
  copied = 0;
  handOvers = 0;
  replicasMax = 0;
  stalledMsMax = 0;
  readonly leaders = new Map<number, number>();
  readonly #replicas = new Map<number, Set<number>>();
  #handler!: RequestHandler;
  #sent = 0;
  #answeredMs = 0;

  constructor(shards: number) {
    const wal = { segmentBytes: 1024 ** 2, frameBytesMax: 128 * 1024, groupsMax: 64 };
    this.cluster = new OperatedCluster(9, { shards, settings: { wal } }, 3);
    this.cluster.plans = true;
    this.cluster.plannerSettings = { ...defaultPlannerSettings, splitCommandsMin: 20 };
  }

  async grow(ms: number) {
    const { cluster } = this;
    await cluster.startAll();
    this.#handler = new ClusterHandler({
      node: cluster.host(1).up,
      clock: cluster.clock,
      random: new SeededRandom(1),
      protocol: "two",
      onHandler: (handler) => void (this.#handler = handler),
    }).handler;
    await this.#run(20_000, () => undefined);
    this.#answeredMs = cluster.clock.monotonicMs();
    for (const { number } of cluster.hosts.slice(3)) void cluster.start(number);
    await this.#run(ms, () => this.#count());
    cluster.allFine();
    expect([this.caller.replies[0], this.caller.answered]).toEqual([undefined, this.#sent]);
  }

  async #run(ms: number, afterStep: () => void) {
    for (let passedMs = 0; passedMs < ms; passedMs += stepMs) {
      for (const bytes of passedMs % burstMs === 0 ? keys : []) {
        const add = { type: "add", database: 0, bytes, start: 0, end: bytes.length, delta: 1 } as const;
        this.#handler.submit(this.caller, this.#sent++, add);
      }
      await this.cluster.run(stepMs);
      afterStep();
    }
  }

  #count() {
    const { cluster } = this;
    const nowMs = cluster.clock.monotonicMs();
    if (this.caller.answered === this.#sent) this.#answeredMs = nowMs;
    this.stalledMsMax = Math.max(this.stalledMsMax, nowMs - this.#answeredMs);

    const { map } = cluster.host(1).up.shards;
    for (const shard of map.shards) {
      const share = map.rangesOf(shard).reduce((sum, { first, last }) => sum + last - first + 1, 0) / 16_384;
      const serving = cluster.serving(shard);
      const leader = serving.find((node) => cluster.leads(shard, node));
      if (share === 0) this.leaders.delete(shard);
      if (share === 0 || leader === undefined) continue;
      const known = this.#replicas.get(shard) ?? new Set(cluster.placement(shard).nodes);
      this.copied += share * serving.filter((node) => !known.has(node)).length;
      this.#replicas.set(shard, new Set([...known, ...serving]));
      this.replicasMax = Math.max(this.replicasMax, serving.length);
      if (leader !== (this.leaders.get(shard) ?? leader)) this.handOvers++;
      this.leaders.set(shard, leader);
    }
  }
}

// Each new node needs a third of the keys, so two copies of all keys are the minimum. Six of nine shards need a new leader.
test.each([
  { shards: 9, ms: 32_000, copied: 2.01, handOvers: 9 },
  { shards: 1, ms: 65_000, copied: 3.1, handOvers: 12 },
])("from $shards shards, few replicas and leaders move, and clients hardly wait", async (row) => {
  const growing = new Growing(row.shards);
  await growing.grow(row.ms);
  expect(new Set(growing.leaders.values()).size).toBeGreaterThanOrEqual(8);
  expect(growing.copied).toBeLessThanOrEqual(row.copied);
  expect(growing.handOvers).toBeLessThanOrEqual(row.handOvers);
  expect(growing.replicasMax).toBeLessThanOrEqual(4);
  expect(growing.stalledMsMax).toBeLessThanOrEqual(100);
});
