/** Group `interfaces`: the time and memory of everything that users call, at a usual size and at ten times that. */
import { execFile } from "node:child_process";
import { writeFileSync } from "node:fs";
import path from "node:path";
import { promisify } from "node:util";
import { ChildServer } from "@quipu/connectors/local-cluster/local-cluster";
import { TemporaryDirectory } from "@quipu/processes";
import { connect } from "quipudb-client";
import { apiKeyOf, customerOf, plansOf } from "../clients/decisions.ts";
import { runCommand } from "../command-run.ts";
import { RouteClient, routes, unmeasured } from "../http-routes.ts";
import { interleaved, spread } from "../pairs.ts";
import { highestMegabytes } from "../process-usage.ts";
import { PythonLoad } from "../python-load.ts";
import { type BenchOptions, print, verdict } from "../report.ts";

const usualCustomers = 2_000;
const growth = 10;
const ratioMax = 12;
/** A quick request is repeated for this long. */
const runMs = 40;
const token = "the-token-of-the-benchmark-0123456789";

/** A server and its data, at one of the two sizes. */
interface Site {
  readonly customers: number;
  readonly directory: string;
  readonly server: ChildServer;
  readonly address: string;
  readonly http: RouteClient;
}

interface Cost {
  readonly ms: number;
  readonly megabytes: number;
}

type Measure = (site: Site) => Promise<Cost>;

async function prepareSite(directory: string, customers: number, factor: number): Promise<Site> {
  const server = await ChildServer.prepare({
    dataDirectory: path.join(directory, "data"),
    startTimeoutMs: 60_000,
    extraArguments: ["--log-level", "warn"],
    environment: { QUIPU_ADMIN_SECRET: token },
  });
  const address = `quipu://:${token}@127.0.0.1:${server.respPort}`;
  return { customers, directory, server, address, http: new RouteClient(server.httpUrl, token, factor) };
}

/** Each customer has five limits in use and a plain counter. One in ten has a key rule, an open hold and a lock. */
async function fillSite({ address, customers }: Site): Promise<void> {
  const client = await connect(address);
  const api = client.plans();
  // So much that the rates do not drain during the group.
  const use = { requests: 60_000, tokens: 40_000_000 };
  const add = async (at: number): Promise<void> => {
    await api.customer(customerOf(at)).set({ plan: "pro" });
    await api.admit(customerOf(at), use, { per: { key: apiKeyOf(at) }, timeoutMs: 60_000 });
    await client.counter(`n:${at}`).add(1);
    if (at % 10 > 0) return;
    await client.run(["Q.RULE", "SET", `n:${at}`, "EXACT", "MAX", "1000000000"]);
    await client.run(["Q.HOLD", `hold:{n:${at}}`, "3600000", "ADD", `n:${at}`, "1"]);
    await client.run(["Q.LOCK", `lock:${at}`, "3600000"]);
  };
  await api.apply(plansOf("known"));
  for (let first = 0; first < customers; first += 500)
    await Promise.all(Array.from({ length: Math.min(500, customers - first) }, (_, at) => add(first + at)));
  await client.close();
}

const ofRoute =
  (name: string): Measure =>
  async ({ http, server: { pid = 0 } }) => {
    // proc(5): this resets the peak of resident memory.
    writeFileSync(`/proc/${pid}/clear_refs`, "5");
    const times: number[] = [];
    for (const endMs = performance.now() + runMs; performance.now() < endMs;) times.push(await http.time(name));
    return { ms: spread(times).median, megabytes: await highestMegabytes(pid) };
  };

const ofCommand =
  (words: (site: Site) => readonly string[]): Measure =>
  async (site) => {
    const { seconds, megabytes } = await runCommand(words(site), {
      QUIPU_ENDPOINT: site.server.httpUrl,
      QUIPU_TOKEN: token,
    });
    return { ms: 1_000 * seconds, megabytes };
  };

let importedFiles = 0;

/** Writes a file with a new counter for each customer. */
function newCounters({ directory, customers }: Site): string {
  const file = path.join(directory, `import-${++importedFiles}.csv`);
  writeFileSync(
    file,
    `key,value\n${Array.from({ length: customers }, (_, at) => `f${importedFiles}:${at},1\n`).join("")}`,
  );
  return file;
}

async function pythonUsage({ address, customers }: Site): Promise<Cost> {
  const python = new PythonLoad({ address, keys: customers });
  try {
    const { seconds } = await python.run("quipu", "usage", 0, 0);
    return { ms: 1_000 * seconds, megabytes: await highestMegabytes(python.pid) };
  } finally {
    python.stop();
  }
}

async function start({ server }: Site): Promise<Cost> {
  const startMs = performance.now();
  await server.restart();
  const cost = { ms: performance.now() - startMs, megabytes: await highestMegabytes(server.pid ?? 0) };
  await server.stop("SIGTERM");
  return cost;
}

/** Runs `work` in a program that has opened the data as `client`. It can restart the stopwatch. */
const ofEmbedded =
  (work: string): Measure =>
  async ({ directory, customers }) => {
    const program = `let startMs = performance.now();
      const { open } = await import("quipudb");
      const client = await open({ data: ${JSON.stringify(path.join(directory, "data"))} }), customers = ${customers};
      ${work}
      const ms = performance.now() - startMs, status = (await import("node:fs")).readFileSync("/proc/self/status", "latin1");
      console.log(JSON.stringify({ ms, megabytes: parseInt(status.split("VmHWM:")[1]) * 1024 / 1e6 }));
      await client.close();`;
    const options = { cwd: import.meta.dirname };
    return JSON.parse(
      (await promisify(execFile)(process.execPath, ["--input-type=module", "-e", program], options)).stdout,
    ) as Cost;
  };

const withServer: Readonly<Record<string, Measure>> = {
  "Python's `usage()`": pythonUsage,
  "`quipu plans usage --csv`": ofCommand(({ directory }) => [
    "plans",
    "usage",
    "--csv",
    path.join(directory, "usage.csv"),
  ]),
  "`quipu export`": ofCommand(({ directory }) => ["export", path.join(directory, "export.jsonl")]),
  "`quipu import`, a counter for each customer": ofCommand((site) => ["import", newCounters(site)]),
};

const withoutServer: Readonly<Record<string, Measure>> = {
  "`quipu start`": start,
  "`open()`": ofEmbedded(`await client.counter("n:0").get();`),
  "`open()`: an addition for each customer, 64 callers": ofEmbedded(`startMs = performance.now();
    await Promise.all(Array.from({ length: 64 }, async (_, first) => {
      for (let at = first; at < customers; at += 64) await client.counter("n:" + at).add(1);
    }));`),
};

const milliseconds = (ms: number): string => ms.toFixed(ms < 10 ? 1 : 0);

function printHeading(title: string): void {
  print(
    `\n### ${title}\n\n| call | ms | at ten times | ratio | peak MB | at ten times | ratio | goal |\n|---|--:|--:|--:|--:|--:|--:|--:|`,
  );
}

async function compare(name: string, measure: Measure, usual: Site, large: Site, pairs: number): Promise<void> {
  const peaks = new Map<Site, number>();
  const runAt = (site: Site) => async (): Promise<number> => {
    const { ms, megabytes } = await measure(site);
    peaks.set(site, Math.max(megabytes, peaks.get(site) ?? 0));
    return ms;
  };
  const { ours, theirs, ratio } = await interleaved(pairs, runAt(large), runAt(usual));
  const [low = 0, high = 0] = [usual, large].map((site) => peaks.get(site));
  const time = [milliseconds(theirs.median), milliseconds(ours.median), ratio.median.toFixed(1)];
  const memory = [low.toFixed(0), high.toFixed(0), (high / low).toFixed(1)];
  print(`| ${[name, ...time, ...memory, verdict(Math.max(ratio.median, high / low), ratioMax)].join(" | ")} |`);
}

export async function benchmarkInterfaces({ pairs, scale }: BenchOptions): Promise<void> {
  const customers = Math.ceil(usualCustomers * scale);
  const directory = new TemporaryDirectory("bench");
  const usual = await prepareSite(path.join(directory.path, "usual"), customers, 1);
  const large = await prepareSite(path.join(directory.path, "large"), growth * customers, growth);
  const stop = (): Promise<unknown> => Promise.all([usual, large].map(({ server }) => server.stop("SIGTERM")));
  try {
    await Promise.all([usual, large].map(({ server }) => server.restart()));
    const forgotten = await usual.http.forgotten();
    if (forgotten.length > 0)
      throw new Error(`add these routes to scripts/bench/http-routes.ts: ${forgotten.join(", ")}`);
    await Promise.all([usual, large].map(fillSite));
    printHeading(`HTTP routes and the server's memory, ${customers} and ${growth * customers} customers`);
    for (const name of Object.keys(routes)) await compare(`\`${name}\``, ofRoute(name), usual, large, pairs);
    print("\n| route without a row | reason |\n|---|---|");
    for (const [name, reason] of Object.entries(unmeasured)) print(`| \`${name}\` | ${reason} |`);
    printHeading("Programs and their own memory, with the same data");
    for (const [name, measure] of Object.entries(withServer)) await compare(name, measure, usual, large, pairs);
    await stop();
    for (const [name, measure] of Object.entries(withoutServer)) await compare(name, measure, usual, large, pairs);
  } finally {
    await stop();
    directory.remove();
  }
}
