/**
 * Plans: customers stream answers from worker processes, while callers disconnect, workers and a node are killed, and plans
 * change. Then every invoice is compared with a ledger that knows only what the callers have received.
 *
 * Nobody knows exactly what a killed worker has reported. So its passes are first checked to have booked no more than was
 * received, and are then finished with the callers' totals. Quipu must add only the difference.
 */
import { type Random, SeededRandom } from "@quipu/core";
import type { ProgressOutput } from "@quipu/platform/terminal/progress";
import { formatCount } from "@quipu/platform/terminal/table";
import { delay } from "@quipu/testkit/delay";
import { type Client, type Plans, QuipuError, type UsageRow } from "quipudb-client";
import { type Act, type ActEvent, Acts } from "../acts.ts";
import type { DemoResources } from "../demo.ts";
import { dramaActs } from "../drama.ts";
import { startShardedCluster } from "../sharded-cluster.ts";
import { WriteProbe } from "../write-probe.ts";
import { estimateTokens, type Job, lapseMs, timeoutMs } from "./jobs.ts";
import {
  type Account,
  capTokens,
  creditOf,
  included,
  type Invoice,
  invoiceOf,
  paymentTokens,
  plansWith,
} from "./ledger.ts";
import { type Received, WorkerProcess } from "./worker-process.ts";

export interface PlansOptions {
  readonly customers: number;
  readonly shards: number;
  readonly seed: number;
  readonly output: ProgressOutput;
}

export interface PlansResult {
  /** The number of requests with each ending. */
  readonly counts: Readonly<Record<Received["ending"], number>>;
  readonly upgrades: number;
  /** The tokens that killed workers had delivered on their last streams, and the part that they had reported. */
  readonly crashed: { readonly delivered: number; readonly reported: number };
  readonly invoices: readonly (Invoice & { readonly customer: string; readonly ledger: number })[];
  readonly events: readonly ActEvent[];
  /** Everything that was overspent, leaked, lost or charged twice. */
  readonly faults: readonly string[];
}

interface Customer extends Account {
  readonly mayUpgrade: boolean;
  upgrade: Promise<void> | undefined;
  /** The most that its running requests can still add to `received`. */
  asked: number;
  /**
   * The ids that may have a pass that nobody finishes, with the tokens that their callers have received: those of killed
   * workers, and refused ones. The SDK resends a request to a slow node, and never cancels an id that its caller chose, so
   * one copy can be refused and the other admitted.
   */
  readonly orphans: Map<string, number>;
}

const workers = 3;
const customersPerCaller = 4;
const requestsPerCustomer = 12;
const chunksMax = 12;
const chunkTokensMax = 80;
const chunkMsMax = 100;
const dayMs = 86_400_000;

export async function runPlans(options: PlansOptions, resources: DemoResources): Promise<PlansResult> {
  const { cluster, client } = await startShardedCluster(options.shards, timeoutMs, resources);
  const service = new Service(client, options, () => new WorkerProcess(cluster.url, resources));
  await service.open();
  const probe = new WriteProbe(client);
  const note = (text: string): void => void options.output.write(`${text}\n`);
  const [killLeader, restart] = dramaActs() as readonly [Act, Act];
  const script = [service.crash(0), service.raise(), killLeader, service.crash(1), restart, service.crash(2)];
  const requests = requestsPerCustomer * options.customers;
  const acts = new Acts(cluster, script, requests, { note }, probe.gaps);
  await Promise.race([service.run(requests, acts), acts.failure]);
  await acts.finished();
  await probe.stop();
  const result = { ...(await service.close()), events: acts.events };
  await client.close();
  await cluster.stop();
  return result;
}

class Service {
  readonly #client: Client;
  readonly #api: Plans;
  readonly #random: Random;
  readonly #customers: readonly Customer[];
  readonly #startWorker: () => WorkerProcess;
  readonly #workers: WorkerProcess[];
  readonly #startMs = Date.now();
  /** Yesterday, so that no period ends by itself. */
  readonly #periodStart = new Date(this.#startMs - dayMs).toISOString().slice(0, 10);
  readonly #counts = { completed: 0, disconnected: 0, stopped: 0, limited: 0, unpaid: 0, crashed: 0 };
  readonly #faults: string[] = [];
  #requests = 0;
  #isRaised = false;

  constructor(client: Client, { customers, seed }: PlansOptions, startWorker: () => WorkerProcess) {
    this.#client = client;
    this.#api = client.plans();
    this.#random = new SeededRandom(seed);
    this.#startWorker = startWorker;
    this.#workers = Array.from({ length: workers }, startWorker);
    this.#customers = Array.from({ length: customers }, (_, number) => ({
      name: `customer-${number}`,
      plan: number % 3 === 0 ? "pro" : "free",
      mayUpgrade: number % 3 === 1,
      hasCap: number % 2 === 1,
      upgrade: undefined,
      received: 0,
      unreserved: 0,
      asked: 0,
      orphans: new Map(),
    }));
  }

  async open(): Promise<void> {
    await this.#api.apply(plansWith(included.pro, this.#periodStart));
    await Promise.all(this.#customers.filter(({ plan }) => plan === "pro").map((each) => this.#subscribe(each)));
  }

  async #subscribe(customer: Customer): Promise<void> {
    const handle = this.#api.customer(customer.name);
    await handle.set({ plan: "pro", paidMax: customer.hasCap ? { monthly: capTokens } : {} });
    // The payment provider sends its message twice.
    await Promise.all([handle.grant("payment", paymentTokens), handle.grant("payment", paymentTokens)]);
    customer.plan = "pro";
  }

  crash(index: number): Act {
    const worker = (): WorkerProcess => this.#workers[index] as WorkerProcess;
    return {
      what: () => Promise.resolve(`kill -9 worker ${index + 1}, in the middle of its streams`),
      happen: async (stage) => {
        await stage.until("a stream", () => Promise.resolve(worker().isStreaming || undefined));
        const killed = worker().kill();
        this.#workers[index] = this.#startWorker();
        await killed;
      },
    };
  }

  raise(): Act {
    const [from, to] = [included.pro, included.raised].map(formatCount);
    return {
      what: () => Promise.resolve(`the pro plan's allowance rises from ${from} to ${to} tokens`),
      happen: async () => {
        await this.#api.apply(plansWith(included.raised, this.#periodStart));
        this.#isRaised = true;
      },
    };
  }

  async run(requests: number, acts: Acts): Promise<void> {
    const random = this.#random;
    const caller = async (): Promise<void> => {
      while (this.#requests < requests || acts.isUnfinished) {
        // Customers with low numbers are the busy ones, and reach their limits.
        const customer = this.#customers[random.below(1 + random.below(this.#customers.length))] as Customer;
        if (!(await this.#request(customer))) await delay(random.below(chunksMax * chunkMsMax));
        acts.reached(this.#requests);
      }
    };
    await Promise.all(Array.from({ length: Math.ceil(this.#customers.length / customersPerCaller) }, caller));
    await Promise.all(this.#workers.map((worker) => worker.stop()));
  }

  /** Returns true if the caller has received something. */
  async #request(customer: Customer): Promise<boolean> {
    const random = this.#random;
    const chunks = Array.from({ length: 1 + random.below(chunksMax) }, () => ({
      afterMs: random.below(chunkMsMax),
      tokens: 1 + random.below(chunkTokensMax),
    }));
    const tokensMax = chunks.reduce((sum, { tokens }) => sum + tokens, 0);
    // Usage is never moved once it is booked. So that the ledger needs no times, an allowance grows before it is used up.
    const most = customer.received + customer.asked + tokensMax;
    if (most > included.pro && !this.#isRaised) return false;
    customer.asked += tokensMax;
    if (most > included.free && customer.mayUpgrade) await (customer.upgrade ??= this.#subscribe(customer));
    const job: Job = { id: `job-${this.#requests++}`, customer: customer.name, chunks };
    const chunksWanted = random.chance(1, 8) ? 1 + random.below(chunks.length) : Infinity;
    const { ending, tokens } = await (this.#workers[random.below(workers)] as WorkerProcess).call(job, chunksWanted);
    this.#counts[ending] += 1;
    customer.asked -= tokensMax;
    customer.received += tokens;
    customer.unreserved += ending === "crashed" ? tokens : Math.max(0, tokens - estimateTokens);
    if (["crashed", "limited", "unpaid"].includes(ending)) customer.orphans.set(job.id, tokens);
    return tokens > 0;
  }

  /** Ends the period, finishes the passes of killed workers, and compares. */
  async close(): Promise<Omit<PlansResult, "events">> {
    await delay(lapseMs + 1_000);
    await Promise.all(this.#customers.map((customer) => this.#endPeriod(customer)));
    const crashed = this.#checkOrphans(await this.#readInvoices());
    await Promise.all(this.#customers.map((customer) => this.#finishOrphans(customer)));
    const rows = await this.#readInvoices();
    await Promise.all(this.#customers.map((customer) => this.#compare(customer, rows.get(customer.name))));
    const invoices = this.#customers.flatMap(({ name, received }) =>
      received === 0 ? [] : { customer: name, ...amountsOf(rows.get(name)), ledger: received },
    );
    const upgrades = this.#customers.filter(({ upgrade }) => upgrade !== undefined).length;
    return { counts: this.#counts, upgrades, crashed, invoices, faults: this.#faults };
  }

  async #endPeriod({ name }: Customer): Promise<void> {
    const customer = this.#api.customer(name);
    const slots = (await customer.limits()).limits.find((limit) => limit.name === "running");
    if (slots === undefined || slots.left !== slots.size) this.#faults.push(`${name} has lost a slot`);
    await customer.newPeriod("end-of-demo");
  }

  async #readInvoices(): Promise<ReadonlyMap<string, UsageRow>> {
    const rows = await this.#api.usage({ afterMs: this.#startMs, untilMs: Date.now() + dayMs });
    const byCustomer = new Map(rows.map((row) => [row.customer, row]));
    if (byCustomer.size !== rows.length) this.#faults.push("a customer has two invoices");
    return byCustomer;
  }

  /** Only the last streams of killed workers may be missing, and an invoice that lacks something is not final. */
  #checkOrphans(rows: ReadonlyMap<string, UsageRow>): PlansResult["crashed"] {
    const crashed = { delivered: 0, reported: 0 };
    for (const { name, received, orphans } of this.#customers) {
      const delivered = [...orphans.values()].reduce((sum, tokens) => sum + tokens, 0);
      const { included: covered, paid, debt } = amountsOf(rows.get(name));
      const missing = received - covered - paid - debt;
      if (missing < 0 || missing > delivered)
        this.#faults.push(`${name} lacks ${missing} tokens, but killed workers had delivered ${delivered}`);
      if (missing > 0 && rows.get(name)?.isFinal !== false) this.#faults.push(`${name}'s invoice is final too early`);
      crashed.delivered += delivered;
      crashed.reported += delivered - missing;
    }
    return crashed;
  }

  async #finishOrphans({ name, orphans }: Customer): Promise<void> {
    for (const [id, tokens] of orphans) {
      await this.#api.finish(name, id, { tokens }).catch((error: unknown) => {
        // It was never admitted.
        if (tokens > 0 || !(error instanceof QuipuError) || error.code !== "NO_HOLD") throw error;
      });
    }
  }

  async #compare(customer: Customer, row: UsageRow | undefined): Promise<void> {
    const { name, unreserved } = customer;
    const credit = Number(await this.#client.counter(`api:credit:{${name}}`).get());
    const found = JSON.stringify({ ...amountsOf(row), credit, isFinal: row?.isFinal ?? true });
    const expected = JSON.stringify({ ...invoiceOf(customer), credit: creditOf(customer), isFinal: true });
    if (found !== expected) this.#faults.push(`${name} has ${found}; the ledger says ${expected}`);
    if (amountsOf(row).debt > unreserved) this.#faults.push(`${name} was admitted beyond its limit`);
  }
}

function amountsOf(row: UsageRow | undefined): Invoice {
  return { included: Number(row?.included ?? 0), paid: Number(row?.paid ?? 0), debt: Number(row?.debt ?? 0) };
}
