/**
 * Groups `full-cluster` and `full-datastore`: three nodes of 512 MiB are filled until they refuse keys, and then get three
 * more nodes, twice, with no command. At the end, a node is killed and loads its shards again. Then all start on damaged files.
 */
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import path from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { LocalCluster, type LocalNode } from "@quipu/connectors/local-cluster/local-cluster";
import { TemporaryDirectory } from "@quipu/processes";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { fetchStatus } from "quipudb/admin/endpoint";
import { startPostgresWithReplica } from "../peers/services.ts";
import { highestMegabytes } from "../process-usage.ts";
import { type BenchOptions, print } from "../report.ts";

const memoryMebibytes = 512;
/** Long keys fill the memory sooner. `--scale` divides their length, and so multiplies their number. */
const keyBytes = 400;
/** The keys of one MSET have one hash tag. */
const keysPerBatch = 100;
/** A round of batches reaches every shard. */
const batchesPerRound = 24;
const batchesAtOnce = 12;
/** A cluster is full when it has taken no round and moved no shard for this long. */
const fullAfterMs = 15_000;
/** Garbage lets a full node take a few keys now and then. It takes keys again once it has accepted this share more. */
const moreShare = 0.1;
const patienceMs = 180_000;

export function benchmarkFullCluster(options: BenchOptions): Promise<void> {
  return measure("built-in replication", options);
}

export async function benchmarkFullDatastore(options: BenchOptions): Promise<void> {
  const postgres = await startPostgresWithReplica();
  try {
    await measure("PostgreSQL", options, `postgres://postgres@127.0.0.1:${postgres.ports[0]}/postgres`);
  } finally {
    await postgres.stop();
  }
}

async function measure(log: string, { scale }: BenchOptions, datastore?: string): Promise<void> {
  const directory = new TemporaryDirectory("bench");
  const cluster = await LocalCluster.start({
    ...{ directory: directory.path, nodes: 3, startTimeoutMs: patienceMs, ...(datastore && { datastore }) },
    extraArguments: ["--memory-mebibytes", String(memoryMebibytes)],
  });
  try {
    const filler = new Filler(cluster, Math.round(keyBytes / scale));
    print(`\n### Growing a full cluster of ${memoryMebibytes} MiB nodes, using ${log}\n`);
    print("| nodes | keys | vs. three nodes | last rejection, s | peak RSS, MiB |\n|---|--:|--:|--:|--:|");
    await filler.fill();
    const ofThree = filler.keys;
    print(`| 3 | ${ofThree} | | | ${await peakOf(cluster.nodes)} |`);
    for (const target of [1.7, 2.5]) {
      const joiners = [await cluster.prepareJoiner(), await cluster.prepareJoiner(), await cluster.prepareJoiner()];
      const [seconds] = await Promise.all([filler.fill(), ...joiners.map(({ server }) => server.restart())]);
      const ratio = filler.keys / ofThree;
      const figures = [judged(ratio, 2, "≥", target), judged(seconds, 0, "≤", 60), await peakOf(cluster.nodes)];
      print(`| ${cluster.nodes.length} | ${filler.keys} | ${figures.join(" | ")} |`);
    }
    const [restarted] = cluster.nodes as readonly [LocalNode];
    await restarted.server.stop("SIGKILL");
    await restarted.server.restart();
    await printRecovered("after restarting one node", cluster, filler.keys);
    await Promise.all(cluster.nodes.map(({ server }) => server.stop("SIGTERM")));
    for (const [index, node] of cluster.nodes.entries()) damage(node, (index + 1) / (cluster.nodes.length + 2));
    await Promise.all(cluster.nodes.map(({ server }) => server.restart()));
    await printRecovered("after repairing all nodes", cluster, filler.keys);
  } finally {
    await cluster.stop("SIGKILL");
    directory.remove();
  }
}

async function printRecovered(title: string, { nodes }: LocalCluster, keys: number): Promise<void> {
  await pause(fullAfterMs);
  const found = await RawConnection.askOnce((nodes[0] as LocalNode).server.respPort, "DBSIZE");
  if (found !== keys) throw new Error(`${keys} keys were written, and DBSIZE is ${JSON.stringify(found)}`);
  print(`| ${title} | ${found} | | | ${await peakOf(nodes)} |`);
}

/** Flips a bit in each large state file of a node, at this share of its length. */
function damage({ dataDirectory }: LocalNode, share: number): void {
  const directory = path.join(dataDirectory, "store");
  for (const file of readdirSync(directory).map((name) => path.join(directory, name))) {
    const bytes = readFileSync(file);
    if (bytes.length < 1024 ** 2) continue;
    const offset = Math.floor(share * bytes.length);
    bytes.writeUInt8(bytes.readUInt8(offset) ^ 1, offset);
    writeFileSync(file, bytes);
  }
}

function judged(figure: number, digits: number, relation: "≤" | "≥", target: number): string {
  const isMet = relation === "≤" ? figure <= target : figure >= target;
  return `${figure.toFixed(digits)} (${relation} ${target}${isMet ? "" : ": **missed**"})`;
}

async function peakOf(nodes: readonly LocalNode[]): Promise<string> {
  const megabytes = await Promise.all(nodes.map(({ server }) => highestMegabytes(server.pid ?? 0)));
  return judged((Math.max(...megabytes) * 1e6) / 1024 ** 2, 0, "≤", memoryMebibytes);
}

/** Writes new keys through all nodes. It repeats each batch until it is taken, so that no shard gets ahead of a full one. */
class Filler {
  keys = 0;
  readonly #cluster: LocalCluster;
  readonly #keyBytes: number;
  #batches = 0;
  #open: readonly number[] = [];

  constructor(cluster: LocalCluster, bytes: number) {
    this.#cluster = cluster;
    this.#keyBytes = bytes;
  }

  /** Resolves when the cluster is full, to the seconds until its last refusal before it took a tenth more keys. */
  async fill(): Promise<number> {
    const startMs = performance.now();
    const enoughKeys = (1 + moreShare) * this.keys;
    let [refusedMs, untilMs] = [startMs, startMs + patienceMs];
    while (performance.now() < untilMs) {
      if (this.#open.length === 0) this.#open = Array.from({ length: batchesPerRound }, () => this.#batches++);
      await this.#sendOpen();
      const isRefused = this.#open.length > 0;
      if (isRefused && this.keys < enoughKeys) refusedMs = performance.now();
      if (isRefused) await pause(500);
      if (this.keys >= enoughKeys && (!isRefused || (await this.#isMoving())))
        untilMs = performance.now() + fullAfterMs;
    }
    return this.keys < enoughKeys ? Infinity : (refusedMs - startMs) / 1000;
  }

  async #isMoving(): Promise<boolean> {
    const { cluster } = await fetchStatus((this.#cluster.nodes[0] as LocalNode).server.httpUrl, {});
    return cluster?.shards?.some(({ move, split }) => move !== null || split !== null) === true;
  }

  async #sendOpen(): Promise<void> {
    const refused: number[] = [];
    for (let at = 0; at < this.#open.length; at += batchesAtOnce) {
      const batches = this.#open.slice(at, at + batchesAtOnce);
      const taken = await Promise.all(batches.map((batch) => this.#send(batch).catch(() => false)));
      refused.push(...batches.filter((_, index) => taken[index] !== true));
    }
    this.keys += keysPerBatch * (this.#open.length - refused.length);
    this.#open = refused;
  }

  async #send(batch: number): Promise<boolean> {
    const { nodes } = this.#cluster;
    const node = nodes[Math.floor(Math.random() * nodes.length)] as LocalNode;
    const pairs = Array.from({ length: keysPerBatch }, (_, at) => [
      `{${batch}}${at}:`.padEnd(this.#keyBytes, "k"),
      "1",
    ]);
    return (await RawConnection.askOnce(node.server.respPort, "MSET", ...pairs.flat())) === "OK";
  }
}
