/** Passes of the SDK on real processes: the books equal the application's own ledger, whatever happens to the servers. */
import { setTimeout as sleep } from "node:timers/promises";
import { ChildServer, LocalCluster } from "@quipu/connectors/local-cluster/local-cluster";
import { SeededRandom } from "@quipu/core";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { until } from "@quipu/testkit/fixtures/until";
import { connect } from "quipudb-client";
import { FaultyProxy } from "quipudb-client/testing";
import { expect, onTestFinished, test } from "vitest";

const customers = Array.from({ length: 12 }, (_, number) => `customer-${number}`);
const slots = 3;
const timeout = 400_000;

/** Resolves once `count` more passes have had this verdict, or for "late", have been allowed in an outage. */
type SeeMore = (kind: "ALLOWED" | "late", count: number) => Promise<void>;

/** Runs jobs in both modes through `url` until `faults` is over, and compares the books at `directUrl` with its ledger. */
async function runJobs(url: string, directUrl: string, faults: (seeMore: SeeMore) => Promise<void>): Promise<void> {
  const client = await connect(url, { connectTimeoutMs: 60_000, maxBackoffMs: 100 });
  onTestFinished(() => client.close({ timeoutMs: 1 }));
  const api = client.plans();
  const monthly = { meter: "tokens", included: 1e12, every: "year" };
  await api.apply({ default: "pro", plans: { pro: { monthly, running: { concurrent: slots } } } });
  const ledger = new Map<string, bigint>();
  const seen: Record<string, number> = {};
  let isOver = false;
  const work = async (worker: number): Promise<void> => {
    const random = new SeededRandom(worker);
    const ifUnavailable = worker % 2 === 0 ? "allow" : "refuse";
    while (!isOver) {
      const customer = customers[random.below(customers.length)] as string;
      await using pass = await api.admit(
        customer,
        { tokens: 1 },
        { estimate: { tokens: 50 }, ifUnavailable, timeoutMs: 300 },
      );
      const kind = pass.allowed && pass.outage !== undefined ? "late" : pass.verdict;
      seen[kind] = (seen[kind] ?? 0) + 1;
      let total = pass.allowed ? 1 : 0;
      for (let chunks = random.below(4); chunks >= 0; chunks--) {
        await sleep(random.below(20));
        if (!pass.allowed) continue;
        pass.use({ tokens: 30 });
        total += 30;
      }
      if (pass.allowed) expect(pass.signal.aborted).toBe(false);
      if (total > 0) ledger.set(customer, (ledger.get(customer) ?? 0n) + BigInt(total));
    }
  };
  const seeMore: SeeMore = (kind, count) => {
    const wanted = (seen[kind] ?? 0) + count;
    return until(() => (seen[kind] ?? 0) >= wanted, timeout / 3);
  };
  const working = Promise.all(Array.from({ length: 32 }, (_, worker) => work(worker)));
  await Promise.race([faults(seeMore), working]).finally(() => (isOver = true));
  await working;
  await client.close({ timeoutMs: 60_000 });

  const reader = await connect(directUrl, { connectTimeoutMs: 60_000 });
  onTestFinished(() => reader.close());
  const rows = await reader.plans().usage();
  expect(new Map(rows.map(({ customer, included }) => [customer, included]))).toEqual(ledger);
  for (const customer of customers) {
    const { limits } = await reader.plans().customer(customer).limits();
    expect(limits.map(({ left }) => left)).toEqual([10n ** 12n - (ledger.get(customer) ?? 0n), BigInt(slots)]);
  }
}

test("leaders are killed, and one hangs", { timeout }, async () => {
  const options = { directory: temporaryDirectory(), nodes: 3, startTimeoutMs: 60_000 };
  const cluster = await LocalCluster.start({ ...options, extraArguments: ["--shards", "3"] });
  onTestFinished(() => cluster.killNow());
  await runJobs(cluster.url, cluster.url, async (seeMore) => {
    for (const { server } of cluster.nodes) {
      await sleep(700);
      await server.stop("SIGKILL");
      await sleep(700);
      await server.restart();
    }
    await sleep(1_500);
    const { server } = (await cluster.leader()) ?? cluster.node("n1");
    server.signal("SIGSTOP");
    await sleep(2_500);
    server.signal("SIGCONT");
    await seeMore("ALLOWED", 100);
  });
});

test("requests and replies are lost, and the only server is away for a while", { timeout }, async () => {
  const server = await ChildServer.start({ dataDirectory: temporaryDirectory(), startTimeoutMs: 60_000 });
  onTestFinished(() => server.killNow());
  const proxy = new FaultyProxy(server.respPort, new SeededRandom(1));
  await proxy.start();
  onTestFinished(() => proxy.stop());
  await runJobs(proxy.url, server.url, async (seeMore) => {
    proxy.faults = { chance: 1, of: 15 };
    await until(() => Math.min(proxy.requestsLost, proxy.repliesLost) > 20, timeout / 3);
    proxy.faults = { chance: 0, of: 1 };
    await server.stop("SIGKILL");
    await Promise.all([sleep(1_500), seeMore("late", 10)]);
    await server.restart();
    await seeMore("ALLOWED", 100);
  });
});
