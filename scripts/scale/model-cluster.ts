/** Models a cluster under a closed loop of callers that add to single counters, and measures throughput and latency. */
import { invariant, type Random, SeededRandom } from "@quipu/core";
import { Scheduler } from "@quipu/simulator";
import type { ScaleCosts } from "./costs.ts";
import { Machine, ModelProcess, type Turn } from "./machine.ts";
import { ModelNode, type Replicas } from "./model-node.ts";
import { placeEvenly } from "./placement.ts";

export interface ModelClusterOptions {
  readonly nodes: number;
  readonly shards: number;
  /** The number of replicas of each shard but the first, which every node has. */
  readonly replicas?: number;
  readonly costs: ScaleCosts;
  /**
   * The total number of callers, spread evenly over the entry nodes. Each waits for its reply before it calls again.
   */
  readonly callers: number;
  /** The number of nodes that clients use; default: all. */
  readonly entryNodes?: number;
  /**
   * The number of cores that all nodes and load generators share. If undefined, each node has its own core, and callers
   * cost nothing.
   */
  readonly sharedCores?: number;
  /** True if clients know which node leads a shard, and ask it. Otherwise they ask their entry node. */
  readonly asksLeader?: boolean;
  /** False if none of the clients' counters are in the first shard. */
  readonly usesFirstShard?: boolean;
  /** The share of each core that heartbeats and reports leave free. */
  readonly freeShare?: number;
  readonly warmUpMs?: number;
  readonly measuredMs?: number;
  readonly seed?: number;
}

export interface ModelClusterResult {
  readonly perSecond: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
  /** The number of records per addition. It is below one if additions wait for a record and then share the next. */
  readonly records: number;
  /** Processor time of all nodes for an addition. */
  readonly nodeUs: number;
}

/** Runs the model for `warmUpMs` of virtual time, and then measures it for `measuredMs`. */
export function runModelCluster(options: ModelClusterOptions): ModelClusterResult {
  const { warmUpMs = 50, measuredMs = 200 } = options;
  return new ModelCluster(options).run(warmUpMs * 1000, measuredMs * 1000);
}

class ModelCluster {
  readonly #options: ModelClusterOptions;
  readonly #random: Random;
  readonly #scheduler: Scheduler;
  readonly #nodes: readonly ModelNode[];
  readonly #placement: readonly Replicas[];
  #latenciesUs: number[] = [];

  constructor(options: ModelClusterOptions) {
    const { nodes, shards, costs, sharedCores, replicas = 3, freeShare = 1, seed = 1 } = options;
    invariant(nodes >= 1 && shards >= 1, `${nodes} nodes, ${shards} shards`);
    this.#options = options;
    this.#random = new SeededRandom(seed);
    this.#scheduler = new Scheduler(new SeededRandom(seed + 1));
    this.#placement = placeEvenly(nodes, shards, replicas);
    const networkUs = sharedCores === undefined ? costs.networkUs : 0;
    const around = {
      costs,
      freeShare,
      replicasOf: (shard: number) => this.#placement[shard] as Replicas,
      nodeOf: (node: number) => this.#nodes[node] as ModelNode,
      carry: (arrive: () => void) => void this.#scheduler.schedule(networkUs, undefined, arrive),
    };
    const shared = sharedCores === undefined ? undefined : new Machine(this.#scheduler, sharedCores);
    this.#nodes = Array.from(
      { length: nodes },
      (_, node) => new ModelNode(node, shared ?? new Machine(this.#scheduler, 1), around),
    );
    for (let node = 0; node < (options.entryNodes ?? nodes); node++) this.#startCallers(node, shared);
  }

  run(warmUpUs: number, measuredUs: number): ModelClusterResult {
    this.#runUntil(warmUpUs);
    this.#latenciesUs = [];
    const before = this.#nodes.map(({ cpuUs }) => cpuUs);
    const recordsBefore = this.#records;
    this.#runUntil(warmUpUs + measuredUs);
    const spentUs = this.#nodes.map(({ cpuUs }, node) => cpuUs - (before[node] ?? 0));
    const sorted = this.#latenciesUs.toSorted((left, right) => left - right);
    const quantileMs = (share: number): number => (sorted[Math.floor(sorted.length * share)] ?? Number.NaN) / 1000;
    return {
      perSecond: (sorted.length * 1e6) / measuredUs,
      p50Ms: quantileMs(0.5),
      p99Ms: quantileMs(0.99),
      records: (this.#records - recordsBefore) / sorted.length,
      nodeUs: spentUs.reduce((sum, each) => sum + each, 0) / sorted.length,
    };
  }

  get #records(): number {
    return this.#nodes.reduce((sum, { records }) => sum + records, 0);
  }

  #runUntil(us: number): void {
    while (this.#scheduler.nowUs < us) invariant(this.#scheduler.step(), "callers never stop");
  }

  /** Starts the callers of one node: a load generator on the same machine, or remote clients. */
  #startCallers(node: number, machine: Machine | undefined): void {
    const { callers, nodes, costs, entryNodes = nodes } = this.#options;
    const count = Math.floor(callers / entryNodes) + (node < callers % entryNodes ? 1 : 0);
    const call = (generator: LoadGenerator | undefined): void => {
      const [shard, handler] = this.#choose(node);
      const begunUs = this.#scheduler.nowUs;
      const answered = (): void => {
        this.#latenciesUs.push(this.#scheduler.nowUs - begunUs);
        if (generator === undefined) call(undefined);
        else generator.reply();
      };
      const arrive = (): void => (this.#nodes[handler] as ModelNode).command(shard, { answered });
      if (machine === undefined) this.#scheduler.schedule(costs.networkUs, undefined, arrive);
      else arrive();
    };
    const generator = machine && new LoadGenerator(machine, costs.clientUs, () => call(generator));
    for (let caller = 0; caller < count; caller++) {
      // Stagger the starts of remote clients.
      if (generator === undefined)
        this.#scheduler.schedule(this.#random.below(1_000), undefined, () => call(undefined));
      else generator.reply();
    }
  }

  #choose(node: number): readonly [shard: number, handler: number] {
    const { shards, asksLeader = false, usesFirstShard = true } = this.#options;
    const isSpared = !usesFirstShard && shards > 1;
    const shard = isSpared ? 1 + this.#random.below(shards - 1) : this.#random.below(shards);
    return [shard, asksLeader ? (this.#placement[shard]?.[0] as number) : node];
  }
}

/** A process like redis-benchmark: it takes one reply after another, and calls again at once. */
class LoadGenerator extends ModelProcess {
  readonly #clientUs: number;
  readonly #call: () => void;
  #replies = 0;

  constructor(machine: Machine, clientUs: number, call: () => void) {
    super(machine);
    this.#clientUs = clientUs;
    this.#call = call;
  }

  reply(): void {
    this.#replies += 1;
    this.wake();
  }

  protected override get hasWork(): boolean {
    return this.#replies > 0;
  }

  protected override turn(): Turn {
    this.#replies -= 1;
    return { cpuUs: this.#clientUs, send: this.#call, sync: undefined };
  }
}
