/** Requests and streams over HTTP take turns, and what they keep counts as memory of clients. */
import { once } from "node:events";
import { type AddressInfo, connect, type Socket } from "node:net";
import type { NodeStatus } from "@quipu/cluster";
import { ClientMemory } from "@quipu/platform/connections/client-memory";
import { ClientSlots } from "@quipu/platform/connections/client-slots";
import { silentLog } from "@quipu/platform/process/log";
import { submit } from "@quipu/shard";
import { afterTest } from "@quipu/testkit/fixtures/resp-server";
import { shardedReplica } from "@quipu/testkit/fixtures/sharded-replica";
import { until } from "@quipu/testkit/fixtures/until";
import { expect, test, vi } from "vitest";
import { Turns } from "../src/common/turns.ts";
import { createHttpApplication } from "../src/http/http-server.ts";
import { Metrics } from "../src/metrics/metrics.ts";
import { Users } from "../src/users/users.ts";

/** Opens a server whose rounds of turns begin only when the test says so. */
async function openServer() {
  const cluster = await shardedReplica();
  const rounds: (() => void)[] = [];
  const turns = new Turns({ endOfTurn: (round) => void rounds.push(round) });
  const [memory, metrics] = [new ClientMemory(), new Metrics()];
  const application = await createHttpApplication({
    ...{ replica: cluster.router, events: cluster.events, users: new Users([]), metrics, log: silentLog },
    clients: { memory, slots: new ClientSlots(100), turns },
    status: () => ({}) as NodeStatus,
    operate: () => Promise.reject(new Error("not asked here")),
    transactions: () => undefined,
    backup: () => undefined,
  });
  await application.listen({ host: "127.0.0.1", port: 0 });
  afterTest(async () => {
    await application.close();
    cluster.close();
  });
  // Real time decides nothing.
  const charge = vi.spyOn(turns, "spendOnRequest").mockReturnValue();
  return {
    ...{ application, turns, rounds, memory, metrics, charge, events: cluster.events },
    async get(path: string): Promise<Socket> {
      const socket = connect((application.server.address() as AddressInfo).port, "127.0.0.1");
      afterTest(() => socket.destroy());
      await once(socket, "connect");
      socket.write(`GET ${path} HTTP/1.1\r\nHost: localhost\r\n\r\n`);
      return socket;
    },
    async add(name: string): Promise<void> {
      await submit(cluster.router, { type: "add", database: 0, key: new TextEncoder().encode(name), delta: 1 });
    },
  };
}

test.each([
  ["a read", { url: "/openapi.json" }],
  ["a long body that is no JSON", { method: "POST", url: "/v1/transactions", payload: "[".repeat(20_000) }],
] as const)("%s ends the turn if it is slow, and others wait for the next ones", async (_, request) => {
  const { application, turns, rounds, charge } = await openServer();
  charge.mockImplementation(() => turns.spend(100));
  turns.spend(100);
  const wait = vi.spyOn(turns, "wait");
  const replies = [1, 2, 3].map(() =>
    application
      .inject({ ...request, headers: { "content-type": "application/json" } })
      .then(({ statusCode }) => statusCode),
  );
  await until(() => wait.mock.calls.length === 3);
  expect((await application.inject("/healthz")).statusCode).toBe(200);
  for (const [served, reply] of replies.entries()) {
    await until(() => rounds.length > 0);
    expect(charge).toHaveBeenCalledTimes(served);
    rounds.shift()?.();
    await reply;
  }
});

test("a request whose client has left is forgotten", async () => {
  const server = await openServer();
  const { turns, rounds, charge, memory } = server;
  turns.spend(100);
  const socket = await server.get("/openapi.json");
  await until(() => rounds.length > 0);
  socket.destroy();
  await until(() => memory.usedBytes === 0);
  rounds.shift()?.();
  await new Promise(setImmediate);
  expect(charge).not.toHaveBeenCalled();
});

test("a page of counters takes another turn for its reads", async () => {
  const { application, charge } = await openServer();
  await application.inject("/v1/counters");
  await until(() => charge.mock.calls.length === 2);
});

test("scrapes that wait together share one collection", async () => {
  const { application, metrics, charge } = await openServer();
  let finish = (_: string): void => undefined;
  const text = vi.spyOn(metrics, "text").mockReturnValue(new Promise((resolve) => (finish = resolve)));
  const replies = [1, 2, 3].map(() => application.inject("/metrics").then(({ body }) => body));
  await until(() => charge.mock.calls.length === 3);
  finish("shared");
  expect([await Promise.all(replies), text.mock.calls.length]).toEqual([["shared", "shared", "shared"], 1]);
});

test("the unsent events of a stream count as memory of its client, and their text spends steps", async () => {
  const server = await openServer();
  const socket = await server.get("/v1/events?prefix=k");
  await once(socket, "data");
  socket.pause();
  server.memory.limitTo(200_000);
  const spend = vi.spyOn(server.events.turns, "spend");
  // The system's buffers take some megabytes first.
  for (let count = 0; count < 100 && server.memory.evictions === 0; count++) {
    await server.add(`k${count}`.padEnd(60_000, "\u0001"));
    await new Promise(setImmediate);
  }
  await until(() => server.memory.evictions === 1);
  expect(Math.max(...spend.mock.calls.map(([steps]) => steps))).toBeGreaterThan(40_000);
});

test("the long keys in the lists of a summary count as memory of its client", async () => {
  const server = await openServer();
  await Promise.all(Array.from({ length: 2_000 }, (_, count) => server.add(`${count}`.padEnd(4_000, "k"))));
  server.memory.limitTo(1_000_000);
  const socket = await server.get("/v1/summary");
  await Promise.race([once(socket, "data"), once(socket, "close")]);
  expect(server.memory.evictions).toBe(1);
});
