/** A cluster in a datastore moves the secret of its links from its root to the files of its nodes. */
import { DatastoreCluster } from "@quipu/simulator/testing";
import { SeededRandom } from "@quipu/core";
import { expect, test } from "vitest";
import { openRoot, type Root } from "../src/datastore/root.ts";

test("the datastore forgets its secret once a node has it in a file, and then refuses nodes without a file", async () => {
  const cluster = new DatastoreCluster(1);
  const common = { service: cluster.datastore.connect(), random: new SeededRandom(1), newCluster: 7 };
  const start = (...secrets: readonly string[]): Promise<Root | undefined> =>
    cluster.result(openRoot({ ...common, hasSecret: secrets.length > 0, secrets }));
  const secret = (await start())?.secret ?? "none";
  await start("a wrong secret");
  expect((await start())?.secret, "nobody has saved it yet").toBe(secret);
  await start(secret);
  await expect(start()).rejects.toThrow("set --cluster-secret-file");
});
