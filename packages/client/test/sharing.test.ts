/** Transactions of one turn that only add are sent as one. Each still fails alone, counts once and keeps its order. */
import { type QuipuError, SeededRandom } from "@quipu/core";
import { type Client, type ClientOptions, connect, type Hold } from "quipudb-client";
import { afterEach, beforeEach, expect, test } from "vitest";
import { FakeCluster, firstPort } from "./fake-cluster.ts";
import { VirtualClock } from "quipudb-client/testing";

let clock: VirtualClock;
let cluster: FakeCluster;
let client: Client;

beforeEach(() => {
  clock = new VirtualClock();
  cluster = new FakeCluster(clock, new SeededRandom(1), 2);
  cluster.rows = [0, 1].map((index) => [`n${index}`, "server", firstPort + index] as const);
  // The keys b and c go to the first node, d and a to the second.
  cluster.leaders = [0, 1];
});

afterEach(() => expect(cluster.store.breaches).toEqual([]));

async function open(options: ClientOptions = {}): Promise<void> {
  const ports = { clock, random: new SeededRandom(2), connectSocket: cluster.connectSocket };
  client = await clock.until(connect(cluster.url, { requestTimeoutMs: 0, ...options, ports }));
  await clock.pass(20);
}

/** Resolves to the two values, or the error. Keys that begin with `stock` cannot go below 0. */
function move(to: string, from: string): Promise<string> {
  const moved = client.transaction((steps) => [steps.add(to, 1), steps.add(from, -1)]);
  return moved.then(String, ({ code, outcome }: QuipuError) => `${code} ${outcome}`);
}

const all = (...calls: Promise<unknown>[]): Promise<unknown[]> => clock.until(Promise.all(calls));
const batches = (): number => cluster.servers.reduce((sum, server) => sum + server.batches, 0);
const soldOut = "OUT_OF_BOUNDS definite";

function refuseWith(text: string | undefined): void {
  for (const server of cluster.servers) server.refusal = text;
}

test("they share one request, also with other calls between them, and each gets its own results", async () => {
  await open();
  const calls = [move("b", "a"), client.counter("c").add(), move("b", "d"), move("a", "b")];
  expect(await all(...calls)).toEqual(["1,-1", 1n, "2,-1", "0,1"]);
  expect(batches()).toBe(2);
});

test("a refusal fails only its transaction, and later calls see the others", async () => {
  await open({ maxPendingOperations: 5 });
  for (const round of [1n, 2n]) {
    const calls = [move("b", "a"), move("b", "stock"), move("c", "d")];
    const moved = `${round},-${round}`;
    const reads = [client.counter("b").get(), client.counter("d").get()];
    expect(await all(...calls, ...reads)).toEqual([moved, soldOut, moved, round, -round]);
  }
});

test.each([
  ["b", 2n],
  ["a", -2n],
])("a read of %s waits for a refused batch that a later transaction has passed", async (key, value) => {
  await open();
  await all(client.counter("b").add(0), client.counter("a").add(0));
  const calls = [move("b", "a"), move("c", "stock")];
  await clock.pass(0.1);
  expect(await all(move("b", "a"), client.counter(key).get(), ...calls)).toEqual(["1,-1", value, "2,-2", soldOut]);
});

test("a batch that may have been applied is not divided", async () => {
  await open();
  refuseWith("applied:INDOUBT the leader has changed");
  const calls = [move("b", "a"), move("b", "a")];
  await clock.pass(10);
  refuseWith("NOQUORUM no majority");
  await clock.pass(500);
  refuseWith(undefined);
  expect(await all(...calls)).toEqual(["1,-1", "2,-2"]);
});

test("if such a batch is refused for good, none of its transactions is blamed", async () => {
  await open();
  refuseWith("INDOUBT the leader has changed");
  const calls = [move("b", "a"), move("b", "d")];
  await clock.pass(10);
  refuseWith("NOPERM no right to write d");
  expect(await all(...calls)).toEqual(Array(2).fill("INDOUBT unknown"));
});

test("the parts of a batch end at its deadline, and when the client is closed", async () => {
  await open({ requestTimeoutMs: 300, initialBackoffMs: 1_000, maxBackoffMs: 1_000 });
  refuseWith("NOQUORUM no majority");
  expect(await all(move("b", "a"), move("b", "a"))).toEqual(Array(2).fill("NOQUORUM definite"));
  await clock.pass(2_000);
  const calls = [move("b", "a"), move("b", "a")];
  await clock.pass(50);
  await all(client.close());
  expect(await all(...calls)).toEqual(Array(2).fill("CONNECTION_LOST definite"));
});

test("frequent refusals end the sharing, and it comes back after them", async () => {
  await open();
  const requestsOfLastTurn = async (from: string, turns: number): Promise<number> => {
    let before = 0;
    for (let turn = 0; turn < turns; turn++) {
      before = batches();
      await all(...Array.from({ length: 8 }, () => move("b", from)));
    }
    return batches() - before;
  };
  expect(await requestsOfLastTurn("stock", 1)).toBe(9);
  expect(await requestsOfLastTurn("stock", 8)).toBe(8);
  expect(await requestsOfLastTurn("a", 30)).toBe(1);
});

test("timeouts end the sharing too", async () => {
  await open({ requestTimeoutMs: 20 });
  for (const server of cluster.servers) server.latencyMs = 15;
  for (let turn = 0; turn < 8; turn++) await all(move("b", "a"), move("b", "a"));
  for (const server of cluster.servers) server.latencyMs = 1;
  await clock.pass(100);
  const before = batches();
  await all(move("b", "a"), move("b", "a"));
  expect(batches() - before).toBe(2);
});

const hold = (first: string, second: string): Promise<Hold> =>
  client.hold({ [first]: -1, [second]: 1 }, { forMs: 1_000 });

test("holds share one request, and one that is refused fails alone", async () => {
  await open();
  await all(hold("b", "a"), hold("c", "d"), hold("b", "d"));
  expect(batches()).toBe(1);
  const refusal = hold("stock", "a").catch((error: QuipuError) => [error.code, { ...error.refusal }]);
  const [refused] = await all(refusal, hold("b", "a"));
  expect([refused, cluster.store.values.get("b")]).toEqual([["OUT_OF_BOUNDS", { key: "stock" }], -3n]);
});

test("a call on a hold waits for an earlier one that may be sent again", async () => {
  await open();
  const job = await clock.until(hold("b", "a"));
  const order: string[] = [];
  const calls = [job.grow({ b: -2 }), hold("stock", "a").catch(() => undefined), job.release()];
  await all(...calls.map((call, at) => call.then(() => order.push(`${at}`))));
  expect(order.filter((at) => at !== "1")).toEqual(["0", "2"]);
});

test("a hold that has overtaken the release that makes room for it is sent again", async () => {
  await open();
  const { store } = cluster;
  store.values.set("stock", 1n);
  const first = await clock.until(hold("stock", "a"));
  // The server applies them in order, so the stock comes back only with the answer to the release.
  store.values.set("stock", -1n);
  const released = first.release().then(() => store.values.set("stock", 1n));
  await all(released, hold("stock", "a"));
  expect(store.values.get("stock")).toBe(0n);
});

test("many holds share one request whatever their leaders are, until one gets no answer", async () => {
  await open({ minHedgeDelayMs: 10_000 });
  const many = (): Promise<unknown> => all(...Array.from({ length: 8 }, () => hold("b", "c")), hold("a", "d"));
  await many();
  const before = batches();
  await many();
  expect(batches() - before).toBe(1);
  Object.assign(cluster.servers[0] as object, { latencyMs: 5_000 });
  for (let count = 0; count < 8; count++) hold("b", "c").catch(() => undefined);
  await clock.pass(600);
  const startMs = clock.monotonicMs();
  await clock.until(hold("a", "d"));
  expect(clock.monotonicMs() - startMs).toBeLessThan(100);
});
