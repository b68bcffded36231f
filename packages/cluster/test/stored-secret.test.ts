/** A cluster in a datastore moves the secret of its links from its root to the files of its nodes. */
import { DatastoreCluster } from "@quipu/simulator/testing";
import { featureLevelMax } from "@quipu/state";
import { expect, test } from "vitest";
import { rootRegister } from "../src/datastore/root.ts";

async function storedSecret(cluster: DatastoreCluster): Promise<string | undefined> {
  return (await cluster.result(rootRegister(cluster.datastore.connect()).get()))?.secret;
}

test("the datastore forgets its secret once a node has it in a file, and then refuses nodes without a file", async () => {
  const cluster = new DatastoreCluster(4);
  await cluster.startEach(1);
  const secret = (await storedSecret(cluster)) ?? "none";
  cluster.secrets = ["a wrong secret"];
  await cluster.startEach(2);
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
