/** A datastore refuses requests of running nodes for a while, as when a right is revoked or a proxy is misconfigured. */
import { QuipuError, SeededRandom } from "@quipu/core";
import { DatastoreCluster } from "@quipu/simulator/testing";
import { expect, test } from "vitest";

type Call = (...parameters: readonly unknown[]) => Promise<unknown>;

test.each([1, 2, 3])("no node ends while shards split, move and merge (seed %i)", async (seed) => {
  const cluster = new DatastoreCluster(3);
  const random = new SeededRandom(seed);
  let isRefusing = false;
  cluster.wrap = (service) => {
    const call = (service as unknown as { call: Call }).call.bind(service);
    const sometimes: Call = async (kind, effect) => {
      if (!isRefusing || random.below(4) > 0) return await call(kind, effect);
      const mayBeDone = kind === "write" && random.chance(1, 2);
      if (mayBeDone) await call(kind, effect);
      const code = mayBeDone && random.chance(1, 2) ? "LOG_FULL" : "INVALID_CONFIGURATION";
      throw new QuipuError(code, "model: refused", { outcome: mayBeDone ? "unknown" : "definite" });
    };
    return Object.assign(service, { call: sometimes });
  };
  await cluster.startEach(1, 2, 3);
  let counted = 0;
  const requests = [
    { type: "splitShard", shard: 0, slots: null },
    { type: "moveShard", shard: 1, to: ["n1"] },
    { type: "moveShard", shard: 1, to: ["n2", "n3"] },
    { type: "mergeShards", shard: 1, into: 0 },
  ] as const;
  isRefusing = true;
  for (const request of requests) {
    for (let attempt = 0; attempt < 8; attempt++) {
      if (!(await cluster.count(1, "k")).includes("!")) counted += 1;
      if (!/^[A-Z_]+:/.test((await cluster.operate(1, request)) ?? "")) break;
    }
    cluster.allFine();
  }
  isRefusing = false;
  await cluster.run(5_000);
  expect(cluster.host(1).up.shards.map.epoch).toBeGreaterThan(1);
  expect(await cluster.count(1, "k")).toBe(`1:${counted + 1}`);
  cluster.allFine();
});
