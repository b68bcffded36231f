/**
 * The demo: a cluster of three processes counts an access log through the SDK while its leader is killed and another
 * node hangs. Then every counter is compared with an independent count. `npm run demo` runs it; a test runs a short
 * version.
 */
import type { ChildProcess } from "node:child_process";
import { type ChildServer, LocalCluster } from "@quipu/connectors/local-cluster/local-cluster";
import { SeededRandom } from "@quipu/core";
import { Progress, type ProgressOutput } from "@quipu/platform/terminal/progress";
import { TemporaryDirectory } from "@quipu/processes";
import { delay, within } from "@quipu/testkit/delay";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { type Client, connect } from "quipudb-client";
import { countHits } from "./access-log/count-hits.ts";
import { FileProgress, readHits } from "./access-log/file.ts";
import { formatAccessLogLine, generateHits } from "./access-log/generator.ts";
import { type Hit, hitFields, parseAccessLogLine } from "./access-log/parser.ts";
import { type Difference, Tally } from "./access-log/tally.ts";
import { type ActEvent, Acts } from "./acts.ts";
import { dramaActs } from "./drama.ts";
import { Tour } from "./tour.ts";
import { WriteProbe } from "./write-probe.ts";

export interface DemoOptions {
  /** A file in Combined Log Format. Without it, the demo generates `hits` hits. */
  readonly input?: string;
  readonly hits: number;
  readonly seed: number;
  readonly output: ProgressOutput;
  /** Show switches between engines, and switchovers into datastores, instead of killed nodes. */
  readonly isTour?: boolean;
}

export interface DemoResult {
  readonly hits: number;
  readonly linesRefused: number;
  readonly seconds: number;
  readonly nodes: number;
  readonly events: readonly ActEvent[];
  /** Skipped parts, with the reason. */
  readonly leftOut: readonly string[];
  readonly counters: number;
  /** Number of counters on the server that should not exist. */
  readonly surplusKeys: number;
  readonly differences: readonly Difference[];
  readonly topPaths: readonly { readonly path: string; readonly expected: bigint; readonly found: bigint }[];
}

const prefix = "hits:";
/** Size of the generated log: a medium-sized site. */
const pathCount = 5000;
const clientCount = 2000;
/** Additions in progress: a small part of all, so that a kill happens in the middle of the count. */
const addsOpenMax = 4096;
const topLength = 10;
/** On a busy machine, a node takes some seconds to start. Additions wait for it instead of failing. */
const requestTimeoutMs = 60_000;
const nodes = 3;
/** In the tour, nodes that join are ready only after the log has moved to an engine that they are part of. */
const startTimeoutMs = 120_000;
/** Timeout for a graceful stop, which writes a last checkpoint. */
const stopMsMax = 60_000;
/** Pause between two hits during an event, so that the count does not end before it. */
const slowHitMs = 2;

/** The hits; can be read several times. Generated hits are converted to text and parsed, like those of a file. */
interface Source {
  feed(): Iterable<Hit> | AsyncIterable<Hit>;
  /** Counts the hits independently, in a plain map. */
  tally(): Promise<{ readonly tally: Tally; readonly hits: number; readonly linesRefused: number }>;
}

/** Everything that must be cleaned up at the end of the demo. */
export class DemoResources {
  readonly #directory = new TemporaryDirectory("demo");
  cluster: LocalCluster | undefined;
  client: Client | undefined;
  tour: Tour | undefined;
  /** Removes what the demo has put into a database. Call it after {@link dispose}, when no node writes any more. */
  removeDatabase: (() => Promise<void>) | undefined;
  /** Other child processes. Some of them may be paused. */
  readonly children: ChildProcess[] = [];

  get directory(): string {
    return this.#directory.path;
  }

  /** Cleans up synchronously, so that signal handlers can call it. */
  dispose(): void {
    this.cluster?.killNow();
    this.tour?.killNow();
    for (const child of this.children) child.kill("SIGKILL");
    this.#directory.remove();
  }
}

export async function runDemo(options: DemoOptions, resources: DemoResources): Promise<DemoResult> {
  const source = options.input === undefined ? generatedSource(options) : fileSource(options.input);
  const expected = await source.tally();
  const isTour = options.isTour === true;
  const tour = (resources.tour = isTour ? new Tour() : undefined);
  const initialMembers = isTour ? 1 : nodes;
  const cluster = await LocalCluster.prepare({
    directory: resources.directory,
    nodes,
    initialMembers,
    startTimeoutMs,
    extraArguments: ["--log-level", "error"],
    argumentsOf: (name) => (isTour && name === "n1" ? ["--engine", "local"] : []),
  });
  resources.cluster = cluster;
  await tour?.prepare(cluster, resources.directory);
  const servers = [...cluster.nodes.map(({ server }) => server), ...(tour?.standbys ?? [])];
  await cluster.startNodes(initialMembers);
  // The page of the first node. If that node leads, it is killed too; its page then links to the other nodes.
  options.output.write(`watch it in a browser: ${cluster.nodes[0]?.server.httpUrl}/\n`);
  const client = await connect(`quipu://${servers.map(({ respPort }) => `127.0.0.1:${respPort}`).join()}`, {
    requestTimeoutMs,
  });
  resources.client = client;
  const bar = new Progress({
    label: "counting",
    total: expected.hits,
    output: options.output,
    nowMs: () => performance.now(),
  });
  const probe = new WriteProbe(client);
  const acts = tour?.acts ?? dramaActs();
  const drama = new Acts(cluster, acts, expected.hits, bar, probe.gaps);
  const startMs = performance.now();
  const hits = await Promise.race([
    countHits({
      client,
      hits: paced(source.feed(), expected.hits, drama),
      fields: hitFields,
      prefix,
      addsOpenMax: Math.min(addsOpenMax, Math.max(1, Math.floor(expected.hits / 10))),
      onProgress: (count) => {
        bar.update(count);
        drama.reached(count);
      },
    }),
    drama.failure,
  ]);
  await drama.finished();
  await probe.stop();
  const seconds = (performance.now() - startMs) / 1000;
  bar.finish(hits);
  const differences = await compare(client, expected.tally);
  const found = await readTop(client, expected.tally);
  const keys = await countKeys(servers);
  await client.close();
  await within(stopMsMax, "the nodes were told to stop", cluster.stop());
  await tour?.stop();
  return {
    hits,
    linesRefused: expected.linesRefused,
    seconds,
    nodes,
    events: drama.events,
    leftOut: tour?.leftOut ?? [],
    counters: expected.tally.counts.size,
    surplusKeys: keys - expected.tally.counts.size,
    differences,
    topPaths: found,
  };
}

/** Counts with a linearizable read. The status of a node that is behind may still include the deleted probe. */
async function countKeys(servers: readonly ChildServer[]): Promise<number> {
  const keys = servers.map(async (server) => {
    const reply = await RawConnection.askOnce(server.respPort, "DBSIZE");
    if (typeof reply === "object") throw new Error(`DBSIZE failed: ${JSON.stringify(reply)}`);
    return Number(reply);
  });
  return Promise.any(keys);
}

/** Passes on hits slowly during events, and the last tenth only when all events are over. */
async function* paced(feed: Iterable<Hit> | AsyncIterable<Hit>, hits: number, drama: Acts): AsyncGenerator<Hit> {
  let fed = 0;
  for await (const hit of feed) {
    fed += 1;
    if (drama.isBehind) await delay(slowHitMs);
    for (; fed > hits * 0.9 && drama.isUnfinished; await delay(slowHitMs)) drama.reached(fed);
    yield hit;
  }
}

function generatedSource(options: DemoOptions): Source {
  const generate = (): Generator<Hit> =>
    generateHits({
      random: new SeededRandom(options.seed),
      hits: options.hits,
      paths: pathCount,
      clients: clientCount,
    });
  return {
    *feed() {
      for (const hit of generate()) yield parseAccessLogLine(formatAccessLogLine(hit)) as Hit;
    },
    tally() {
      const tally = new Tally(prefix);
      for (const hit of generate()) tally.add(hit);
      return Promise.resolve({ tally, hits: options.hits, linesRefused: 0 });
    },
  };
}

function fileSource(file: string): Source {
  return {
    feed: () => readHits(file, new FileProgress()),
    async tally() {
      const tally = new Tally(prefix);
      const progress = new FileProgress();
      for await (const hit of readHits(file, progress)) tally.add(hit);
      return { tally, hits: progress.linesRead - progress.linesRefused, linesRefused: progress.linesRefused };
    },
  };
}

/** Counters read at the same time; below the SDK's limit of open operations. */
const readsOpenMax = 10_000;

async function compare(client: Client, tally: Tally): Promise<readonly Difference[]> {
  const differences: Difference[] = [];
  const all = [...tally.counts];
  for (let start = 0; start < all.length; start += readsOpenMax) {
    const page = all.slice(start, start + readsOpenMax);
    const values = await Promise.all(page.map(([key]) => client.counter(key).get()));
    for (const [index, [key, expected]] of page.entries()) {
      const found = values[index] ?? null;
      if (found !== expected) differences.push({ key, expected, found });
    }
  }
  return differences;
}

function readTop(client: Client, tally: Tally): Promise<DemoResult["topPaths"]> {
  return Promise.all(
    tally.top("path", topLength).map(async ([name, expected]) => {
      const found = await client.counter(`${prefix}path:${name}`).get();
      return { path: name, expected, found };
    }),
  );
}
