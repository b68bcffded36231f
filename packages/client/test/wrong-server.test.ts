/** connect() fails soon if no server or the wrong kind of server listens, and says what it found and what to do. */
import { createServer as createHttpServer } from "node:http";
import { type AddressInfo, createServer, type Server } from "node:net";
import { connect } from "quipudb-client";
import type { ConnectSocket } from "quipudb-client/internal";
import { afterEach, expect, test } from "vitest";
import { FakeServer } from "./fake-server.ts";

const servers: Server[] = [];

afterEach(async () => {
  for (const server of servers.splice(0)) await new Promise((resolve) => server.close(resolve));
});

async function listening(server: Server): Promise<string> {
  servers.push(server);
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  return `127.0.0.1:${(server.address() as AddressInfo).port}`;
}

/** Answers whatever comes with these bytes. */
function answering(bytes: Uint8Array | string): Promise<string> {
  return listening(createServer((socket) => socket.on("error", () => undefined).once("data", () => socket.end(bytes))));
}

async function unused(): Promise<string> {
  const address = await listening(createServer());
  await new Promise((resolve) => servers.pop()?.close(resolve));
  return address;
}

test("no server listens: connect gives up long before connectTimeoutMs, and names the address", async () => {
  const [first, second] = [await unused(), await unused()];
  const options = { connectTimeoutMs: 1_000_000_000, refusedTimeoutMs: 30 };
  await expect(connect(`quipu://${first},${second}`, options)).rejects.toMatchObject({
    code: "CONNECTION_LOST",
    outcome: "definite",
    message: `no server is listening at ${first}, ${second}: start one (quipu start --data DIR), or correct the address`,
  });
});

test.each(["ENOTFOUND", "EAI_AGAIN"])("a host name without an address (%s) is named as such", async (code) => {
  const connectSocket: ConnectSocket = (_endpoint, events) => {
    setImmediate(() => events.closed(Object.assign(new Error(`getaddrinfo ${code} db`), { code })));
    return { write: () => undefined, destroy: () => undefined };
  };
  const options = { connectTimeoutMs: 1_000_000_000, refusedTimeoutMs: 30, ports: { connectSocket } };
  await expect(connect("quipu://db", options)).rejects.toMatchObject({
    code: "CONNECTION_LOST",
    message: expect.stringMatching(/^the host name in db:7379 does not resolve/),
  });
});

test("a server that starts listening within that time is found", async () => {
  const address = await unused();
  const connecting = connect(`quipu://${address}`, { refusedTimeoutMs: 1_000_000_000, initialBackoffMs: 1 });
  const server = new FakeServer();
  await server.start(Number(address.split(":")[1]));
  await (await connecting).close();
  await server.stop();
});

test("the HTTP port is told by what it answers", async () => {
  const address = await listening(createHttpServer());
  await expect(connect(`quipu://${address}`, { connectTimeoutMs: 1_000_000_000 })).rejects.toMatchObject({
    code: "INVALID_CONFIGURATION",
    message: expect.stringMatching(`^${address} speaks HTTP; .*7379`),
  });
});

test.each<[string, Uint8Array | string, RegExp]>([
  ["a TLS port", Uint8Array.of(0x15, 0x03, 0x01, 0, 2, 2, 70), /requires TLS/],
  ["another protocol", "220 mail.example ESMTP\r\n", /does not speak the Redis protocol/],
  ["a Redis since version 6", "-ERR Syntax error in HELLO option 'HEARTBEAT'\r\n", /not Quipu/],
  ["a Redis before version 6", "-ERR unknown command 'HELLO'\r\n", /not Quipu/],
])("%s", async (_, bytes, message) => {
  const address = await answering(bytes);
  await expect(connect(`quipu://${address}`, { connectTimeoutMs: 1_000_000_000 })).rejects.toMatchObject({
    code: "INVALID_CONFIGURATION",
    message: expect.stringMatching(message),
  });
});
