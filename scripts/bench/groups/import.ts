/** Group `import`: `quipu import` copies a million counters from a running Redis into an empty server. */
import { TemporaryDirectory } from "@quipu/processes";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { columnsOf, commandColumns, type CommandRun, runCommand } from "../command-run.ts";
import { spread } from "../pairs.ts";
import { startCluster } from "../peers/quipu-cluster.ts";
import { type Peer, startRedisWithReplicas } from "../peers/services.ts";
import { cpuSecondsOf } from "../process-usage.ts";
import { type BenchOptions, print, thousands, withRange } from "../report.ts";
import { fill, sixteenByteKey } from "../fill.ts";

const countersCopied = 1_000_000;

interface Import extends CommandRun {
  readonly serverCpuSeconds: number;
  readonly redisCpuSeconds: number;
}

export async function benchmarkImport({ pairs, scale }: BenchOptions): Promise<void> {
  const counters = Math.round(countersCopied * scale);
  const redis = await startRedisWithReplicas(0);
  const runs: Import[] = [];
  try {
    await fill(redis.ports[0] ?? 0, counters, (index) => `INCRBY ${sixteenByteKey(index)} ${index}\r\n`);
    for (let run = 0; run < pairs; run++) runs.push(await importOnce(redis, counters));
  } finally {
    await redis.stop();
  }
  const figures = [
    thousands(spread(runs.map(({ seconds }) => counters / seconds))),
    columnsOf(runs),
    withRange(spread(runs.map(({ serverCpuSeconds }) => serverCpuSeconds)), 1),
    withRange(spread(runs.map(({ redisCpuSeconds }) => redisCpuSeconds)), 1),
  ];
  print(`\n### Import of ${counters.toLocaleString("en")} counters from Redis: median (range); target 100k per s\n`);
  print(`| keys per s | ${commandColumns} | processor time of the server, s | of Redis, s |\n|${"--:|".repeat(6)}`);
  print(`| ${figures.join(" | ")} |`);
}

async function importOnce(redis: Peer, counters: number): Promise<Import> {
  const server = await startCluster(1);
  const state = new TemporaryDirectory("bench");
  const port = server.ports[0] ?? 0;
  const cpuSeconds = (): Promise<[number, number]> =>
    Promise.all([cpuSecondsOf(server.pids()), cpuSecondsOf(redis.pids())]);
  try {
    const before = await cpuSeconds();
    const to = ["--endpoint", `quipu://127.0.0.1:${port}`, "--state", state.path];
    const run = await runCommand(["import", `redis://127.0.0.1:${redis.ports[0]}`, ...to]);
    const after = await cpuSeconds();
    const found = await RawConnection.askOnce(port, "DBSIZE");
    if (found !== counters) throw new Error(`${JSON.stringify(found)} counters were imported instead of ${counters}`);
    return { ...run, serverCpuSeconds: after[0] - before[0], redisCpuSeconds: after[1] - before[1] };
  } finally {
    await server.stop();
    state.remove();
  }
}
