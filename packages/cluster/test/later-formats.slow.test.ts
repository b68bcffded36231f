/** What a node reads before it knows the feature level may come from a later version. That is not damage. */
import { DatastoreCluster } from "@quipu/simulator/testing";
import { expect, test } from "vitest";
import { decodeCommand, decodeState } from "../src/metadata/registers.ts";

const tooOld = { code: "VERSION_TOO_OLD" };

/** Returns a cluster that has lost its only node, and the last batch of its metadata, which is in no checkpoint. */
async function abandoned() {
  const cluster = new DatastoreCluster(2);
  await cluster.startEach(1);
  await cluster.run(2_000);
  await cluster.result(cluster.host(1).up.metadata?.compareAndSet("note", 0, Uint8Array.of(7)));
  cluster.lose(1);
  await cluster.run(1_000);
  const name = [...cluster.datastore.logs.keys()].find((each) => each.startsWith("metadata-"));
  const log = cluster.datastore.log(name ?? expect.unreachable());
  const number = log.head().nextBatch - 1;
  return { cluster, log, number, batch: log.read(number, Infinity, 1)[0] ?? expect.unreachable() };
}

test("a root of a later format is named as that, whatever its other fields are", async () => {
  const cluster = new DatastoreCluster(1);
  const root = new TextEncoder().encode(JSON.stringify({ format: 2, cluster: "a name" }));
  await cluster.result(cluster.datastore.connect().registers.compareAndSet("cluster", 0, root));
  await expect(cluster.startEach(1)).rejects.toMatchObject(tooOld);
});

test("a batch of a later format stops a new node, which asks for no repair", async () => {
  const { cluster, log, number, batch } = await abandoned();
  log.damage(number, Uint8Array.of(...batch.subarray(0, 3), 2, ...new Uint8Array(40)));
  cluster.start(2).catch(() => undefined);
  await cluster.run(5_000);
  expect(log.head().nextBatch).toBe(number + 1);
  expect(cluster.host(2).fatal).toMatchObject([tooOld]);
});

test("a batch in which only the version has changed is damaged", async () => {
  const { cluster, log, number, batch } = await abandoned();
  log.damage(number, batch.with(3, 3));
  const start = cluster.start(2);
  await cluster.until(() => cluster.waits.at(-1)?.includes("is damaged") === true, 5_000);
  log.damage(number, batch);
  await cluster.result(start);
});

test.each([
  ["a later command", () => decodeCommand(1, Uint8Array.of(3)), "VERSION_TOO_OLD"],
  ["an earlier command", () => decodeCommand(1, Uint8Array.of(1)), "VERSION_TOO_NEW"],
  ["a later state", () => decodeState("the state", Uint8Array.of(2)), "VERSION_TOO_OLD"],
])("%s of the metadata is not called corrupt", (_, decode, code) => {
  expect(decode).toThrow(expect.objectContaining({ code }) as Error);
});
