/** The HTTP port is open before the HTTP server is loaded. */
import { once } from "node:events";
import { createServer } from "node:http";
import { connect as connectSocket, type Socket } from "node:net";
import { setImmediate } from "node:timers/promises";
import { QuipuError } from "@quipu/core";
import { HeldPort } from "@quipu/platform/connections/held-port";
import { silentLog } from "@quipu/platform/process/log";
import { memoryReplica } from "../src/embedded/memory-replica.ts";
import { expect, onTestFinished, test } from "vitest";
import { type HttpServer, startHttpServer } from "../src/http/http-server.ts";
import { Metrics } from "../src/metrics/metrics.ts";
import { Users } from "../src/users/users.ts";

/** Starts the server after a client has connected and sent `text`. */
async function startedAfter(text: string): Promise<{ readonly server: HttpServer; readonly socket: Socket }> {
  const replica = await memoryReplica();
  onTestFinished(() => replica.close());
  const none = (): never => {
    throw new QuipuError("INVALID_ARGUMENT", "not here");
  };
  const rest = { users: new Users([]), metrics: new Metrics(), log: silentLog, closeWaitMs: 50 };
  const held = await HeldPort.open("127.0.0.1", 0);
  const socket = connectSocket(held.port, "127.0.0.1");
  await once(socket, "connect");
  await new Promise((resolve) => socket.write(text, resolve));
  // The port accepts the connection in the next turn of the event loop.
  await setImmediate();
  onTestFinished(() => held.close());
  const server = await startHttpServer(
    { replica, status: none, operate: none, transactions: () => undefined, backup: () => undefined, ...rest },
    held,
  );
  return { server, socket };
}

test("clients that connect while the server is loaded are answered", async () => {
  const { server, socket } = await startedAfter(
    "GET /healthz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n",
  );
  const [reply] = (await once(socket, "data")) as [Buffer];
  expect(reply.toString()).toMatch(/^HTTP\/1\.1 200 /);
  await server.close();
});

test("closing the server does not leave such a client connected", async () => {
  const headers = "Host: localhost\r\nExpect: 100-continue\r\nContent-Type: application/json\r\nContent-Length: 9";
  const { server, socket } = await startedAfter(`POST /v1/counters/a:add HTTP/1.1\r\n${headers}\r\n\r\n`);
  await once(socket, "data");
  await Promise.all([server.close(), once(socket, "close")]);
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
