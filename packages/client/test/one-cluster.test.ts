/** A client stays with one cluster, and moves only to a successor of it. */
import { type Lineage, SeededRandom, sleep } from "@quipu/core";
import { type Client, connect } from "quipudb-client";
import { VirtualClock } from "quipudb-client/testing";
import { beforeEach, expect, test } from "vitest";
import { FakeCluster, type FakeServer } from "./fake-cluster.ts";

let clock: VirtualClock;
let cluster: FakeCluster;
let first: FakeServer;
let second: FakeServer;

beforeEach(() => {
  clock = new VirtualClock();
  cluster = new FakeCluster(clock, new SeededRandom(1), 2);
  [first, second] = cluster.servers as [FakeServer, FakeServer];
});

function open(parameters = ""): Promise<Client> {
  const ports = { clock, random: new SeededRandom(1), connectSocket: cluster.connectSocket };
  return clock.until(connect(cluster.url + parameters, { ports }));
}

const add = (client: Client): Promise<unknown> => clock.until(client.counter("invoice").add().catch(String));

function restartAs(server: FakeServer, lineage: Partial<Lineage>): void {
  server.cutAll();
  server.lineage = { ...server.lineage, ...lineage };
}

test.each([
  ["another cluster", {}, "?acceptDataLoss=true"],
  ["a successor that may lack changes", { partial: ["a"] }, ""],
])("%s gets no request", async (_, lineage, parameters) => {
  const client = await open(parameters);
  for (const server of cluster.servers) restartAs(server, { id: "b", ...lineage });
  expect(await add(client)).toContain("belongs to cluster b");
  expect(first.batches + second.batches).toBe(0);
  restartAs(second, { id: "a", partial: [] });
  expect(await add(client)).toBe(1n);
});

test.each([
  ["a planned switchover", { complete: ["a"] }, ""],
  ["an accepted loss", { partial: ["a"] }, "?acceptDataLoss=true"],
])("after %s, the client leaves the old cluster for good", async (_, lineage, parameters) => {
  const client = await open(parameters);
  first.refusal = "READONLY another cluster has taken over";
  restartAs(second, { id: "b", ...lineage });
  expect(await add(client)).toBe(1n);
  first.heal();
  second.crash();
  expect(await add(client)).not.toBe(2n);
});

test.each([
  ["the address names the other cluster", {}, "?cluster=b"],
  ["its cluster was replaced", { isReplaced: true }, ""],
])("the server that answers first is not used if %s", async (_, lineage, parameters) => {
  restartAs(first, lineage);
  restartAs(second, { id: "b" });
  second.latencyMs = 50;
  expect(await add(await open(parameters))).toBe(1n);
  expect(first.batches).toBe(0);
});

test.each(["?clustre=a", "?acceptDataLoss=1", "?cluster=a&cluster=b"])("%s is refused", async (parameters) => {
  await expect(open(parameters)).rejects.toMatchObject({ code: "INVALID_CONFIGURATION" });
});

/** Returns a client that has written at position 20 of a datastore, which then goes back to position 10. */
async function afterRewind(parameters: string): Promise<Client> {
  const moveTo = (position: number) => cluster.servers.forEach((server) => (server.position = position));
  moveTo(5);
  const client = await open(parameters);
  moveTo(20);
  await add(client);
  await clock.until(sleep(clock, 100));
  moveTo(10);
  for (const server of cluster.servers) server.cutAll();
  return client;
}

test("a datastore that went back in time gets no request, even when its log has grown again", async () => {
  const client = await afterRewind("");
  expect(await add(client)).toContain("went back in time");
  for (const server of cluster.servers) server.position = 30;
  expect(await add(client)).toContain("went back in time");
  expect(first.batches + second.batches).toBe(1);
});

test("a client that accepts the loss of data goes on after a rewind", async () => {
  expect(await add(await afterRewind("?acceptDataLoss=true"))).toBe(2n);
});
