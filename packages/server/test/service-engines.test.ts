/**
 * Tests the addresses that the engines etcd and zookeeper use, and the errors that callers get if no server answers.
 */
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import type { Clock, EngineName } from "@quipu/core";
import { externalEngineSettings } from "@quipu/log";
import { CryptoRandom } from "@quipu/platform/ports/crypto-random";
import { silentLog } from "@quipu/platform/process/log";
import { defaultReplicaLimits } from "@quipu/shard";
import { describe, expect, onTestFinished, test } from "vitest";
import type { ServiceSettings } from "../src/config/service-settings.ts";
import { ServiceEngines } from "../src/engines/service-engines.ts";

/** Every deadline has passed at the next check. */
function hurriedClock(): Clock {
  let nowMs = 0;
  return {
    monotonicMs: () => (nowMs += 60_000),
    wallMs: () => Date.now(),
    setTimer: (ms, action) => {
      const timer = setTimeout(action, ms);
      return () => clearTimeout(timer);
    },
    endOfTurn: (callback) => void setImmediate(callback),
  };
}

test("a new segment without a request stays in the same service", async () => {
  const services = new ServiceEngines({
    settings: { endpoints: undefined, prefix: undefined, user: undefined, tls: undefined },
    engine: undefined,
    clock: hurriedClock(),
    random: new CryptoRandom(),
    log: silentLog,
  });
  const engine = services.engines.etcd;
  try {
    const location = { endpoints: ["127.0.0.1:1"], prefix: "/elsewhere", log: "a" };
    await expect(engine.prepare()).rejects.toMatchObject({ code: "INVALID_ARGUMENT" });
    // No server answers there, so the error contains the address that was used.
    await expect(engine.open(JSON.stringify(location))).rejects.toMatchObject({ code: "NOQUORUM" });
    const text = expect.stringMatching(/127\.0\.0\.1:1/u) as unknown;
    await expect(engine.prepare()).rejects.toMatchObject({ code: "NOQUORUM", message: text });
  } finally {
    await services.close();
  }
});

describe("addresses in a request", () => {
  const user = { name: "quipu", password: "hidden" };
  const enginesWith = (settings: Partial<ServiceSettings>, engine?: EngineName): ServiceEngines =>
    new ServiceEngines({
      settings: { endpoints: undefined, prefix: undefined, user, tls: undefined, ...settings },
      engine,
      clock: hurriedClock(),
      random: new CryptoRandom(),
      log: silentLog,
    });

  /** An etcd that rejects everything and records the requests. */
  async function listener(): Promise<{ readonly endpoint: string; readonly received: string[] }> {
    const received: string[] = [];
    const server = createServer((request, response) => {
      request.on("data", (chunk: Buffer) => received.push(chunk.toString()));
      request.on("end", () => response.writeHead(400).end("{}"));
      received.push(request.url ?? "");
    });
    await new Promise<void>((resolve) => void server.listen(0, "127.0.0.1", resolve));
    onTestFinished(() => void server.close());
    return { endpoint: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, received };
  }

  test("only addresses in the node's own settings are used; a foreign etcd gets no request", async () => {
    const { endpoint, received } = await listener();
    const request = JSON.stringify({ endpoints: [endpoint] });
    for (const services of [
      enginesWith({}),
      enginesWith({ endpoints: ["127.0.0.1:1"] }),
      enginesWith({ endpointsOf: { etcd: ["http://127.0.0.1:1"] } }, "raft"),
      // These endpoints belong to the ZooKeeper that stores the node's log.
      enginesWith({ endpoints: [endpoint] }, "zookeeper"),
    ]) {
      await expect(services.engines.etcd.prepare(request)).rejects.toMatchObject({
        code: "INVALID_ARGUMENT",
        message: expect.stringContaining("--etcd-endpoints") as unknown,
      });
      await services.close();
    }
    expect(received).toEqual([]);
  });

  test("the password is sent only to the etcd in the settings, not to others in a chain", async () => {
    const { endpoint, received } = await listener();
    const own = enginesWith({ endpointsOf: { etcd: [endpoint] } });
    await own.engines.etcd
      .prepare(JSON.stringify({ endpoints: [endpoint.replace("http://", "")] }))
      .catch(() => undefined);
    expect(received.join()).toContain("hidden");
    await own.close();
    received.length = 0;
    const other = enginesWith({});
    await other.engines.etcd
      .open(JSON.stringify({ endpoints: [endpoint], prefix: "/quipu", log: "a" }))
      .catch(() => undefined);
    expect(received.length).toBeGreaterThan(0);
    expect(received.join()).not.toContain("hidden");
    await other.close();
  });
});

test("callers get the service's own error before a timeout", () => {
  expect(externalEngineSettings.deadlineMs).toBeLessThan(defaultReplicaLimits.requestDeadlineMs - 1000);
});
