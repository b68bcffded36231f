/** Restores into a datastore, and adoptions of its copies. */
import { clusterText } from "@quipu/core";
import type { ExternalService } from "@quipu/log";
import { stride } from "@quipu/processes/testing";
import { SlotSet } from "@quipu/routing";
import { changeRules } from "@quipu/shard";
import { RecordingCaller } from "@quipu/shard/testing";
import type { ModelEnsemble } from "@quipu/simulator/testing";
import type { Command } from "@quipu/state";
import { describe, expect, test } from "vitest";
import { adoptCluster } from "../src/mod.ts";
import { bytes, dyingAfter, Site } from "./datastores.ts";
import { backUp, during } from "./memory-backup.ts";

const add = (key: string, delta: number) => ({ type: "add", database: 0, key: bytes(key), delta }) as const;
const order: Command = {
  ...{ type: "once", id: bytes("order 1"), retentionMs: 3_600_000, bornAtMs: null, forgetsRefusals: true },
  command: add("stock", -3),
};
const keys = Array.from({ length: 8 }, (_, at) => `key ${at}`);

/** Starts host 1 with two shards, checkpoints and logs above them, an idempotency key and an invoice number. */
async function shop(): Promise<Site> {
  const site = new Site(4, { shards: 2 });
  await site.startEach(1);
  const change = () => [{ database: 0, prefix: bytes("invoice"), onlyUp: true }];
  await during(
    site,
    changeRules({ replica: site.routerOf(1), clock: site.clock }, { database: 0, change, force: true }),
  );
  await site.addTo(1, "invoice", 7);
  expect(await site.ask(1, order)).toBe("-3");
  for (const key of keys) await site.addTo(1, key, 4);
  await site.run(500);
  for (const key of keys) await site.addTo(1, key);
  return site;
}

/** Starts a node, and checks that it has the data of {@link shop}, after this many jumps. */
async function expectShop(site: Site, host: number, jumps = 1): Promise<void> {
  await site.startEach(host);
  for (const key of keys) expect(await site.addTo(host, key)).toBe(6);
  expect(await site.ask(host, order)).toBe("-3");
  expect(await site.addTo(host, "invoice")).toBe(8 + jumps * 1_000);
  expect(site.registered(host)).toEqual(["n1"]);
  site.allFine();
}

function namesIn({ logs, blobs }: ModelEnsemble): readonly string[] {
  return [...logs.keys(), ...blobs.keys()];
}

async function rootOf({ registers }: ModelEnsemble): Promise<{ cluster: number; secret: string; phase: string }> {
  return JSON.parse(new TextDecoder().decode((await registers.get("cluster"))?.value));
}

/** Runs a command whose process dies after `writes` writes. Resolves to false if it needs fewer. */
async function interrupt(site: Site, writes: number, run: (service: ExternalService) => Promise<unknown>) {
  const death = new Promise<boolean>((resolve, reject) => {
    run(dyingAfter(site.datastore.connect(), writes, () => resolve(true))).then(() => resolve(false), reject);
  });
  const hasDied = await during(site, death);
  await site.run(20);
  return hasDied;
}

describe("a restore into a datastore", () => {
  test("gives a cluster with more shards, which splits, merges and survives the loss of all nodes", async () => {
    const site = await shop();
    const backup = await backUp(site, 1);
    site.lose(1);
    site.datastore = site.newDatastore();
    await site.restore(backup, { shardCount: 3 });
    await expectShop(site, 2);
    expect(site.host(2).up.shards.map.shards).toEqual([0, 1, 2]);
    expect(await site.operate(2, { type: "mergeShards", shard: 2, into: 1 })).toContain("no longer exists");
    const leaving = SlotSet.of([[16_000, 16_383]]);
    await site.result(site.host(2).up.topology?.change({ type: "requestSplit", shard: 1, leaving, isPlanned: false }));
    await site.until(() => site.serving(3).length > 0);
    for (const key of keys) await site.addTo(2, key, 4);
    await site.run(2_000);
    site.lose(2);
    await site.startEach(3);
    for (const key of keys) expect(await site.addTo(3, key)).toBe(11);
    site.allFine();
  });

  test("changes nothing in one that has a cluster", async () => {
    const site = await shop();
    const backup = await backUp(site, 1);
    await site.stop(1);
    const names = namesIn(site.datastore);
    await expect(site.restore(backup)).rejects.toThrow(/model already contains cluster \w+, so nothing was changed/);
    expect(namesIn(site.datastore)).toEqual(names);
  });

  test("can be interrupted after any write: no node starts on a part, and the next run leaves no remains", async () => {
    const site = await shop();
    const backup = await backUp(site, 1);
    site.lose(1);
    let writes = 1;
    for (; ; writes += stride()) {
      site.datastore = site.newDatastore();
      if (!(await interrupt(site, writes, (service) => site.beginRestore(backup, service)))) break;
      if ((await rootOf(site.datastore)).phase === "importing") {
        await expect(site.startEach(2)).rejects.toThrow("a restore into model has not finished");
        const cluster = clusterText(await site.restore(backup));
        expect(namesIn(site.datastore).filter((name) => !name.includes(cluster))).toEqual([]);
      }
      await expectShop(site, 2);
      site.lose(2);
    }
    expect(writes).toBeGreaterThan(8);
  });

  test("has no effect if another one takes over, however late it goes on", async () => {
    const site = await shop();
    const backup = await backUp(site, 1);
    site.lose(1);
    site.datastore = site.newDatastore();
    const service = site.datastore.connect();
    const put = service.blobs.put.bind(service.blobs);
    let goOn: (() => void) | undefined;
    service.blobs.put = async (name, content) => {
      if (goOn === undefined) await new Promise<void>((resolve) => (goOn = resolve));
      await put(name, content);
    };
    const slow = site.beginRestore(backup, service);
    slow.catch(() => undefined);
    await site.until(() => goOn !== undefined);
    const cluster = await site.restore(backup);
    goOn?.();
    await expect(during(site, slow)).rejects.toThrow("another restore or adoption has taken over model");
    expect(await rootOf(site.datastore)).toMatchObject({ cluster, phase: "ready" });
    await expectShop(site, 2);
  });
});

describe("an adoption", () => {
  test("makes a new cluster of a dump, beside the original", async () => {
    const site = await shop();
    const [original, before] = [site.datastore, await rootOf(site.datastore)];
    const token = site.host(1).up.machine.highestToken;
    site.datastore = original.copy("dump");
    await expect(site.startEach(2)).rejects.toThrow("Otherwise, make it a new cluster: quipu datastore adopt");
    const { cluster, adopted } = await site.adopt();
    expect(adopted).toBe(before.cluster);
    expect((await rootOf(site.datastore)).secret).not.toBe(before.secret);
    expect(namesIn(site.datastore).filter((name) => !name.includes(clusterText(cluster)))).toEqual([]);
    await expectShop(site, 2);
    expect(site.host(2).up.machine.highestToken).toBeGreaterThan(token + 1_000_000);
    expect(await site.addTo(1, "invoice")).toBe(8);
  });

  test("is refused while a node runs there, and then leaves the cluster as it is", async () => {
    const site = await shop();
    await expect(site.adopt()).rejects.toThrow(/is running on model, so nothing was changed.* stop these nodes.*: n1$/);
    await site.startEach(2);
    expect(await site.ask(2, order)).toBe("-3");
    for (const host of [1, 2]) await site.stop(host);
    await site.adopt();
    await expect(site.startEach(1)).rejects.toThrow("start the node with an empty data directory");
    site.lose(1);
    await expectShop(site, 1);
  });

  test("that lacks a choice of the operator leaves the cluster as it is", async () => {
    const site = await shop();
    await site.stop(1);
    const before = await rootOf(site.datastore);
    const adopt = (isChosen: boolean) => {
      const prepareSystem = (_: unknown, onlyUp: readonly unknown[]) =>
        isChosen ? Promise.resolve([]) : Promise.reject(new Error(`${onlyUp.length} prefix lacks its skip`));
      return during(site, adoptCluster({ ...site.connect(), skip: 1_000, prepareSystem }));
    };
    await expect(adopt(false)).rejects.toThrow("1 prefix lacks its skip");
    expect(await rootOf(site.datastore)).toEqual(before);
    await site.startEach(1);
    expect(await site.ask(1, order)).toBe("-3");
    await site.stop(1);
    await adopt(true);
    site.lose(1);
    await expectShop(site, 1);
  });

  test("fences a node that was only cut off from the datastore", async () => {
    const site = new Site(2);
    const server = site.datastore;
    let isCut = false;
    site.wrap = (service) => {
      const ensemble = new Proxy(server, {
        get: (target, key) => (key === "isDown" ? isCut : Reflect.get(target, key)),
      });
      return Object.assign(service, { ensemble });
    };
    await site.startEach(1);
    site.wrap = (service) => service;
    await site.addTo(1, "k", 3);
    isCut = true;
    const service = server.connect();
    const put = service.blobs.put.bind(service.blobs);
    let replies: readonly string[] | undefined;
    // The adoption has read the logs when it writes its first blob.
    service.blobs.put = async (name, content) => {
      isCut = false;
      replies ??= site.send(1, add("k", 1)).replies;
      await new Promise<void>((resolve) => site.clock.setTimer(3_000, resolve));
      await put(name, content);
    };
    await during(site, site.beginAdoption(service));
    expect(replies).not.toContain("1:4");
    expect(await site.ending(1)).toMatch(/this node belongs to cluster \w+, but model now has cluster/);
    await site.startEach(2);
    expect(await site.addTo(2, "k")).toBe(4);
  });

  test("can be interrupted after any write, and run again", async () => {
    const site = await shop();
    await site.stop(1);
    const original = site.datastore;
    let writes = 1;
    for (; ; writes += stride()) {
      site.datastore = original.copy("dump");
      if (!(await interrupt(site, writes, (service) => site.beginAdoption(service)))) break;
      if ((await rootOf(site.datastore)).phase === "importing") {
        await expect(site.startEach(2)).rejects.toThrow("the adoption of model has not finished");
        await site.adopt();
      }
      await expectShop(site, 2);
      const cluster = clusterText((await rootOf(site.datastore)).cluster);
      expect(namesIn(site.datastore).filter((name) => !name.includes(cluster))).toEqual([]);
      site.lose(2);
    }
    expect(writes).toBeGreaterThan(12);
  });

  test("works on a cluster that was adopted before, and needs only one intact checkpoint", async () => {
    const site = await shop();
    await site.stop(1);
    const manifests = (): string[] => namesIn(site.datastore).filter((name) => /shard\/0\/\d+\/manifest/.test(name));
    const whole = site.datastore.copy();
    for (const name of manifests()) site.datastore.blobs.delete(name);
    await expect(site.adopt()).rejects.toThrow("no checkpoint of shard 0 is intact. Load the dump again");
    site.datastore = whole;
    expect(manifests()).toHaveLength(2);
    whole.blobs.delete(String(manifests().at(-1)).replace("manifest", "000000"));
    await site.adopt();
    await site.adopt();
    await expectShop(site, 2, 2);
  });

  test("of a dump from any moment of splits and merges has every acknowledged transfer, and no half of one", async () => {
    const site = new Site(3, { shards: 2 });
    await site.startEach(1, 2);
    const dumps = new Map<string, { readonly dump: ModelEnsemble; readonly acknowledged: number }>();
    let [acknowledged, isStopped] = [0, false];
    const dump = (): void => {
      if (isStopped) return;
      const { state, map } = site.host(1).up.topology ?? {};
      const published = [0, 1, 2].map((shard) => state?.datastore?.publishedOf(shard).checkpoints.at(-1)?.epoch);
      const epochs = [0, 1, 2].map((shard) => site.host(1).up.openShards?.find(shard)?.machine.epoch);
      const phase = JSON.stringify([map?.epoch, map?.splits.length, map?.merges[0]?.phase, published, epochs]);
      if (!dumps.has(phase)) dumps.set(phase, { dump: site.datastore.copy("dump"), acknowledged });
      site.clock.setTimer(1, dump);
    };
    const transfer = (): void => {
      if (isStopped) return;
      const operations = [add("paid", 1), add(`key ${acknowledged % keys.length}`, -1)];
      const caller = new RecordingCaller();
      caller.flush = (): void => {
        if (!caller.replies.join().includes("!")) acknowledged += 1;
        site.clock.setTimer(25, transfer);
      };
      site.send(2, { type: "transaction", watches: [], conditions: [], atomicity: "all", operations }, caller);
    };
    transfer();
    dump();
    const leaving = SlotSet.of([[12_000, 16_383]]);
    await site.result(site.host(1).up.topology?.change({ type: "requestSplit", shard: 1, leaving, isPlanned: false }));
    await site.until(() => site.serving(2).length === 2);
    await site.run(1_000);
    expect(await site.operate(1, { type: "mergeShards", shard: 1, into: 0 })).toContain("no longer exists");
    await site.run(500);
    isStopped = true;
    site.lose(1, 2);
    expect(dumps.size).toBeGreaterThan(10);
    for (const [phase, each] of [...dumps].filter((_, at) => at % stride() === 0)) {
      site.datastore = each.dump;
      await site.adopt();
      await site.startEach(3);
      const reply = await site.ask(3, { type: "getMany", database: 0, keys: ["paid", ...keys].map(bytes) });
      const values = reply
        .slice(1, -1)
        .split(" ")
        .map((value) => (value === "nil" ? 0 : Number(value)));
      expect([0, 1], phase).toContain(Number(values[0]) - each.acknowledged);
      expect(
        values.reduce((sum, value) => sum + value),
        phase,
      ).toBe(0);
      site.allFine();
      site.lose(3);
    }
  });
});
