/**
 * Runs callers that move money between accounts in a closed loop, in one Node.js process. The benchmark starts it as a
 * child, and it prints one line of JSON. At the end, each account must hold what the replies say.
 */
import { randomUUID } from "node:crypto";
import { parseArgs } from "node:util";
import { SeededRandom } from "@quipu/core";
import { chooser } from "./clients/key-choice.ts";
import { cpuSecondsOf } from "./process-usage.ts";
import type { TransferReport } from "./transfers/run-transfers.ts";
import { bankKinds, commitProtocolNames, openBank } from "./transfers/transfer-client.ts";

const { values } = parseArgs({
  options: {
    client: { type: "string", default: "sdk" },
    ports: { type: "string", default: "7379" },
    callers: { type: "string", default: "64" },
    accounts: { type: "string", default: "1000" },
    /** Accounts whose keys have this tag lie on one shard. */
    tag: { type: "string", default: "" },
    seconds: { type: "string", default: "3" },
    prefix: { type: "string", default: "bank" },
    /** Only for Quipu. */
    protocol: { type: "string" },
    /** All transfers go to one account. */
    hot: { type: "boolean", default: false },
    /** Each transfer has an idempotency key, a tenth are refused, and accounts are zipfian. */
    payments: { type: "boolean", default: false },
    /** Processes of the servers whose CPU time is measured. */
    pids: { type: "string", default: "" },
  },
});

const kind = bankKinds.find((name) => name === values.client);
if (kind === undefined) throw new Error(`--client: one of ${bankKinds.join(", ")}`);
const protocol = commitProtocolNames.find((name) => name === values.protocol);
if (protocol !== values.protocol) throw new Error(`--protocol: one of ${commitProtocolNames.join(", ")}`);
const count = Number(values.accounts);
const accounts = Array.from({ length: count }, (_, index) => `${values.tag}${values.prefix}:${index}`);
const openingBalance = 1_000_000;
/** Node.js compiles the client meanwhile, on the cores that the servers need. */
const warmUpMs = 1000 * Math.min(4, Number(values.seconds));

const bank = await openBank(kind, values.ports.split(",").map(Number), protocol);
await bank.open(accounts, openingBalance);
const pay = values.payments ? await bank.preparePayments?.(`${values.tag}${values.prefix}:`) : undefined;
if (values.payments && pay === undefined) throw new Error(`--payments: not for ${kind}`);
const ledger = accounts.map(() => openingBalance);
const random = new SeededRandom(11);
const choose = chooser(values.payments ? "zipf" : "uniform", count, random);
const seconds = Number(values.seconds);
const startMs = performance.now() + warmUpMs;
const endMs = startMs + seconds * 1000;
const latenciesMs: number[] = [];

async function transfer(): Promise<void> {
  const to = values.hot ? 0 : choose();
  let from = choose();
  while (from === to) from = choose();
  const isCovered = pay === undefined || random.below(10) > 0;
  const amount = isCovered ? 1 + random.below(10) : openingBalance * count + 1;
  const move = [accounts[from] as string, accounts[to] as string, amount] as const;
  if (pay === undefined) await bank.transfer(...move);
  else if ((await pay(randomUUID(), ...move)) !== isCovered) throw new Error(`${kind}: a wrong reply for ${amount}`);
  if (!isCovered) return;
  ledger[from] = (ledger[from] as number) - amount;
  ledger[to] = (ledger[to] as number) + amount;
}

async function caller(): Promise<void> {
  for (let begunMs = performance.now(); begunMs < endMs; begunMs = performance.now()) {
    await transfer();
    transfers += 1;
    const nowMs = performance.now();
    if (nowMs >= startMs && nowMs < endMs) latenciesMs.push(nowMs - begunMs);
  }
}

const pids = values.pids.split(",").filter(Boolean).map(Number);
const cpuSecondsBefore = await cpuSecondsOf(pids);
let transfers = 0;
await Promise.all(Array.from({ length: Number(values.callers) }, caller));
const cpuMsPerTransfer = (1000 * ((await cpuSecondsOf(pids)) - cpuSecondsBefore)) / transfers;
const balances = await bank.balances(accounts);
const wrong = ledger.findIndex((balance, at) => BigInt(balance) !== balances[at]);
if (wrong >= 0) throw new Error(`${kind}: ${accounts[wrong]} holds ${balances[wrong]} instead of ${ledger[wrong]}`);
await bank.close();
latenciesMs.sort((left, right) => left - right);
const quantile = (share: number): number => latenciesMs[Math.floor(latenciesMs.length * share)] ?? Number.NaN;
const report: TransferReport = {
  perSecond: latenciesMs.length / seconds,
  p50Ms: quantile(0.5),
  p99Ms: quantile(0.99),
  cpuMsPerTransfer,
};
process.stdout.write(`${JSON.stringify(report)}\n`, () => process.exit(0));
