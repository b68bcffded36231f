/** The connection to a datastore: where its login goes, and the errors that callers get. */
import { once } from "node:events";
import { createServer } from "node:http";
import { type AddressInfo, createServer as createTcpServer, type Socket } from "node:net";
import { externalEngineSettings } from "@quipu/log";
import { NodeClock } from "@quipu/platform/ports/node-clock";
import { silentLog } from "@quipu/platform/process/log";
import { defaultReplicaLimits } from "@quipu/shard";
import { expect, onTestFinished, test } from "vitest";
import { datastoreSettings, parseDatastoreUrl } from "../src/config/datastore-url.ts";
import { loadConfiguration } from "../src/config/load.ts";
import { connectDatastore } from "../src/engines/connect-datastore.ts";

/** Reads a register in the datastore at `url`. */
async function readFrom(url: string): Promise<unknown> {
  const settings = datastoreSettings(parseDatastoreUrl(url, "--datastore"));
  const service = await connectDatastore({ settings, clock: new NodeClock(), log: silentLog });
  onTestFinished(() => service.close());
  return await service.registers.get("cluster");
}

test("the user and the password in the URL are sent to its etcd", async () => {
  const received: string[] = [];
  const server = createServer((request, response) => {
    request.on("data", (chunk: Buffer) => received.push(chunk.toString()));
    request.on("end", () => response.writeHead(400).end("{}"));
  });
  await new Promise<void>((resolve) => void server.listen(0, "127.0.0.1", resolve));
  onTestFinished(() => void server.close());
  await readFrom(`etcd://quipu:hidden@127.0.0.1:${(server.address() as AddressInfo).port}`).catch(() => undefined);
  expect(JSON.parse(received[0] ?? "")).toEqual({ name: "quipu", password: "hidden" });
});

test("an etcd that can lose data is a risk unless its URL accepts that", async () => {
  const header = { cluster_id: "1", member_id: "1", revision: "1", raft_term: "1" };
  const server = createServer((_, response) => response.end(JSON.stringify({ header, etcdserver: "3.5.5" })));
  await once(server.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => void server.close());
  const riskWith = async (query) => {
    const url = parseDatastoreUrl(`etcd://127.0.0.1:${server.address().port}${query}`, "--datastore");
    const service = await connectDatastore({
      settings: datastoreSettings(url),
      clock: new NodeClock(),
      log: silentLog,
    });
    onTestFinished(() => service.close());
    return await service.risk();
  };
  expect(await riskWith("")).toMatch(/^etcd 3\.5\.5 .*\?allow-data-loss=true/);
  expect(await riskWith("?allow-data-loss=true")).toBeUndefined();
});

test("if no server answers, the error has its address, and not the password", async () => {
  const error = await readFrom("etcd://quipu:hidden@127.0.0.1:1").catch((cause: unknown) => cause);
  expect(error).toMatchObject({ code: "NOQUORUM", message: expect.stringContaining("127.0.0.1:1") as unknown });
  expect(String(error)).not.toContain("hidden");
});

test("the parameter password is a password, and no parameter's value is shown", async () => {
  const url = parseDatastoreUrl("postgres://quipu@127.0.0.1:1/shop?password=hid+den%21", "--datastore");
  expect(url).toMatchObject({ password: "hid+den!", text: "postgres://quipu@127.0.0.1:1/shop" });
  const error = await readFrom("postgres://quipu@127.0.0.1:1/shop?sslpassword=hidden").catch((cause: unknown) => cause);
  expect(String(error)).toContain("has the parameter sslpassword");
  expect(String(error)).not.toContain("hidden");
});

test("with sslmode=disable, the certificate files need not exist", () => {
  const url = parseDatastoreUrl("postgres://quipu@db/shop?sslmode=disable&sslrootcert=gone.crt", "--datastore");
  expect(datastoreSettings(url).tls).toBeUndefined();
});

test("an empty URL is called empty", () => {
  expect(() => loadConfiguration({ flags: { datastore: "" }, environment: {} })).toThrow("--datastore is empty");
});

/** Starts a server that answers each message with the next reply, and never closes a connection. */
async function postgresqlThatSays(...replies: string[]): Promise<{ url: string; closed: Promise<unknown> }> {
  const server = createTcpServer();
  const closed = once(server, "connection").then(([socket]: Socket[]) => {
    socket?.on("data", () => socket.write(replies.shift() ?? "", "latin1"));
    return once(socket as Socket, "close");
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => void server.close());
  return { url: `postgres://quipu@127.0.0.1:${(server.address() as AddressInfo).port}/shop`, closed };
}

test("a missing password names its variable, and leaves no connection that would keep the process alive", async () => {
  // AuthenticationSASL and AuthenticationSASLContinue.
  const requests = ["R\0\0\0\x17\0\0\0\x0aSCRAM-SHA-256\0\0", "R\0\0\0\x09\0\0\0\x0br"];
  const { url, closed } = await postgresqlThatSays(...requests);
  await expect(readFrom(`${url}?sslmode=disable`)).rejects.toThrow(
    /requires a password \(set QUIPU_DATASTORE_PASSWORD/,
  );
  await closed;
});

test("a PostgreSQL without TLS is refused with a way out", async () => {
  const { url } = await postgresqlThatSays("N");
  await expect(readFrom(`${url}?sslmode=require`)).rejects.toThrow("sslmode=disable");
});

test("callers get the datastore's own error before a timeout", () => {
  expect(externalEngineSettings.deadlineMs).toBeLessThan(defaultReplicaLimits.requestDeadlineMs - 1000);
});
