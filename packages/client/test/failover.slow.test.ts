/**
 * Several endpoints: the time to fail over, the spread of load, the number of duplicate requests, and the choice of
 * servers.
 */
import { type Client, type ClientOptions, connect } from "quipudb-client";
import { sessionsMax } from "quipudb-client/internal";
import { SeededRandom } from "@quipu/core";
import { balancerNames, retriesPerSecond, savedRetriesMax } from "@quipu/routing";
import { beforeEach, describe, expect, test, vi } from "vitest";
import { FakeCluster, firstPort } from "./fake-cluster.ts";
import { VirtualClock } from "quipudb-client/testing";

let clock: VirtualClock;
let cluster: FakeCluster;

beforeEach(() => {
  clock = new VirtualClock();
  cluster = new FakeCluster(clock, new SeededRandom(1));
});

function open(options: ClientOptions = {}, url: string | readonly string[] = cluster.url): Promise<Client> {
  const ports = { clock, random: new SeededRandom(2), connectSocket: cluster.connectSocket };
  return clock.until(connect(url, { requestTimeoutMs: 0, ...options, ports }));
}

const received = (): number[] => cluster.servers.map((server) => server.batches);

/** Adds one after another for `ms`; the longest wait for one of them. */
async function longestWaitMs(client: Client, ms: number): Promise<number> {
  const endMs = clock.monotonicMs() + ms;
  let longestMs = 0;
  while (clock.monotonicMs() < endMs) {
    const begunMs = clock.monotonicMs();
    await clock.until(client.counter("a").add());
    longestMs = Math.max(longestMs, clock.monotonicMs() - begunMs);
  }
  return longestMs;
}

describe("failover", () => {
  test("a server that crashes costs a round trip, not a pause; it is used again once it is back", async () => {
    const client = await open({ balancer: "round-robin" });
    await longestWaitMs(client, 200);
    cluster.servers[1]?.crash();
    expect(await longestWaitMs(client, 2000)).toBeLessThan(10);
    cluster.servers[1]?.heal();
    const before = received()[1] ?? 0;
    await longestWaitMs(client, 10_000);
    expect((received()[1] ?? 0) - before).toBeGreaterThan(200);
    await clock.until(client.close());
  });

  test("a server that hangs is left within 300 ms, its connection kept; what it does later changes nothing", async () => {
    const client = await open({ balancer: "round-robin" });
    await longestWaitMs(client, 100);
    cluster.servers[1]?.hang();
    expect(await longestWaitMs(client, 3000)).toBeLessThan(300);
    // Only the first request met it, once; the rest did not try.
    expect(cluster.store.replayed + cluster.store.late).toBe(0);
    const value = cluster.store.values.get("a");
    cluster.servers[1]?.heal();
    await clock.pass(1000);
    expect(cluster.store.values.get("a")).toBe(value);
    expect(cluster.store.late).toBe(1);
    expect(cluster.servers.map((server) => server.connections)).toEqual([1, 1, 1]);
    await longestWaitMs(client, 100);
    expect(received()[1]).toBeGreaterThan(10);
    await clock.until(client.close());
  });

  test("slow is not hung: a cluster of which every server takes 400 ms is soon not hedged any more", async () => {
    const client = await open();
    for (const server of cluster.servers) server.latencyMs = 200;
    await longestWaitMs(client, 10_000);
    const before = cluster.store.replayed + cluster.store.late;
    await longestWaitMs(client, 20_000);
    expect(cluster.store.replayed + cluster.store.late).toBe(before);
    await clock.until(client.close());
  });

  test("a server that hangs just after a slow period is left within a second", async () => {
    const client = await open({ balancer: "round-robin" });
    for (const server of cluster.servers) server.latencyMs = 300;
    await longestWaitMs(client, 20_000);
    for (const server of cluster.servers) server.latencyMs = 1;
    cluster.servers[1]?.hang();
    expect(await longestWaitMs(client, 5_000)).toBeLessThan(1_100);
    await clock.until(client.close());
  });

  test("the time that callers compute after a batch has left early does not count as latency", async () => {
    const client = await open({ balancer: "round-robin" });
    const monotonicMs = clock.monotonicMs.bind(clock);
    let computedMs = 0;
    vi.spyOn(clock, "monotonicMs").mockImplementation(() => monotonicMs() + computedMs);
    for (let turn = 0; turn < 5; turn++) {
      const calls = Array.from({ length: 1_030 }, () => client.counter("a").add(1));
      computedMs += 200;
      await clock.until(Promise.all(calls));
    }
    const before = received();
    await clock.until(client.counter("a").add());
    cluster.servers.find(({ batches }, at) => batches !== before[at])?.hang();
    expect(await longestWaitMs(client, 1)).toSatisfy((waitMs: number) => waitMs >= 250 && waitMs < 300);
    await clock.until(client.close());
  });

  test("a server that refuses is left at once, without a pause", async () => {
    const client = await open({ initialBackoffMs: 500 });
    for (const refusal of ["OVERLOADED queue full", "NOQUORUM no leader", "INDOUBT gave up", "LOADING not ready"]) {
      const [server] = cluster.servers;
      if (server !== undefined) server.refusal = refusal;
      expect(await longestWaitMs(client, 500)).toBeLessThan(20);
      cluster.heal();
    }
    await clock.until(client.close());
  });
});

describe("spreading", () => {
  test.each(balancerNames)("%s: one caller after another uses every server", async (balancer) => {
    const client = await open({ balancer });
    await longestWaitMs(client, 4000);
    const counts = received();
    const total = counts.reduce((sum, count) => sum + count, 0);
    for (const count of counts) expect(count).toBeGreaterThan(total * 0.2);
    await clock.until(client.close());
  });

  test("weights and zones by host and port", async () => {
    const [a, b, c] = [0, 1, 2].map((index) => `server:${firstPort + index}`) as [string, string, string];
    const weighted = await open({ balancer: "weighted", weights: { [a]: 8 } });
    await longestWaitMs(weighted, 1000);
    expect(received()[0]).toBeGreaterThan(5 * (received()[1] ?? 0));
    await clock.until(weighted.close());
    const before = received();
    const near = await open({ balancer: "locality", zone: "z", zones: { [a]: "y", [b]: "z", [c]: "y" } });
    await longestWaitMs(near, 1000);
    expect(received()[0]).toBe(before[0]);
    await clock.until(near.close());
  });

  test("a busy session moves now and then; several sessions use several servers at a time", async () => {
    const busy = async (sessions: number): Promise<number> => {
      const client = await open({ sessions, balancer: "least-outstanding" });
      const before = received();
      let stopped = false;
      const caller = async (name: number): Promise<void> => {
        while (!stopped) await client.counter(`key ${name}`).add();
      };
      const callers = Promise.all(Array.from({ length: 40 }, (_, index) => caller(index)));
      await clock.pass(sessions === 1 ? 10_000 : 300);
      stopped = true;
      await clock.until(callers);
      await clock.until(client.close());
      return received().filter((count, index) => count - (before[index] ?? 0) > 20).length;
    };
    expect(await busy(1)).toBeGreaterThan(1);
    expect(await busy(9)).toBe(3);
    expect(cluster.store.breaches).toEqual([]);
  });
});

describe("retry budget", () => {
  test.each(["refusals", "lost connections"])(
    "a total outage by %s: few repetitions beyond those paced by backoff",
    async (outage) => {
      const client = await open({ initialBackoffMs: 100, maxBackoffMs: 100 });
      for (const server of cluster.servers) {
        if (outage === "refusals") server.refusal = "OVERLOADED queue full";
        else server.cutsOnBatch = true;
      }
      const before = received().reduce((sum, count) => sum + count, 0);
      const adds: Promise<bigint>[] = [];
      // Sixteen batches in flight, one in each turn.
      for (let batch = 0; batch < 16; batch++) {
        adds.push(client.counter("a").add());
        await clock.pass(0.01);
      }
      const seconds = 30;
      await clock.pass(seconds * 1000);
      const sent = received().reduce((sum, count) => sum + count, 0) - before;
      const byBudget = savedRetriesMax + seconds * retriesPerSecond + 16;
      // A pause lasts 50 ms at least; behind it every batch is sent once.
      expect(sent).toBeLessThanOrEqual(16 + byBudget + 20 * seconds * 16);
      // Lost links rest as well, so a pause is seldom due: without the budget there would be 1,108.
      if (outage === "lost connections") expect(sent).toBeLessThanOrEqual(16 + byBudget + 10 * seconds);
      expect(sent).toBeGreaterThan(16);
      for (const server of cluster.servers) server.cutsOnBatch = false;
      cluster.heal();
      const values = await clock.until(Promise.all(adds));
      expect(values.toSorted((x, y) => Number(x - y))).toEqual(values.map((_, index) => BigInt(index + 1)));
      await clock.until(client.close());
    },
  );

  test("a total outage by silence: each batch goes to each server once, then is waited for", async () => {
    const client = await open({ silenceTimeoutMs: 600_000 });
    for (const server of cluster.servers) server.hang();
    const add = client.counter("a").add();
    await clock.pass(30_000);
    cluster.heal();
    expect(await clock.until(add)).toBe(1n);
    await clock.pass(1000);
    expect(received()).toEqual([1, 1, 1]);
    await clock.until(client.close());
  });
});

describe("addresses", () => {
  test("lists, arrays, defaults, duplicates", async () => {
    const hosts = ["server:7001", "server:7002", "server:7003"];
    for (const url of [
      `quipu://:t@${hosts.join(",")}`,
      hosts.map((host) => `redis://:t@${host}/0`),
      [`quipu://:t@${hosts.join(",")}`, "quipu://:t@server:7001"],
    ]) {
      const before = cluster.servers.map((server) => server.connections);
      const client = await open({}, url);
      await clock.pass(10);
      expect(cluster.servers.map((server, index) => server.connections - (before[index] ?? 0))).toEqual([1, 1, 1]);
      await clock.until(client.close());
    }
  });

  test.each([
    [[]],
    [["quipu://:a@server:7001", "quipu://:b@server:7002"]],
    ["quipu://server:7001,"],
    ["quipu://server:7001,server:99999"],
    [`quipu://${Array.from({ length: 65 }, (_, index) => `server${index}`).join(",")}`],
  ])("%j is refused", async (address) => {
    await expect(connect(address)).rejects.toMatchObject({ code: "INVALID_CONFIGURATION" });
  });

  test("options out of range are refused", async () => {
    for (const options of [
      { sessions: 0 },
      { sessions: sessionsMax + 1 },
      { balancer: "best" as "random" },
      { weights: { "server:7001": 0 } },
    ]) {
      await expect(connect(cluster.url, options)).rejects.toMatchObject({ code: "INVALID_CONFIGURATION" });
    }
  });

  test("a refused token: fails once every endpoint says so, not before", async () => {
    const wrong = "WRONGPASS invalid username-password pair or user is disabled.";
    for (const server of cluster.servers.slice(1)) server.refuseGreeting = wrong;
    const client = await open();
    expect(await clock.until(client.counter("a").add())).toBe(1n);
    await clock.until(client.close());
    for (const server of cluster.servers) server.refuseGreeting = wrong;
    await expect(open()).rejects.toMatchObject({ code: "UNAUTHENTICATED" });
    expect(clock.monotonicMs()).toBeLessThan(1000);
  });

  test("the cluster's other servers are learned where the server tells them", async () => {
    cluster.rows = [0, 1, 2].map((index) => [`n${index}`, "server", firstPort + index] as const);
    const client = await open({ discover: true, balancer: "round-robin" }, `quipu://server:${firstPort}`);
    await longestWaitMs(client, 100);
    for (const count of received()) expect(count).toBeGreaterThan(5);
    await clock.until(client.close());
    const single = await open({}, `quipu://server:${firstPort}`);
    await clock.pass(10);
    expect(cluster.servers[1]?.connections).toBe(1);
    await clock.until(single.close());
  });
});
