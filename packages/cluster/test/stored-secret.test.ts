/** A cluster in a datastore refuses a wrong secret, and moves the right one from its root to the files of its nodes. */
import { SeededRandom } from "@quipu/core";
import { DatastoreCluster } from "@quipu/simulator/testing";
import { featureLevelMax } from "@quipu/state";
import { expect, test } from "vitest";
import { resetSecret } from "../src/datastore/import.ts";
import { rootRegister } from "../src/datastore/root.ts";

async function storedSecret(cluster: DatastoreCluster): Promise<string | undefined> {
  return (await cluster.result(rootRegister(cluster.datastore.connect()).get()))?.secret;
}

test("the datastore forgets its secret once a node has it in a file, and then refuses nodes without a file", async () => {
  const cluster = new DatastoreCluster(4);
  await cluster.startEach(1);
  const secret = (await storedSecret(cluster)) ?? "none";
  cluster.secrets = ["a wrong secret"];
  await expect(cluster.startEach(2)).rejects.toThrow("It uses the secret in its datastore");
  expect(await storedSecret(cluster), "nobody has saved it yet").toBe(secret);
  cluster.secrets = [secret];
  await cluster.startEach(3);
  cluster.secrets = undefined;
  await expect(cluster.startEach(4)).rejects.toThrow("set --cluster-secret-file");
});

test("a version that is too old leaves the secret in the datastore", async () => {
  const cluster = new DatastoreCluster(2);
  await cluster.startEach(1);
  const secret = (await storedSecret(cluster)) ?? "none";
  cluster.secrets = [secret];
  cluster.featureLevelsByHost.set(2, featureLevelMax - 1);
  await expect(cluster.startEach(2)).rejects.toMatchObject({ code: "VERSION_TOO_OLD" });
  expect(await storedSecret(cluster)).toBe(secret);
});

async function runningWith(secret: string): Promise<DatastoreCluster> {
  const cluster = new DatastoreCluster(5);
  cluster.secrets = [secret];
  await cluster.startEach(1);
  return cluster;
}

function startWith(cluster: DatastoreCluster, host: number, ...secrets: string[]): Promise<void> {
  cluster.secrets = secrets;
  return cluster.startEach(host);
}

test("a node with a wrong secret is refused before it enters, and the datastore has only a hash", async () => {
  const cluster = await runningWith("the right one");
  await expect(startWith(cluster, 2, "another")).rejects.toThrow("this node has the wrong cluster secret");
  expect(cluster.registered(1)).toEqual(["n1"]);
  const root = await cluster.result(rootRegister(cluster.datastore.connect()).get());
  expect(JSON.stringify(root)).not.toContain("the right one");
});

test("the secret is replaced while the nodes run, and the old one is refused afterwards", async () => {
  const cluster = await runningWith("old");
  const write = async (...values: string[]) => {
    for (const file of cluster.secretsByHost.values()) file.values = values;
    await cluster.run(1_500);
  };
  await startWith(cluster, 2, "old", "new");
  await write("old", "new");
  await startWith(cluster, 3, "new");
  await write("new");
  await expect(startWith(cluster, 4, "old")).rejects.toThrow("wrong cluster secret");
  await startWith(cluster, 5, "new");
});

test("a lost secret is reset, but not while a node runs", async () => {
  const cluster = await runningWith("lost");
  const tool = { clock: cluster.clock, newCluster: 1, isStopped: () => false, onWaiting: () => undefined };
  const reset = (seed: number) =>
    cluster.result(resetSecret({ ...tool, random: new SeededRandom(seed), service: cluster.datastore.connect() }));
  await expect(reset(1)).rejects.toThrow("stop these nodes");
  cluster.lose(1);
  await expect(startWith(cluster, 2, "new")).rejects.toThrow("quipu datastore reset-secret");
  await reset(2);
  await startWith(cluster, 3, "new");
  await expect(startWith(cluster, 4, "lost")).rejects.toThrow("wrong cluster secret");
});

test("the hashes do not count while a version leads that does not keep them", async () => {
  const cluster = new DatastoreCluster(2);
  cluster.featureLevelsByHost.set(1, 2);
  await startWith(cluster, 1, "replaced since");
  await startWith(cluster, 2, "new");
  expect(cluster.registered(2)).toHaveLength(2);
});
