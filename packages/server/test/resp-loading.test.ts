/**
 * Redis clients that connect while a node is loading its state. They wait, and then continue on the same or the next
 * connection.
 */
import { afterTest, openTestServer, type TestServer } from "@quipu/testkit/fixtures/resp-server";
import { until } from "@quipu/testkit/fixtures/until";
import { Redis } from "ioredis";
import { connect } from "quipudb-client";
import { createClient } from "redis";
import { expect, test } from "vitest";

async function loadingServer(): Promise<TestServer> {
  return openTestServer({ loading: () => "its state: 7 entries loaded" });
}

const refusal = "-LOADING Quipu is loading and waiting for its state: 7 entries loaded\r\n";

test("commands get LOADING; commands that need no state are answered", async () => {
  const { client } = await loadingServer();
  const raw = await client();
  raw.lines("INCR a", "PING", "SELECT 1");
  expect(await raw.take(`${refusal.repeat(2)}+OK\r\n`)).toBe(`${refusal.repeat(2)}+OK\r\n`);
  raw.lines("INFO persistence");
  expect(await raw.take("$1\r\n# Persistence\r\nloading:1\r\nloading_eta_seconds:1\r\n")).toMatch(/loading:1\r\n/);
});

test("a transaction started during loading is lost completely, never executed in part", async () => {
  const { client, server, replica } = await loadingServer();
  const raw = await client();
  raw.lines("MULTI", "INCR a");
  expect(await raw.take(`+OK\r\n${refusal}`)).toBe(`+OK\r\n${refusal}`);
  server.serve(replica);
  raw.lines("INCR b", "EXEC");
  const lost = "+QUEUED\r\n-EXECABORT Transaction discarded because of previous errors.\r\n";
  expect(await raw.take(lost)).toBe(lost);
});

test("a connection opened during loading continues afterwards", async () => {
  const { client, server, replica } = await loadingServer();
  const raw = await client();
  raw.lines("INCR a");
  expect(await raw.take(refusal)).toBe(refusal);
  server.serve(replica);
  raw.lines("INCR a", "GET a", "PING");
  expect(await raw.take(":1\r\n$1\r\n1\r\n+PONG\r\n")).toBe(":1\r\n$1\r\n1\r\n+PONG\r\n");
});

test("ioredis, node-redis and the SDK wait, and then count", async () => {
  const { server, port, replica } = await loadingServer();
  const ioredis = new Redis({ port, host: "127.0.0.1" });
  afterTest(() => ioredis.disconnect());
  const nodeRedis = createClient({ socket: { host: "127.0.0.1", port } });
  // The client reports each attempt.
  nodeRedis.on("error", () => undefined);
  afterTest(() => nodeRedis.destroy());
  const asked = new Promise<void>((resolve) => ioredis.once("connect", resolve));
  const counts = [
    ioredis.incr("ioredis"),
    nodeRedis.connect().then(() => nodeRedis.incr("node-redis")),
    connect(`quipu://127.0.0.1:${port}`).then(async (client) => {
      afterTest(() => client.close());
      return client.counter("quipu").add(1);
    }),
  ];
  await asked;
  while (server.statistics.commands < 3) await new Promise(setImmediate);
  expect(server.statistics.errorReplies).toBe(0);
  server.serve(replica);
  expect(await Promise.all(counts)).toEqual([1, 1, 1n]);
  // None of them had to connect again; ioredis gives up after twenty times.
  expect(server.statistics.connectionsReceived).toBe(3);
});

test("a login waits until the users are loaded, except that of the admin; a client that gives up leaves nothing open", async () => {
  const { client, server, replica, users } = await openTestServer(
    { loading: () => "its state" },
    { adminSecret: "secret" },
  );
  const token = await users.put("shop", { read: [], write: ["a"], isAdmin: false });
  const [admin, shop, impatient] = [await client(), await client(), await client()];
  shop.lines(`AUTH shop ${token}`, "INCR a");
  impatient.lines("HELLO 3");
  expect(await admin.ask("AUTH secret")).toBe("+OK\r\n");
  await until(() => server.statistics.commands === 4);
  impatient.end();
  expect(await impatient.closed()).toBe("");
  server.serve(replica);
  expect(await shop.take("+OK\r\n:1\r\n")).toBe("+OK\r\n:1\r\n");
});
