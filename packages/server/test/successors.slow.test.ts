/** Clients and gateways of complete nodes, when another cluster takes the place of theirs. */
import { type Gateway, startGateway } from "@quipu/connectors/gateway/gateway";
import { type Clock, SeededRandom } from "@quipu/core";
import { NodeClock } from "@quipu/platform/ports/node-clock";
import { silentLog } from "@quipu/platform/process/log";
import { freePorts } from "@quipu/processes";
import { ManualClock } from "@quipu/shard/testing";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { type Client, type ClientOptions, connect } from "quipudb-client";
import { parseAddress, Pipeline } from "quipudb-client/pipeline";
import { expect, onTestFinished, test } from "vitest";
import { askCluster } from "../src/admin/endpoint.ts";
import { loadConfiguration } from "../src/config/load.ts";
import { openNode, type QuipuServer } from "../src/node/node.ts";

const patience = { timeout: 30_000, interval: 100 };
const slow = { timeout: 120_000 };

async function start(more: object = {}): Promise<QuipuServer> {
  const flags = { data: temporaryDirectory(), "resp-port": 0, "cluster-port": 0, ...more };
  const configuration = loadConfiguration({ flags, environment: {} });
  const node = await openNode({ configuration, log: silentLog, onFatal: (error) => expect.unreachable(String(error)) });
  let closing: Promise<void> | undefined;
  const close = (): Promise<void> => (closing ??= node.close());
  onTestFinished(close);
  return { ...node, close };
}

const portOf = (node: QuipuServer): number => node.endpoints.resp.port;
const httpOf = (node: QuipuServer): string => `http://127.0.0.1:${node.endpoints.http.port}`;
const urlOf = (...nodes: QuipuServer[]): string => `quipu://${nodes.map((node) => `127.0.0.1:${portOf(node)}`).join()}`;
const standbyOf = (node: QuipuServer): Promise<QuipuServer> => start({ "standby-of": httpOf(node) });
const ask = async (port: number, line: string): Promise<string> =>
  JSON.stringify(await RawConnection.askOnce(port, ...line.split(" ")).catch(String));

async function clientOf(url: string, options?: ClientOptions): Promise<Client> {
  const client = await connect(url, options);
  onTestFinished(() => client.close());
  return client;
}

async function gatewayOf(nodes: readonly QuipuServer[], clock: Clock = new NodeClock()): Promise<Gateway> {
  const gateway = await startGateway({
    ...{ endpoints: nodes.map(httpOf), bind: "127.0.0.1", respPort: 0, httpPort: 0 },
    ...{ policy: "round-robin", clock, random: new SeededRandom(1), log: silentLog },
  });
  onTestFinished(() => gateway.close());
  return gateway;
}

test("after a planned switchover, nobody reads or watches the old cluster", slow, async () => {
  const old = await start({ shards: 2 });
  await ask(portOf(old), "MSET a 100 b 100");
  const [next, other] = [await standbyOf(old), await standbyOf(old)];
  const [writer, reader] = [await clientOf(urlOf(old, next)), await clientOf(urlOf(old, next, other))];
  const gateway = await gatewayOf([old, next]);
  expect(gateway.readyNodes).toEqual(["n1"]);
  const events = reader.watch({ key: "a" })[Symbol.asyncIterator]();
  expect((await events.next()).value).toMatchObject({ value: 100n });
  const streams = await Promise.all([old, other].map((node) => fetch(`${httpOf(node)}/v1/events?key=a`)));
  expect(streams.map(({ status }) => status)).toEqual([200, 200]);

  await askCluster(httpOf(next), { type: "promoteStandby", isPrimaryStopped: true, force: true }, {});
  expect(await reader.counter("a").get()).toBe(100n);
  expect(await writer.counter("a").add(-10)).toBe(90n);
  for (const node of [old, other]) {
    for (const line of ["GET a", "GET b", "Q.EVENTS a"]) expect(await ask(portOf(node), line)).toContain("took over");
  }
  expect(await reader.counter("a").get()).toBe(90n);
  expect((await events.next()).value).toMatchObject({ value: 90n });
  for (const stream of streams) expect(await stream.text()).toContain("took over");
  await expect.poll(() => ask(gateway.respPort, "GET a"), patience).toBe('"90"');
  expect(next.status().lineage).toMatchObject({ complete: [old.status().lineage?.id], partial: [] });
  const stale = await RawConnection.open(portOf(old));
  onTestFinished(() => stale.close());
  await stale.ask("Q.READMODE", "stale");
  expect(await stale.ask("MGET", "a", "b")).toEqual(["100", "100"]);
});

test("a planned switchover keeps the locks, and a standby follows the setting for steps", slow, async () => {
  const old = await start();
  expect(await ask(portOf(old), "Q.LOCK job 600000")).toBe("1");
  const next = await start({ "standby-of": httpOf(old), "request-steps": 4_000_000 });
  const costly = "local s = ('x'):rep(1e6) for i = 1, 95 do s:len() end return 7";
  expect.soft(await RawConnection.askOnce(portOf(next), "EVAL_RO", costly, "1", "a").catch(String)).toBe(7);
  await askCluster(httpOf(next), { type: "promoteStandby", force: true }, {});
  await expect.poll(() => ask(portOf(next), "SET b 1"), patience).toBe('"OK"');
  expect(await ask(portOf(next), "Q.LOCK job 1000")).toBe("null");
  expect(await ask(portOf(next), "Q.FENCE job 1 INCR a")).toBe("1");
});

test("after a failover, only a client that accepts a loss keeps using the standby", slow, async () => {
  const old = await start();
  const next = await standbyOf(old);
  const careful = await clientOf(urlOf(next), { requestTimeoutMs: 2_000 });
  const willing = await clientOf(`${urlOf(old, next)}?acceptDataLoss=true`);
  await old.close();
  await askCluster(httpOf(next), { type: "promoteStandby", isPrimaryStopped: true, force: true }, {});
  expect(await willing.counter("a").add()).toBe(1n);
  await expect(careful.counter("a").add()).rejects.toThrow("may be missing writes");
});

test("gateways and tools do not use another cluster at the same address", async () => {
  const [resp, http] = await freePorts(2);
  const old = await start({ "resp-port": resp, "http-port": http });
  // Its clock stands still, so no health check warns it.
  const gateway = await gatewayOf([old], new ManualClock());
  const address = parseAddress(urlOf(old));
  (await Pipeline.open(address)).close();
  expect(await ask(gateway.respPort, "INCR invoice")).toBe("1");
  await old.close();
  await start({ "resp-port": resp, "http-port": http });
  const response = await fetch(`http://127.0.0.1:${gateway.httpPort}/v1/counters/invoice`);
  expect.soft(await response.text()).toContain("this client uses cluster");
  expect.soft(await ask(gateway.respPort, "INCR invoice")).not.toBe("1");
  await expect(Pipeline.open(address)).rejects.toThrow("this client uses cluster");
});
