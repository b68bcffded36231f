/** Group `middleware`: Express with `expressLimiter` and five limits, beside five limiters of rate-limiter-flexible. */
import { type ChildProcessByStdio, spawn } from "node:child_process";
import path from "node:path";
import { createInterface } from "node:readline";
import type { Readable, Writable } from "node:stream";
import { TemporaryDirectory } from "@quipu/processes";
import { buildSync } from "esbuild";
import { plansOf, signUp, sizes, tokensUsed } from "../clients/decisions.ts";
import { interleaved, spread } from "../pairs.ts";
import { startCluster } from "../peers/quipu-cluster.ts";
import { type Peer, startRedisWithReplicas } from "../peers/services.ts";
import { highestMegabytes, ownCpuSecondsOf } from "../process-usage.ts";
import { type BenchOptions, heading, print, row, thousands } from "../report.ts";
import { runWrk } from "../wrk.ts";

const customers = 10_000;
const secondsPerRun = 2;
/** Node.js compiles the application and the server first. */
const warmUpSeconds = 4;

const loads = [
  { connections: 50, target: "≥ 2" },
  { connections: 500, target: "–" },
] as const;

const requestOf = (count: number): string => `local at = math.random(${count}) - 1
  return wrk.format("GET", "/", { ["X-Customer"] = "c" .. at, ["X-Api-Key"] = "k" .. at })`;

/** One process of express-server.ts, and the figures of its runs. */
class Application {
  readonly #child: ChildProcessByStdio<Writable, Readable, null>;
  readonly #port: Promise<IteratorResult<string>>;
  readonly #request: string;
  readonly #store: Peer | undefined;
  readonly #runs: { readonly rate: number; readonly own: number; readonly ofStore: number }[] = [];

  constructor(kind: string, store: Peer | undefined, program: string, request: string) {
    const numbers = [store?.ports[0] ?? 0, tokensUsed, sizes.plenty].map(String);
    this.#child = spawn(process.execPath, [program, kind, ...numbers], { stdio: ["pipe", "pipe", "inherit"] });
    this.#port = createInterface(this.#child.stdout)[Symbol.asyncIterator]().next();
    this.#request = request;
    this.#store = store;
  }

  /** Returns the requests per second. Rejects unless all got 200. */
  async run(connections: number, seconds: number): Promise<number> {
    const url = `http://127.0.0.1:${String((await this.#port).value)}/`;
    const cpuSeconds = (): number[] => [[this.#child.pid ?? 0], this.#store?.pids() ?? []].map(ownCpuSecondsOf);
    const before = cpuSeconds();
    const { count, perSecond: rate } = await runWrk(url, this.#request, connections, seconds);
    const [own = 0, ofStore = 0] = cpuSeconds().map((after, at) => (1e6 * (after - (before[at] ?? 0))) / count);
    this.#runs.push({ rate, own, ofStore });
    return rate;
  }

  /** Returns the cells of the last runs. */
  async cells(runs: number): Promise<string> {
    const of = (field: "rate" | "own" | "ofStore") => spread(this.#runs.slice(-runs).map((run) => run[field]));
    const figures = [of("own").median, of("ofStore").median, await highestMegabytes(this.#child.pid ?? 0)];
    return [thousands(of("rate")), ...figures.map((figure) => figure.toFixed(0))].join(" | ");
  }

  stop(): void {
    this.#child.kill();
  }
}

/** Bundles the application with the built SDK, as a user has it. A loader of TypeScript would slow only the SDK. */
function buildApplication(directory: string): string {
  const outfile = path.join(directory, "express-server.mjs");
  const js = 'import { createRequire as requireOf } from "node:module"; const require = requireOf(import.meta.url);';
  const entryPoints = [path.join(import.meta.dirname, "../express-server.ts")];
  buildSync({ entryPoints, outfile, bundle: true, platform: "node", format: "esm", banner: { js } });
  return outfile;
}

export async function benchmarkMiddleware({ pairs, scale }: BenchOptions): Promise<void> {
  const count = Math.ceil(customers * scale);
  const directory = new TemporaryDirectory("bench");
  const program = buildApplication(directory.path);
  const request = requestOf(count);
  const [quipu, redis] = [await startCluster(1), await startRedisWithReplicas(0)];
  const ours = new Application("quipu", quipu, program, request);
  const theirs = new Application("flexible", redis, program, request);
  const bare = new Application("none", undefined, program, request);
  const all = { Quipu: ours, "rate-limiter-flexible": theirs, "no limiter": bare };
  try {
    await signUp(quipu.ports, plansOf("known"), count);
    for (const each of Object.values(all)) await each.run(loads[0].connections, warmUpSeconds * scale);
    heading(`Express with five limits, ${count} customers, one server`, "rate-limiter-flexible on Redis");
    const costs: string[] = [];
    for (const { connections, target } of loads) {
      const runOf = (application: Application) => () => application.run(connections, secondsPerRun * scale);
      row(`${connections} connections`, await interleaved(pairs, runOf(ours), runOf(theirs)), target);
      for (let run = 0; run < pairs; run++) await runOf(bare)();
      for (const [name, each] of Object.entries(all))
        costs.push(`| ${name} | ${connections} | ${await each.cells(pairs)} |`);
    }
    print(
      "\n| limiter | connections | per second | CPU of Express, µs each | of the store | peak memory of Express, MB |",
    );
    print(`|---|--:|--:|--:|--:|--:|\n${costs.join("\n")}`);
  } finally {
    for (const each of Object.values(all)) each.stop();
    await Promise.all([quipu.stop(), redis.stop()]);
    directory.remove();
  }
}
