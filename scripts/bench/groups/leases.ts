/** Groups `leases` and `leases-contended`: decisions with `local: true`, in real client processes. */
import { once } from "node:events";
import { type AddressInfo, connect as connectSocket, createServer, type Server, type Socket } from "node:net";
import path from "node:path";
import { DemoResources } from "@quipu/examples/demo";
import type { Figures, Pace } from "@quipu/examples/leases/load";
import { LoadProcess } from "@quipu/examples/leases/load-process";
import { Arena, type Contest, type ContestResult, faultsOf, planOf, warmUpSeconds } from "@quipu/examples/leases/run";
import { connect } from "quipudb-client";
import { interleaved } from "../pairs.ts";
import { quipuAddress, startCluster } from "../peers/quipu-cluster.ts";
import { startRedisWithReplicas } from "../peers/services.ts";
import { type BenchOptions, heading, print, row } from "../report.ts";

/** The built worker, because a loader of TypeScript would slow the SDK. */
const worker = path.join(import.meta.dirname, "../../../packages/examples/dist/leases/worker.js");
const peerWorker = [
  "--conditions=@quipu/source",
  "--import",
  "tsx",
  path.join(import.meta.dirname, "../flexible-worker.ts"),
];
const roundTripMs = 100;
const quietCustomers = 100_000;

async function startDistantPort(target: number): Promise<Server> {
  const forward = (from: Socket, to: Socket): void => {
    from.setNoDelay().on("data", (bytes: Buffer) => setTimeout(() => to.write(bytes), roundTripMs / 2));
    from.on("error", () => undefined).on("close", () => to.destroy());
  };
  const server = createServer((client) => {
    const upstream = connectSocket(target, "127.0.0.1");
    forward(client, upstream);
    forward(upstream, client);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  return server;
}

const goalHeading = "\n| measure | figure | goal |\n|---|--:|--:|";

function goalRow(name: string, figure: string, goal: string, isMet: boolean): void {
  print(`| ${name} | ${figure} | ${goal}${isMet ? "" : ": **missed**"} |`);
}

export async function benchmarkLeases({ pairs, scale }: BenchOptions): Promise<void> {
  const [cluster, redis] = [await startCluster(1), await startRedisWithReplicas(0)];
  const distant = await startDistantPort(cluster.ports[0] as number);
  const client = await connect(quipuAddress(cluster.ports));
  const loadOf = (ports: readonly number[], kind: string) =>
    new LoadProcess([worker, quipuAddress(ports), "api:", kind]);
  const [local, remote] = [loadOf(cluster.ports, "local"), loadOf(cluster.ports, "remote")];
  const far = loadOf([(distant.address() as AddressInfo).port], "local");
  const peer = new LoadProcess([...peerWorker, String(redis.ports[0])]);
  const hot: Pace = { seconds: 3 * scale, perSecond: null, callers: 64, customers: 1 };
  const run = async (load: LoadProcess, pace: Pace): Promise<Figures> => (await load.run(pace)) as Figures;
  const rateOf = (load: LoadProcess, pace: Pace) => () =>
    run(load, pace).then(({ decisions, seconds }) => decisions / seconds);
  const recordsPerMillion = async (load: LoadProcess): Promise<number> => {
    const before = await cluster.records();
    const { decisions } = await run(load, hot);
    return (1e6 * ((await cluster.records()) - before)) / decisions;
  };
  try {
    await client.plans().apply({ default: "pro", plans: { pro: planOf(1e15, 1e9) } });
    heading("One client on one server, three limits, 64 callers", "the other");
    row(
      "a hot customer, beside rate-limiter-flexible",
      await interleaved(pairs, rateOf(local, hot), rateOf(peer, hot)),
      "≥ 20",
    );
    const quiet = { ...hot, customers: quietCustomers };
    row(
      `${quietCustomers} quiet customers, beside without leases`,
      await interleaved(pairs, rateOf(local, quiet), rateOf(remote, quiet)),
      "≥ 0.95",
    );
    print(goalHeading);
    for (const [name, load] of [
      ["p99 of a hot customer", local],
      [`the same at a distance of ${roundTripMs} ms`, far],
    ] as const) {
      await run(load, hot);
      const { p99Us } = await run(load, hot);
      goalRow(name, `${p99Us.toFixed(1)} µs`, "≤ 50", p99Us <= 50);
    }
    const [few, many] = [await recordsPerMillion(local), await recordsPerMillion(remote)];
    goalRow(
      "log records for a million decisions; without leases",
      `${few.toFixed(0)}; ${many.toFixed(0)}`,
      "≤ 1/100",
      100 * few <= many,
    );
    await Promise.all([local, remote, far].map((load) => load.stop()));
    const admitted = local.admitted + remote.admitted + far.admitted;
    const billed = (await client.plans().usage()).reduce((sum, { included }) => sum + Number(included), 0);
    if (billed !== admitted) throw new Error(`${admitted} requests were admitted, but ${billed} are billed`);
  } finally {
    for (const { child } of [local, remote, far, peer]) child.kill();
    distant.close();
    await client.close();
    await Promise.all([cluster.stop(), redis.stop()]);
  }
}

export async function benchmarkContendedLeases(): Promise<void> {
  const resources = new DemoResources();
  const usual = {
    isLocal: true,
    clients: 8,
    perSecond: 500,
    seconds: 12,
    limit: 1e12,
    rate: 1e9,
    faults: "none",
  } as const;
  const percent = (share: number): string => `${(100 * share).toFixed(2)} %`;
  try {
    const arena = await Arena.open(resources, () => undefined);
    const run = async (prefix: string, changes: Partial<Contest>): Promise<ContestResult> => {
      const contest = { ...usual, prefix, ...changes };
      const result = await arena.run(contest);
      const [fault] = faultsOf(contest, result);
      if (fault !== undefined) throw new Error(fault);
      return result;
    };
    print(
      `\n### ${usual.clients} clients with ${usual.perSecond} requests a second each, on one customer and three nodes`,
    );
    print(goalHeading);
    const [limit, rate] = [45_000, 2_000];
    const { admitted, unconfirmed } = await run("faults:", { limit, faults: "all" });
    const above = Math.max(0, admitted - limit);
    goalRow(
      `admitted above a limit of ${limit}, with all faults; unconfirmed`,
      `${above}; ${unconfirmed}`,
      "0",
      above === 0,
    );
    const ofQuota = (await run("quota:", { limit })).admitted / limit;
    goalRow("share of a contended quota that is used", percent(ofQuota), "≥ 99 %", ofQuota >= 0.99);
    const ofRate = (await run("rate:", { rate })).admitted / (rate * (warmUpSeconds + usual.seconds + 1));
    goalRow("share of a contended rate that is used", percent(ofRate), "≥ 90 %", ofRate >= 0.9);
    const waited = (await run("failover:", { faults: "failover" })).waited * usual.seconds;
    goalRow("decisions that wait in a failover of a second, of one second's", percent(waited), "≤ 1 %", waited <= 0.01);
    await arena.close();
  } finally {
    resources.dispose();
  }
}
