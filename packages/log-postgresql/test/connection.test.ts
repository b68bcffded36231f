/** A scripted server that fails at awkward moments. An uncaught exception fails the file. */
import { once } from "node:events";
import { createRequire } from "node:module";
import { type AddressInfo, createServer } from "node:net";
import { expect, onTestFinished, test, vi } from "vitest";
import { PostgresqlClient } from "../src/client.ts";
import type { PostgresqlServer } from "../src/mod.ts";
import { clock } from "./harness.ts";

function message(type: string, body: string): string {
  const length = Buffer.alloc(4);
  length.writeInt32BE(body.length + 4);
  return type + length.toString("latin1") + body;
}

const asks = (method: number, data = ""): string => message("R", `\0\0\0${String.fromCharCode(method)}${data}`);
const error = (state: string): string => message("E", `SFATAL\0C${state}\0Mit failed\0\0`);
const ready = message("Z", "I");
const loggedIn = asks(0) + ready;
const done = message("C", "SELECT 0\0") + ready;

/** The server answers each message of a connection with the next reply, and closes the connection after the last. */
async function clientOf(replies: readonly string[], server: Partial<PostgresqlServer> = {}) {
  const received: string[] = [];
  const listener = createServer((socket) => {
    const left = [...replies];
    socket.on("error", () => undefined);
    socket.on("data", (data) => {
      received.push(data.toString("latin1"));
      if (socket.writable) socket.write(left.shift() ?? "", "latin1");
      if (left.length === 0) socket.end();
    });
  });
  await once(listener.listen(0, "127.0.0.1"), "listening");
  const { port } = listener.address() as AddressInfo;
  const address = { host: "127.0.0.1", port, user: "quipu", database: "shop", sslMode: "disable", ...server } as const;
  const client = new PostgresqlClient({ clock, servers: [address], passwords: () => ["hidden"] });
  onTestFinished(() => {
    client.close();
    listener.close();
  });
  return { write: () => client.run("write", "INSERT", []), received };
}

test.each([
  ["before the login", [""], "NOQUORUM"],
  ["instead of the login", [error("57P03")], "NOQUORUM"],
  ["together with the login", [loggedIn + error("57P01")], "NOQUORUM"],
  ["with a message that cannot be parsed", [loggedIn, message("T", "\x7f\x7f")], "LOG_APPEND_UNKNOWN"],
  ["instead of the answer", [loggedIn, error("57P01")], "LOG_APPEND_UNKNOWN"],
  ["before the commit is confirmed", [loggedIn, message("C", "INSERT 0 1\0")], "LOG_APPEND_UNKNOWN"],
  ["after an error", [loggedIn, error("53100") + ready], "LOG_APPEND_UNKNOWN"],
])("a connection that ends %s fails only its statement", async (_, replies, code) => {
  const { write } = await clientOf(replies);
  await expect(write()).rejects.toMatchObject({ code });
});

test("a connection that ends together with an answer is replaced", async () => {
  const { write } = await clientOf([loggedIn, done + error("57P01")]);
  for (let i = 0; i < 3; i++) expect(await write()).toEqual([]);
});

test.each([
  ["a pooler has lost the server", error("58000")],
  ["of an internal error", error("XX000")],
  ["the server says so", error("40003")],
  ["the commit had begun", message("N", "SWARNING\0RSyncRepWaitForLSN\0Mcancelled\0\0") + error("57014")],
  ["a cancellation came after the statement was complete", message("C", "INSERT 0 1\0") + error("57014")],
])("on a connection that still works, the outcome is unknown if %s", async (_, answer) => {
  const { write, received } = await clientOf([loggedIn, answer + ready, done, done]);
  await expect(write()).rejects.toMatchObject({ code: "LOG_APPEND_UNKNOWN" });
  expect(received.filter((each) => each.includes("INSERT"))).toHaveLength(1);
});

test("a conflict at the commit is repeated, and a refusal after a success is definite", async () => {
  const conflict = message("C", "INSERT 0 1\0") + error("40001") + ready;
  const { write } = await clientOf([loggedIn, conflict, done, done, error("53100") + ready, done, done]);
  expect(await write()).toEqual([]);
  await expect(write()).rejects.toMatchObject({ code: "LOG_FULL" });
});

test("a login fails if this Node.js has no MD5, as in FIPS mode", async () => {
  const hashes = createRequire(import.meta.url)("pg/lib/crypto/utils");
  const md5 = vi.spyOn(hashes, "postgresMd5PasswordHash").mockRejectedValue(new Error("no MD5"));
  onTestFinished(() => md5.mockRestore());
  const { write } = await clientOf([asks(5, "salt"), loggedIn]);
  await expect(write()).rejects.toThrow("no MD5");
});

test.each([
  ["Kerberos", asks(7)],
  ["a setting that the server refuses", error("42704")],
])("a login with %s is a wrong configuration, and no damage", async (_, reply) => {
  const { write } = await clientOf([reply]);
  await expect(write()).rejects.toMatchObject({ code: "INVALID_CONFIGURATION" });
});

test.each([
  ["the password", asks(3)],
  ["MD5", asks(5, "salt")],
  ["SCRAM without binding", asks(10, "SCRAM-SHA-256\0\0")],
  ["SCRAM with binding, but without TLS", asks(10, "SCRAM-SHA-256-PLUS\0SCRAM-SHA-256\0\0")],
  ["nothing", loggedIn],
])("with channel_binding=require, a server that asks for %s gets nothing", async (_, request) => {
  const { write, received } = await clientOf([request, loggedIn, done], { channelBinding: "require" });
  await expect(write()).rejects.toMatchObject({
    code: "INVALID_CONFIGURATION",
    message: expect.stringContaining("channel_binding is require"),
  });
  expect(received.join()).not.toMatch(/hidden|md5|SCRAM|INSERT/);
});
