/** Groups `plans`, `plans-shared` and `plans-large`: decisions under a plan with five limits, and what many customers cost. */
import { setTimeout as sleep } from "node:timers/promises";
import { SeededRandom } from "@quipu/core";
import { encodeUtf8 } from "@quipu/protocol";
import { type Operation, withPlans } from "@quipu/state";
import { connect } from "quipudb-client";
import {
  apiKeyOf,
  customerOf,
  type DecisionClient,
  openQuipuDecisions,
  plansOf,
  signUp,
  sizes,
  tokensUsed,
} from "../clients/decisions.ts";
import { openPostgresDecisions } from "../clients/decisions-postgres.ts";
import { openRedisDecisions } from "../clients/decisions-redis.ts";
import { chooser } from "../clients/key-choice.ts";
import { fill } from "../fill.ts";
import { interleaved } from "../pairs.ts";
import { type Engine, quipuAddress, startCluster } from "../peers/quipu-cluster.ts";
import { type Peer, startPostgresWithReplica, startRedisWithReplicas } from "../peers/services.ts";
import { type BenchOptions, heading, print, row, verdict } from "../report.ts";
import { SteadyLoad } from "../steady-load.ts";
import { measuredMachine, usedBytes } from "./open-holds.ts";

const callers = 64;
const customers = 100_000;
const secondsPerRun = 4;
/** Node.js compiles the code of each node first. */
const warmUpSecondsPerNode = 4;

/** Runs the calls of one client for zipfian customers, and counts them. */
class Load {
  readonly #client: DecisionClient;
  readonly #choose: () => number;
  #calls = 0;

  constructor(client: DecisionClient, count: number) {
    this.#client = client;
    this.#choose = chooser("zipf", count, new SeededRandom(7));
  }

  async perSecond(call: (customer: number) => Promise<void>, seconds: number): Promise<number> {
    const before = this.#calls;
    const startMs = performance.now();
    const caller = async (): Promise<void> => {
      for (; performance.now() < startMs + 1_000 * seconds; this.#calls++) await call(this.#choose());
    };
    await Promise.all(Array.from({ length: callers }, caller));
    return (1_000 * (this.#calls - before)) / (performance.now() - startMs);
  }

  /** Checks that each call was billed once. */
  async end(): Promise<void> {
    const billed = await this.#client.billed();
    await this.#client.close();
    if (billed !== this.#calls * tokensUsed) throw new Error(`${this.#calls} calls were billed ${billed} tokens`);
  }
}

interface Variant {
  readonly name: string;
  readonly nodes: number;
  readonly target: string;
  readonly startPeer: () => Promise<Peer>;
  readonly openPeer: (ports: readonly number[], count: number) => Promise<DecisionClient>;
  readonly engine?: Engine["name"];
}

const variants: readonly Variant[] = [
  {
    name: "one server",
    nodes: 1,
    target: "≥ 2",
    startPeer: () => startRedisWithReplicas(0),
    openPeer: openRedisDecisions,
  },
  {
    name: "three nodes",
    nodes: 3,
    target: "≥ 1",
    startPeer: () => startRedisWithReplicas(2),
    openPeer: openRedisDecisions,
  },
  {
    name: "three nodes on PostgreSQL",
    nodes: 3,
    target: "≥ 6",
    startPeer: startPostgresWithReplica,
    openPeer: openPostgresDecisions,
    engine: "postgresql",
  },
];

export async function benchmarkPlans({ pairs, scale }: BenchOptions): Promise<void> {
  const count = customers * scale;
  heading(`Decisions under five limits, ${count} zipfian customers, ${callers} callers`, "Lua on Redis, or SQL");
  for (const { name, nodes, target, startPeer, openPeer, engine } of variants) {
    const peer = await startPeer();
    try {
      const cluster = await startCluster(nodes, engine && { name: engine, ports: peer.ports });
      try {
        const ours = await openQuipuDecisions(cluster.ports, count, ["known", "jobs"]);
        const theirs = await openPeer(peer.ports, count);
        const ourLoad = new Load(ours, count);
        const theirLoad = new Load(theirs, count);
        for (const [what, call] of [
          ["known amounts", "decide"],
          ["admit and finish", "runJob"],
        ] as const) {
          await ourLoad.perSecond(ours[call], nodes * warmUpSecondsPerNode * scale);
          await theirLoad.perSecond(theirs[call], scale);
          const summary = await interleaved(
            pairs,
            () => ourLoad.perSecond(ours[call], secondsPerRun * scale),
            () => theirLoad.perSecond(theirs[call], secondsPerRun * scale),
          );
          row(`${name}: ${what}`, summary, target);
        }
        await Promise.all([ourLoad.end(), theirLoad.end()]);
      } finally {
        await cluster.stop();
      }
    } finally {
      await peer.stop();
    }
  }
}

export async function benchmarkSharedLimit({ pairs, scale }: BenchOptions): Promise<void> {
  const count = customers * scale;
  heading(
    `A limit that all share: three nodes, three shards, ${count} zipfian customers, ${callers} callers`,
    "without it",
  );
  const cluster = await startCluster(3, undefined, 3);
  try {
    const client = await openQuipuDecisions(cluster.ports, count, ["jobs", "shared"]);
    const load = new Load(client, count);
    for (const call of [client.runJob, client.runSharedJob])
      await load.perSecond(call, 3 * warmUpSecondsPerNode * scale);
    const summary = await interleaved(
      pairs,
      () => load.perSecond(client.runSharedJob, secondsPerRun * scale),
      () => load.perSecond(client.runJob, secondsPerRun * scale),
    );
    row("admit and finish", summary, "≥ 0.5");
    await load.end();
  } finally {
    await cluster.stop();
  }
}

/** So much that the rates of a customer take ten minutes to drain, and all its counters exist. */
const lasting = { requests: 10 * sizes.requestsPerMinute, tokens: 10 * sizes.tokensPerMinute };

export async function benchmarkLargePlans({ scale }: BenchOptions): Promise<void> {
  const count = 1_000_000 * scale;
  print(`\n### A plan with ${count} customers, on one server\n`);
  print("| step | ms | goal | another client's longest wait, ms | goal |\n|---|--:|--:|--:|--:|");
  const cluster = await startCluster(1);
  try {
    await signUp(cluster.ports, plansOf("known"), count);
    const linesOfDecision = 7 + 5 * 11;
    const admit = (at: number): string =>
      `Q.ADMIT api:{${customerOf(at)}} USE requests 1 USE tokens ${tokensUsed} PER key ${apiKeyOf(at)}\r\n`;
    await fill(cluster.port("n1"), count, admit, linesOfDecision);
    const client = await connect(quipuAddress(cluster.ports));
    const api = client.plans();
    const other = await connect(quipuAddress(cluster.ports));
    const load = new SteadyLoad(other, "other");
    // The checkpoints of the customers are written meanwhile.
    await sleep(20_000 * scale);
    const step = async (name: string, hasGoal: boolean, run: () => Promise<unknown>): Promise<void> => {
      load.take();
      const startMs = performance.now();
      await run();
      const ms = performance.now() - startMs;
      await sleep(500);
      const { longestMs } = load.take();
      const goal = hasGoal ? verdict(ms, 1_000) : "–";
      print(`| ${name} | ${ms.toFixed(0)} | ${goal} | ${longestMs.toFixed(0)} | ${verdict(longestMs, 100)} |`);
    };
    const lowered = plansOf("known", 100);
    await step("preview of a lower allowance", false, () => api.apply(lowered, { preview: true }));
    await step("changing the plan", true, () => api.apply(lowered));
    const pass = await api.admit(customerOf(count - 1), { tokens: 1 }, { per: { key: "k" } });
    if (pass.allowed) throw new Error("the lower allowance is not in force");
    await step("the ten largest customers", false, () => api.usage({ top: 10 }));
    await load.stop();
    await Promise.all([client.close(), other.close()]);
  } finally {
    await cluster.stop();
  }
  await compareMemory(count / 4);
}

async function compareMemory(count: number): Promise<void> {
  const redis = await startRedisWithReplicas(0);
  try {
    const client = await openRedisDecisions(redis.ports, count);
    const theirs = await client.bytesOfCustomer(lasting.tokens);
    await client.close();
    const ours = bytesOfCustomer(count);
    print(
      "\n| memory of a customer with five limits in use | Quipu, bytes | the Lua's keys | ratio | goal |\n|---|--:|--:|--:|--:|",
    );
    print(
      `| ${count} customers | ${ours.toFixed(0)} | ${theirs.toFixed(0)} | ${(ours / theirs).toFixed(2)} | ${verdict(ours / theirs, 1)} |`,
    );
  } finally {
    await redis.stop();
  }
}

/** Measures in the state machine alone. */
function bytesOfCustomer(count: number): number {
  const apply = measuredMachine();
  const list = { version: 1, rules: withPlans([], 0, plansOf("known")) };
  apply([
    { type: "adoptRules", database: null, list },
    { type: "settleWindows", database: null, version: 1 },
  ]);
  const meters = Object.entries(lasting).map(([name, known]) => ({
    name: encodeUtf8(name),
    known,
    estimate: null,
    used: null,
  }));
  const operationsOf = (customer: number): Operation[] => {
    const name = { database: 0, key: encodeUtf8(`api:{${customerOf(customer)}}`) };
    const attributes = [{ name: encodeUtf8("key"), value: encodeUtf8(apiKeyOf(customer)) }];
    return [
      { type: "setPlan", ...name, plan: encodeUtf8("pro") },
      { type: "admit", ...name, id: null, meters, attributes, bornAtMs: null, lifetimeMs: 1_000 },
    ];
  };
  const before = usedBytes();
  for (let first = 0; first < count; first += 1_000)
    apply(Array.from({ length: Math.min(1_000, count - first) }, (_, at) => operationsOf(first + at)).flat());
  const bytes = (usedBytes() - before) / count;
  // This keeps the machine alive until it is measured.
  apply([]);
  return bytes;
}
