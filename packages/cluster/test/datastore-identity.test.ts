/** No node runs on a copy of its cluster's datastore, and maintenance makes no copy. */
import { DatastoreCluster } from "@quipu/simulator/testing";
import { expect, test } from "vitest";
import { confirmOriginal } from "../src/datastore/identity.ts";
import { foundCluster, rootRegister } from "../src/datastore/root.ts";

const inDoubt = /is a copy of cluster .*quipu datastore confirm.*quipu datastore adopt/;
const site = { addresses: ["db:5432/shop"], serverProcess: "first start", secondFingerprint: "tables", loadId: "1" };

async function started(): Promise<DatastoreCluster> {
  const cluster = new DatastoreCluster(4);
  cluster.datastore.site = site;
  await cluster.startEach(1);
  await cluster.count(1, "k");
  return cluster;
}

test("a cluster is founded and starts although a proxy sends each write of a register twice", async () => {
  const cluster = new DatastoreCluster(1);
  const answers: boolean[] = [];
  cluster.wrap = (service) => {
    const write = service.registers.compareAndSet.bind(service.registers);
    service.registers.compareAndSet = async (...change) => {
      answers.push(await write(...change));
      return await write(...change);
    };
    return service;
  };
  expect(await cluster.result(foundCluster(cluster.wrap(cluster.datastore.connect()), 77))).toBe(77);
  await cluster.startEach(1);
  expect(await cluster.count(1, "k")).toBe("1:1");
  expect(answers.filter(Boolean).length).toBeGreaterThan(2);
  cluster.allFine();
});

test.each([
  ["refreshed views", "refreshed", {}],
  ["pg_upgrade", "original", { secondFingerprint: "upgraded", serverProcess: "second start" }],
  ["a failover to a listed server", "original", { addresses: ["other:5432/shop", "db:5432/shop"], serverProcess: "b" }],
  ["another name of the same server", "original", { addresses: ["pooler:6432/shop"] }],
])("a node starts after %s, although none was running", async (_, fingerprint, change) => {
  const cluster = await started();
  await cluster.stop(1);
  Object.assign(cluster.datastore, { fingerprint, site: { ...site, ...change } });
  await cluster.startEach(2);
  expect(await cluster.count(2, "k")).toBe("1:2");
  // Version 1 compares only this one.
  expect(await cluster.result(rootRegister(cluster.datastore.connect()).get())).toMatchObject({ fingerprint });
});

test.each([
  ["a dump", "loaded", { secondFingerprint: "loaded" }],
  ["rows that were restored into the same tables", "original", { loadId: "2" }],
  ["a snapshot at another address", "original", { addresses: ["drill:5432/shop"], serverProcess: "drill" }],
])("no node starts on %s, until the operator calls it the original", async (_, fingerprint, change) => {
  const cluster = await started();
  cluster.datastore = Object.assign(cluster.datastore.copy(fingerprint), { site: { ...site, ...change } });
  for (const host of [2, 3]) await expect(cluster.startEach(host)).rejects.toThrow(inDoubt);
  cluster.lose(1);
  await cluster.result(confirmOriginal(cluster.datastore.connect()));
  await cluster.startEach(4);
  expect(await cluster.count(4, "k")).toBe("1:2");
});

test("a running node vouches for an unknown address, which is known from then on", async () => {
  const cluster = await started();
  const other = { addresses: ["member-2:2379"], loadId: site.loadId };
  cluster.wrap = (service) => Object.assign(service, { site: () => Promise.resolve(other) });
  await cluster.startEach(2);
  cluster.lose(1, 2);
  await cluster.startEach(3);
  expect(await cluster.count(3, "k")).toBe("1:2");
});

test("a datastore that is moved under the running nodes stays the original", async () => {
  const cluster = await started();
  Object.assign(cluster.datastore, { fingerprint: "moved", site: { ...site, secondFingerprint: "moved" } });
  await cluster.run(11_000);
  await cluster.startEach(2);
  expect(cluster.registered(2)).toHaveLength(2);
});

test("a cluster without data accepts any address, because its first node may not have registered yet", async () => {
  const cluster = new DatastoreCluster(1);
  const service = cluster.datastore.connect();
  await cluster.result(foundCluster(service, 71));
  await cluster.result(rootRegister(service).change((root) => root && { ...root, addresses: ["member-2:2379"] }));
  await cluster.startEach(1);
  expect(await cluster.count(1, "k")).toBe("1:1");
});
