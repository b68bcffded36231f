/** Several requests on one HTTP connection, sent in one piece, and invalid bytes. */
import { QuipuError } from "@quipu/core";
import { HeldPort } from "@quipu/platform/connections/held-port";
import { NodeClock } from "@quipu/platform/ports/node-clock";
import { silentLog } from "@quipu/platform/process/log";
import { memoryReplica } from "quipudb/embedded/memory-replica";
import { RawClient } from "@quipu/testkit/fixtures/resp-client";
import { afterTest } from "@quipu/testkit/fixtures/resp-server";
import { startHttpServer } from "quipudb/http/http-server";
import { Metrics } from "quipudb/metrics/metrics";
import { Users } from "quipudb/users/users";
import { describe, expect, test } from "vitest";
import { HttpProxy } from "../src/gateway/http-proxy.ts";
import { onlyNode } from "./only-node.ts";

async function openServer(): Promise<number> {
  const replica = await memoryReplica();
  const none = (): never => {
    throw new QuipuError("INVALID_ARGUMENT", "not here");
  };
  const rest = { users: new Users([]), metrics: new Metrics(), log: silentLog };
  const server = await startHttpServer(
    { replica, status: none, operate: none, transactions: () => undefined, backup: () => undefined, ...rest },
    await HeldPort.open("127.0.0.1", 0),
  );
  afterTest(async () => {
    await server.close();
    replica.close();
  });
  return server.port;
}

/** The HTTP side of a gateway with one node. */
async function openGateway(): Promise<number> {
  const proxy = new HttpProxy({
    nodes: onlyNode({ http: await openServer() }),
    clock: new NodeClock(),
    log: silentLog,
  });
  await new Promise<void>((resolve) => proxy.server.listen(0, "127.0.0.1", resolve));
  afterTest(() => proxy.close());
  const address = proxy.server.address();
  return typeof address === "object" && address !== null ? address.port : 0;
}

function request(method: string, path: string, body?: string): string {
  const json = `Content-Type: application/json\r\nContent-Length: ${body?.length}\r\n`;
  return `${method} ${path} HTTP/1.1\r\nHost: quipu\r\n${body === undefined ? "" : json}\r\n${body ?? ""}`;
}

/** Sends the text in one piece. Returns the statuses of the answers, with the value of `member` in their bodies. */
async function answers(port: number, text: string, member: string): Promise<readonly string[]> {
  const client = await RawClient.open(port);
  afterTest(() => client.destroy());
  client.send(text);
  const said = (await client.closed()).split("HTTP/1.1 ").slice(1);
  return said.map((answer) => `${answer.slice(0, 3)} ${new RegExp(`"${member}":("?[^",}]*)`).exec(answer)?.[1] ?? ""}`);
}

const last = "GET /healthz HTTP/1.1\r\nHost: quipu\r\nConnection: close\r\n\r\n";

describe.each([
  ["a node", openServer],
  ["the gateway", openGateway],
])("%s", (_, open) => {
  test("executes pipelined requests in order", async () => {
    const path = "/v1/counters/a";
    const pipeline = [
      request("POST", `${path}:add`, '{"delta":"5"}'),
      request("GET", path),
      request("DELETE", path),
      request("GET", path),
      request("POST", `${path}:add`, '{"delta":"2"}'),
      request("GET", path),
    ];
    const expected = ['200 "5', '200 "5', "200 ", "404 ", '200 "2', '200 "2', "200 "];
    expect(await answers(await open(), pipeline.join("") + last, "value")).toEqual(expected);
  });

  test("stops reading a long pipeline, and answers the requests that it has executed", async () => {
    const port = await open();
    const said = await answers(
      port,
      request("POST", "/v1/counters/a:add", '{"delta":"1"}').repeat(300) + last,
      "value",
    );
    expect(said.slice(128)).toEqual(['200 "129', "503 "]);
    expect(await answers(port, request("GET", "/v1/counters/a") + last, "value")).toEqual(['200 "129', "200 "]);
  });

  test("takes fewer pipelined requests if they have many headers", async () => {
    const heavy = `GET /healthz HTTP/1.1\r\nHost: quipu\r\n${"a:b\r\n".repeat(900)}\r\n`;
    const change = request("POST", "/v1/counters/a:add", '{"delta":"1"}');
    const said = await answers(await open(), change + heavy.repeat(8) + last, "code");
    expect(said.at(-1)).toBe('503 "OVERLOADED');
  });

  test.each(["Trailer: x", "Content-Length: 1\r\nContent-Disposition: \xff\xe9"])(
    "answers a request with %j",
    async (header) => {
      const text = `GET /healthz HTTP/1.1\r\nHost: quipu\r\nConnection: close\r\n${header}\r\n\r\nx`;
      expect(await answers(await open(), text, "code")).toHaveLength(1);
    },
  );

  test("ignores requests after the end of a connection", async () => {
    const port = await open();
    const change = request("POST", "/v1/counters/a:add", '{"delta":"5"}');
    expect(await answers(port, last + change, "value")).toEqual(["200 "]);
    expect(await answers(port, request("GET", "/v1/counters/a") + last, "value")).toEqual(["404 ", "200 "]);
  });

  test("a later invalid request does not change the reply to an earlier change", async () => {
    const port = await open();
    const change = request("POST", "/v1/counters/a:add", '{"delta":"5"}');
    expect(await answers(port, `${change}NONSENSE\r\n\r\n`, "value")).toEqual(['200 "5', "400 "]);
    const half =
      "POST /v1/counters/a:add HTTP/1.1\r\nHost: quipu\r\nContent-Type: application/json\r\nTransfer-Encoding: chunked\r\n\r\nNONSENSE\r\n";
    expect(await answers(port, change + half, "value")).toEqual(['200 "10', "400 "]);
    expect(await answers(port, "NONSENSE\r\n\r\n", "code")).toEqual(['400 "INVALID_ARGUMENT']);
  });
});

test("keys that are not valid Unicode are refused instead of being mixed up", async () => {
  const port = await openServer();
  for (const key of ["\xff", "\\ud800"]) {
    const body = `{"operations":[{"type":"add","key":"${key}","delta":"1"}]}`;
    const [answer] = await answers(port, request("POST", "/v1/transactions", body) + last, "code");
    expect(answer).toBe('400 "INVALID_ARGUMENT');
  }
});

test("a body of very many chunks ends its connection", async () => {
  const head =
    "POST /v1/transactions HTTP/1.1\r\nHost: quipu\r\nContent-Type: application/json\r\nTransfer-Encoding: chunked";
  const body = `${"1\r\n \r\n".repeat(20_000)}0\r\n\r\n`;
  expect(await answers(await openServer(), `${head}\r\n\r\n${body}${last}`, "code")).toEqual([]);
});
