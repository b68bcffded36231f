/** The HTTP port is open before the HTTP server is loaded. */
import { once } from "node:events";
import { createServer } from "node:http";
import { connect as connectSocket } from "node:net";
import { QuipuError } from "@quipu/core";
import { HeldPort } from "@quipu/platform/connections/held-port";
import { silentLog } from "@quipu/platform/process/log";
import { memoryReplica } from "../src/embedded/memory-replica.ts";
import { expect, test } from "vitest";
import { startHttpServer } from "../src/http/http-server.ts";
import { Metrics } from "../src/metrics/metrics.ts";
import { Users } from "../src/users/users.ts";

test("clients that connect while the server is loaded are answered", async () => {
  const replica = await memoryReplica();
  const none = (): never => {
    throw new QuipuError("INVALID_ARGUMENT", "not here");
  };
  const rest = { users: new Users([]), metrics: new Metrics(), log: silentLog };
  const held = await HeldPort.open("127.0.0.1", 0);
  const socket = connectSocket(held.port, "127.0.0.1");
  await once(socket, "connect");
  socket.write("GET /healthz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
  const server = await startHttpServer(
    { replica, status: none, operate: none, transactions: () => undefined, backup: () => undefined, ...rest },
    held,
  );
  const [reply] = (await once(socket, "data")) as [Buffer];
  expect(reply.toString()).toMatch(/^HTTP\/1\.1 200 /);
  await server.close();
  // It was handed over.
  await held.close();
  replica.close();
});

test("a connection that the process has not accepted yet survives the handover", async () => {
  const held = await HeldPort.open("127.0.0.1", 0);
  const socket = connectSocket(held.port, "127.0.0.1");
  socket.write("GET / HTTP/1.0\r\n\r\n");
  // The kernel completes the connection in the next tick, and the event loop has no turn to accept it.
  await new Promise((resolve) => process.nextTick(resolve));
  const server = createServer((_request, response) => response.end());
  const [[reply]] = await Promise.all([once(socket, "data"), held.handOver(server)]);
  expect(String(reply)).toMatch(/^HTTP\/1\.1 200 /);
  await once(server.close(), "close");
});

test("closing a held port disconnects the clients that wait", async () => {
  const held = await HeldPort.open("127.0.0.1", 0);
  const socket = connectSocket(held.port, "127.0.0.1");
  const closed = once(socket, "close");
  await once(socket, "connect");
  socket.on("error", () => undefined);
  await held.close();
  await closed;
  // The port is free.
  await (await HeldPort.open("127.0.0.1", held.port)).close();
});
