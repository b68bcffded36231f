/** Wrong ports, forms, paths and addresses: one line that says what happened and what to do. */
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { connect as connectSocket } from "node:net";
import path from "node:path";
import type { NodeStatus } from "@quipu/cluster";
import { QuipuError } from "@quipu/core";
import { HeldPort } from "@quipu/platform/connections/held-port";
import { silentLog } from "@quipu/platform/process/log";
import { memoryReplica } from "../src/embedded/memory-replica.ts";
import { afterTest, openTestServer } from "@quipu/testkit/fixtures/resp-server";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { connect } from "quipudb-client";
import { expect, test } from "vitest";
import { readSecret } from "../src/config/secret-text.ts";
import { startHttpServer } from "../src/http/http-server.ts";
import { Metrics } from "../src/metrics/metrics.ts";
import { open } from "../src/mod.ts";
import { Users } from "../src/users/users.ts";

/** Returns the port. */
async function openHttp(bind = "127.0.0.1"): Promise<number> {
  const replica = await memoryReplica();
  afterTest(() => replica.close());
  const server = await startHttpServer(
    {
      replica,
      users: new Users([]),
      status: () => ({}) as NodeStatus,
      metrics: new Metrics(),
      operate: () => Promise.reject(new QuipuError("INVALID_ARGUMENT", "not asked here")),
      transactions: () => undefined,
      backup: () => undefined,
      log: silentLog,
    },
    await HeldPort.open(bind, 0),
  );
  afterTest(() => server.close());
  return server.port;
}

test.each(["GET", "POST", "PUT"])("a client that sends %s learns the right port", async (method) => {
  const { port } = await openTestServer();
  const response = await fetch(`http://127.0.0.1:${port}/v1/counters/a`, { method });
  expect([response.status, await response.json()]).toMatchObject([
    400,
    { code: "INVALID_ARGUMENT", detail: expect.stringMatching(/speaks the Redis protocol; HTTP is on port 7380/) },
  ]);
});

test("a Redis client, and the SDK, learn that a port speaks HTTP", async () => {
  const port = await openHttp();
  const socket = connectSocket(port, "127.0.0.1", () => socket.write("*2\r\n$5\r\nHELLO\r\n$1\r\n3\r\n"));
  const [reply] = (await once(socket, "data")) as [Buffer];
  expect(reply.toString()).toMatch(/^-ERR this port speaks HTTP; the Redis protocol is on port 7379/);
  socket.destroy();
  await expect(connect(`quipu://127.0.0.1:${port}`)).rejects.toMatchObject({
    code: "INVALID_CONFIGURATION",
    message: expect.stringMatching(/speaks HTTP; .*7379/),
  });
});

test("a form instead of JSON", async () => {
  const url = `http://127.0.0.1:${await openHttp()}/v1/counters/a:add`;
  const response = await fetch(url, { method: "POST", body: new URLSearchParams({ delta: "1" }) });
  const detail = expect.stringContaining("Content-Type: application/json");
  expect(await response.json()).toMatchObject({ status: 415, detail });
});

test("a path that does not exist, or leads through a file", async () => {
  const file = path.join(temporaryDirectory(), "file");
  writeFileSync(file, "");
  await expect(open({ data: path.join(file, "data") })).rejects.toMatchObject({
    code: "DATA_DIRECTORY_UNUSABLE",
    message: expect.stringMatching(/part of the path is a file.*--data to choose another$/),
  });
  expect(() => readSecret({ file: `${file}.none` })).toThrow(/cannot read .*: it does not exist; check the path/);
});

test("an address of another machine", async () => {
  // RFC 5737: no machine has it.
  await expect(openHttp("192.0.2.1")).rejects.toMatchObject({
    code: "INVALID_CONFIGURATION",
    message: expect.stringMatching(/192\.0\.2\.1.* not an address of this machine; correct --bind/),
  });
});
