/**
 * The bank workload: transfers between accounts on all shards, none of which may go below zero; audits of all accounts
 * in one transaction; and deposits by plain adds. Every transfer is retried under an idempotency key until its outcome
 * is known, so that a ledger can say what each account must hold.
 */
import type { Command, Operation, OutcomeValue } from "@quipu/state";
import { QuipuError, type Random } from "@quipu/core";
import { check } from "../failure.ts";
import type { Effects } from "../effects.ts";
import { outcomeText } from "../text.ts";
import type { Asker } from "./asker.ts";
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

const openingBalance = 100;
const encoder = new TextEncoder();

/** It writes what it has read, so it loses each change that comes in between. The bound of the account may refuse it. */
const transferScript = `redis.call('SET', KEYS[2], redis.call('GET', KEYS[2]) + ARGV[1])
redis.call('SET', KEYS[1], redis.call('GET', KEYS[1]) - ARGV[1])
return tonumber(redis.call('GET', KEYS[1]))`;

export class BankWorkload implements MixedWorkload {
  readonly #effects: Effects;
  readonly #asker: Asker;
  readonly #random: Random;
  readonly #accounts: readonly Uint8Array[];
  /** The balance of each account, from the operations that certainly happened. */
  readonly #ledger: number[];
  readonly #usesScripts: boolean;
  #transfers = 0;
  /** The total that is certainly in all accounts. `#doubtful` counts the deposits whose outcome is unknown. */
  #total = 0;
  #doubtful = 0;
  #isOpen = false;

  constructor({ asker, random, effects }: WorkloadOptions, accounts: number, usesScripts: boolean) {
    this.#usesScripts = usesScripts;
    this.#effects = effects;
    this.#asker = asker;
    this.#random = random;
    this.#accounts = Array.from({ length: accounts }, (_, number) => encoder.encode(`account${number}`));
    this.#ledger = this.#accounts.map(() => openingBalance);
    this.#total = openingBalance * accounts;
  }

  /** True once the accounts have their opening balance. */
  get isOpen(): boolean {
    return this.#isOpen;
  }

  get accounts(): readonly Uint8Array[] {
    return this.#accounts;
  }

  async open(): Promise<void> {
    const open = async (key: Uint8Array, number: number): Promise<void> => {
      const amount = { type: "add", database: 0, key, delta: openingBalance } as const;
      const floor = { type: "setKeyRule", database: 0, key, change: { minimum: 0 } } as const;
      const outcome = await this.#asker.askUntilKnown(`open${number}`, transaction("all", [amount, floor]));
      check(outcome.type === "array", "reply-differs", () => `an account was not opened: ${JSON.stringify(outcome)}`);
    };
    await Promise.all(this.#accounts.map(open));
    this.#isOpen = true;
  }

  async step(): Promise<void> {
    const choice = this.#random.below(10);
    if (choice === 0) await this.#audit();
    else if (choice === 1) await this.#deposits();
    else await this.#transfer();
  }

  /** Runs a last script over shards. Beside many other workloads, the bank gets too few turns for one. */
  async finish(): Promise<void> {
    if (!this.#usesScripts || this.#effects.get("script run over shards") > 0) return;
    const shards = this.#accounts.map((key) => this.#asker.shardOf(key));
    const from = this.#ledger.findIndex((balance) => balance > 0);
    const to = shards.findIndex((shard) => shard !== shards[from]);
    if (from >= 0 && to >= 0 && (await this.#moveByScript(from, to, 1))) this.#book(from, to, 1);
  }

  async #transfer(): Promise<void> {
    const count = this.#accounts.length;
    const from = this.#random.below(count);
    const to = (from + 1 + this.#random.below(count - 1)) % count;
    const amount = 1 + this.#random.below(openingBalance);
    const isScripted = this.#usesScripts && amount % 3 === 0;
    if (await (isScripted ? this.#moveByScript(from, to, amount) : this.#moveByAdds(from, to, amount)))
      this.#book(from, to, amount);
  }

  #book(from: number, to: number, amount: number): void {
    this.#ledger[from] = (this.#ledger[from] as number) - amount;
    this.#ledger[to] = (this.#ledger[to] as number) + amount;
    this.#effects.count("transfer made");
  }

  /** Resolves to false if the account has too little. */
  async #moveByScript(from: number, to: number, amount: number): Promise<boolean> {
    const move = (moved: number): Operation =>
      scriptCall(transferScript, [`account${from}`, `account${to}`], [String(moved)]);
    // The addition keeps the coordinator from foreseeing what the second script finds.
    const between = { type: "add", ...named(`account${to}`), delta: 0 } as const;
    const command = amount % 2 === 0 ? move(amount) : transaction("each", [move(amount), between, move(0)]);
    const outcome = await this.#asker.askUntilKnown(`transfer${this.#transfers++}`, command);
    const reply = outcomeText(itemsOf(outcome)[0] ?? outcome);
    if (reply.includes("-OUTOFBOUNDS")) return false;
    check(reply.startsWith('b:":'), "reply-differs", () => `a script for a transfer answered ${reply}`);
    check(!reply.includes("-"), "bounds", () => `a script took an account to ${reply}`);
    if (this.#asker.isOverShards(command)) this.#effects.count("script run over shards");
    return true;
  }

  async #moveByAdds(from: number, to: number, amount: number): Promise<boolean> {
    const add = (account: number, delta: number) =>
      ({ type: "add", database: 0, key: this.#accounts[account] as Uint8Array, delta }) as const;
    const command = transaction("all", [add(from, -amount), add(to, amount)]);
    const outcome = await this.#asker.askUntilKnown(`transfer${this.#transfers++}`, command);
    if (outcome.type === "error") {
      check(outcome.code === "OUT_OF_BOUNDS", "reply-differs", () => `a transfer answered ${outcome.code}`);
      return false;
    }
    check(outcome.type === "array" && outcome.items.length === 2, "reply-differs", () => JSON.stringify(outcome));
    for (const value of integersOf(outcome)) check(value >= 0, "bounds", () => `an account went to ${value}`);
    return true;
  }

  async #deposits(): Promise<void> {
    const account = this.#random.below(this.#accounts.length);
    if (!this.#usesScripts || account % 2 === 0) return await this.#deposit(account, false);
    await Promise.all(Array.from({ length: 8 }, () => this.#deposit(account, true)));
  }

  /** Deposits 1. A plain add runs beside transfers but waits for audits. Its outcome may stay unknown. */
  async #deposit(account: number, isScripted: boolean): Promise<void> {
    const key = this.#accounts[account] as Uint8Array;
    this.#doubtful += 1;
    // Scripts without an idempotency key can share a transaction.
    const script = scriptCall("return redis.call('INCR', KEYS[1])", [`account${account}`, "account0"]);
    const answer = await this.#asker.ask(isScripted ? script : { type: "add", database: 0, key, delta: 1 });
    if (answer instanceof QuipuError && answer.outcome === "unknown") return;
    this.#doubtful -= 1;
    if (answer instanceof QuipuError || answer.type === "error") return;
    this.#total += 1;
    this.#ledger[account] = (this.#ledger[account] as number) + 1;
  }

  async #audit(): Promise<void> {
    const { least } = this;
    const command: Command = { type: "getMany", database: 0, keys: this.#accounts };
    const answer = await this.#asker.ask(command);
    if (answer instanceof QuipuError || answer.type !== "array") return;
    this.checkBalances(integersOf(answer), least, this.most, "an audit");
  }

  /** The lowest total of all accounts from now on. */
  get least(): number {
    return this.#total;
  }

  /** The highest total of all accounts until now. */
  get most(): number {
    return this.#total + this.#doubtful;
  }

  /** Checks that the balances are those of one moment, at which the total was between `least` and `most`. */
  checkBalances(found: readonly number[], least: number, most: number, who: string): void {
    const sum = found.reduce((total, balance) => total + balance, 0);
    const text = (): string => `${who} found ${sum} in ${found.join("+")} instead of ${least} to ${most}`;
    check(sum >= least && sum <= most, "transaction-torn", text);
    for (const balance of found) check(balance >= 0, "bounds", () => `${who} found an account at ${balance}`);
  }

  /**
   * Checks that each account holds what its transfers and acknowledged deposits add up to. Call it when nothing is in
   * progress.
   */
  checkState(read: ReadState): void {
    let surplus = 0;
    for (const [number, expected] of this.#ledger.entries()) {
      const found = numberOf(read({ type: "get", database: 0, key: this.#accounts[number] as Uint8Array }));
      check(found >= expected, "acknowledged-lost", () => `account ${number} holds ${found} instead of ${expected}`);
      surplus += found - expected;
    }
    const text = (): string => `the accounts hold ${surplus} more than the ledger, ${this.#doubtful} were in doubt`;
    check(surplus <= this.#doubtful, "applied-too-often", text);
  }
}

function integersOf(outcome: OutcomeValue): readonly number[] {
  if (outcome.type !== "array") return [];
  return outcome.items.map((item) => (item.type === "integer" ? Number(item.value) : Number.NaN));
}
