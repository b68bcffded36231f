/**
 * Budgets: thousands of customers stream jobs over the end of a period, at which their free credit ends too, while nodes
 * are killed, payments are refunded and plans change. An independent ledger, which knows only what each job used and when
 * it reserved that, says what every credit and every invoice must be.
 */
import { type Random, SeededRandom } from "@quipu/core";
import type { ProgressOutput } from "@quipu/platform/terminal/progress";
import { delay } from "@quipu/testkit/delay";
import { type Amounts, type Client, type Hold, isFailureOf, type UsageWindow } from "quipudb-client";
import { type ActEvent, Acts } from "./acts.ts";
import type { DemoResources } from "./demo.ts";
import { dramaActs } from "./drama.ts";
import { startShardedCluster } from "./sharded-cluster.ts";
import { WriteProbe } from "./write-probe.ts";

export interface BudgetOptions {
  readonly customers: number;
  readonly shards: number;
  readonly seed: number;
  readonly output: ProgressOutput;
}

type Fate = "settled" | "settledAfterEnd" | "failed" | "vanished" | "refused";
type Change = "growths" | "refunds" | "chargebacks" | "upgrades";

/** The tokens in the closed window of a key, as Quipu and the ledger have them. */
interface Invoice {
  readonly key: string;
  readonly tokens: number;
  readonly ledger: number;
}

export interface BudgetResult {
  /** The number of jobs with each outcome. */
  readonly counts: Readonly<Record<Fate, number>>;
  readonly changes: Readonly<Record<Change, number>>;
  readonly invoices: readonly Invoice[];
  readonly tokens: number;
  readonly counters: number;
  readonly events: readonly ActEvent[];
  /** Everything that was overspent, leaked, lost or charged twice. */
  readonly faults: readonly string[];
}

const callers = 400;
const [free, paid, topUp] = [400, 500, 1_000];
/** The tokens that a job reserves at a time, and those that an upgrade adds to a limit. */
const [step, upgrade] = [150, 400];
const [perTeam, perOrganisation] = [5, 20];
/** The least time from the start to the end of the period, and the time for which jobs come after it. */
const [beforeEndMs, afterEndMs] = [20_000, 12_000];
const streamMsMax = 600;
/** Longer than any job waits for a node, so that none is settled late. */
const holdMs = 300_000;
/** The holds of jobs that vanish are short, so that the demo sees them expire. */
const shortHoldMs = 2_000;
const requestTimeoutMs = 60_000;
/** The clocks of the processes differ by less. */
const clockErrorMs = 20;

/** The period before the end, or the one after it. */
type Period = "before" | "after";

/** The ledger's account of a limit: what jobs have used, by the period in which they reserved it. */
interface Quota {
  readonly key: string;
  limit: number;
  isUpgraded: boolean;
  readonly used: Record<Period, number>;
}

interface Customer {
  /** The key of its credit. */
  readonly credit: string;
  /** The limits of its key, team and organisation. */
  readonly quotas: readonly [Quota, Quota, Quota];
  /** The number of its jobs in progress. */
  running: number;
  topUp: "paid" | "refunding" | "refunded" | "chargedBack";
  /** The part of the top-up that was not taken back. */
  topUpKept: number;
}

export async function runBudgets(options: BudgetOptions, resources: DemoResources): Promise<BudgetResult> {
  const { cluster, client } = await startShardedCluster(options.shards, requestTimeoutMs, resources);
  const gateway = new Gateway(client, options);
  await gateway.open();
  const probe = new WriteProbe(client);
  const note = (text: string): void => void options.output.write(`${text}\n`);
  // With a mark of 0, one event follows the other. The first comes just before the end of the period.
  const acts = new Acts(cluster, dramaActs(), 0, { note }, probe.gaps);
  const ending = delay(gateway.endMs - Date.now()).then(() => note("the period ends, and all free credit expires"));
  await Promise.race([Promise.all([gateway.run(acts), ending]), acts.failure]);
  await acts.finished();
  await probe.stop();
  const result = { ...(await gateway.compare()), events: acts.events };
  await client.close();
  await cluster.stop();
  return result;
}

class Gateway {
  /** The end of the period. {@link Gateway.open} sets it. */
  endMs = 0;
  readonly #client: Client;
  readonly #random: Random;
  readonly #quotas = new Map<string, Quota>();
  readonly #customers: readonly Customer[];
  readonly #counts: Record<Fate, number> = { settled: 0, settledAfterEnd: 0, failed: 0, vanished: 0, refused: 0 };
  readonly #changes: Record<Change, number> = { growths: 0, refunds: 0, chargebacks: 0, upgrades: 0 };
  readonly #faults: string[] = [];
  #jobs = 0;
  #tokens = 0;

  constructor(client: Client, { customers, seed }: BudgetOptions) {
    this.#client = client;
    this.#random = new SeededRandom(seed);
    this.#customers = Array.from({ length: customers }, (_, customer) => {
      const number = Math.floor(customer / perOrganisation);
      // Every tenth organisation has no hash tag, so that its jobs are transactions over shards.
      const of = number % 10 === 0 ? `${number}` : `{${number}}`;
      const quotas = [
        this.#quota(`use:${of}:key${customer}`, 600 + 400 * (customer % 4)),
        this.#quota(`use:${of}:team${Math.floor(customer / perTeam)}`, 4_000),
        this.#quota(`use:${of}`, 14_000),
      ] as const;
      return { credit: `credit:${of}:${customer}`, quotas, running: 0, topUp: "paid", topUpKept: topUp };
    });
  }

  #quota(key: string, limit: number): Quota {
    const quota = this.#quotas.get(key) ?? { key, limit, isUpgraded: false, used: { before: 0, after: 0 } };
    this.#quotas.set(key, quota);
    return quota;
  }

  async open(): Promise<void> {
    const client = this.#client;
    const startMs = Date.now();
    await client.setRule("credit:", { min: 0 });
    await Promise.all([
      ...[...this.#quotas.values()].map(({ key, limit }) => client.counter(key).setRule({ max: limit })),
      ...this.#customers.map((customer) => this.#pay(customer)),
    ]);
    // A slow machine gets more time, so that its jobs still start before the end.
    this.endMs = Math.ceil((startMs + Math.max(beforeEndMs, 3 * (Date.now() - startMs))) / 1_000) * 1_000;
    await client.setRule("use:", { every: "day", from: new Date(this.endMs).toISOString().slice(0, 19), keep: 3 });
    await Promise.all(this.#customers.map((customer) => this.#welcome(customer)));
  }

  async #pay(customer: Customer): Promise<void> {
    const credit = this.#client.counter(customer.credit);
    await credit.grant("payment", paid);
    await credit.grant("top-up", topUp);
  }

  async #welcome({ credit }: Customer): Promise<void> {
    await this.#client.counter(credit).grant("welcome", free, { expiresAtMs: this.endMs });
  }

  async run(acts: Acts): Promise<void> {
    const random = this.#random;
    const caller = async (): Promise<void> => {
      while (Date.now() < this.endMs + afterEndMs || acts.isUnfinished || Object.values(this.#changes).includes(0)) {
        // Customers with low numbers are the busy ones, and reach their limits.
        const customer = this.#customers[random.below(1 + random.below(this.#customers.length))] as Customer;
        await this.#webhooks(customer);
        customer.running += 1;
        const fate = customer.topUp === "refunding" ? "refused" : await this.#job(customer);
        customer.running -= 1;
        this.#counts[fate] += 1;
        this.#jobs += 1;
        if (Date.now() >= this.endMs - streamMsMax) acts.reached(this.#jobs);
        if (fate === "refused") await delay(random.below(streamMsMax));
      }
    };
    await Promise.all(Array.from({ length: callers }, caller));
  }

  /** Now and then, the payment provider repeats a payment, takes one back, or reports an upgrade. */
  async #webhooks(customer: Customer): Promise<void> {
    const [random, credit, [own]] = [this.#random, this.#client.counter(customer.credit), customer.quotas];
    if (random.chance(1, 20)) await Promise.all([this.#welcome(customer), this.#pay(customer)]);
    if (random.chance(1, 40) && !own.isUpgraded) {
      [own.isUpgraded, own.limit] = [true, own.limit + upgrade];
      await despiteConflicts(() => this.#client.counter(own.key).setRule({ max: own.limit }));
      this.#changes.upgrades += 1;
    }
    if (!random.chance(1, 30) || customer.topUp !== "paid") return;
    // The ledger knows what a refund leaves only if no job runs. A chargeback leaves nothing in any case.
    const chargeback = customer.running > 0;
    customer.topUp = chargeback ? "chargedBack" : "refunding";
    const { before, after } = own.used;
    customer.topUpKept = chargeback ? 0 : Math.max(0, before + after - Math.min(free, before) - paid);
    const { spent } = await despiteConflicts(() => credit.revoke("top-up", { chargeback }));
    this.#changes[chargeback ? "chargebacks" : "refunds"] += 1;
    if (chargeback) return;
    customer.topUp = "refunded";
    if (Number(spent) !== customer.topUpKept)
      this.#faults.push(`${credit.key} had spent ${spent} of its top-up; the ledger says ${customer.topUpKept}`);
  }

  /** Makes a reservation. Returns its period, or undefined if the call lasted over the end, so that the ledger cannot tell. */
  async #reserve(call: () => Promise<unknown>): Promise<Period | "refused" | undefined> {
    const isAfter = Date.now() > this.endMs + clockErrorMs;
    try {
      await call();
    } catch (error) {
      if (isFailureOf("hold", error) && ["OUT_OF_BOUNDS", "ABORTED", "HOLD_ENDED"].includes(error.code))
        return "refused";
      throw error;
    }
    return isAfter ? "after" : Date.now() < this.endMs - clockErrorMs ? "before" : undefined;
  }

  /** A job holds one step, and may grow by more. It uses each step completely, except for the last. */
  async #job({ credit, quotas }: Customer): Promise<Fate> {
    const random = this.#random;
    const totals = (tokens: number): Amounts => ({
      [credit]: -tokens,
      ...Object.fromEntries(quotas.map(({ key }) => [key, tokens])),
    });
    let used = 0;
    const note = (period: Period, tokens: number): void => {
      for (const quota of quotas) quota.used[period] += tokens;
      this.#tokens += tokens;
      used += tokens;
    };
    const vanishes = random.chance(1, 30);
    let hold!: Hold;
    let period = await this.#reserve(async () => {
      hold = await this.#client.hold(totals(step), { forMs: vanishes ? shortHoldMs : holdMs });
    });
    if (period === "refused") return "refused";
    if (period !== undefined && vanishes) {
      // Its part stays booked, unless the hold has expired first.
      const tokens = 1 + random.below(step);
      if ((await this.#reserve(() => hold.settlePart(totals(tokens)))) !== "refused") note(period, tokens);
    }
    if (vanishes) return "vanished";
    if (period === undefined || random.chance(1, 20)) return await hold.release().then(() => "failed");
    while (period === "before" || period === "after") {
      await delay(random.below(streamMsMax));
      const isLast = random.chance(2, 3);
      note(period, isLast ? 1 + random.below(step) : step);
      if (isLast) break;
      await hold.settlePart(totals(used));
      period = await this.#reserve(() => hold.grow(totals(used + step)));
      if (period !== "refused") this.#changes.growths += 1;
    }
    const { pastWindows } = await hold.settle(totals(used));
    return pastWindows.length > 0 ? "settledAfterEnd" : "settled";
  }

  async compare(): Promise<Omit<BudgetResult, "events">> {
    // The parts of an expired hold on other shards follow within a second.
    await delay(shortHoldMs + 3_000);
    await Promise.all(this.#customers.map((customer) => this.#checkCredit(customer)));
    const found = new Map<string, readonly UsageWindow[]>();
    for await (const { key, windows } of this.#client.windows({ prefix: "use:" })) {
      if (found.has(key) || !this.#quotas.has(key)) this.#faults.push(`${key} is listed more than once`);
      found.set(key, windows);
    }
    const invoices = [...this.#quotas.values()].flatMap((quota) => this.#invoiceOf(quota, found.get(quota.key) ?? []));
    const counters = this.#quotas.size + this.#customers.length;
    return {
      counts: this.#counts,
      changes: this.#changes,
      tokens: this.#tokens,
      counters,
      invoices,
      faults: this.#faults,
    };
  }

  async #checkCredit({ credit: key, quotas, topUp: state, topUpKept }: Customer): Promise<void> {
    const [info, { before, after }] = [await this.#client.counter(key).info(), quotas[0].used];
    // The free credit pays for what was reserved before its end.
    const [value, expected] = [Number(info?.value), paid + topUpKept + Math.min(free, before) - before - after];
    if (value !== expected) this.#faults.push(`${key} is ${value}; the ledger says ${expected}`);
    if (value < (state === "chargedBack" ? -topUp : 0)) this.#faults.push(`${key} was overspent`);
    if (info?.holds !== 0) this.#faults.push(`${key} is still held`);
  }

  /** Compares both windows of a quota with the ledger, and returns the invoice for the closed one, if it was used. */
  #invoiceOf({ key, limit, used: { before, after } }: Quota, windows: readonly UsageWindow[]): readonly Invoice[] {
    const listed = windows
      .map(({ used, state, holds }) => `${used} ${state}${holds > 0 ? " and held" : ""}`)
      .join(", ");
    const expected = [...(before > 0 ? [`${before} final`] : []), ...(after > 0 ? [`${after} open`] : [])].join(", ");
    if (listed !== expected) this.#faults.push(`${key} has the windows [${listed}]; the ledger says [${expected}]`);
    if (Math.max(before, after) > limit) this.#faults.push(`${key} was overspent`);
    const closed = windows.filter(({ endMs }) => endMs === this.endMs);
    return closed.map(({ used }) => ({ key, tokens: Number(used), ledger: before }));
  }
}

/** Repeats a call over shards that has given way to others. It has changed nothing then. */
async function despiteConflicts<Result>(call: () => Promise<Result>): Promise<Result> {
  for (;;) {
    try {
      return await call();
    } catch (error) {
      if (!isFailureOf("settle", error) || error.code !== "ABORTED") throw error;
    }
  }
}
