/**
 * The disaster demo: a cluster sells articles and archives every change. Then all its processes are killed and all its
 * disks deleted. It is restored from the archive, and every counter must have the value that it had at the moment that
 * `quipu restore` reports.
 */
import { execFile } from "node:child_process";
import { rmSync } from "node:fs";
import path from "node:path";
import { promisify } from "node:util";
import { ChildServer, LocalCluster } from "@quipu/connectors/local-cluster/local-cluster";
import { SeededRandom } from "@quipu/core";
import { delay } from "@quipu/testkit/delay";
import { type Client, connect } from "quipudb-client";
import { quipuCommand } from "quipudb/quipu-command";
import type { DemoResources } from "./demo.ts";

export interface DisasterOptions {
  readonly seed: number;
  readonly articles: number;
  readonly shards: number;
  readonly saleMs: number;
  readonly output: { write(text: string): unknown };
}

export interface DisasterResult {
  /** The number of sales acknowledged before the cluster was killed. */
  readonly sales: number;
  readonly restored: number;
  /** The time at which the cluster was killed. `momentMs` is the time to which it was restored. */
  readonly endMs: number;
  readonly momentMs: number;
  readonly restoreSeconds: number;
  /** One message for each wrong count of an article after the restore. */
  readonly differences: readonly string[];
}

const opening = 1_000_000n;
const buyers = 16;
const startTimeoutMs = 120_000;
/**
 * The tolerance around the restored moment. The buyers and the cluster read the same clock, but log time moves in
 * steps.
 */
const toleranceMs = 1_000;

interface Sale {
  readonly article: number;
  readonly beganMs: number;
  /** The time of the reply, or Infinity if there was none. */
  answeredMs: number;
}

export async function runDisaster(options: DisasterOptions, resources: DemoResources): Promise<DisasterResult> {
  const { output, shards, saleMs } = options;
  const note = (text: string): void => void output.write(`${text}\n`);
  const archive = path.join(resources.directory, "archive");
  const directory = path.join(resources.directory, "cluster");
  const extraArguments = ["--log-level", "error", "--shards", String(shards), "--archive", archive];
  const cluster = await LocalCluster.prepare({ directory, nodes: 3, startTimeoutMs, extraArguments });
  resources.cluster = cluster;
  await cluster.startNodes();
  const client = await connect(cluster.url);
  resources.client = client;
  const shop = new Shop(client, options);
  await shop.open();
  note(`three nodes with ${shards} shards sell items and archive every change`);
  const selling = shop.sell();
  await delay(saleMs / 2);
  const [first] = cluster.nodes;
  await quipu("backup", "create", "--to", archive, "--endpoint", first?.server.httpUrl ?? "");
  note("a backup was taken during the sale");
  await delay(saleMs / 2);

  const endMs = Date.now();
  cluster.killNow();
  shop.close();
  rmSync(directory, { recursive: true, force: true });
  note("all three nodes are killed and their disks deleted");
  // Requests that are still in flight will never get a reply.
  await client.close().catch(() => undefined);
  await selling;

  const data = path.join(resources.directory, "restored");
  const startMs = performance.now();
  const { moment } = (await quipu("restore", "--from", archive, "--data", data)) as { readonly moment: string };
  const server = await ChildServer.start({
    dataDirectory: data,
    startTimeoutMs,
    extraArguments: ["--log-level", "error"],
  });
  const restoreSeconds = (performance.now() - startMs) / 1000;
  try {
    const restored = await connect(server.url);
    const momentMs = Date.parse(moment);
    const found = await shop.compare(restored, momentMs);
    await restored.close();
    return { sales: shop.answered, endMs, momentMs, restoreSeconds, ...found };
  } finally {
    await server.stop("SIGKILL");
  }
}

async function quipu(...words: readonly string[]): Promise<unknown> {
  const { stdout } = await promisify(execFile)(quipuCommand, [...words, "--output", "json"]);
  return JSON.parse(stdout);
}

/** Each sale takes one from the stock of an article and adds one to its sales, which are on different shards. */
class Shop {
  readonly #client: Client;
  readonly #articles: number;
  readonly #random: SeededRandom;
  readonly #sales: Sale[] = [];
  #isClosed = false;

  constructor(client: Client, { articles, seed }: DisasterOptions) {
    this.#client = client;
    this.#articles = articles;
    this.#random = new SeededRandom(seed);
  }

  get answered(): number {
    return this.#sales.filter(({ answeredMs }) => answeredMs < Infinity).length;
  }

  async open(): Promise<void> {
    const articles = Array.from({ length: this.#articles }, (_, article) => article);
    await Promise.all(articles.map((article) => this.#client.counter(`stock:${article}`).set(opening)));
  }

  close(): void {
    this.#isClosed = true;
  }

  async sell(): Promise<void> {
    await Promise.all(Array.from({ length: buyers }, () => this.#buy()));
  }

  async #buy(): Promise<void> {
    while (!this.#isClosed) {
      const sale = { article: this.#random.below(this.#articles), beganMs: Date.now(), answeredMs: Infinity };
      this.#sales.push(sale);
      try {
        await this.#client.transaction((t) => [t.add(`stock:${sale.article}`, -1n), t.add(`sold:${sale.article}`, 1n)]);
        sale.answeredMs = Date.now();
      } catch (error) {
        if (!this.#isClosed) throw error;
      }
    }
  }

  /** Checks that every sale acknowledged before `momentMs` was restored, and none that began after it. */
  async compare(client: Client, momentMs: number): Promise<Pick<DisasterResult, "restored" | "differences">> {
    const differences: string[] = [];
    let restored = 0;
    for (let article = 0; article < this.#articles; article++) {
      const stock = (await client.counter(`stock:${article}`).get()) ?? 0n;
      const sold = Number((await client.counter(`sold:${article}`).get()) ?? 0n);
      const sales = this.#sales.filter((sale) => sale.article === article);
      const least = sales.filter(({ answeredMs }) => answeredMs < momentMs - toleranceMs).length;
      const most = sales.filter(({ beganMs }) => beganMs < momentMs + toleranceMs).length;
      restored += sold;
      if (stock + BigInt(sold) !== opening) differences.push(`item ${article}: ${stock} left, but ${sold} sold`);
      if (sold < least || sold > most) differences.push(`item ${article}: ${sold} sold, expected ${least} to ${most}`);
    }
    return { restored, differences };
  }
}
