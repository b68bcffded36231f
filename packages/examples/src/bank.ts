/**
 * A bank: clients transfer money between accounts on many shards while nodes are killed. Auditors repeatedly read all
 * accounts in one transaction. The total must never change, no account may go below zero, and at the end each account
 * must hold exactly what an independent ledger of the acknowledged transfers says.
 */
import { LocalCluster } from "@quipu/connectors/local-cluster/local-cluster";
import { type Random, SeededRandom } from "@quipu/core";
import { Progress, type ProgressOutput } from "@quipu/platform/terminal/progress";
import { delay } from "@quipu/testkit/delay";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { type Client, connect, QuipuError } from "quipudb-client";
import { type ActEvent, Acts } from "./acts.ts";
import type { DemoResources } from "./demo.ts";
import { dramaActs } from "./drama.ts";
import { WriteProbe } from "./write-probe.ts";

export interface BankOptions {
  readonly accounts: number;
  readonly transfers: number;
  readonly seed: number;
  readonly shards: number;
  readonly commitProtocol: string;
  readonly output: ProgressOutput;
}

export interface BankResult {
  readonly transfers: number;
  /** Transfers refused because the account did not hold enough. */
  readonly refused: number;
  /** Transfers refused because other transactions used the accounts for too long; certainly nothing was changed. */
  readonly conflicts: number;
  readonly audits: number;
  readonly accounts: number;
  /** Sum of all accounts, equal at every audit. */
  readonly total: bigint;
  readonly seconds: number;
  readonly events: readonly ActEvent[];
  readonly differences: readonly { readonly key: string; readonly expected: bigint; readonly found: bigint }[];
}

const nodes = 3;
const callers = 64;
const openingBalance = 100n;
/** Larger than most balances after a while, so that some transfers are refused. */
const amountMax = 40;
/** On a busy machine, a node takes some seconds to start. Transfers wait for it instead of failing. */
const requestTimeoutMs = 60_000;
const startTimeoutMs = 120_000;
const auditPauseMs = 500;
/** Pause between two transfers of a caller during an event, so that the work does not end before it. */
const slowTransferMs = 20;

export async function runBank(options: BankOptions, resources: DemoResources): Promise<BankResult> {
  const cluster = await LocalCluster.prepare({
    directory: resources.directory,
    nodes,
    startTimeoutMs,
    extraArguments: [
      ...["--log-level", "error", "--shards", String(options.shards)],
      ...["--commit-protocol", options.commitProtocol],
    ],
  });
  resources.cluster = cluster;
  await cluster.startNodes();
  const client = await connect(cluster.url, { requestTimeoutMs });
  resources.client = client;
  const bank = new Bank(client, options);
  await bank.open(cluster);
  const bar = new Progress({
    label: "transfers",
    total: options.transfers,
    output: options.output,
    nowMs: () => performance.now(),
  });
  const probe = new WriteProbe(client);
  const acts = new Acts(cluster, dramaActs(), options.transfers, bar, probe.gaps);
  const startMs = performance.now();
  const audits = bank.audit();
  await Promise.race([bank.move(acts, bar), acts.failure, audits]);
  await acts.finished();
  bank.close();
  await audits;
  await probe.stop();
  const seconds = (performance.now() - startMs) / 1000;
  bar.finish(options.transfers);
  const result = { ...bank.counts, total: bank.total, seconds, events: acts.events, differences: await bank.compare() };
  await client.close();
  await cluster.stop();
  return result;
}

class Bank {
  readonly counts = { transfers: 0, refused: 0, conflicts: 0, audits: 0, accounts: 0 };
  readonly total: bigint;
  readonly #client: Client;
  readonly #options: BankOptions;
  readonly #random: Random;
  /** Expected balance of every account, from the acknowledged transfers. */
  readonly #ledger: Map<string, bigint>;
  #isClosed = false;

  constructor(client: Client, options: BankOptions) {
    this.#client = client;
    this.#options = options;
    this.#random = new SeededRandom(options.seed);
    const keys = Array.from({ length: options.accounts }, (_, number) => `account:${number}`);
    this.#ledger = new Map(keys.map((key) => [key, openingBalance]));
    this.counts.accounts = options.accounts;
    this.total = openingBalance * BigInt(options.accounts);
  }

  /** Sets the opening balance of every account, and zero as its minimum. */
  async open(cluster: LocalCluster): Promise<void> {
    const [node] = cluster.nodes;
    if (node === undefined) throw new Error("a cluster without nodes");
    const server = await RawConnection.open(node.server.respPort);
    for (const key of this.#ledger.keys()) {
      await server.ask("SET", key, String(openingBalance));
      await server.ask("Q.BOUND", key, "MIN", "0");
    }
    server.close();
  }

  close(): void {
    this.#isClosed = true;
  }

  async move(acts: Acts, bar: Progress): Promise<void> {
    let begun = 0;
    const caller = async (): Promise<void> => {
      while (begun < this.#options.transfers || acts.isUnfinished) {
        begun += 1;
        await this.#transfer();
        const { transfers, refused, conflicts } = this.counts;
        const done = transfers + refused + conflicts;
        bar.update(Math.min(done, this.#options.transfers));
        acts.reached(done);
        if (acts.isBehind) await delay(slowTransferMs);
      }
    };
    await Promise.all(Array.from({ length: callers }, caller));
  }

  async #transfer(): Promise<void> {
    const { accounts } = this.#options;
    const from = this.#random.below(accounts);
    const to = (from + 1 + this.#random.below(accounts - 1)) % accounts;
    const amount = BigInt(1 + this.#random.below(amountMax));
    const [payer, payee] = [`account:${from}`, `account:${to}`];
    try {
      await this.#client.transaction((t) => [t.add(payer, -amount), t.add(payee, amount)]);
    } catch (error) {
      if (!(error instanceof QuipuError) || error.outcome === "unknown") throw error;
      if (error.code === "OUT_OF_BOUNDS") this.counts.refused += 1;
      else if (error.code === "ABORTED") this.counts.conflicts += 1;
      else throw error;
      return;
    }
    this.counts.transfers += 1;
    this.#ledger.set(payer, this.#owed(payer) - amount);
    this.#ledger.set(payee, this.#owed(payee) + amount);
  }

  /** Reads all accounts in one transaction again and again, until the bank closes. Rejects if the total has changed. */
  async audit(): Promise<void> {
    while (!this.#isClosed) {
      const balances = await this.#balances();
      if (balances !== undefined) {
        const sum = balances.reduce((total, balance) => total + balance, 0n);
        if (sum !== this.total) throw new Error(`an audit found a total of ${sum} instead of ${this.total}`);
        this.counts.audits += 1;
      }
      await delay(auditPauseMs);
    }
  }

  /** Returns undefined if transfers used some accounts for too long. */
  async #balances(): Promise<readonly bigint[] | undefined> {
    try {
      return await this.#client.transaction((t) => [...this.#ledger.keys()].map((key) => t.get(key)));
    } catch (error) {
      if (error instanceof QuipuError && error.code === "ABORTED") return undefined;
      throw error;
    }
  }

  async compare(): Promise<BankResult["differences"]> {
    let balances = await this.#balances();
    while (balances === undefined) balances = await this.#balances();
    return [...this.#ledger.keys()]
      .map((key, index) => ({
        key,
        expected: this.#owed(key),
        found: (balances as readonly bigint[])[index] as bigint,
      }))
      .filter(({ expected, found }) => expected !== found);
  }

  #owed(key: string): bigint {
    return this.#ledger.get(key) ?? 0n;
  }
}
