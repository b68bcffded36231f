/** A cluster in a datastore exists only once somebody has founded it. */
import { sleep } from "@quipu/core";
import { DatastoreCluster } from "@quipu/simulator/testing";
import { expect, test } from "vitest";
import { foundCluster, rootRegister } from "../src/datastore/root.ts";

test("nodes wait at an empty datastore, and join the cluster that the first of two commands founds", async () => {
  const cluster = new DatastoreCluster(2);
  const service = cluster.datastore.connect();
  cluster.mayFound = false;
  const starts = Promise.all([cluster.start(1), cluster.start(2)]);
  await cluster.result(sleep(cluster.clock, 5_000));
  expect(await cluster.result(rootRegister(service).get())).toBeUndefined();
  expect(await cluster.result(service.listLogs())).toEqual([]);

  const [first, second] = await cluster.result(Promise.all([71, 72].map((id) => foundCluster(service, id))));
  expect(second).toBe(first);
  await cluster.result(starts);
  expect(cluster.registered(1)).toHaveLength(2);
});
