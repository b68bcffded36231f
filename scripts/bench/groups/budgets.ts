/** Groups `budgets`, `budgets-spread` and `budgets-ends`: metered jobs of a million customers, and a million periods that end together. */
import { execFile } from "node:child_process";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { connect } from "quipudb-client";
import { type JobClient, openQuipuJobs, openRedisJobs, usedByJob } from "../clients/jobs.ts";
import { fill } from "../fill.ts";
import { interleaved, type PairSummary } from "../pairs.ts";
import { quipuAddress, startCluster } from "../peers/quipu-cluster.ts";
import { startRedisWithReplicas } from "../peers/services.ts";
import { type BenchOptions, heading, print, row } from "../report.ts";
import { SteadyLoad } from "../steady-load.ts";

const callers = 64;
const secondsPerRun = 5;
/** Node.js compiles the code of each node first, and the nodes write the checkpoint of the customers. */
const warmUpSecondsPerNode = 12;

/** Runs jobs of random customers, and checks that each was counted once. */
export async function jobsPerSecond(client: JobClient, customers: number, seconds: number): Promise<number> {
  const before = await client.used();
  const startMs = performance.now();
  let jobs = 0;
  const call = async (): Promise<void> => {
    for (; performance.now() < startMs + 1_000 * seconds; jobs++)
      await client.run(Math.floor(Math.random() * customers));
  };
  await Promise.all(Array.from({ length: callers }, call));
  const rate = (1_000 * jobs) / (performance.now() - startMs);
  const used = (await client.used()) - before;
  if (used !== jobs * usedByJob) throw new Error(`${jobs} jobs have used ${used}`);
  return rate;
}

const variants = [
  { name: "one server", nodes: 1, shards: 1, isTagged: true, target: "≥ 1.5" },
  { name: "three nodes, one shard", nodes: 3, shards: 1, isTagged: true, target: "≥ 0.5" },
  { name: "three nodes, three shards, with a hash tag", nodes: 3, shards: 3, isTagged: true, target: "≥ 0.8" },
  { name: "three nodes, three shards, without a hash tag", nodes: 3, shards: 3, isTagged: false, target: "≥ 0.3" },
] as const;

export async function benchmarkBudgets({ pairs, scale }: BenchOptions): Promise<void> {
  const [count, seconds] = [1_000_000 * scale, secondsPerRun * scale];
  const redis = await startRedisWithReplicas(0);
  try {
    const theirs = await openRedisJobs(redis.ports, { count, isTagged: true });
    heading(
      `Hold and settle against credit and three limits, ${count} customers, ${callers} callers`,
      "redis Lua, AOF always",
    );
    for (const { name, nodes, shards, isTagged, target } of variants) {
      const cluster = await startCluster(nodes, undefined, shards);
      try {
        const ours = await openQuipuJobs(cluster.ports, { count, isTagged });
        const compare = async (client: JobClient) => {
          await jobsPerSecond(client, count, nodes * warmUpSecondsPerNode * scale);
          const ofOurs = () => jobsPerSecond(client, count, seconds);
          return await interleaved(pairs, ofOurs, () => jobsPerSecond(theirs, count, seconds));
        };
        row(name, await compare(ours), target);
        if (!isTagged)
          row(
            "three nodes, three shards, four separate holds",
            await compare({ ...ours, run: ours.runSeparately }),
            "–",
          );
        await ours.close();
      } finally {
        await cluster.stop();
      }
    }
    await theirs.close();
  } finally {
    await redis.stop();
  }
}

/** Measures what it costs that the counters of a hold are on several shards. */
export async function benchmarkSpreadHolds({ pairs, scale }: BenchOptions): Promise<void> {
  const [count, seconds] = [100_000 * scale, secondsPerRun * scale];
  heading(`Holds over shards: three nodes, three shards, ${count} customers, ${callers} callers`, "on one hash tag");
  const cluster = await startCluster(3, undefined, 3);
  try {
    const tagged = await openQuipuJobs(cluster.ports, { count, isTagged: true });
    const untagged = await openQuipuJobs(cluster.ports, { count, isTagged: false });
    const compare = async (client: JobClient): Promise<PairSummary> => {
      for (const each of [client, tagged]) await jobsPerSecond(each, count, warmUpSecondsPerNode * scale);
      const ofClient = (): Promise<number> => jobsPerSecond(client, count, seconds);
      return await interleaved(pairs, ofClient, () => jobsPerSecond(tagged, count, seconds));
    };
    row("with one more limit that all share", await compare({ ...tagged, run: tagged.runWithSharedLimit }), "≥ 0.5");
    row("without a hash tag", await compare(untagged), "≥ 0.5");
    await Promise.all([tagged.close(), untagged.close()]);
  } finally {
    await cluster.stop();
  }
}

/** Adds up the use in a download of windows, by state. It runs in its own process, so that its work does not hold up the load. */
const sumOfCsv = `http.get(process.argv[1], (input) => {
  const used = { closed: 0, final: 0 };
  readline.createInterface({ input })
    .on("line", (row) => { const fields = row.split(","); if (fields[5] in used) used[fields[5]] += Number(fields[3]); })
    .on("close", () => console.log(JSON.stringify(used)));
})`;

export async function benchmarkBudgetEnds({ scale }: BenchOptions): Promise<void> {
  const count = 1_000_000 * scale;
  print(`\n### ${count} that end in the same millisecond, on one server\n`);
  print("| event | longest wait of an addition in the next 15 s, ms (goal: 100) | in the 5 s before |\n|---|--:|--:|");
  const windows = (more: string) => async (port: number, endMs: number) => {
    await fill(port, 1, () => `Q.RULE SET c: EVERY day FROM ${new Date(endMs).toISOString().slice(0, 16)}${more}\r\n`);
    await fill(port, count, (at) => `INCR c:${at}\r\n`);
  };
  await measureEnds("windows", 40, windows(""));
  await measureEnds("windows under KEEP", 40, windows(" KEEP 12"), async (url) => {
    const { stdout } = await promisify(execFile)(process.execPath, ["-e", sumOfCsv, `${url}/v1/windows.csv?prefix=c:`]);
    const { closed, final } = JSON.parse(stdout) as Readonly<Record<"closed" | "final", number>>;
    if (closed + final !== count) throw new Error(`the windows have ${closed + final} of ${count}`);
    return closed === 0;
  });
  await measureEnds("grants", 120, (port, endMs) =>
    fill(port, count, (at) => `Q.GRANT c:${at} pay-${at} 1 EXPIRES ${endMs}\r\n`, 3),
  );
}

/** `leadSeconds` is the least time until the end. It must be enough for `prepare` on a slow machine. */
async function measureEnds(
  name: string,
  leadSeconds: number,
  prepare: (port: number, endMs: number) => Promise<void>,
  readAll?: (url: string) => Promise<boolean>,
): Promise<void> {
  const cluster = await startCluster(1);
  try {
    const endMs = Math.ceil((Date.now() + 1_000 * leadSeconds) / 60_000) * 60_000;
    await prepare(cluster.port("n1"), endMs);
    if (Date.now() > endMs - 7_000) throw new Error(`it took too long to make the ${name}`);
    const client = await connect(quipuAddress(cluster.ports));
    const load = new SteadyLoad(client, "other");
    await sleep(endMs - 5_200 - Date.now());
    load.take();
    await sleep(5_000);
    const [before, value] = [load.take(), await client.counter("c:0").get()];
    await sleep(15_000);
    print(`| ${name} | ${load.take().longestMs.toFixed(0)} | ${before.longestMs.toFixed(0)} |`);
    // The windows become final some time after their end.
    for (let isFinal = false; readAll !== undefined && !isFinal;) {
      const startMs = Date.now();
      isFinal = await readAll(cluster.httpUrls[0] as string);
      const [from, until] = [startMs, Date.now()].map((ms) => Math.round((ms - endMs) / 1_000));
      const what = `reading them all, ${from} to ${until} s after the end: ${isFinal ? "" : "not "}all final`;
      print(`| ${what} | ${load.take().longestMs.toFixed(0)} | |`);
    }
    await load.stop();
    if (value !== 1n || (await client.counter("c:0").get()) !== 0n) throw new Error(`the ${name} did not end on time`);
    await client.close();
  } finally {
    await cluster.stop();
  }
}
