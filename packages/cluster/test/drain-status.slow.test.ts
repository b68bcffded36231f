/** What the status says about a node during its drain. */
import { expect, test } from "vitest";
import { clusterStatus } from "../src/status/cluster-status.ts";
import { move, started } from "./operators.ts";

test("the status of every node says that a drain waits, until it is complete", async () => {
  const cluster = await started({ nodes: 3 });
  await move(cluster, [3]);
  const waitsFor = (host: number) => {
    const node = cluster.host(host).up;
    const parts = {
      name: `n${host}`,
      listed: new Map(),
      node,
      peers: [],
      reports: new Map(),
      cluster: 1,
      view: node.view,
    };
    return clusterStatus({ ...parts, own: undefined, waitingFor: undefined, removal: undefined }).nodes[2]
      ?.drainWaitsFor;
  };
  const log = cluster.holdFrames({ log: 1 });
  const drain = cluster.request(1, { type: "drain", name: "n3", isCancelled: false });
  await cluster.until(() => [1, 2, 3].every((host) => cluster.host(host).up.topology?.draining.includes(3)));
  expect([1, 2, 3].map(waitsFor)).toEqual(Array(3).fill(expect.stringMatching(/^\d shards? still needs? it$/)));
  log.release();
  expect(JSON.stringify(await cluster.result(drain))).toContain("n3 is drained");
  await cluster.run(500);
  expect([1, 2, 3].map(waitsFor)).toEqual([undefined, undefined, undefined]);
});
