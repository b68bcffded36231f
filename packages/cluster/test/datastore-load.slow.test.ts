/** What additions cost a cluster on a datastore (docs/design/datastore.md#the-path-of-a-write). */
import { SeededRandom, sleep } from "@quipu/core";
import type { LogAppend } from "@quipu/log";
import { readNow, submit } from "@quipu/shard";
import { text } from "@quipu/shard/testing";
import { ModelEnsemble } from "@quipu/simulator";
import { DatastoreCluster } from "@quipu/simulator/testing";
import { expect, test } from "vitest";

const stepMs = 0.25;

/** Nodes on a model of PostgreSQL, whose appends take `latencyMs`. Host 1 leads. */
async function clusterOf(nodes: number, latencyMs: number, mayLoseBatches = false) {
  const cluster = new DatastoreCluster(nodes, { settings: {} });
  const { clock } = cluster;
  const model = { sharesAppends: true, hasStandby: mayLoseBatches, faults: { hintsMissed: 1000 } };
  cluster.datastore = new ModelEnsemble({ clock, random: new SeededRandom(7), ...model });
  const counts = { requests: 0 };
  cluster.wrap = (service) => {
    const { appendAll } = service;
    const slowly = async (appends: readonly LogAppend[]) => {
      counts.requests += 1;
      await sleep(clock, latencyMs);
      return await appendAll?.(appends);
    };
    return Object.defineProperty(service, "appendAll", { value: slowly });
  };
  await cluster.startEach(...Array.from({ length: nodes }, (_, i) => i + 1));
  await cluster.count(1, "visits");
  await cluster.run(3_000);
  const add = (host: number) =>
    submit(cluster.host(host).up.handler, { type: "add", database: 0, key: text("visits"), delta: 1 });
  const run = async (ms: number, onStep?: () => void) => {
    for (let passedMs = 0; passedMs < ms; passedMs += stepMs) {
      clock.advance(stepMs);
      await clock.settle();
      onStep?.();
    }
  };
  /** Starts callers that send again soon after each reply. */
  const keepAdding = (callers: number, hostOf: (caller: number) => number) => {
    const load = { additions: 0, isOver: false };
    const random = new SeededRandom(3);
    const ended = Array.from({ length: callers }, async (_, caller) => {
      await sleep(clock, (2 * latencyMs * caller) / callers);
      for (; !load.isOver; load.additions++) {
        await add(hostOf(caller));
        await sleep(clock, stepMs * (1 + random.below(2)));
      }
    });
    const stop = async () => {
      load.isOver = true;
      await cluster.result(Promise.all(ended));
    };
    return { load, stop };
  };
  const position = (host: number): number => cluster.host(host).up.openShard?.machine.appliedLsn ?? 0;
  return { cluster, counts, add, run, keepAdding, position };
}

test.each([
  [1, 5, 21],
  [1, 20, 21],
  [3, 5, 15],
  [3, 20, 21],
])(
  "%d nodes, %d ms for a request: at least %d of 24 callers in a closed loop share one",
  async (nodes, ms, sharing) => {
    const { counts, run, keepAdding } = await clusterOf(nodes, ms);
    const { load, stop } = keepAdding(24, (caller) => 1 + (caller % nodes));
    await run(10 * ms);
    load.additions = counts.requests = 0;
    await run(25 * ms);
    expect(load.additions / counts.requests).toBeGreaterThanOrEqual(sharing);
    await stop();
  },
);

test("at 200 a second through all nodes, an addition takes one request and few frames", async () => {
  const { cluster, counts, add, run } = await clusterOf(3, 0.5);
  let frames = 0;
  cluster.passes = () => ++frames > 0;
  counts.requests = 0;
  const replies: Promise<unknown>[] = [];
  for (let i = 0; i < 150; i++) {
    replies.push(add(1 + (i % 3)));
    await run(5);
  }
  await cluster.result(Promise.all(replies));
  expect(counts.requests).toBeLessThanOrEqual(150);
  // Two pass the batch on, and two in three additions have a call and a reply.
  expect(frames / 150).toBeLessThanOrEqual(3.7);
});

/** Returns the additions of one caller at the leader for each time that host 2 applies some. */
async function followerOf(mayLoseBatches: boolean, isReading: boolean) {
  const { cluster, run, keepAdding, position } = await clusterOf(3, 0.5, mayLoseBatches);
  const { load, stop } = keepAdding(1, () => 1);
  await run(5);
  const get = { type: "get", database: 0, key: text("visits") } as const;
  if (isReading) await cluster.result(readNow(cluster.host(2).up.handler, get));
  load.additions = 0;
  let seen = position(2);
  let wakeUps = 0;
  await run(200, () => {
    if (position(2) > seen) wakeUps += 1;
    seen = position(2);
  });
  const { additions } = load;
  await stop();
  await run(15);
  expect(position(2)).toBe(position(1));
  return additions / wakeUps;
}

test("an idle replica of a busy shard gets its batches together, and the last ones soon", async () => {
  expect(await followerOf(false, false)).toBeGreaterThan(5);
});

test.each([
  ["reads", false, true],
  ["may be the witness of a failover that loses batches", true, false],
])("a replica that %s gets each batch at once", async (_, mayLoseBatches, isReading) => {
  expect(await followerOf(mayLoseBatches, isReading)).toBeLessThan(1.1);
});
