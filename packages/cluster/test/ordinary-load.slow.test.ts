/** What an addition costs three nodes on an ordinary day (docs/design/ordinary-load.md#the-steps-of-an-addition). */
import { submit } from "@quipu/shard";
import { text } from "@quipu/shard/testing";
import { OperatedCluster } from "@quipu/simulator/testing";
import { expect, test, vi } from "vitest";

const additions = 600;
const intervalMs = 5;

test("at 200 a second through all nodes, each takes one record, three syncs and few frames", async () => {
  const cluster = new OperatedCluster(3, { shards: 1 });
  const { clock, hosts } = cluster;
  await cluster.startAll();
  await cluster.count(1, "visits");
  await cluster.run(1_000);
  const position = (): number => cluster.host(1).up.openShard?.machine.appliedLsn ?? 0;
  const before = position();
  const syncs = hosts.map(({ disk }) => vi.spyOn(disk, "syncBegun"));
  const timers = vi.spyOn(clock, "setTimer");
  let frames = 0;
  cluster.passes = () => ++frames > 0;

  const replies: Promise<unknown>[] = [];
  for (let ms = 0; ms < additions * intervalMs; ms++) {
    const { handler } = cluster.host(1 + (replies.length % hosts.length)).up;
    if (ms % intervalMs === 0)
      replies.push(submit(handler, { type: "add", database: 0, key: text(`counter ${ms}`), delta: 1 }));
    clock.advance(1);
    await clock.settle();
  }
  await cluster.result(Promise.all(replies));
  await cluster.run(50);

  const counts = {
    records: position() - before,
    syncs: syncs.reduce((sum, { mock }) => sum + mock.calls.length, 0),
    frames,
    // The delivery of a frame takes a timer here.
    timers: timers.mock.calls.length - frames,
  };
  expect(counts.records).toBe(additions);
  expect(counts.syncs / additions).toBeCloseTo(3, 1);
  expect(counts.frames / additions).toBeGreaterThanOrEqual(6);
  expect(counts.frames / additions).toBeLessThanOrEqual(6.6);
  expect(counts.timers / additions).toBeLessThanOrEqual(1.8);
});
