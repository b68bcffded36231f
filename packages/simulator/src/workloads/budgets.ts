/**
 * Budgets: each turn is a new customer, who buys credit that lasts and credit that ends soon, and runs two jobs around
 * that end and the end of a window. What the customer has seen says which credit must have paid for each job.
 */
import { namedResult } from "@quipu/core";
import type { OutcomeValue, Rule } from "@quipu/state";
import { check } from "../failure.ts";
import { millisecondWindow } from "../model/windows.ts";
import { bytesOf, outcomeText } from "../text.ts";
import {
  itemsOf,
  type MixedWorkload,
  named,
  numberOf,
  type ReadState,
  scriptCall,
  transaction,
  type WorkloadOptions,
} from "./workload.ts";

const windowMs = 200;
const lasting = 100;
/** Enough for both jobs and the fee. */
const ending = 70;
const estimate = 30;
const fee = 5;
const retryUsMax = 50_000;
const payFee = "redis.call('DECRBY', KEYS[1], ARGV[1]) return redis.call('INCRBY', KEYS[2], ARGV[1])";

/** The workload "quotas" sends these with its own rules. */
export const budgetRules: readonly Rule[] = [
  { database: 0, prefix: bytesOf("credit "), minimum: 0 },
  { database: 0, prefix: bytesOf("use "), window: millisecondWindow(windowMs) },
];

interface Customer {
  readonly credit: string;
  /** The least and the most that must be left of the lasting credit. */
  least: number;
  most: number;
}

interface Job {
  readonly id: string;
  readonly customer: Customer;
  /** The job was admitted in the window with this end, or in an earlier one. */
  readonly windowEndMs: number;
}

export class BudgetWorkload implements MixedWorkload {
  readonly #options: WorkloadOptions;
  readonly #logTimeMs: () => number;
  readonly #customers: Customer[] = [];
  #revenue = 0;

  /** `logTimeMs` returns the latest log time of any shard. */
  constructor(options: WorkloadOptions, logTimeMs: () => number) {
    this.#options = options;
    this.#logTimeMs = logTimeMs;
  }

  async open(): Promise<void> {
    const { asker, effects } = this.#options;
    while (effects.get("rules changed") === 0) await asker.pause(retryUsMax);
  }

  async step(): Promise<void> {
    const { asker, random, effects } = this.#options;
    const number = this.#customers.length;
    const name = random.chance(1, 2) ? `{${number}}` : `${number}`;
    const customer = { credit: `credit ${name}`, least: lasting, most: lasting };
    this.#customers.push(customer);
    const grant = { type: "grant", ...named(customer.credit) } as const;
    const payment = { ...grant, id: bytesOf("paid"), amount: lasting, expiresAtMs: null };
    await asker.insist(payment);
    // Many runs have only one customer, so its first job has time to begin before the gift ends, and outlasts it.
    const outlasts = number === 0;
    const lifetimeMs = !outlasts && random.chance(1, 2) ? 200 : 800;
    const gift = { ...grant, id: bytesOf("gift"), amount: ending, expiresAtMs: this.#logTimeMs() + lifetimeMs };
    // A slow request may come after the end.
    await asker.insist(gift, "INVALID_ARGUMENT");
    const first = await this.#admit(`job ${name}a`, customer);
    await (outlasts ? asker.pause(retryUsMax, 1_000 * lifetimeMs) : asker.pause(2_000 * lifetimeMs));
    const { granted } = creditOf(await asker.insist({ type: "info", ...named(customer.credit) }));
    if (granted === estimate) effects.count("hold outlived its grant");
    const later = granted < ending ? "lasting" : "either";
    const [second] = await Promise.all([this.#admit(`job ${name}b`, customer), this.#payFee(customer, later)]);
    await this.#settle(first, granted > 0 ? "grant" : "lasting");
    await this.#settle(second, later);
    const again = await asker.insist(payment);
    check(numberOf(itemsOf(again)[0]) === 0, "applied-too-often", () => `${customer.credit} got a payment twice`);
  }

  async #admit(id: string, customer: Customer): Promise<Job> {
    const how = { lifetimeMs: this.#options.random.chance(1, 5) ? 300 : 5_000, owner: null, upTo: false, spread: null };
    await this.#options.asker.insist(
      { type: "hold", ...named(id), ...how, amounts: amountsOf(id, customer, estimate) },
      "HOLD_ENDED",
    );
    return { id, customer, windowEndMs: (Math.floor(this.#logTimeMs() / windowMs) + 1) * windowMs };
  }

  async #payFee(customer: Customer, payer: Payer): Promise<void> {
    const { asker, random } = this.#options;
    const { credit } = customer;
    const additions = [
      { type: "add", ...named(credit), delta: -fee },
      { type: "add", ...named("revenue"), delta: fee },
    ] as const;
    const isScript = random.chance(1, 2);
    const command = isScript ? scriptCall(payFee, [credit, "revenue"], [`${fee}`]) : transaction("all", additions);
    const outcome = await asker.askUntilKnown(`fee ${credit}`, command);
    if (asker.mayBeShortage(outcome)) return;
    check(outcome.type !== "error", "reply-differs", () => `a fee answered ${outcomeText(outcome)}`);
    this.#charge(customer, fee, payer);
  }

  async #settle({ id, customer, windowEndMs }: Job, payer: Payer): Promise<void> {
    const { asker, random, effects } = this.#options;
    const used = 1 + random.below(estimate);
    const amounts = [...amountsOf(id, customer, used), { key: bytesOf("revenue"), delta: used }];
    const outcome = await asker.askUntilKnown(id, {
      type: "settle",
      ...named(id),
      amounts,
      counters: [],
      indexes: [],
      parts: 0,
    });
    const [, , present, , past] = itemsOf(outcome);
    const counted = numberOf(present) + (past === undefined ? 0 : numberOf(itemsOf(past)[1]));
    check(
      counted === used,
      "reply-differs",
      () => `${id} used ${used}, and its settlement answered ${outcomeText(outcome)}`,
    );
    const isLate = outcomeText(outcome).includes("LATE");
    this.#charge(customer, used, isLate ? "either" : payer);
    if (past !== undefined) effects.count("hold outlived its window");
    if (isLate) return;
    const endMs = numberOf(
      await asker.insist({ type: "timeToLive", ...named(`use ${id}`), unit: "ms", absolute: true }),
    );
    check(
      endMs <= windowEndMs,
      "reply-differs",
      () => `${id} was admitted before ${windowEndMs}, and counts until ${endMs}`,
    );
  }

  #charge(customer: Customer, amount: number, payer: Payer): void {
    this.#revenue += amount;
    if (payer !== "grant") customer.least -= amount;
    if (payer === "lasting") customer.most -= amount;
  }

  checkState(read: ReadState): void {
    for (const { credit, least, most } of this.#customers) {
      const { value, granted } = creditOf(read({ type: "info", ...named(credit) }));
      const left = value - granted;
      check(left >= least, "applied-too-often", () => `${credit} has ${left} that last, less than ${least}`);
      check(left <= most, "acknowledged-lost", () => `${credit} has ${left} that last, more than ${most}`);
    }
    const revenue = numberOf(read({ type: "get", ...named("revenue") }));
    check(revenue === this.#revenue, "transaction-torn", () => `the revenue is ${revenue}, not ${this.#revenue}`);
  }
}

/** The credit that must pay for something. */
type Payer = "grant" | "lasting" | "either";

function amountsOf(job: string, { credit }: Customer, amount: number): { key: Uint8Array; delta: number }[] {
  return [
    { key: bytesOf(credit), delta: -amount },
    { key: bytesOf(`use ${job}`), delta: amount },
  ];
}

/** Reads the value, and what is left or held of the grant that ends, from the outcome of `info`. */
function creditOf(info: OutcomeValue): { readonly value: number; readonly granted: number } {
  const { value, grants } = namedResult("info", itemsOf(info));
  const listed = (grants === undefined ? [] : itemsOf(grants)).map((each) => namedResult("listedGrant", itemsOf(each)));
  const gift = listed.find(({ expiresAtMs }) => expiresAtMs?.type === "integer");
  return { value: numberOf(value), granted: numberOf(gift?.left) + numberOf(gift?.held) };
}
