/** The limit on clients, over all ports, reduced if descriptors are scarce. Refused clients get a reason. */
import { connect } from "node:net";
import { PassThrough } from "node:stream";
import { QuipuError } from "@quipu/core";
import { ClientMemory } from "@quipu/platform/connections/client-memory";
import { ClientSlots, clientsMaxWithin, descriptorLimit } from "@quipu/platform/connections/client-slots";
import { HeldPort } from "@quipu/platform/connections/held-port";
import { silentLog } from "@quipu/platform/process/log";
import { memoryReplica } from "quipudb/embedded/memory-replica";
import { RawClient } from "@quipu/testkit/fixtures/resp-client";
import { afterTest, openTestServer } from "@quipu/testkit/fixtures/resp-server";
import { until } from "@quipu/testkit/fixtures/until";
import { startHttpServer } from "quipudb/http/http-server";
import { Metrics } from "quipudb/metrics/metrics";
import { Users } from "quipudb/users/users";
import { describe, expect, test } from "vitest";
import { connectionsMaxWithin } from "../src/gateway/limits.ts";

describe("number of clients", () => {
  test("is limited by the descriptors that the log and other nodes leave", () => {
    expect(clientsMaxWithin(10_000, 1_000_000, true)).toBe(10_000);
    expect(clientsMaxWithin(10_000, Infinity, true)).toBe(10_000);
    expect(clientsMaxWithin(10_000, 512, false)).toBe(416);
    expect(clientsMaxWithin(10_000, 512, true)).toBe(352);
    expect(clientsMaxWithin(10_000, 20, true)).toBe(1);
    expect(descriptorLimit()).toBeGreaterThan(20);
  });

  test("is lower in a gateway, where each client needs two descriptors", () => {
    expect(connectionsMaxWithin(1_000_000)).toBe(10_000);
    expect(connectionsMaxWithin(1_024)).toBe(240);
    expect(connectionsMaxWithin(10)).toBe(1);
  });

  test("Redis clients leave some connections to HTTP, so that health checks work", () => {
    const slots = new ClientSlots(80);
    const sockets: PassThrough[] = [];
    const admit = (protocol: "admitResp" | "admitHttp"): boolean => {
      const socket = new PassThrough();
      const isAdmitted = slots[protocol](socket);
      slots.unauthenticated.loggedIn(socket);
      if (isAdmitted) sockets.push(socket);
      return isAdmitted;
    };
    let resp = 0;
    while (admit("admitResp")) resp++;
    let http = 0;
    while (admit("admitHttp")) http++;
    expect([resp, http]).toEqual([70, 10]);
    sockets.at(-1)?.emit("close");
    expect([admit("admitResp"), admit("admitHttp")]).toEqual([false, true]);
  });
});

test("all ports share the limit: refused clients get Redis' own error or 503 over HTTP; CONFIG and INFO show the limit", async () => {
  const clients = { slots: new ClientSlots(3), memory: new ClientMemory() };
  const { client, port } = await openTestServer({ clients });
  const replica = await memoryReplica();
  const none = (): never => {
    throw new QuipuError("INVALID_ARGUMENT", "not here");
  };
  const rest = { users: new Users([]), metrics: new Metrics(), log: silentLog, clients };
  const http = await startHttpServer(
    { replica, status: none, operate: none, transactions: () => undefined, backup: () => undefined, ...rest },
    await HeldPort.open("127.0.0.1", 0),
  );
  afterTest(async () => {
    await http.close();
    replica.close();
  });
  const [one, two] = [await client(), await client()];
  expect(await one.ask("CONFIG GET maxclients")).toBe("*2\r\n$10\r\nmaxclients\r\n$1\r\n3\r\n");
  expect(await two.ask("INFO clients")).toContain("maxclients:3\r\n");
  const healthz = "GET /healthz HTTP/1.1\r\nHost: quipu\r\n\r\n";
  const prober = await RawClient.open(http.port);
  afterTest(() => prober.destroy());
  prober.send(healthz);
  expect(await prober.takeThrough("}")).toContain("200 OK");
  const refused = await RawClient.open(port);
  afterTest(() => refused.destroy());
  refused.send("PING\r\n");
  expect(await refused.closed()).toBe("-ERR max number of clients reached\r\n");
  const late = await RawClient.open(http.port);
  afterTest(() => late.destroy());
  late.send(healthz);
  expect(await late.closed()).toMatch(/^HTTP\/1.1 503 .*"code":"OVERLOADED"/s);
  one.destroy();
  await until(() => clients.slots.used === 2);
  expect(await (await client()).ask("PING")).toBe("+PONG\r\n");
});

test("hundreds of clients refused at once hold no descriptors", async () => {
  const slots = new ClientSlots(1);
  const { client, port, server } = await openTestServer({ clients: { slots } });
  const first = await client();
  await first.ask("PING");
  const flood = Array.from({ length: 300 }, () => connect(port, "127.0.0.1").on("error", () => {}));
  afterTest(() => flood.forEach((socket) => socket.destroy()));
  await until(() => server.statistics.connectionsRefused === 300);
  expect(await first.ask("INCR a")).toBe(":1\r\n");
});
