/**
 * A cluster in PostgreSQL, whose nodes can be thrown away. It grows from one node to four under load. Then all four are
 * killed and their directories deleted, and a new node starts with nothing but the URL. The callers see no error, and every
 * counter has what an independent ledger says.
 */
import { randomBytes } from "node:crypto";
import { rmSync } from "node:fs";
import { LocalCluster, type LocalNode } from "@quipu/connectors/local-cluster/local-cluster";
import { PostgresLink } from "@quipu/connectors/outbox/postgres-link";
import type { ProgressOutput } from "@quipu/platform/terminal/progress";
import { formatCount } from "@quipu/platform/terminal/table";
import { postgresMissing, startPostgres } from "@quipu/processes";
import { delay } from "@quipu/testkit/delay";
import { parseDatastoreUrl } from "quipudb/config/datastore-url";
import { connect } from "quipudb-client";
import type { DemoResources } from "./demo.ts";
import { type GrowthDifference, GrowthLoad } from "./growth-load.ts";
import { GrowthPicture } from "./growth-picture.ts";
import { WriteProbe } from "./write-probe.ts";

export interface DatastoreOptions {
  /** The user's own PostgreSQL, in which the demo creates a schema and drops it again. Without it, the demo starts one. */
  readonly url?: string | undefined;
  readonly seed: number;
  readonly output: ProgressOutput;
}

export interface DatastoreResult {
  readonly additions: number;
  readonly scriptCalls: number;
  readonly counters: number;
  readonly seconds: number;
  /** Errors that callers got. */
  readonly failures: readonly string[];
  readonly differences: readonly GrowthDifference[];
}

const callers = 64;
const shards = 5;
/** On a busy machine, a node takes some seconds to start. Additions wait for it instead of failing. */
const timeoutMs = 90_000;
const pollMs = 100;
/** The time for which the cluster runs undisturbed after each event. */
const calmMs = 1_500;

/** Returns the reason why the demo cannot run, with advice, or undefined if it can. */
export function datastoreProblem(url: string | undefined): string | undefined {
  if (url !== undefined) return /^postgres(?:ql)?:\/\//.test(url) ? undefined : "--datastore takes a postgres:// URL";
  const missing = postgresMissing();
  const how = "Install it (apt install postgresql, or brew install postgresql), or pass a URL to --datastore";
  return missing && `${missing}. ${how}`;
}

export async function runDatastore(options: DatastoreOptions, resources: DemoResources): Promise<DatastoreResult> {
  const { seed, output } = options;
  const datastore = await (options.url === undefined ? newServer(resources) : newSchema(options.url, resources));
  output.write(
    `each node runs: quipu start --datastore ${parseDatastoreUrl(datastore, "the URL").text} --init --shards ${shards}\n`,
  );
  const cluster = await LocalCluster.prepare({
    ...{ directory: resources.directory, nodes: 5, datastore, startTimeoutMs: timeoutMs },
    extraArguments: ["--log-level", "error", "--shards", String(shards)],
  });
  resources.cluster = cluster;
  await cluster.node("n1").server.restart();
  output.write(`watch it in a browser: ${cluster.node("n1").server.httpUrl}/\n`);
  const client = await connect(cluster.url, { requestTimeoutMs: timeoutMs });
  resources.client = client;
  const startMs = performance.now();
  const load = new GrowthLoad(client, seed, callers);
  load.wanted = callers;
  const [picture, probe] = [new GrowthPicture(cluster, load, output), new WriteProbe(client)];
  try {
    for (const [what, happen] of eventsOf(cluster)) {
      picture.note(what);
      probe.gaps.take();
      await happen();
      await delay(calmMs);
      const pause = `at most ${formatCount(Math.round(probe.gaps.take()))} ms without a successful write`;
      picture.note(`  ${pause}; ${formatCount(load.added)} additions so far`);
    }
  } finally {
    picture.end();
  }
  await Promise.all([load.stop(), probe.stop()]);
  const seconds = (performance.now() - startMs) / 1000;
  const differences = await load.differences();
  await client.close();
  await cluster.stop();
  const { added: additions, scriptCalls, counters, failures } = load;
  return { additions, scriptCalls, counters, seconds, failures, differences };
}

function eventsOf(cluster: LocalCluster): readonly (readonly [string, () => Promise<void>])[] {
  const start = (name: string): Promise<void> => cluster.node(name).server.restart();
  const join = async (name: string): Promise<void> => {
    await start(name);
    await untilLeading(cluster, cluster.node(name));
  };
  const replaceAll = async (): Promise<void> => {
    await cluster.stop("SIGKILL");
    for (const { dataDirectory } of cluster.nodes) rmSync(dataDirectory, { recursive: true, force: true });
    await start("n5");
  };
  return [
    [`n1 serves ${callers} callers alone, with ${shards} shards`, () => Promise.resolve()],
    ...["n2", "n3", "n4"].map((name) => [`${name} starts and takes its share`, () => join(name)] as const),
    ["all four nodes are killed and their directories deleted; n5 starts with an empty one", replaceAll],
  ];
}

async function untilLeading(cluster: LocalCluster, node: LocalNode): Promise<void> {
  for (const endMs = performance.now() + timeoutMs; performance.now() < endMs; await delay(pollMs)) {
    const all = (await cluster.status([node]))?.cluster?.shards ?? [];
    if (all.some(({ leader, move }) => leader === node.name && move === null)) return;
  }
  throw new Error(`waited ${timeoutMs} ms for ${node.name} to lead a shard`);
}

/** Starts PostgreSQL, and resolves to its URL. */
async function newServer(resources: DemoResources): Promise<string> {
  const postgres = await startPostgres();
  resources.removeDatabase = () => postgres.stop();
  return postgres.endpoints[0] as string;
}

/** Creates a schema with a new name, so that the demo touches nothing else, and resolves to its URL. */
async function newSchema(url: string, resources: DemoResources): Promise<string> {
  const schema = `quipu_demo_${randomBytes(4).toString("hex")}`;
  await execute(url, `CREATE SCHEMA ${schema}`);
  let dropping: Promise<void> | undefined;
  resources.removeDatabase = () => (dropping ??= execute(url, `DROP SCHEMA ${schema} CASCADE`));
  const [address, query] = url.split("?");
  const parameters = new URLSearchParams(query);
  parameters.set("schema", schema);
  return `${address}?${parameters.toString()}`;
}

async function execute(url: string, statement: string): Promise<void> {
  const password = process.env["QUIPU_DATASTORE_PASSWORD"];
  const separator = url.includes("?") ? "&" : "?";
  const address = password === undefined ? url : `${url}${separator}password=${encodeURIComponent(password)}`;
  const link = new PostgresLink({ address, name: "quipu demo" });
  try {
    await link.query(statement);
  } finally {
    await link.close();
  }
}
