/**
 * The main promise, with the real server process: counts are exact whatever happens to the connection or the process.
 */
import path from "node:path";
import { ChildServer } from "@quipu/connectors/local-cluster/local-cluster";
import { SeededRandom } from "@quipu/core";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { type Client, connect } from "quipudb-client";
import { addMany, checkExact, FaultyProxy } from "quipudb-client/testing";
import { afterAll, expect, test } from "vitest";

const impatient = { initialBackoffMs: 0, maxBackoffMs: 20, requestTimeoutMs: 0 } as const;
const root = temporaryDirectory();
const servers: ChildServer[] = [];

async function startServer(name: string): Promise<ChildServer> {
  const server = await ChildServer.start({ dataDirectory: path.join(root, name), startTimeoutMs: 60_000 });
  servers.push(server);
  return server;
}

async function withClient(url: string, work: (client: Client) => Promise<void>): Promise<void> {
  const client = await connect(url, impatient);
  try {
    await work(client);
  } finally {
    await client.close();
  }
}

afterAll(async () => {
  for (const server of servers) await server.stop("SIGKILL");
});

test("the connection breaks thousands of times between execution and reply", async () => {
  const server = await startServer("dropped-replies");
  const proxy = new FaultyProxy(server.respPort, new SeededRandom(1), "replies");
  await proxy.start();
  const drops = 2_000;
  await withClient(proxy.url, async (client) => {
    proxy.faults = { chance: 1, of: 2 };
    let expected = 0n;
    // Each value appears exactly once and in order: nothing is lost, and nothing counts twice.
    while (proxy.repliesLost < drops) expect(await client.counter("visits").add()).toBe(++expected);
    proxy.faults = { chance: 0, of: 1 };
    expect(await client.counter("visits").get()).toBe(expected);
  });
  await proxy.stop();
});

test.each([1, 2])("seed %i: requests and replies are lost or truncated, with many callers and keys", async (seed) => {
  const server = await startServer(`torn-${seed}`);
  const proxy = new FaultyProxy(server.respPort, new SeededRandom(seed));
  await proxy.start();
  await withClient(proxy.url, async (client) => {
    proxy.faults = { chance: 1, of: 6 };
    // Enough that some dozen requests and replies are lost, however the batches fall.
    const expected = await addMany(client, seed, 12, 120);
    proxy.faults = { chance: 0, of: 1 };
    await checkExact(client, expected);
  });
  expect(proxy.requestsLost).toBeGreaterThan(20);
  expect(proxy.repliesLost).toBeGreaterThan(20);
  await proxy.stop();
});

test("repeated kill -9 under load: every acknowledged addition survives, and every retry counts once", async () => {
  const server = await startServer("killed");
  await withClient(server.url, async (client) => {
    let done = false;
    const work = addMany(client, 7, 16, 400).finally(() => (done = true));
    let kills = 0;
    while (!done && kills < 6) {
      // Do some work between two kills: wait for progress, not for time, so that the speed of the machine does not
      // matter.
      const before = await client.counter("progress").add();
      while (!done && (await client.counter("progress").add()) < before + 40n);
      await server.stop("SIGKILL");
      await server.restart();
      kills += 1;
    }
    const expected = await work;
    expect(kills).toBeGreaterThanOrEqual(2);
    await checkExact(client, expected);
  });
});

test("changes outside of the session's batches are made once too: with idempotency keys, and renames", async () => {
  const server = await startServer("keyed");
  const proxy = new FaultyProxy(server.respPort, new SeededRandom(3));
  await proxy.start();
  await withClient(proxy.url, async (client) => {
    await client.counter("from").set(7n);
    proxy.faults = { chance: 1, of: 6 };
    const rounds = 300;
    for (let round = 1; round <= rounds; round++) {
      const [from, to] = round % 2 === 1 ? ["from", "to"] : ["to", "from"];
      const done = await Promise.all([
        client.counter("paid").add(1n, { idempotencyKey: `payment-${round}` }),
        client.counter("hits").addWithin(1n, { max: rounds, expiresInMs: 3_600_000 }),
        client.transaction((t) => [t.add("sold", 1n), t.add("stock", -1n)], { idempotencyKey: `order-${round}` }),
        // If it were repeated, there would be no counter to rename.
        client.counter(from).renameTo(to),
      ]);
      const count = BigInt(round);
      expect(done).toEqual([count, { value: count, applied: 1n }, [count, -count], true]);
    }
    proxy.faults = { chance: 0, of: 1 };
    expect(await client.counter("from").get()).toBe(7n);
  });
  expect(proxy.requestsLost).toBeGreaterThan(20);
  expect(proxy.repliesLost).toBeGreaterThan(20);
  await proxy.stop();
});
