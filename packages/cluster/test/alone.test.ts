/**
 * A node that is started alone is a cluster of one node. It survives power failures at any moment, and accepts other
 * nodes when it is started with a list of them.
 */
import { SeededRandom } from "@quipu/core";
import { fileMetadataStore } from "@quipu/log";
import { stride } from "@quipu/processes/testing";
import { RecordingCaller } from "@quipu/shard/testing";
import { describe, expect, test } from "vitest";
import { CacheRegister } from "../src/datastore/cache-directory.ts";
import { ClusterNode, prepareAlone } from "../src/mod.ts";
import { type BootstrapHost, BootstrapWorld } from "./bootstrap-world.ts";

/** Small files, because a simulated disk copies them at each power failure. */
const wal = { segmentBytes: 32 * 1024, frameBytesMax: 8 * 1024, groupsMax: 16, hardStateBytesMax: 128 };
const raft = { appendBytesMax: 2048, persistBytesMax: 2048, core: { messageBytesMax: 2048 } };
const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);
const never = (error: unknown): void => {
  throw error;
};

/** Starts a node as packages/server does. Resolves when it serves. */
async function start(
  world: BootstrapWorld,
  { name, disk, store }: BootstrapHost,
  shards?: number,
): Promise<ClusterNode> {
  const random = new SeededRandom(name.charCodeAt(name.length - 1));
  const { cluster, node: number, bootstrap } = await prepareAlone({ disk, store, random, onFatal: never });
  const node = new ClusterNode({
    ...{ disk, store, clock: world.clock, random, cluster, node: number, bootstrap },
    ...(shards === undefined ? {} : { shards }),
    initialEngine: "local",
    settings: { wal, raft },
    onFatal: never,
  });
  let failure: unknown;
  node.start().catch((error: unknown) => (failure = error));
  await world.until(() => node.isServing || failure !== undefined);
  if (failure !== undefined) throw failure as Error;
  return node;
}

async function add(world: BootstrapWorld, node: ClusterNode, key: string): Promise<string> {
  const caller = new RecordingCaller();
  const [database, start, end, delta] = [0, 0, key.length, 1];
  node.handler.submit(caller, 1, { type: "add", database, bytes: bytes(key), start, end, delta });
  await world.until(() => caller.replies.length === 1);
  return caller.replies[0] as string;
}

/** A data directory with some counters, after a power failure. */
async function countedAlone(world: BootstrapWorld, host: BootstrapHost): Promise<void> {
  const node = await start(world, host);
  for (let value = 1; value <= 5; value++) expect(await add(world, node, "stock")).toBe(`1:${value}`);
  world.crash(host);
}

describe("a single node", () => {
  test("becomes leader at once, without an election timeout", async () => {
    const world = new BootstrapWorld({ seed: 1, names: ["n1"] });
    const startedMs = world.clock.monotonicMs();
    const node = await start(world, world.host("n1"));
    expect(world.clock.monotonicMs() - startedMs).toBeLessThanOrEqual(100);
    expect(node.view).toMatchObject({ role: "leader", clusterLeader: node.member });
    expect(node.log.chain().segments).toMatchObject([{ engine: "local", base: 1 }]);
  });

  test("has the configured number of shards", async () => {
    const world = new BootstrapWorld({ seed: 2, names: ["n1"] });
    const node = await start(world, world.host("n1"), 4);
    expect(node.shards.map.shards).toEqual([0, 1, 2, 3]);
    world.crash(world.host("n1"));
    await expect(start(world, world.host("n1"), 3)).rejects.toMatchObject({ code: "INVALID_CONFIGURATION" });
  });

  test("keeps all acknowledged changes if the power fails at any operation of its first start and its first writes", async () => {
    let isOver = false;
    for (let survives = 0; !isOver; survives += stride()) {
      const world = new BootstrapWorld({ seed: 10 + survives, names: ["n1"] });
      const host = world.host("n1");
      let left = survives;
      let isOff = false;
      host.disk.fault = (): undefined => {
        if (left-- === 0) isOff = true;
      };
      let acknowledged = 0;
      const work = async (): Promise<void> => {
        const node = await start(world, host);
        while (!isOff && acknowledged < 2) {
          const reply = await add(world, node, "stock");
          if (!isOff) acknowledged = Number(reply.slice(2));
        }
      };
      const working = work().catch(() => undefined);
      await world.until(() => isOff || acknowledged === 2);
      isOver = !isOff;
      host.disk.fault = undefined;
      world.crash(host);
      void working;
      const again = await start(world, host);
      const value = Number((await add(world, again, "stock")).slice(2)) - 1;
      expect(value, `after ${survives} operations`).toBeGreaterThanOrEqual(acknowledged);
    }
  });

  test("refuses an incomplete directory, and one of another kind", async () => {
    const world = new BootstrapWorld({ seed: 3, names: ["n1"] });
    const host = world.host("n1");
    await countedAlone(world, host);
    for (const path of host.disk.paths()) if (path.startsWith("metadata/")) await host.disk.remove(path);
    await expect(start(world, host)).rejects.toMatchObject({
      code: "LOG_CORRUPT",
      message: expect.stringContaining("Restore the entire data directory") as unknown,
    });
    world.wipe(host);
    await host.disk.makeDirectory("metadata");
    const metadata = await fileMetadataStore(host.disk, "metadata");
    await new CacheRegister(metadata).store({ cluster: 7 });
    await metadata.close?.();
    await expect(start(world, host)).rejects.toThrow("the cache of a cluster that runs on a datastore");
  });
});

describe("a single node that is restarted with others", () => {
  test("accepts them into its cluster, under any name and without waiting for them", async () => {
    const world = new BootstrapWorld({ seed: 4, names: ["a", "b", "c"] });
    const [a, b, c] = ["a", "b", "c"].map((name) => world.host(name)) as [BootstrapHost, BootstrapHost, BootstrapHost];
    await countedAlone(world, b);
    world.start(b);
    await world.until(() => b.membership !== undefined);
    expect(b.membership).toMatchObject({ node: 1, origin: "member", bootstrappedWith: ["b", "a", "c"] });
    world.start(a);
    world.start(c);
    await world.until(() => a.membership !== undefined && c.membership !== undefined);
    for (const { membership } of [a, c]) {
      expect(membership).toMatchObject({ cluster: b.membership?.cluster, bootstrap: { type: "join" } });
    }
    // From now on it belongs to a cluster of several nodes, and cannot be started alone by mistake.
    await expect(start(world, b)).rejects.toThrow("Start the node with that cluster's --cluster-secret-file");
  });

  test("another node reports that it waits to be admitted", async () => {
    const world = new BootstrapWorld({ seed: 6, names: ["a", "b"] });
    const [a, b] = [world.host("a"), world.host("b")];
    await countedAlone(world, b);
    world.start(b);
    world.start(a);
    await world.until(() => a.waiting === "b to admit this node to its cluster");
    await world.until(() => a.membership !== undefined);
  });

  test("two nodes with data are two clusters: one or both are refused", async () => {
    for (const isSecondLater of [false, true]) {
      const world = new BootstrapWorld({ seed: 5, names: ["n1", "n2"] });
      const [one, two] = [world.host("n1"), world.host("n2")];
      await countedAlone(world, one);
      await countedAlone(world, two);
      world.start(one);
      if (isSecondLater) await world.until(() => one.membership !== undefined);
      world.start(two);
      await world.until(() => two.error !== undefined);
      expect(two.error).toMatchObject({ code: "INVALID_CONFIGURATION" });
      expect(String(two.error)).toContain("both contain data");
      if (isSecondLater) expect(one.error).toBeUndefined();
      else await world.until(() => one.error !== undefined);
    }
  });
});
