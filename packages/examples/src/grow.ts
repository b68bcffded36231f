/**
 * A cluster that grows and shrinks: one process, then three, then five, and three again, while the load rises and falls
 * and a node is killed. The nodes join with nothing but an address and the secret; the cluster splits, moves and merges
 * its shards by itself. At the end every counter has what an independent ledger says.
 */
import type { ClusterRequest, ClusterStatus } from "@quipu/cluster";
import { LocalCluster } from "@quipu/connectors/local-cluster/local-cluster";
import { QuipuError } from "@quipu/core";
import type { ProgressOutput } from "@quipu/platform/terminal/progress";
import { delay } from "@quipu/testkit/delay";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { askCluster } from "quipudb/admin/endpoint";
import { connect } from "quipudb-client";
import type { DemoResources } from "./demo.ts";
import { type GrowthDifference, GrowthLoad } from "./growth-load.ts";
import { GrowthPicture } from "./growth-picture.ts";
import { GrowthWatcher } from "./growth-watcher.ts";
import { WriteProbe } from "./write-probe.ts";

export interface GrowOptions {
  readonly seed: number;
  readonly output: ProgressOutput;
}

export interface GrowEvent {
  readonly what: string;
  readonly seconds: number;
  /** Longest time without a successful write to one counter. */
  readonly withoutWriteMs: number;
  /** The number of shards afterwards. */
  readonly shards: number;
  /** The processor time of all nodes for one addition, afterwards. The more callers share a record, the less it is. */
  readonly microsecondsPerAdd: number;
}

export interface GrowResult {
  readonly additions: number;
  readonly scriptCalls: number;
  readonly counters: number;
  readonly seconds: number;
  readonly events: readonly GrowEvent[];
  /** Errors that callers got. */
  readonly failures: readonly string[];
  readonly differences: readonly GrowthDifference[];
  /** The number of changes that a watcher of all counters was told, and what was wrong with them. */
  readonly watched: { readonly changes: number; readonly faults: readonly string[] };
}

const callersMax = 96;
/** On a busy machine, a node takes some seconds to start. Additions wait for it instead of failing. */
const requestTimeoutMs = 60_000;
const startTimeoutMs = 60_000;
const eventMsMax = 90_000;
const pollMs = 100;
/** The time for which the cluster runs undisturbed with each load. */
const calmMs = 1_500;

export function describeGrowEvent({ seconds, withoutWriteMs, shards, microsecondsPerAdd }: GrowEvent): string {
  const after = `${shards} ${shards === 1 ? "shard" : "shards"}, ${microsecondsPerAdd} µs of CPU time per add`;
  return `${seconds.toFixed(1)} s, at most ${withoutWriteMs} ms without a successful write; then ${after}`;
}

export async function runGrow(options: GrowOptions, resources: DemoResources): Promise<GrowResult> {
  const cluster = await LocalCluster.prepare({
    directory: resources.directory,
    nodes: 1,
    startTimeoutMs,
    // Five nodes on one small machine may stay below the usual threshold.
    extraArguments: ["--log-level", "error", "--split-load", "200"],
  });
  resources.cluster = cluster;
  await cluster.startNodes();
  const client = await connect(cluster.url, { requestTimeoutMs });
  resources.client = client;
  const watcher = new GrowthWatcher(client, "grow:");
  await watcher.begun;
  const startMs = performance.now();
  const load = new GrowthLoad(client, options.seed, callersMax);
  const growth = new Growth(cluster, load, new GrowthPicture(cluster, load, options.output), new WriteProbe(client));
  await growth.run();
  const seconds = (performance.now() - startMs) / 1000;
  const differences = await load.differences();
  const watched = { faults: await watcher.finish(load.ledger), changes: watcher.changes };
  await client.close();
  await cluster.stop();
  const { added: additions, scriptCalls, counters, failures } = load;
  return { additions, scriptCalls, counters, seconds, events: growth.events, failures, differences, watched };
}

class Growth {
  readonly events: GrowEvent[] = [];
  readonly #cluster: LocalCluster;
  readonly #load: GrowthLoad;
  readonly #picture: GrowthPicture;
  readonly #probe: WriteProbe;

  constructor(cluster: LocalCluster, load: GrowthLoad, picture: GrowthPicture, probe: WriteProbe) {
    this.#cluster = cluster;
    this.#load = load;
    this.#picture = picture;
    this.#probe = probe;
  }

  async run(): Promise<void> {
    try {
      await this.#during("n1 runs alone", 8, () => Promise.resolve());
      await this.#during("n2 and n3 join", callersMax, () => this.#joinTwo());
      await this.#during("n4 and n5 join", callersMax, async () => {
        await this.#joinTwo();
        await this.#until(
          "the shards to spread",
          ({ shards: [, ...others] }) =>
            others.length > 0 && others.every(({ replicas, move }) => replicas.length === 3 && move === null),
        );
      });
      await this.#during("kill -9 n2", callersMax, async () => {
        await this.#cluster.node("n2").server.stop("SIGKILL");
        await delay(calmMs);
      });
      await this.#during("n2 restarts", callersMax, async () => {
        await this.#cluster.node("n2").server.restart();
        await this.#until("n2 to be ready", ({ nodes }) => nodes.every(({ isReady }) => isReady));
      });
      await this.#during("n5 leaves", 32, () => this.#leave("n5"));
      await this.#during("n4 leaves", 8, () => this.#leave("n4"));
      await this.#during("the shards merge", callersMax, () =>
        this.#until("the shards to merge", ({ shards }) => shards.length === 1),
      );
    } finally {
      await this.#load.stop();
      await this.#probe.stop();
      this.#picture.end();
    }
  }

  async #during(what: string, callers: number, happen: () => Promise<void>): Promise<void> {
    this.#picture.note(`${what}; ${callers} callers`);
    this.#load.wanted = callers;
    this.#probe.gaps.take();
    const startMs = performance.now();
    await happen();
    const seconds = (performance.now() - startMs) / 1000;
    const [usedBefore, addedBefore] = [await this.#processorSeconds(), this.#load.added];
    await delay(calmMs);
    const microsecondsPerAdd = Math.round(
      (1e6 * ((await this.#processorSeconds()) - usedBefore)) / Math.max(1, this.#load.added - addedBefore),
    );
    const shards = (await this.#cluster.status())?.cluster?.shards.length ?? 1;
    const withoutWriteMs = Math.round(this.#probe.gaps.take());
    const event = { what, seconds, withoutWriteMs, shards, microsecondsPerAdd };
    this.#picture.note(`  ${describeGrowEvent(event)}`);
    this.events.push(event);
  }

  /** Resolves to the processor time that the running nodes have used. */
  async #processorSeconds(): Promise<number> {
    const running = this.#cluster.nodes.filter(({ server }) => server.isRunning);
    const replies = await Promise.all(
      running.map(({ server }) => RawConnection.askOnce(server.respPort, "INFO", "cpu")),
    );
    const figures = replies.flatMap((reply) =>
      typeof reply === "string" ? [...reply.matchAll(/used_cpu_(?:sys|user):([\d.]+)/g)] : [],
    );
    return figures.reduce((sum, [, seconds]) => sum + Number(seconds), 0);
  }

  /** Resolves when two more nodes serve. */
  async #joinTwo(): Promise<void> {
    const nodes = [await this.#cluster.prepareJoiner(), await this.#cluster.prepareJoiner()];
    await Promise.all(nodes.map(({ server }) => server.restart()));
    const names = nodes.map(({ name }) => name);
    await this.#until(`${names.join(" and ")} to serve`, (status) =>
      names.every((name) => status.nodes.some((node) => node.name === name && node.isReady)),
    );
  }

  async #leave(name: string): Promise<void> {
    await this.#ask({ type: "drain", name, isCancelled: false });
    await this.#ask({ type: "remove", name });
    await this.#cluster.discard(this.#cluster.node(name));
  }

  /**
   * Sends a request to the cluster, and retries after temporary errors: the work can take longer than one request
   * waits.
   */
  async #ask(request: ClusterRequest): Promise<void> {
    const endMs = performance.now() + eventMsMax;
    for (;;) {
      try {
        await askCluster(this.#cluster.node("n1").server.httpUrl, request, {});
        return;
      } catch (error) {
        const isTemporary = error instanceof QuipuError && ["OVERLOADED", "NOQUORUM", "INDOUBT"].includes(error.code);
        if (!isTemporary || performance.now() > endMs) throw error;
        await delay(pollMs);
      }
    }
  }

  async #until(what: string, isSo: (cluster: ClusterStatus) => boolean): Promise<void> {
    const endMs = performance.now() + eventMsMax;
    for (;;) {
      const status = await this.#cluster.status();
      if (status?.cluster !== null && status?.cluster !== undefined && isSo(status.cluster)) return;
      if (performance.now() > endMs) throw new Error(`waited ${eventMsMax} ms for ${what}`);
      await delay(pollMs);
    }
  }
}
