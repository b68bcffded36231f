/**
 * Budgets: thousands of customers stream jobs over the end of a period, at which their free credit ends too, while nodes
 * are killed. An independent ledger, which knows only what each job used and when it was admitted, says what every
 * counter must have.
 */
import { LocalCluster } from "@quipu/connectors/local-cluster/local-cluster";
import { type Random, SeededRandom } from "@quipu/core";
import type { ProgressOutput } from "@quipu/platform/terminal/progress";
import { delay } from "@quipu/testkit/delay";
import { type Client, connect, isFailureOf } from "quipudb-client";
import { type ActEvent, Acts } from "./acts.ts";
import type { DemoResources } from "./demo.ts";
import { dramaActs } from "./drama.ts";
import { WriteProbe } from "./write-probe.ts";

export interface BudgetOptions {
  readonly customers: number;
  readonly shards: number;
  readonly seed: number;
  readonly output: ProgressOutput;
}

type Fate = "settled" | "settledAfterEnd" | "failed" | "vanished" | "refused";

export interface BudgetResult {
  /** The number of jobs with each outcome. */
  readonly counts: Readonly<Record<Fate, number>>;
  readonly tokens: number;
  readonly counters: number;
  readonly events: readonly ActEvent[];
  /** Everything that was overspent, leaked, lost or charged twice. */
  readonly faults: readonly string[];
}

const callers = 400;
const [paid, free, estimate] = [1_500, 400, 200];
const [perTeam, perOrganisation] = [5, 20];
/** The time from the first rule to the end of the period, and the time for which jobs come after it. */
const [beforeEndMs, afterEndMs] = [20_000, 12_000];
const streamMsMax = 600;
/** Longer than any job waits for a node, so that none is settled late. */
const holdMs = 300_000;
/** The holds of jobs that vanish are short, so that the demo sees them expire. */
const shortHoldMs = 2_000;
const requestTimeoutMs = 60_000;
/** The clocks of the processes differ by less. */
const clockErrorMs = 20;

/** What jobs have used of one counter, by the time of their admission. It is unsure if the call lasted over the end. */
interface Account {
  readonly key: string;
  /** The limit for each period. Undefined for credit. */
  readonly limit: number | undefined;
  readonly used: Record<"before" | "unsure" | "after", number>;
}

export async function runBudgets(options: BudgetOptions, resources: DemoResources): Promise<BudgetResult> {
  const cluster = await LocalCluster.prepare({
    directory: resources.directory,
    nodes: 3,
    startTimeoutMs: 2 * requestTimeoutMs,
    extraArguments: ["--log-level", "error", "--shards", String(options.shards)],
  });
  resources.cluster = cluster;
  await cluster.startNodes();
  const client = await connect(cluster.url, { requestTimeoutMs });
  resources.client = client;
  const gateway = new Gateway(client, options);
  await gateway.open();
  const probe = new WriteProbe(client);
  const note = (text: string): void => void options.output.write(`${text}\n`);
  // With a mark of 0, one event follows the other. The first comes just before the end of the period.
  const acts = new Acts(cluster, dramaActs(), 0, { note }, probe.gaps);
  const ending = delay(gateway.endMs - Date.now()).then(() => note("the period ends, and all free credit with it"));
  await Promise.race([Promise.all([gateway.run(acts), ending]), acts.failure]);
  await acts.finished();
  await probe.stop();
  const result = { ...(await gateway.compare()), events: acts.events };
  await client.close();
  await cluster.stop();
  return result;
}

class Gateway {
  readonly endMs: number = Math.ceil((Date.now() + beforeEndMs) / 1_000) * 1_000;
  readonly #client: Client;
  readonly #random: Random;
  readonly #ledger = new Map<string, Account>();
  /** For each customer: its credit, and the limits of key, team and organisation. */
  readonly #customers: readonly (readonly [Account, ...Account[]])[];
  readonly #counts: Record<Fate, number> = { settled: 0, settledAfterEnd: 0, failed: 0, vanished: 0, refused: 0 };
  #jobs = 0;
  #tokens = 0;

  constructor(client: Client, { customers, seed }: BudgetOptions) {
    this.#client = client;
    this.#random = new SeededRandom(seed);
    this.#customers = Array.from({ length: customers }, (_, customer) => {
      const number = Math.floor(customer / perOrganisation);
      // Every tenth organisation has no hash tag, so that its jobs are transactions over shards.
      const of = number % 10 === 0 ? `${number}` : `{${number}}`;
      return [
        this.#account(`credit:${of}:${customer}`, undefined),
        this.#account(`use:${of}:key${customer}`, 600 + 400 * (customer % 4)),
        this.#account(`use:${of}:team${Math.floor(customer / perTeam)}`, 4_000),
        this.#account(`use:${of}`, 14_000),
      ];
    });
  }

  #account(key: string, limit: number | undefined): Account {
    const account = this.#ledger.get(key) ?? { key, limit, used: { before: 0, unsure: 0, after: 0 } };
    this.#ledger.set(key, account);
    return account;
  }

  async open(): Promise<void> {
    const client = this.#client;
    await client.setRule("credit:", { min: 0 });
    await client.setRule("use:", { every: "day", from: new Date(this.endMs).toISOString().slice(0, 19) });
    await Promise.all(
      [...this.#ledger.values()].map(({ key, limit }) =>
        limit === undefined ? this.#pay(key) : client.counter(key).setRule({ max: limit }),
      ),
    );
  }

  async #pay(key: string): Promise<void> {
    const credit = this.#client.counter(key);
    await Promise.all([credit.grant("payment", paid), credit.grant("welcome", free, { expiresAtMs: this.endMs })]);
  }

  async run(acts: Acts): Promise<void> {
    const caller = async (): Promise<void> => {
      while (Date.now() < this.endMs + afterEndMs || acts.isUnfinished) {
        const fate = await this.#job();
        this.#counts[fate] += 1;
        this.#jobs += 1;
        if (Date.now() >= this.endMs - streamMsMax) acts.reached(this.#jobs);
        if (fate === "refused") await delay(this.#random.below(streamMsMax));
      }
    };
    await Promise.all(Array.from({ length: callers }, caller));
  }

  async #job(): Promise<Fate> {
    const random = this.#random;
    // Customers with low numbers are the busy ones, and reach their limits.
    const accounts = this.#customers[random.below(1 + random.below(this.#customers.length))] as readonly [Account];
    const amountsOf = (tokens: number): Record<string, number> =>
      Object.fromEntries(accounts.map(({ key, limit }) => [key, limit === undefined ? -tokens : tokens]));
    // The payment provider reports a payment again.
    if (random.chance(1, 20)) await this.#pay(accounts[0].key);
    const vanishes = random.chance(1, 30);
    const isAfter = Date.now() > this.endMs + clockErrorMs;
    const hold = await this.#client
      .hold(amountsOf(estimate), { forMs: vanishes ? shortHoldMs : holdMs })
      .catch((error: unknown) => {
        if (isFailureOf("hold", error) && ["OUT_OF_BOUNDS", "CONFLICT", "HOLD_ENDED"].includes(error.code))
          return undefined;
        throw error;
      });
    if (hold === undefined) return "refused";
    const period = isAfter ? "after" : Date.now() < this.endMs - clockErrorMs ? "before" : "unsure";
    await delay(random.below(streamMsMax));
    if (vanishes) return "vanished";
    if (random.chance(1, 20)) return await despiteConflicts(() => hold.release()).then(() => "failed");
    const tokens = 1 + random.below(estimate);
    const { pastWindows } = await despiteConflicts(() => hold.settle(amountsOf(tokens)));
    for (const { used } of accounts) used[period] += tokens;
    this.#tokens += tokens;
    return pastWindows.length > 0 ? "settledAfterEnd" : "settled";
  }

  async compare(): Promise<Omit<BudgetResult, "events">> {
    // The parts of an expired hold on other shards follow within a second.
    await delay(shortHoldMs + 3_000);
    const faults = await Promise.all([...this.#ledger.values()].map((account) => this.#faultsOf(account)));
    return { counts: this.#counts, tokens: this.#tokens, counters: this.#ledger.size, faults: faults.flat() };
  }

  async #faultsOf({ key, limit, used: { before, unsure, after } }: Account): Promise<readonly string[]> {
    const info = await this.#client.counter(key).info();
    const value = Number(info?.value ?? 0);
    // The free credit pays for the jobs that were admitted before its end.
    const creditWith = (early: number): number => paid + Math.min(free, early) - before - unsure - after;
    const [least, most] =
      limit === undefined ? [creditWith(before), creditWith(before + unsure)] : [after, after + unsure];
    const faults: string[] = [];
    if (value < least || value > most) faults.push(`${key} is ${value}; the ledger says ${least} to ${most}`);
    const isOver = limit === undefined ? value < 0 : value > limit || before + unsure + after - value > limit;
    if (isOver) faults.push(`${key} was overspent`);
    if ((info?.holds ?? 0) > 0) faults.push(`${key} is still held`);
    return faults;
  }
}

/** Repeats a call over shards that has given way to others. It has changed nothing then. */
async function despiteConflicts<Result>(call: () => Promise<Result>): Promise<Result> {
  for (;;) {
    try {
      return await call();
    } catch (error) {
      if (!isFailureOf("settle", error) || error.code !== "CONFLICT") throw error;
    }
  }
}
