/** Leases: several client processes share one customer's limit, while one is killed, one is paused, and the leader is killed. */
import { delay } from "@quipu/testkit/delay";
import type { Client, PlanDefinition } from "quipudb-client";
import { Stage } from "../acts.ts";
import type { DemoResources } from "../demo.ts";
import { startShardedCluster } from "../sharded-cluster.ts";
import { turnLength } from "./load.ts";
import { LoadProcess, workerWords } from "./load-process.ts";

export interface Contest {
  /** The prefix of its plans. */
  readonly prefix: string;
  readonly isLocal: boolean;
  /** Four at least, if there are faults. */
  readonly clients: number;
  /** The requests of each client. */
  readonly perSecond: number;
  /** After the warm-up. */
  readonly seconds: number;
  /** The allowance, in requests. */
  readonly limit: number;
  /** The requests per second, and the burst. */
  readonly rate: number;
  readonly faults: "all" | "failover" | "none";
}

export interface ContestResult {
  /** What the clients have admitted. */
  readonly admitted: number;
  /** The most that a killed client may have been granted without telling. */
  readonly unheard: number;
  readonly billed: number;
  readonly unconfirmed: number;
  readonly records: number;
  /** The share of the decisions that were not made at once. */
  readonly waited: number;
  /** The median of all clients' medians, and the highest 99th percentile. */
  readonly medianUs: number;
  readonly p99Us: number;
}

/** Latencies and records count after this time, in which Node.js compiles the code. */
export const warmUpSeconds = 3;
/** The other nodes are paused for this long when the leader is killed, so that the failover takes longer. */
const failoverMs = 1_000;
/** Longer than a lease lasts. */
const pauseMs = 6_000;

/** Returns a plan with three limits. */
export function planOf(limit: number, rate: number): PlanDefinition {
  return {
    pace: { meter: "requests", rate: `${rate}/second`, burst: rate },
    daily: { meter: "tokens", max: 1e15, every: "day" },
    yearly: { meter: "requests", included: limit, every: "year" },
  };
}

export class Arena {
  readonly #stage: Stage;
  readonly #client: Client;
  readonly #resources: DemoResources;
  readonly #note: (text: string) => void;

  private constructor(stage: Stage, client: Client, resources: DemoResources, note: (text: string) => void) {
    this.#stage = stage;
    this.#client = client;
    this.#resources = resources;
    this.#note = note;
  }

  /** Starts three nodes. */
  static async open(resources: DemoResources, note: (text: string) => void): Promise<Arena> {
    const { cluster, client } = await startShardedCluster(1, 30_000, resources);
    return new Arena(new Stage(cluster), client, resources, note);
  }

  async run({ prefix, isLocal, clients, perSecond, seconds, limit, rate, faults }: Contest): Promise<ContestResult> {
    const api = this.#client.plans(prefix);
    await api.apply({ prefix, default: "pro", plans: { pro: planOf(limit, rate) } });
    const words = [...workerWords, this.#stage.cluster.url, prefix, isLocal ? "local" : "remote"];
    const loads = Array.from({ length: clients }, () => new LoadProcess(words));
    this.#resources.children.push(...loads.map(({ child }) => child));
    await Promise.all(loads.map(({ ready }) => ready));
    const pace = { seconds, perSecond, callers: 2_000, customers: 1 };
    await Promise.all(loads.map((load) => load.run({ ...pace, seconds: warmUpSeconds })));
    const runs = Promise.all(loads.map((load) => load.run(pace)));
    const before = await this.#records();
    const [all, restart] = await Promise.all([
      runs,
      faults === "none" ? undefined : this.#disturb(faults === "all" ? loads : []),
    ]);
    await Promise.all(loads.map((load) => load.stop()));
    await restart?.();
    const figures = all.filter((each) => each !== undefined);
    const rows = await api.usage();
    return {
      admitted: sumOf(loads, ({ admitted }) => admitted),
      unheard: sumOf(loads, ({ child, open }) => (child.killed ? open + turnLength : 0)),
      billed: sumOf(rows, ({ included, paid, debt }) => Number(included + paid + debt)),
      unconfirmed: sumOf(rows, ({ unconfirmed }) => Number(unconfirmed)),
      records: (await this.#records()) - before,
      waited: sumOf(figures, ({ waited }) => waited) / sumOf(figures, ({ decisions }) => decisions),
      medianUs: figures.map(({ medianUs }) => medianUs).sort((left, right) => left - right)[figures.length >> 1] ?? 0,
      p99Us: Math.max(...figures.map(({ p99Us }) => p99Us)),
    };
  }

  /** Resolves to the function that starts the killed node again. */
  async #disturb([killed, paused, ...others]: readonly LoadProcess[]): Promise<() => Promise<void>> {
    await delay(2_000);
    if (killed !== undefined)
      this.#note(
        `kill -9 client 1; SIGSTOP pauses client 2 for ${pauseMs / 1_000} s; the clocks of the others jump by an hour`,
      );
    killed?.child.kill("SIGKILL");
    if (paused !== undefined) process.kill(paused.child.pid as number, "SIGSTOP");
    for (const [at, other] of others.entries()) other.jump(at % 2 === 0 ? 3_600_000 : -3_600_000);
    await delay(pauseMs / 3);
    const { name, server } = await this.#stage.leader();
    this.#note(`kill -9 ${name}, the leader`);
    const followers = this.#stage.cluster.nodes.filter((node) => node.name !== name);
    for (const follower of followers) follower.server.signal("SIGSTOP");
    await Promise.all([server.stop("SIGKILL"), delay(failoverMs)]);
    for (const follower of followers) follower.server.signal("SIGCONT");
    await delay((2 * pauseMs) / 3 - failoverMs);
    if (paused !== undefined) process.kill(paused.child.pid as number, "SIGCONT");
    return async () => {
      await server.restart();
      await this.#stage.whenWhole();
    };
  }

  #records(): Promise<number> {
    return this.#stage.until("a status", async () => {
      const status = await this.#stage.cluster.status([await this.#stage.leader()]);
      return status && sumOf(status.shards, ({ appliedPosition }) => Number(appliedPosition));
    });
  }

  async close(): Promise<void> {
    await this.#client.close();
    await this.#stage.cluster.stop();
  }
}

function sumOf<Item>(items: readonly Item[], amountOf: (item: Item) => number): number {
  return items.reduce((sum, item) => sum + amountOf(item), 0);
}

/** Returns what is wrong with the books after a contest. */
export function faultsOf({ limit, faults }: Contest, result: ContestResult): string[] {
  const { admitted, unheard, billed, unconfirmed } = result;
  const isRight =
    billed + unconfirmed >= admitted && billed <= admitted + unheard && (faults === "all" || unconfirmed === 0);
  return [
    ...(admitted > limit || billed + unconfirmed > limit ? [`the limit of ${limit} was passed`] : []),
    ...(isRight ? [] : [`${admitted} were admitted, but ${billed} are billed and ${unconfirmed} unconfirmed`]),
  ];
}
