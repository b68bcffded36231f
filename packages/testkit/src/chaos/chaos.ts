/**
 * The chaos test: a cluster of real processes runs under load with a seeded series of faults. Then all faults end, and
 * all data must be exact. `npm run chaos` runs it for a long time, a test for a short time.
 */
import type { LocalNode } from "@quipu/connectors/local-cluster/local-cluster";
import { SeededRandom } from "@quipu/core";
import { delay } from "../delay.ts";
import { WriteGaps } from "../write-gaps.ts";
import { ChaosCluster, type ChaosClusterOptions } from "./chaos-cluster.ts";
import { drawFault, type Fault, faultsOf } from "./faults.ts";
import { type RecordedOperation, Workload } from "./workload.ts";

export interface ChaosOptions extends ChaosClusterOptions {
  /** Directory for the nodes' data; the caller deletes it. */
  readonly directory: string;
  readonly seed: number;
  readonly seconds: number;
  readonly nodes: number;
  readonly print: (line: string) => void;
  /** The series of faults, instead of a random one. */
  readonly series?: readonly Fault[] | ((cluster: ChaosCluster) => Iterable<Fault>);
  /** Creates the load. The default is a {@link Workload}. */
  readonly loadOf?: (nodes: readonly LocalNode[], gaps: WriteGaps) => Load;
}

/** The clients of a run. */
export interface Load {
  /** The number of changes that have succeeded so far. */
  readonly acknowledged: number;
  readonly history: readonly RecordedOperation[];
  /** Results that no client may see. */
  readonly problems: readonly string[];
  start(): Promise<void>;
  /** Stops the load and waits for all replies, so all faults must be over. */
  stop(): Promise<void>;
  /** Compares the stored values with the expected ones. Returns the differences. */
  compare(): Promise<readonly string[]>;
  close(): Promise<void>;
}

export interface ChaosEvent {
  readonly what: string;
  /**
   * Longest time without a successful write, from the start of the fault until the cluster accepted writes after it.
   */
  readonly withoutWriteMs: number;
}

export interface ChaosResult {
  readonly events: readonly ChaosEvent[];
  readonly acknowledged: number;
  readonly history: readonly RecordedOperation[];
  /** All problems found; empty if there are none. */
  readonly problems: readonly string[];
  readonly stateHash: string | undefined;
}

/** Maximum pause between two faults, so that some affect an idle cluster and others one that is still catching up. */
const restMsMax = 2_000;
/** After a fault, the cluster must accept writes again within this time, even on a busy machine. */
const progressMsMax = 60_000;

/** Runs the chaos test. Failures after the cluster has started are returned in `problems`, not thrown. */
export async function runChaos(options: ChaosOptions): Promise<ChaosResult> {
  const cluster = await ChaosCluster.start(options.directory, options.nodes, options);
  const run = new ChaosRun(cluster, options);
  try {
    await run.run();
  } catch (error) {
    run.problems.push(error instanceof Error ? error.message : String(error));
  } finally {
    await run.close();
  }
  return run.result();
}

class ChaosRun {
  readonly problems: string[] = [];
  readonly #cluster: ChaosCluster;
  readonly #options: ChaosOptions;
  readonly #random: SeededRandom;
  readonly #gaps = new WriteGaps(() => performance.now());
  readonly #workload: Load;
  readonly #events: ChaosEvent[] = [];
  readonly #startMs = performance.now();
  #stateHash: string | undefined;

  constructor(cluster: ChaosCluster, options: ChaosOptions) {
    this.#cluster = cluster;
    this.#options = options;
    this.#random = new SeededRandom(options.seed);
    this.#workload =
      options.loadOf?.(cluster.nodes, this.#gaps) ?? new Workload(cluster.nodes, options.seed + 1, this.#gaps);
  }

  async run(): Promise<void> {
    await this.#workload.start();
    const { series = this.#randomSeries() } = this.#options;
    for (const fault of typeof series === "function" ? series(this.#cluster) : series) {
      await this.#happen(fault);
      if (this.#cluster.surprises.length > 0) break;
      await delay(this.#random.below(restMsMax));
    }
    await this.#judge();
  }

  *#randomSeries(): Generator<Fault> {
    const endMs = performance.now() + this.#options.seconds * 1000;
    while (performance.now() <= endMs) yield drawFault(this.#random, faultsOf(this.#cluster));
  }

  async #happen(fault: Fault): Promise<void> {
    this.#gaps.take();
    this.#note(fault.name);
    const note = (text: string): void => this.#note(`  ${text}`);
    await fault.run({ cluster: this.#cluster, random: this.#random, note });
    const before = this.#workload.acknowledged;
    const waitedSinceMs = performance.now();
    while (this.#workload.acknowledged === before) {
      if (performance.now() - waitedSinceMs > progressMsMax) {
        throw new Error(`no write succeeded within ${progressMsMax} ms after: ${fault.name}`);
      }
      await delay(10);
    }
    const withoutWriteMs = Math.round(this.#gaps.take());
    this.#note(`  longest time without a successful write: ${withoutWriteMs} ms`);
    this.#events.push({ what: fault.name, withoutWriteMs });
  }

  async #judge(): Promise<void> {
    this.#note("heal everything");
    await this.#cluster.heal();
    await this.#cluster.whenWhole();
    await this.#workload.stop();
    this.#stateHash = await this.#cluster.whenEqual();
    this.#note(`one state on all nodes: ${this.#stateHash}`);
    this.problems.push(...(await this.#workload.compare()));
  }

  async close(): Promise<void> {
    await this.#workload.close().catch((error: unknown) => this.problems.push(String(error)));
    await this.#cluster.dispose();
  }

  result(): ChaosResult {
    return {
      events: this.#events,
      acknowledged: this.#workload.acknowledged,
      history: this.#workload.history,
      problems: [...this.#cluster.surprises, ...this.#workload.problems, ...this.problems],
      stateHash: this.#stateHash,
    };
  }

  #note(text: string): void {
    const seconds = ((performance.now() - this.#startMs) / 1000).toFixed(2).padStart(8);
    this.#options.print(`${seconds} s  ${text}`);
  }
}
