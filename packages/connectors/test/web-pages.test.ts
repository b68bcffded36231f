/**
 * Requests that a web page can make its visitor's browser send: to the Redis ports, and over HTTP with the headers that
 * browsers add.
 */
import { QuipuError } from "@quipu/core";
import { HeldPort } from "@quipu/platform/connections/held-port";
import { NodeClock } from "@quipu/platform/ports/node-clock";
import { type Log, silentLog } from "@quipu/platform/process/log";
import { RareWarning } from "@quipu/platform/process/rare-warning";
import { memoryReplica } from "quipudb/embedded/memory-replica";
import { RawClient } from "@quipu/testkit/fixtures/resp-client";
import { afterTest, openTestServer } from "@quipu/testkit/fixtures/resp-server";
import { startHttpServer } from "quipudb/http/http-server";
import { refusalOfPage } from "quipudb/http/web-pages";
import { Metrics } from "quipudb/metrics/metrics";
import { Users } from "quipudb/users/users";
import { describe, expect, test } from "vitest";
import { RespProxy } from "../src/gateway/resp-proxy.ts";
import { onlyNode } from "./only-node.ts";

async function openGateway(resp: number): Promise<number> {
  const proxy = new RespProxy({ nodes: onlyNode({ resp }), clock: new NodeClock(), log: silentLog });
  await new Promise<void>((resolve) => proxy.server.listen(0, "127.0.0.1", resolve));
  afterTest(() => proxy.close());
  const address = proxy.server.address();
  return typeof address === "object" && address !== null ? address.port : 0;
}

describe("an HTTP request on a Redis port", () => {
  test.each([
    ["a POST", "POST / HTTP/1.1\r\nHost: 127.0.0.1:7379\r\nContent-Length: 15\r\n\r\nSET stock 0\r\n"],
    ["a PUT that ends after its headers", "PUT / HTTP/1.1\r\nHOST: a\r\n\r\nSET stock 0\r\n"],
    ["one command of two words", "*2\r\n$4\r\npost\r\n$1\r\n/\r\nSET stock 0\r\n"],
    ["within MULTI", "MULTI\r\nSET stock 0\r\nHost: a\r\nEXEC\r\n"],
  ])("%s: the connection ends before its body is executed, also through the gateway", async (_, request) => {
    const { client, port } = await openTestServer();
    const owner = await client();
    await owner.ask("SET stock 5");
    for (const server of [port, await openGateway(port)]) {
      const page = await RawClient.open(server);
      afterTest(() => page.destroy());
      page.send(request);
      await page.closed();
      expect(await owner.ask("GET stock")).toBe("$1\r\n5\r\n");
    }
  });

  test("keys may have such names", async () => {
    const { client } = await openTestServer();
    expect(await (await client()).ask("SET post 1")).toBe("+OK\r\n");
  });

  test("is logged once a minute, with the number of attempts", () => {
    const lines: unknown[] = [];
    const log: Log = { ...silentLog, warn: (fields) => lines.push(fields) };
    let nowMs = 5;
    const clock = { monotonicMs: () => nowMs };
    const warning = new RareWarning(log, clock, "a warning");
    for (const address of ["a:1", "b:2", "c:3"]) warning.warn({ address });
    nowMs += 60_000;
    warning.warn({ address: "d:4" });
    expect(lines).toEqual([{ address: "a:1" }, { address: "d:4", repeats: 2 }]);
  });
});

describe("browser headers", () => {
  const allowed = ["app.example.com"];
  const own = "127.0.0.1:7380";

  test.each([
    ["curl", { host: own }],
    ["no Host at all, as in HTTP/1.0", {}],
    ["IPv6", { host: "[::1]:7380", origin: "http://[::1]:7380" }],
    ["localhost", { host: "localhost:7380", origin: "http://localhost:7380" }],
    ["a name from /etc/hosts or of a container", { host: "quipu:7380" }],
    ["a page of this server with a hidden origin", { host: own, origin: "null", "sec-fetch-site": "same-origin" }],
    ["typed by the user", { host: own, "sec-fetch-site": "none" }],
    ["an allowed host behind a proxy", { host: "App.example.com", origin: "https://app.example.com" }],
    ["its page, if the proxy addresses the server by IP address", { host: own, origin: "https://app.example.com" }],
    [
      "a proxy that forwards the original host",
      { host: own, origin: "https://other.example:8443", "x-forwarded-host": "other.example:8443, inner" },
    ],
  ])("accepted: %s", (_, headers) => {
    expect(refusalOfPage({ method: "POST", headers }, allowed)).toBeUndefined();
  });

  test.each([
    ["DNS rebinding", { host: "evil.example:7380", "sec-fetch-site": "same-origin" }, "evil.example"],
    ["a page of another site", { host: own, origin: "https://evil.example" }, "evil.example"],
    ["a page of another server on this machine", { host: own, origin: "http://127.0.0.1:3000" }, "127.0.0.1:3000"],
    ["a page without an origin (sandbox, file)", { host: own, origin: "null" }, "null"],
    ["a browser that sends no Origin", { host: own, "sec-fetch-site": "cross-site" }, "another site"],
    ["an invalid Host", { host: "a b" }, "a b"],
    ["a Host with a user name", { host: "localhost@evil.example" }, "evil.example"],
  ])("refused: %s", (_, headers, named) => {
    expect(refusalOfPage({ method: "POST", headers }, allowed)).toContain(named);
  });

  test("following a link to the server is allowed", () => {
    const headers = { host: own, "sec-fetch-site": "cross-site" };
    expect(refusalOfPage({ method: "GET", headers }, allowed)).toBeUndefined();
  });
});

describe("over HTTP", () => {
  async function openServer(adminSecret: string | undefined): Promise<string> {
    const replica = await memoryReplica();
    const none = (): never => {
      throw new QuipuError("INVALID_ARGUMENT", "not here");
    };
    const rest = {
      users: new Users(adminSecret === undefined ? [] : [adminSecret]),
      metrics: new Metrics(),
      log: silentLog,
    };
    const server = await startHttpServer(
      { replica, status: none, operate: none, transactions: () => undefined, backup: () => undefined, ...rest },
      await HeldPort.open("127.0.0.1", 0),
    );
    afterTest(async () => {
      await server.close();
      replica.close();
    });
    return `http://127.0.0.1:${server.port}`;
  }

  const add = { method: "POST", body: '{"delta":"1"}', headers: { "content-type": "application/json" } };
  const foreign = { ...add, headers: { ...add.headers, origin: "https://evil.example" } };

  test("requests from foreign pages are refused and change nothing; fetch() from a program works", async () => {
    const url = await openServer(undefined);
    const refused = await fetch(`${url}/v1/counters/a:add`, foreign);
    expect([refused.status, await refused.json()]).toMatchObject([
      403,
      { code: "ORIGIN_REFUSED", outcome: "definite" },
    ]);
    expect(await (await fetch(`${url}/v1/counters/a:add`, add)).json()).toMatchObject({ value: "1" });
    expect((await fetch(`${url}/healthz`, { headers: { origin: "https://evil.example" } })).status).toBe(200);
  });

  test("if tokens are required, only the token counts", async () => {
    const url = await openServer("secret");
    const headers = { ...foreign.headers, authorization: "Bearer secret" };
    expect((await fetch(`${url}/v1/counters/a:add`, { ...foreign, headers })).status).toBe(200);
  });
});
