/** What one turn of a node does with the commands of many shards (docs/design/turn.md). */
import { submit } from "@quipu/shard";
import { text } from "@quipu/shard/testing";
import { OperatedCluster } from "@quipu/simulator/testing";
import { expect, test, vi } from "vitest";

test("closes one record for each shard, sends them all, and then syncs once", async () => {
  const cluster = new OperatedCluster(3, { shards: 6 });
  await cluster.startAll();
  await cluster.count(1, "visits");
  await cluster.run(1_000);
  const host = cluster.hosts.find(({ up }) => up.shards.map.shards.filter((shard) => up.leads(shard)).length > 1);
  const { shards } = host.up;
  const applied = () => shards.map.shards.map((shard) => host.up.openShards.of(shard).machine.appliedLsn);
  const before = applied();
  const events: string[] = [];
  vi.spyOn(host.disk, "blocks").mockReturnValue(true);
  vi.spyOn(host.disk, "syncBegun").mockImplementation(() => void events.push("sync"));
  // A frame sets a timer for its millisecond on the network.
  const setTimer = cluster.clock.setTimer.bind(cluster.clock);
  vi.spyOn(cluster.clock, "setTimer").mockImplementation((delayMs, callback) => {
    if (delayMs === 1) events.push("frame");
    return setTimer(delayMs, callback);
  });

  const keys = Array.from({ length: 200 }, (_, at) => `counter ${at}`);
  const replies = keys.map((key) =>
    submit(shards.handler(cluster.shardOf(key)), { type: "add", database: 0, key: text(key), delta: 1 }),
  );
  expect(events).toEqual([]);
  await cluster.clock.settle();
  expect(events.indexOf("sync")).toBe(events.length - 1);
  expect(events.length).toBeGreaterThan(6);

  await cluster.result(Promise.all(replies));
  expect(applied()).toEqual(before.map((position) => position + 1));
});
