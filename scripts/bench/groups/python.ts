/** Group `python`: additions and decisions through the Python package, beside redis-py on Redis. */
import { createHash } from "node:crypto";
import { openQuipuDecisions, tokensUsed } from "../clients/decisions.ts";
import { decide, openRedisDecisions } from "../clients/decisions-redis.ts";
import { interleaved, spread } from "../pairs.ts";
import { quipuAddress, startCluster } from "../peers/quipu-cluster.ts";
import { startRedisWithReplicas } from "../peers/services.ts";
import { type PythonCall, PythonLoad } from "../python-load.ts";
import { type BenchOptions, heading, print, row } from "../report.ts";

const customers = 10_000;
const secondsPerRun = 0.8;
const warmUpSeconds = 4;

const calls = [
  ["add", "additions"],
  ["decide", "decisions"],
] as const;

const loads = [
  { name: "blocking", callers: 0, target: "–" },
  { name: "1 asyncio caller", callers: 1, target: "–" },
  { name: "64 asyncio callers", callers: 64, target: "≥ 2" },
  { name: "640 asyncio callers", callers: 640, target: "–" },
] as const;

export async function benchmarkPython(options: BenchOptions): Promise<void> {
  const keys = Math.ceil(customers * options.scale);
  const [quipu, redis] = [await startCluster(1), await startRedisWithReplicas(0)];
  const script = createHash("sha1").update(decide).digest("hex");
  const python = new PythonLoad({ address: quipuAddress(quipu.ports), keys, redisPort: redis.ports[0] ?? 0, script });
  try {
    const ours = await openQuipuDecisions(quipu.ports, keys, ["known"]);
    const theirs = await openRedisDecisions(redis.ports, keys);
    const decided = await compare(python, options);
    const billed = { quipu: await ours.billed(), redis: await theirs.billed() };
    await Promise.all([ours.close(), theirs.close()]);
    for (const system of ["quipu", "redis"] as const)
      if (billed[system] !== decided[system] * tokensUsed)
        throw new Error(`${system}: ${decided[system]} decisions were billed ${billed[system]} tokens`);
  } finally {
    python.stop();
    await Promise.all([quipu.stop(), redis.stop()]);
  }
}

/** Prints the tables, and returns the number of decisions of each system. */
async function compare(python: PythonLoad, { pairs, scale }: BenchOptions): Promise<Record<"quipu" | "redis", number>> {
  const decided = { quipu: 0, redis: 0 };
  const costs: string[] = [];
  heading(`One server and one process of ${await python.versions}`, "redis-py on Redis");
  for (const [call, what] of calls) {
    // Node.js compiles the server's code first.
    const { count: warmUpCalls } = await python.run("quipu", call, 64, warmUpSeconds * scale);
    if (call === "decide") decided.quipu += warmUpCalls;
    for (const { name, callers, target } of loads) {
      const microseconds = { quipu: [] as number[], redis: [] as number[] };
      const runOf = (system: "quipu" | "redis", kind: PythonCall) => async (): Promise<number> => {
        const { count, seconds, cpuSeconds } = await python.run(system, kind, callers, secondsPerRun * scale);
        if (kind === "decide") decided[system] += count;
        microseconds[system].push((1e6 * cpuSeconds) / count);
        return count / seconds;
      };
      row(`${what}, ${name}`, await interleaved(pairs, runOf("quipu", call), runOf("redis", call)), target);
      const cells = Object.values(microseconds).map((all) => spread(all.slice(1)).median.toFixed(0));
      costs.push(`| ${what}, ${name} | ${cells.join(" | ")} |`);
    }
  }
  print(
    `\n### CPU time of Python for each call, µs\n\n| workload | Quipu | redis-py |\n|---|--:|--:|\n${costs.join("\n")}`,
  );
  return decided;
}
