/** A change of rules through a node that has only the first shard is acknowledged when all shards have it. */
import { ClusterHandler } from "@quipu/cluster";
import { SeededRandom } from "@quipu/core";
import { changeRules, submit } from "@quipu/shard";
import { text } from "@quipu/shard/testing";
import { PlacedCluster } from "@quipu/simulator/testing";
import type { Rule } from "@quipu/state";
import { expect, test } from "vitest";

const daily = {
  unit: "ms",
  count: 86_400_000,
  anchorMs: 0,
  zone: "UTC",
  offsets: [{ fromMs: 0, offsetMs: 0 }],
  knownUntilMs: 2 ** 48,
} as const;

test.each<[string, Partial<Rule>]>([
  ["a bound", { minimum: 0 }],
  ["a window", { window: daily }],
])("%s reaches a shard that has no replica on that node", async (_, properties) => {
  const cluster = new PlacedCluster(3, { shards: 2 });
  await cluster.startAll();
  await cluster.place(1, [2, 3]);
  await cluster.untilMoved(1, [2, 3]);
  const key = cluster.keyOf(1);
  await cluster.count(1, key);
  const { clock } = cluster;
  const options = { node: cluster.host(1).up, clock, random: new SeededRandom(1), onHandler: () => undefined };
  const { handler: replica } = new ClusterHandler({ ...options, protocol: "two" });
  const change = (): readonly Rule[] => [{ database: 0, prefix: text("key"), ...properties }];
  await cluster.result(changeRules({ replica, clock }, { database: 0, change, force: false }));
  await cluster.run(200);
  const machine = cluster.host(2).up.openShards?.find(1)?.machine;
  expect(machine?.rules.list.version).toBe(1);
  expect(machine?.expiresAtMsOf({ database: 0, key: text(key) }) !== Infinity).toBe("window" in properties);
});

test("a change builds on newer rules that only a shard on other nodes has, as after a restore", async () => {
  const cluster = new PlacedCluster(3, { shards: 2 });
  await cluster.startAll();
  await cluster.place(1, [2, 3]);
  await cluster.untilMoved(1, [2, 3]);
  const ahead = cluster.host(2).up.openShards?.of(1) ?? expect.unreachable();
  const boundOn = (prefix: string): Rule => ({ database: 0, prefix: text(prefix), minimum: 0 });
  const list = { version: 1, rules: [boundOn("a:")] };
  await cluster.result(submit(ahead.handler, { type: "adoptRules", database: null, list }));
  const { clock } = cluster;
  const options = { node: cluster.host(1).up, clock, random: new SeededRandom(1), onHandler: () => undefined };
  const { handler: replica } = new ClusterHandler({ ...options, protocol: "two" });
  const change = (rules: readonly Rule[]): readonly Rule[] => [...rules, boundOn("b:")];
  await cluster.result(changeRules({ replica, clock }, { database: 0, change, force: true }));
  await cluster.run(200);
  for (const { list: adopted } of [ahead.machine.rules, cluster.host(1).up.machine.rules])
    expect(adopted).toMatchObject({ version: 2, rules: [boundOn("a:"), boundOn("b:")] });
});
