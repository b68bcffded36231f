/** The plan decisions of an endurance run, and a ledger of the tokens that they have admitted. The invoices must match it. */
import type { SeededRandom } from "@quipu/core";
import type { Client, Pass, PlanDefinition } from "quipudb-client";
import { delay } from "../delay.ts";

export interface Admissions {
  all: number;
  /** Those that a client has made from a lease, without a request. */
  leased: number;
}

/** `api:` has requests with known amounts. `llm:` has streams, under a limit that all its customers share. */
const prefixes = ["api:", "llm:"] as const;
type Prefix = (typeof prefixes)[number];

const sharedKey = "llm:provider:{:shared}";
const usualCustomers = 100;
/** These are asked for often enough to get leases. */
const busyCustomers = 2;
const plenty = 10 ** 12;
/** Longer than any outage, and much shorter than the time for which the nodes remember a pass. */
const timeoutMs = 120_000;

interface Account {
  readonly name: string;
  readonly plan: "usual" | "busy";
  /** An account without credit is refused once its allowance is used. */
  readonly hasCredit: boolean;
  tokens: number;
}

export class PlanLedger {
  readonly admissions: Admissions = { all: 0, leased: 0 };
  readonly #random: SeededRandom;
  readonly #onReply: () => void;
  readonly #allowances: Readonly<Record<Account["plan"], number>>;
  readonly #usual = accountsOf("usual", usualCustomers, (at) => at % 10 > 0);
  readonly #busy = accountsOf("busy", busyCustomers, (at) => at > 0);
  // A pass that lapses in an outage may overdraw, so only those with credit stream.
  readonly #streaming = accountsOf("usual", usualCustomers, () => true);
  readonly #accounts: Readonly<Record<Prefix, readonly Account[]>> = {
    "api:": [...this.#usual, ...this.#busy],
    "llm:": this.#streaming,
  };

  /** The allowances last for about half of a run of `seconds`. `onReply` hears of each request that a server has answered. */
  constructor(random: SeededRandom, seconds: number, onReply: () => void) {
    this.#random = random;
    this.#onReply = onReply;
    this.#allowances = { usual: Math.ceil(10 * seconds), busy: Math.ceil(1_250 * seconds) };
  }

  async start(client: Client): Promise<void> {
    // No period ends during the run.
    const period = { every: "year", from: `${new Date().toISOString().slice(0, 7)}-01` };
    const planOf = (included: number): PlanDefinition => ({
      requests: { meter: "requests", per: "key", rate: "1000/second", burst: 100_000 },
      quota: { meter: "tokens", max: plenty, every: "minute" },
      // oxlint-disable-next-line unicorn/no-thenable -- `then` is text, so nothing takes this for a promise.
      yearly: { meter: "tokens", included, then: "credit", every: "period" },
    });
    const [usual, busy] = [planOf(this.#allowances.usual), planOf(this.#allowances.busy)];
    await client.plans("api:").apply({ period, plans: { usual, busy } });
    await client.plans("llm:").apply({
      period,
      plans: { usual: { ...usual, running: { concurrent: 8 } } },
      shared: { provider: { meter: "tokens", max: plenty } },
    });
    for (const prefix of prefixes) {
      const signUp = async ({ name, plan, hasCredit }: Account): Promise<void> => {
        const customer = client.plans(prefix).customer(name);
        await customer.set({ plan });
        if (hasCredit) await customer.grant("payment", plenty);
      };
      await Promise.all(this.#accounts[prefix].map(signUp));
    }
  }

  async decide(client: Client): Promise<void> {
    await this.#admit(client, this.#anyOf(this.#usual), false);
  }

  async decideLocally(client: Client): Promise<void> {
    await this.#admit(client, this.#anyOf(this.#busy), true);
  }

  /** Uses up to twice its estimate, in two steps. */
  async stream(client: Client): Promise<void> {
    const account = this.#anyOf(this.#streaming);
    const options = { per: { key: "k" }, estimate: { tokens: 100 }, timeoutMs };
    const pass = await client.plans("llm:").admit(account.name, { requests: 1 }, options);
    this.#count(pass, false);
    if (!pass.allowed) return;
    for (const tokens of [this.#anyTokens(), this.#anyTokens()]) {
      pass.use({ tokens });
      account.tokens += tokens;
      await delay(this.#random.below(100));
    }
    await pass.finish();
    this.#onReply();
  }

  /** Returns the differences between the books and the ledger. All leases must have been given back. */
  async compare(client: Client): Promise<readonly string[]> {
    const wrong: string[] = [];
    const expect = (what: string, found: bigint, expected: bigint | number): void => {
      if (found !== BigInt(expected)) wrong.push(`${what} is ${found}, but should be ${expected}`);
    };
    for (const prefix of prefixes) {
      const rows = new Map((await client.plans(prefix).usage()).map((row) => [row.customer, row]));
      for (const { name, plan, hasCredit, tokens } of this.#accounts[prefix]) {
        const { included = 0n, paid = 0n, debt = 0n, unconfirmed = 0n } = rows.get(name) ?? {};
        const who = `${prefix}{${name}}`;
        expect(`the usage of ${who}`, included + paid, tokens);
        expect(`the debt of ${who}`, debt, 0);
        expect(`the unconfirmed amount of ${who}`, unconfirmed, 0);
        const credit = await client.counter(`${prefix}credit:{${name}}`).get();
        expect(`the credit of ${who}`, credit, hasCredit ? BigInt(plenty) - paid : 0);
        if ((hasCredit ? included : tokens) > this.#allowances[plan]) wrong.push(`${who} has passed its allowance`);
      }
    }
    const streamed = this.#streaming.reduce((sum, { tokens }) => sum + tokens, 0);
    expect(sharedKey, await client.counter(sharedKey).get(), streamed);
    return wrong;
  }

  async #admit(client: Client, account: Account, local: boolean): Promise<void> {
    const tokens = this.#anyTokens();
    const options = { per: { key: "k" }, local, timeoutMs };
    const admitting = client.plans("api:").admit(account.name, { requests: 1, tokens }, options);
    // Only a decision in the client is there at once.
    const isLocal = (await Promise.race([admitting, Promise.resolve(undefined)])) !== undefined;
    const pass = await admitting;
    this.#count(pass, isLocal);
    if (pass.allowed) account.tokens += tokens;
    else if (account.hasCredit) throw new Error(`${account.name} has credit, but got ${pass.verdict}`);
  }

  #count({ allowed, outage }: Pass, isLocal: boolean): void {
    if (outage !== undefined) throw outage;
    if (!isLocal) this.#onReply();
    this.admissions.all += Number(allowed);
    this.admissions.leased += Number(allowed && isLocal);
  }

  #anyTokens(): number {
    return 1 + this.#random.below(100);
  }

  #anyOf(accounts: readonly Account[]): Account {
    return accounts[this.#random.below(accounts.length)] as Account;
  }
}

function accountsOf(plan: Account["plan"], count: number, hasCredit: (at: number) => boolean): readonly Account[] {
  return Array.from({ length: count }, (_, at) => ({
    name: `${plan}${at}`,
    plan,
    hasCredit: hasCredit(at),
    tokens: 0,
  }));
}
