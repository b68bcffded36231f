/**
 * The load of an endurance run or an upgrade: a mix of SDK calls at a fixed rate, and a ledger of what they have changed.
 * The clients retry without a timeout, so every call has a known outcome and the ledger must match exactly.
 */
import type { LocalNode } from "@quipu/connectors/local-cluster/local-cluster";
import { SeededRandom } from "@quipu/core";
import { type Client, connect, type QuipuError } from "quipudb-client";
import { delay } from "../delay.ts";
import type { WriteGaps } from "../write-gaps.ts";
import type { Load } from "./chaos.ts";
import { type Admissions, PlanLedger } from "./plan-ledger.ts";

/** Calls that an outage has held back are made up for afterward, at most this many at a time. */
const callsInFlightMax = 256;
const paceMs = 5;
const keyCounts = { hits: 10_000, stock: 100, account: 1_000, order: 1_000, credit: 1_000, script: 100 } as const;
const addScript = "return redis.call('INCRBY', KEYS[1], ARGV[1])";
/** Longer than any outage, so no hold expires and no idempotency key is forgotten while its call is in progress. */
export const patienceMs = 10 * 60_000;
/** Failures that change nothing, and that contention or a fault explains. */
const passingCodes: readonly string[] = ["ABORTED", "OVERLOADED", "NOQUORUM"];

type Call = (client: Client) => Promise<unknown>;

export interface LedgerOptions {
  readonly callsPerSecond: number;
  /** The duration of the run. */
  readonly seconds: number;
  /** For an upgrade: the `connect` of each version's SDK. Plans then wait for {@link Ledger.startPlans}. */
  readonly sdks?: Readonly<Record<"old" | "new", typeof connect>>;
  /** A hold has up to this many counters, which may be on different shards. The default is 1. */
  readonly heldCountersMax?: number;
}

export class Ledger implements Load {
  readonly history = [];
  readonly problems: string[] = [];
  /** The requests that got a reply, including rejections by a bound. */
  requests = 0;
  acknowledged = 0;
  readonly #nodes: readonly LocalNode[];
  readonly #random: SeededRandom;
  readonly #gaps: WriteGaps;
  readonly #options: LedgerOptions;
  readonly #plans: PlanLedger;
  readonly #clients: Client[] = [];
  readonly #values = new Map<string, bigint>();
  readonly #inFlight = new Set<Promise<void>>();
  #pacing: Promise<void> | undefined;
  #isStopping = false;
  #hasPlans = false;
  #ids = 0;

  /** Each call, as often as its share. */
  readonly #mix: readonly Call[] = (
    [
      [4, (client) => this.#add(client)],
      [3, (client) => this.#read(client)],
      [4, (client) => this.#usePlans("decideLocally", client)],
      [2, (client) => this.#usePlans("decide", client)],
      [1, (client) => this.#usePlans("stream", client)],
      [2, (client) => this.#sell(client)],
      [2, (client) => this.#transfer(client)],
      [2, (client) => this.#addTwice(client)],
      [1, (client) => this.#hold(client)],
      [1, (client) => this.#runScript(client)],
      [1, (client) => this.#lock(client)],
      [1, (client) => this.#reply(client.counter(`visit:${this.#ids++}`).set(1, { expiresInMs: 30_000 }))],
    ] satisfies readonly [number, Call][]
  ).flatMap(([share, call]) => Array.from({ length: share }, () => call));

  constructor(nodes: readonly LocalNode[], seed: number, gaps: WriteGaps, options: LedgerOptions) {
    this.#nodes = nodes;
    this.#random = new SeededRandom(seed);
    this.#gaps = gaps;
    this.#options = options;
    this.#plans = new PlanLedger(this.#random, options.seconds, () => this.requests++);
  }

  get admissions(): Admissions {
    return this.#plans.admissions;
  }

  async start(): Promise<void> {
    const urls = this.#nodes.map(({ server }) => server.url);
    const { sdks } = this.#options;
    for (const sdk of [sdks?.new ?? connect, sdks?.old ?? connect])
      this.#clients.push(await sdk(urls, { requestTimeoutMs: 0 }));
    await this.#anyClient().setRule("stock:", { min: 0 });
    await this.#anyClient().setRule("", { retention: `${patienceMs}ms` });
    if (sdks === undefined) await this.startPlans();
    this.#pacing = this.#pace();
  }

  async startPlans(): Promise<void> {
    await this.#plans.start(this.#clients[0] as Client);
    this.#hasPlans = true;
  }

  async stop(): Promise<void> {
    this.#isStopping = true;
    await this.#pacing;
    await Promise.all(this.#inFlight);
    // A client books the rest of its leases when it closes.
    await this.close();
  }

  async close(): Promise<void> {
    this.#isStopping = true;
    await Promise.all(this.#clients.splice(0).map((client) => client.close()));
  }

  /** Compares every counter and invoice, read through every node, with the ledger. Returns the first differences. */
  async compare(nodes: readonly Pick<LocalNode, "name" | "server">[] = this.#nodes): Promise<readonly string[]> {
    const wrong: string[] = [];
    for (const { name, server } of nodes) {
      const client = await connect(server.url, { discover: false, followLeaders: false });
      const check = async ([key, expected]: readonly [string, bigint]): Promise<void> => {
        const found = await client.counter(key).get();
        if (found !== expected) wrong.push(`${name}: ${key} is ${found}, but the ledger has ${expected}`);
      };
      await Promise.all([...this.#values].map(check));
      for (const difference of await this.#plans.compare(client)) wrong.push(`${name}: ${difference}`);
      for (const { id } of await client.holds()) wrong.push(`${name}: hold ${id} is still open`);
      await client.close();
    }
    return wrong.slice(0, 20);
  }

  async #pace(): Promise<void> {
    const startMs = performance.now();
    for (let calls = 0; !this.#isStopping; await delay(paceMs)) {
      const due = ((performance.now() - startMs) * this.#options.callsPerSecond) / 1000;
      for (; calls < due && this.#inFlight.size < callsInFlightMax; calls++) {
        const call = this.#mix[this.#random.below(this.#mix.length)] as Call;
        const running: Promise<void> = call(this.#anyClient())
          .catch((error: unknown) => this.#failed(error))
          .then(() => void this.#inFlight.delete(running));
        this.#inFlight.add(running);
      }
    }
  }

  #failed(error: unknown): void {
    if (!isPassing(error) && !this.#isStopping) this.problems.push(`a call failed: ${String(error)}`);
  }

  async #usePlans(call: "decide" | "decideLocally" | "stream", client: Client): Promise<void> {
    // The SDK of version 1.0 has no plans.
    if (this.#hasPlans && "plans" in client) await this.#plans[call](client);
  }

  async #add(client: Client): Promise<void> {
    const key = this.#anyKey("hits");
    await this.#reply(client.counter(key).add(1));
    this.#book(key, 1n);
  }

  async #read(client: Client): Promise<void> {
    const key = this.#anyKey("hits");
    const acknowledged = this.#values.get(key) ?? 0n;
    const value = await this.#reply(client.counter(key).get());
    if (value < acknowledged) this.problems.push(`${key} is ${value} after ${acknowledged} acknowledged additions`);
  }

  /** Sells more than it restocks, so the bound is often reached. */
  async #sell(client: Client): Promise<void> {
    const [key, amount] = [this.#anyKey("stock"), this.#random.chance(1, 5) ? 3n : -1n];
    try {
      const value = await this.#reply(client.counter(key).add(amount));
      this.#book(key, amount);
      if (value < 0n) this.problems.push(`${key} is ${value}, below its bound`);
    } catch (error) {
      if (!(isQuipuError(error) && error.code === "OUT_OF_BOUNDS")) throw error;
      this.requests++;
    }
  }

  async #transfer(client: Client): Promise<void> {
    const [from, to, amount] = [this.#anyKey("account"), this.#anyKey("account"), BigInt(this.#random.below(100))];
    await this.#reply(client.transaction((each) => [each.add(from, -amount), each.add(to, amount)]));
    this.#book(from, -amount);
    this.#book(to, amount);
  }

  async #addTwice(client: Client): Promise<void> {
    const [key, options] = [this.#anyKey("order"), { idempotencyKey: `order-${this.#ids++}` }];
    const first = await this.#reply(client.counter(key).add(1, options));
    this.#book(key, 1n);
    const second = await this.#reply(this.#anyClient().counter(key).add(1, options));
    if (second !== first) this.problems.push(`${options.idempotencyKey} returned ${first}, and then ${second}`);
  }

  async #hold(client: Client): Promise<void> {
    const length = 1 + this.#random.below(this.#options.heldCountersMax ?? 1);
    const keys = [...new Set(Array.from({ length }, () => this.#anyKey("credit")))];
    const each = (amount: bigint): Record<string, bigint> => Object.fromEntries(keys.map((key) => [key, amount]));
    const used = BigInt(-this.#random.below(10));
    const hold = await this.#reply(client.hold(each(-10n), { forMs: patienceMs }));
    await this.#insist(() => (used === 0n ? hold.release() : hold.settle(each(used))));
    for (const key of keys) this.#book(key, used);
  }

  async #runScript(client: Client): Promise<void> {
    const key = this.#anyKey("script");
    await this.#reply(client.run(["EVAL", addScript, 1, key, 2], { idempotencyKey: `script-${this.#ids++}` }));
    this.#book(key, 2n);
  }

  async #lock(client: Client): Promise<void> {
    const lock = await this.#reply(client.lock(`job:${this.#random.below(1_000)}`, { waitMs: patienceMs }));
    if (lock !== null) await this.#reply(lock.release());
  }

  async #insist(call: () => Promise<unknown>): Promise<void> {
    for (; ; await delay(100)) {
      try {
        return void (await this.#reply(call()));
      } catch (error) {
        if (!isPassing(error)) throw error;
      }
    }
  }

  async #reply<Reply>(request: Promise<Reply>): Promise<Reply> {
    const reply = await request;
    this.requests++;
    return reply;
  }

  #book(key: string, amount: bigint): void {
    this.#values.set(key, (this.#values.get(key) ?? 0n) + amount);
    this.acknowledged++;
    this.#gaps.succeeded();
  }

  #anyKey(kind: keyof typeof keyCounts): string {
    return `${kind}:${this.#random.below(keyCounts[kind])}`;
  }

  #anyClient(): Client {
    return this.#clients[this.#random.below(this.#clients.length)] as Client;
  }
}

/** Each version of the SDK has its own class. */
function isQuipuError(error: unknown): error is QuipuError {
  return error instanceof Error && "code" in error && "outcome" in error;
}

function isPassing(error: unknown): boolean {
  return isQuipuError(error) && error.outcome === "definite" && passingCodes.includes(error.code);
}
