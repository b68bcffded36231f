/** Each key goes to its leader, or to any node, and calls that share a key keep their order. */
import { SeededRandom } from "@quipu/core";
import { sample } from "@quipu/processes/testing";
import { encodeUtf8 } from "@quipu/protocol";
import { keySlot } from "@quipu/routing";
import { type Client, type ClientOptions, connect } from "quipudb-client";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { linksMax } from "../src/endpoints.ts";
import { slotOf } from "../src/key-slot.ts";
import { Turns } from "../src/turns.ts";
import { FakeCluster, firstPort } from "./fake-cluster.ts";
import { VirtualClock } from "quipudb-client/testing";

/** One key in each quarter of the slots. */
const keys = ["b", "c", "d", "a"] as const;

/** For a key, one in another slot of the same quarter. */
const neighbours: Readonly<Record<string, string>> = { b: "f", c: "g", d: "h" };

let clock: VirtualClock;
let cluster: FakeCluster;
let client: Client;

beforeEach(() => {
  clock = new VirtualClock();
  cluster = new FakeCluster(clock, new SeededRandom(1), 4);
  cluster.rows = [0, 1, 2, 3].map((index) => [`n${index}`, "server", firstPort + index] as const);
  cluster.leaders = [0, 1, 2, 0];
});

afterEach(() => expect(cluster.store.breaches).toEqual([]));

async function open(options: ClientOptions = {}, url = cluster.url): Promise<void> {
  const ports = { clock, random: new SeededRandom(2), connectSocket: cluster.connectSocket };
  client = await clock.until(connect(url, { requestTimeoutMs: 0, ...options, ports }));
  await clock.pass(20);
}

/** Adds to each key, and returns the servers that got them. */
async function receivers(): Promise<readonly number[]> {
  const found: number[] = [];
  for (const key of keys) {
    const before = cluster.servers.map(({ batches }) => batches);
    await clock.until(client.counter(key).add());
    found.push(cluster.servers.findIndex(({ batches }, index) => batches !== before[index]));
  }
  return found;
}

/** Lets the client's map grow old, and makes the call after which it asks for a new one. */
async function refresh(): Promise<void> {
  await clock.pass(1_000);
  await clock.until(client.counter("a").get());
  await clock.pass(20);
}

test("the client finds the same slots as the server", () => {
  for (const key of ["", "a", "x{a}y", "größe", "k".repeat(256), "k".repeat(257)])
    expect(slotOf(key)).toBe(keySlot(encodeUtf8(key)));
});

test("keys follow an election, a split and a merge, with one session for each leader at a time", async () => {
  cluster.leaders = [1];
  await open();
  expect(await receivers()).toEqual([1, 1, 1, 1]);
  for (const leaders of [
    [2, 2, 2, 2],
    [2, 2, 0, 0],
    [1, 1, 1, 1],
  ]) {
    cluster.leaders = leaders;
    await refresh();
    expect(await receivers()).toEqual(leaders);
  }
  expect(cluster.store.sessionsMade).toBe(2);
});

test("a new node is used, however many have come and gone", async () => {
  const all = cluster.rows ?? [];
  cluster.rows = all.slice(0, 2);
  await open({ discover: true, initialBackoffMs: 1e6, maxBackoffMs: 1e6 }, `quipu://server:${firstPort}`);
  cluster.rows = [
    ...all.slice(0, 2),
    ...Array.from({ length: linksMax }, (_, n) => [`gone${n}`, "hidden", n + 1] as const),
  ];
  await refresh();
  cluster.rows = all;
  await refresh();
  expect(await receivers()).toEqual([0, 1, 2, 0]);
});

test("behind proxies, leaders are known by name, and the keys of one that is out of reach go to others", async () => {
  cluster.rows = cluster.rows?.map(([name, , port]) => [name, "hidden", port]);
  await open({}, `quipu://server:${firstPort},server:${firstPort + 1}`);
  expect(await receivers()).toEqual([0, 1, expect.toBeOneOf([0, 1]), 0]);
});

test.each(["before", "after"])("a call keeps its order if the one between times out %s it is made", async (when) => {
  await open({ minHedgeDelayMs: 2_000 });
  cluster.servers[1]?.hang();
  const first = client.counter("c").add(1);
  await clock.pass(1);
  const between = client
    .counter("c")
    .add(10, { timeoutMs: 10 })
    .catch(() => undefined);
  if (when === "before") await clock.until(between);
  // The open call on b draws the transaction to another leader than that of c.
  void client.counter("b").add();
  const last = client.transaction((t) => [t.add("b", 1), t.get("c")]);
  await clock.pass(100);
  expect(cluster.store.values.get("b")).toBe(1n);
  expect([await clock.until(first), (await clock.until(last))[1]]).toEqual([1n, expect.toBeOneOf([1n, 11n])]);
});

test("a leader that hangs holds up only its own keys, and gets them back afterwards", async () => {
  await open();
  cluster.servers[1]?.hang();
  const late = client.counter("c").add();
  await clock.until(client.counter("b").add());
  expect(cluster.store.values.has("c")).toBe(false);
  expect(await clock.until(late)).toBe(1n);
  cluster.heal();
  await refresh();
  expect(await receivers()).toEqual([0, 1, 2, 0]);
  expect(cluster.store.values.get("c")).toBe(2n);
});

test("a transaction waits for the earlier calls on its keys, and only later calls on them wait for it", async () => {
  await open();
  cluster.servers[1]?.hang();
  const add = (key: string): Promise<bigint> => client.counter(key).add();
  const before = [add("b"), add("c")];
  const transaction = client.transaction((steps) => [steps.add("b"), steps.add("c"), steps.add("d")]);
  await clock.until(add("a"));
  const after = [add("b"), add("c"), add("d")];
  expect(cluster.store.values.has("c")).toBe(false);
  expect(await clock.until(Promise.all([...before, ...after]))).toEqual([1n, 1n, 3n, 3n, 2n]);
  expect([...(await transaction)]).toEqual([2n, 2n, 1n]);
});

test("calls that wait for another lane share a batch with each other, and not with free ones", async () => {
  await open();
  cluster.servers[1]?.hang();
  const add = (key: string): Promise<bigint> => client.counter(key).add();
  const transaction = client.transaction((steps) => [steps.add("c"), steps.add("b")]);
  const calls = ["a", "b", "a", "b"].map(add);
  await clock.pass(10);
  expect([...cluster.store.values]).toEqual([["a", 2n]]);
  expect(cluster.servers[0]?.batches).toBe(1);
  expect(await clock.until(Promise.all(calls))).toEqual([1n, 2n, 2n, 3n]);
  await transaction;
});

test("listing the rules does not make later calls wait for a leader that hangs", async () => {
  await open();
  cluster.servers[1]?.hang();
  void Promise.allSettled([client.counter("c").add(), client.rules(), client.counter("d").add()]);
  await clock.pass(10);
  expect([...cluster.store.values]).toEqual([["d", 1n]]);
});

test("callers that call together stay together, however fast each leader is", async () => {
  await open();
  for (const [index, server] of cluster.servers.entries()) server.latencyMs = 1 + 3 * index;
  const callers = Array.from({ length: 12 }, async (_, caller) => {
    for (let round = 0; round < 10; round++) await client.counter(keys[(caller + round) % 3] as string).add();
  });
  await clock.until(Promise.all(callers));
  expect(cluster.servers.map(({ batches }) => batches)).toEqual([10, 10, 10, 0]);
});

test("transactions that overlap go to one node, and a lone one to the leader of its first key", async () => {
  await open();
  const transfer = (from: string): Promise<unknown> =>
    client.transaction((steps) => [steps.add(from), steps.add(`to ${from}`)]);
  for (const key of ["b", "d"]) await clock.until(transfer(key));
  await clock.until(Promise.all(["c", "b", "d"].map(transfer)));
  await clock.until(Promise.all(["b", "d"].map(transfer)));
  expect(cluster.servers.map(({ batches }) => batches)).toEqual([1, 2, 1, 0]);
});

test.each([
  ["holds over shards that overlap go to one node", (key: string) => ({ [key]: 1, [`{a}${key}`]: 1 }), 1],
  ["but not to a node that leads none of their keys", (key: string) => ({ [key]: 1, [neighbours[key] ?? ""]: 1 }), 3],
  ["holds on one slot go to their leaders", (key: string) => ({ [key]: 1 }), 3],
])("%s", async (_name, amountsOf, nodes) => {
  const ports = new Set<number>();
  const { connectSocket } = cluster;
  vi.spyOn(cluster, "connectSocket").mockImplementation((endpoint, events) => {
    const socket = connectSocket(endpoint, events);
    // The fake servers know no holds.
    const write = (bytes: Uint8Array): void =>
      Buffer.from(bytes).includes("Q.HOLD") ? void ports.add(endpoint.port) : socket.write(bytes);
    return { ...socket, write };
  });
  await open({ minHedgeDelayMs: 10_000 });
  await receivers();
  for (const key of ["b", "c", "d"]) client.hold(amountsOf(key), { forMs: 1_000 }).catch(() => undefined);
  await clock.pass(20);
  expect(ports.size).toBe(nodes);
});

test("a hold that gets no answer draws no transaction into its lane", async () => {
  await open({ minHedgeDelayMs: 10_000 });
  await receivers();
  Object.assign(cluster.servers[0] as object, { latencyMs: 5_000 });
  client.hold({ b: 1, a: 1 }, { forMs: 1_000 }).catch(() => undefined);
  const startMs = clock.monotonicMs();
  await clock.until(client.transaction((steps) => [steps.add("c"), steps.add("d")]));
  expect(clock.monotonicMs() - startMs).toBeLessThan(100);
});

test("the transactions of a turn are answered together, and wait for no later ones", async () => {
  const turns = new Turns(clock);
  const [first, second] = [turns.joinTransactions({}), turns.joinTransactions({})];
  await clock.pass(1);
  turns.joinTransactions({});
  let answers = 0;
  turns.ended(first, () => answers++);
  expect(answers).toBe(0);
  turns.ended(second, () => answers++);
  expect(answers).toBe(2);
});

test("without followLeaders, all keys share a batch", async () => {
  await open({ followLeaders: false });
  await clock.until(Promise.all(keys.map((key) => client.counter(key).add())));
  expect(cluster.servers.reduce((sum, { batches }) => sum + batches, 0)).toBe(1);
});

test.each(sample([1, 2, 3, 4, 5, 6]))(
  "seed %i: each key keeps its order while leaders change and fail",
  async (seed) => {
    const random = new SeededRandom(seed);
    await open();
    const { rows } = cluster;
    const counts = new Map<string, bigint>();
    const calls: Promise<readonly bigint[]>[] = [];
    const expected: bigint[] = [];
    for (let turn = 0; turn < 150; turn++) {
      cluster.rows = rows?.slice(0, random.chance(1, 4) ? 3 : 4);
      cluster.leaders = keys.map(() => random.below(3));
      for (const server of cluster.servers) server.latencyMs = 1 + random.below(30);
      const trouble = (["crash", "hang", "cutAll", "heal", "heal", "heal"] as const)[random.below(15)];
      if (trouble !== undefined) cluster.servers[random.below(3)]?.[trouble]();
      for (let call = 0; call < 3; call++) {
        const used = Array.from(
          { length: random.chance(1, 8) ? 2 : 1 },
          () => keys[random.below(keys.length)] as string,
        );
        for (const key of used) expected.push(counts.set(key, (counts.get(key) ?? 0n) + 1n).get(key) as bigint);
        if (used.length > 1) calls.push(client.transaction((steps) => used.map((key) => steps.add(key))));
        else calls.push(Promise.all(used.map((key) => client.counter(key).add())));
      }
      await clock.pass(random.below(80));
    }
    cluster.heal();
    expect((await clock.until(Promise.all(calls))).flat()).toEqual(expected);
    expect(cluster.store.values).toEqual(counts);
  },
);
