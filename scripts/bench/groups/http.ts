/** Groups `http` and `http-nodes`: additions, decisions and forward-auth over HTTP, beside the floor and on any node. */
import { hash } from "node:crypto";
import path from "node:path";
import { encodeUtf8 } from "@quipu/protocol";
import { freePort, ServerProcess, TemporaryDirectory } from "@quipu/processes";
import { keySlot } from "@quipu/routing";
import { buildSync } from "esbuild";
import type { PlansFile } from "quipudb-client";
import { apiKeyOf, customerOf, plansOf, signUp, tokensUsed } from "../clients/decisions.ts";
import { fill } from "../fill.ts";
import { interleaved } from "../pairs.ts";
import { type QuipuCluster, startCluster } from "../peers/quipu-cluster.ts";
import { highestMegabytes } from "../process-usage.ts";
import { type BenchOptions, heading, print, row } from "../report.ts";
import { runWrk } from "../wrk.ts";

const connections = 50;
const counters = 100_000;
const customers = 10_000;
const secondsPerRun = 2;
/** Node.js compiles the code of each route first. */
const warmUpSeconds = 4;

const fiveLimits = plansOf("known");
const oneLimit: PlansFile = {
  prefix: "one:",
  default: "free",
  plans: { free: {}, pro: { requests: { meter: "requests", per: "key", rate: "600/minute", burst: 1e12 } } },
};

const json = '["Content-Type"] = "application/json"';

function addition(headers = ""): string {
  const url = `"/v1/counters/c" .. math.random(${counters}) .. ":add"`;
  return `n = (n or os.time() * 1e6) + 1 return wrk.format("POST", ${url}, { ${json}${headers} }, '{"delta":"1"}')`;
}

const anyCustomer = `math.random(${customers}) - 1`;

function decision(plans: PlansFile): string {
  const use = JSON.stringify(plans === oneLimit ? { requests: 1 } : { requests: 1, tokens: tokensUsed });
  const url = `"/v1/plans/${plans.prefix}/customers/c" .. at .. ":admit"`;
  return `local at = ${anyCustomer} return wrk.format("POST", ${url}, { ${json} }, '{"use":${use},"per":{"key":"k' .. at .. '"}}')`;
}

/** `customer` is Lua that chooses the number of the customer. */
function forwardAuth(plans: PlansFile, customer: string = anyCustomer): string {
  const use = plans === oneLimit ? "" : `&use=requests:1&use=tokens:${tokensUsed}`;
  const url = `/v1/plans/${plans.prefix}/forward-auth?keyHeader=X-API-Key&timeoutMs=30000${use}`;
  return `return wrk.format("GET", "${url}", { ["Quipu-Token"] = "any", ["X-API-Key"] = "k" .. (${customer}) })`;
}

async function signUpWithKeys(cluster: QuipuCluster, plans: PlansFile): Promise<void> {
  await signUp(cluster.ports, plans, customers);
  const addKey = (at: number): string =>
    `SET ${plans.prefix}.key:${hash("sha256", apiKeyOf(at))} ${customerOf(at)}\r\n`;
  await fill(cluster.ports[0] as number, customers, addKey);
}

async function startFloor(directory: string): Promise<{ readonly url: string; readonly server: ServerProcess }> {
  // A loader of TypeScript would add its memory and its threads to the floor.
  const outfile = path.join(directory, "bare-http.mjs");
  buildSync({ entryPoints: [path.join(import.meta.dirname, "../bare-http.ts")], outfile });
  const port = await freePort();
  const words = [outfile, path.join(directory, "log"), String(port)];
  const server = new ServerProcess({ name: "bare HTTP", program: process.execPath, arguments: words });
  await server.untilReady(() => server.stdout !== "", 30_000);
  return { url: `http://127.0.0.1:${port}`, server };
}

const workloads = [
  ["addition", addition(), "≥ 0.6"],
  ["addition with an idempotency key", addition(', ["Idempotency-Key"] = string.format("k%.0f", n)'), "≥ 0.6"],
  ["decision, one limit", decision(oneLimit), "≥ 0.5"],
  ["decision, five limits", decision(fiveLimits), "≥ 0.5"],
  ["forward-auth, one limit", forwardAuth(oneLimit), "≥ 0.5"],
  ["forward-auth, five limits", forwardAuth(fiveLimits), "≥ 0.5"],
] as const;

export async function benchmarkHttp({ pairs, scale }: BenchOptions): Promise<void> {
  const directory = new TemporaryDirectory("bench");
  const floor = await startFloor(directory.path);
  const cluster = await startCluster(1);
  try {
    for (const plans of [oneLimit, fiveLimits]) await signUpWithKeys(cluster, plans);
    const url = cluster.httpUrls[0] as string;
    const rate = async (to: string, request: string, count = connections, seconds = secondsPerRun): Promise<number> =>
      (await runWrk(to, request, count, seconds * scale)).perSecond;
    heading(`HTTP on one server, ${connections} connections`, "node:http with a sync");
    for (const [, request] of workloads) await rate(url, request, connections, warmUpSeconds);
    for (const [name, request, target] of workloads) {
      const summary = await interleaved(
        pairs,
        () => rate(url, request),
        () => rate(floor.url, addition()),
      );
      row(name, summary, target);
    }
    const megabytes = await highestMegabytes(cluster.pid("n1"));
    heading(`The same with ${10 * connections} connections`, `with ${connections}`);
    for (const [name, request] of workloads.filter(([each]) => !each.endsWith("one limit"))) {
      const summary = await interleaved(
        pairs,
        () => rate(url, request, 10 * connections, 1),
        () => rate(url, request, connections, 1),
      );
      // Ten times the requests may take twelve times as long.
      row(name, summary, "≥ 0.83");
    }
    const peak = await highestMegabytes(cluster.pid("n1"));
    print(
      `\nThe server's peak memory was ${megabytes.toFixed(0)} MB before these runs, and ${peak.toFixed(0)} MB after them.`,
    );
  } finally {
    await Promise.all([cluster.stop(), floor.server.stop("SIGKILL")]);
    directory.remove();
  }
}

/** Compares proxies that ask any node with ones that would know the leader of each customer, as the SDK does. */
export async function benchmarkHttpNodes({ pairs, scale, nodes }: BenchOptions): Promise<void> {
  const cluster = await startCluster(nodes, undefined, nodes);
  try {
    await signUpWithKeys(cluster, fiveLimits);
    const all = Array.from({ length: customers }, (_, at) => at);
    const slots = all.map((at) => keySlot(encodeUtf8(customerOf(at))));
    const rate = async (isToLeaders: boolean, seconds = secondsPerRun): Promise<number> => {
      const shards = await cluster.shards();
      const runs = cluster.names.map(async (name, node) => {
        const ranges = shards.flatMap(({ leader, slots: own }) => (leader === name ? own : []));
        const isLed = (slot: number): boolean => ranges.some(({ first, last }) => first <= slot && slot <= last);
        const asked = isToLeaders ? all.filter((at) => isLed(slots[at] as number)) : all;
        const share = Math.round(connections * (isToLeaders ? asked.length / customers : 1 / nodes));
        if (share === 0) return 0;
        const request = `asked = asked or {${asked.join()}} ${forwardAuth(fiveLimits, "asked[math.random(#asked)]")}`;
        return (await runWrk(cluster.httpUrls[node] as string, request, share, seconds * scale)).perSecond;
      });
      return (await Promise.all(runs)).reduce((sum, each) => sum + each);
    };
    heading(
      `Forward-auth with five limits, ${nodes} nodes and shards, ${connections} connections`,
      "asking the leader",
    );
    for (const isToLeaders of [false, true]) await rate(isToLeaders, nodes * warmUpSeconds);
    const summary = await interleaved(
      pairs,
      () => rate(false),
      () => rate(true),
    );
    row("asking any node", summary, "–");
    const recordsPerThousand = async (isToLeaders: boolean): Promise<string> => {
      const before = await cluster.records();
      const decisions = (await rate(isToLeaders)) * Math.ceil(secondsPerRun * scale);
      return ((1_000 * ((await cluster.records()) - before)) / decisions).toFixed(0);
    };
    const [any, leaders] = [await recordsPerThousand(false), await recordsPerThousand(true)];
    print(
      `\nA thousand decisions take ${any} log records when asking any node, and ${leaders} when asking the leader.`,
    );
  } finally {
    await cluster.stop();
  }
}
