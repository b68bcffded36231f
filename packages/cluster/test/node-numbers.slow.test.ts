/** With an own log too, the numbers of removed nodes are used again. */
import { nodeOf } from "@quipu/consensus";
import { nodeNumberMax } from "@quipu/core";
import { OperatedCluster } from "@quipu/simulator/testing";
import { assert, expect, test } from "vitest";
import { registryKey } from "../src/metadata/register-names.ts";
import { SharedRegister } from "../src/metadata/shared-register.ts";
import { registrySchema } from "../src/topology/node-registry.ts";

test("after the highest number comes that of a removed node, and a node that has missed this catches up", async () => {
  const cluster = new OperatedCluster(6, {}, 4);
  await cluster.startAll();
  expect(await cluster.operate(1, { type: "remove", name: "n2" })).toContain("was removed from the cluster");
  cluster.crash(2);
  const { metadata } = cluster.host(1).up;
  assert(metadata !== undefined);
  const registry = new SharedRegister(metadata, registryKey, registrySchema);
  await cluster.result(registry.change((present) => present && { ...present, nextNode: nodeNumberMax }));
  await cluster.run(1_000);
  const key = cluster.keyOf(1);
  await cluster.count(4, key);
  cluster.crash(4);
  for (const host of [5, 6]) await cluster.result(cluster.start(host));
  expect([5, 6].map((host) => nodeOf(cluster.host(host).up.member))).toEqual([nodeNumberMax, 2]);

  // Node 4 has to accept a leader whose number it knows as that of a removed node.
  await cluster.until(() => ["metadata" as const, 0, 1].every((log) => cluster.members(log).voters.includes(2)));
  for (const log of ["metadata" as const, 0, 1]) await cluster.elect(log, 6);
  await cluster.result(cluster.start(4));
  expect(await cluster.count(4, key)).toMatch(/\b2$/);
  expect(await cluster.count(6, key)).toMatch(/\b3$/);
  cluster.allFine();
});
