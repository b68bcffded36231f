/**
 * `npm run demo` counts 200,000 lines of an access log (path, status, client) in a cluster of three processes.
 * Meanwhile it kills the leader and restarts it, and pauses the next leader for some seconds. Then it compares every
 * counter with an independent count. `-- --input FILE` counts your own log. `-- --tour` moves the data instead:
 * between the engines, and into PostgreSQL, etcd and ZooKeeper. `-- --bank` moves money between 1,000 accounts on
 * twelve shards, with the same faults, while audits read all accounts; `--commit-protocol 3pc` uses three-phase commit.
 * `-- --sale` sells 500 seats to ten thousand buyers who hold them first, with the same faults.
 * `-- --plans` streams answers to 1,000 customers while workers and a node are killed and plans change, and checks the
 * invoices. `-- --leases` lets four clients share one limit, with and without leases, while clients and a node fail.
 * `-- --budgets` does without plans: holds and grants of 3,000 customers, over the end of a period. `-- --grow` lets a
 * cluster grow from one process to five and shrink to three, while the load rises and falls. `-- --disaster` kills a
 * cluster that archives its changes, deletes its disks, and restores it from the archive. `-- --paused-owner` shows how
 * a paused owner of a lock writes too late, and how a fence prevents it. `-- --datastore [URL]` lets a cluster in
 * PostgreSQL grow to four nodes, kills them all, deletes their directories, and starts a new one. Exit codes: 0 all counters are equal; 1 one
 * differs, or an error occurred; 2 wrong arguments.
 */
import { statSync } from "node:fs";
import { parseArgs } from "node:util";
import { QuipuError } from "@quipu/core";
import { type BankResult, runBank } from "@quipu/examples/bank";
import { runBudgets } from "@quipu/examples/budgets";
import { type DatastoreResult, datastoreProblem, runDatastore } from "@quipu/examples/datastore";
import { DemoResources, type DemoResult, runDemo } from "@quipu/examples/demo";
import { type DisasterResult, runDisaster } from "@quipu/examples/disaster";
import { describeGrowEvent, type GrowResult, runGrow } from "@quipu/examples/grow";
import { Arena, type ContestResult, faultsOf } from "@quipu/examples/leases/run";
import { type PausedOwnerResult, runPausedOwner } from "@quipu/examples/paused-owner";
import { runPlans } from "@quipu/examples/plans/run";
import { runSale, type SaleResult } from "@quipu/examples/sale";
import { formatCount, formatTable } from "@quipu/platform/terminal/table";

const defaultHits = 200_000;
const defaultSeed = 20_150_517;
const defaultTransfers = 20_000;
const bankAccounts = 1_000;
const bankShards = 12;
const defaultBuyers = 10_000;
const saleSeats = 500;
const saleShards = 5;
const plans = { customers: 1_000, shards: 3 };
const leases = { clients: 4, perSecond: 500, seconds: 14, limit: 24_000, rate: 1_000_000, faults: "all" } as const;
const budgets = { customers: 3_000, shards: 3 };
const disaster = { articles: 200, shards: 4, saleMs: 20_000 };
/** Shows the counters that differ, if there are any. */
const differencesShownMax = 10;

function usage(problem: string): never {
  console.error(
    `${problem}\nnpm run demo -- [--tour] [--input FILE] [--hits N] [--seed N]\n             -- --bank [--commit-protocol 2pc|3pc] [--transfers N] [--seed N]\n             -- --sale [--buyers N] [--seed N]\n             -- --plans [--seed N]\n             -- --leases\n             -- --budgets [--seed N]\n             -- --grow [--seed N]\n             -- --disaster [--seed N]\n             -- --datastore [postgres://USER@HOST/DATABASE] [--seed N]\n             -- --paused-owner`,
  );
  process.exit(2);
}

const kinds = ["bank", "sale", "plans", "leases", "budgets", "grow", "disaster", "datastore", "paused-owner"] as const;
type Kind = (typeof kinds)[number];

interface Arguments {
  readonly input: string | undefined;
  readonly hits: number;
  readonly seed: number;
  readonly isTour: boolean;
  /** Undefined for counting. */
  readonly kind: Kind | undefined;
  /** The URL after `--datastore`, if there is one. */
  readonly url: string | undefined;
  readonly buyers: number;
  readonly transfers: number;
  readonly commitProtocol: string;
}

function readArguments(): Arguments {
  try {
    const { values, positionals } = parseArgs({
      allowPositionals: true,
      options: {
        input: { type: "string" },
        hits: { type: "string" },
        seed: { type: "string" },
        tour: { type: "boolean", default: false },
        bank: { type: "boolean", default: false },
        transfers: { type: "string" },
        sale: { type: "boolean", default: false },
        buyers: { type: "string" },
        plans: { type: "boolean", default: false },
        leases: { type: "boolean", default: false },
        budgets: { type: "boolean", default: false },
        grow: { type: "boolean", default: false },
        disaster: { type: "boolean", default: false },
        datastore: { type: "boolean", default: false },
        "paused-owner": { type: "boolean", default: false },
        "commit-protocol": { type: "string", default: "2pc" },
      },
    });
    const hits = Number(values.hits ?? defaultHits);
    const seed = Number(values.seed ?? defaultSeed);
    if (!Number.isSafeInteger(hits) || hits < 100) usage("--hits must be an integer, 100 or more");
    if (!Number.isSafeInteger(seed) || seed < 0) usage("--seed must be an integer, 0 or more");
    if (values.input !== undefined && !statSync(values.input).isFile()) usage(`${values.input} is not a file`);
    const transfers = Number(values.transfers ?? defaultTransfers);
    const commitProtocol = values["commit-protocol"];
    if (!Number.isSafeInteger(transfers) || transfers < 100) usage("--transfers must be an integer, 100 or more");
    if (commitProtocol !== "2pc" && commitProtocol !== "3pc") usage("--commit-protocol must be 2pc or 3pc");
    const buyers = Number(values.buyers ?? defaultBuyers);
    if (!Number.isSafeInteger(buyers) || buyers < 1_000) usage("--buyers must be an integer, 1000 or more");
    const isCounting = values.tour || values.input !== undefined;
    const chosen = kinds.filter((each) => values[each]);
    if (chosen.length + Number(isCounting) > 1)
      usage(`choose one of --${kinds.join(", --")}, and counting with --tour or --input`);
    const [url] = positionals;
    if (positionals.length > (values.datastore ? 1 : 0)) usage("only --datastore takes a URL");
    const problem = values.datastore ? datastoreProblem(url) : undefined;
    if (problem !== undefined) usage(problem);
    return {
      input: values.input,
      hits,
      seed,
      isTour: values.tour,
      kind: chosen[0],
      url,
      buyers,
      transfers,
      commitProtocol,
    };
  } catch (error) {
    return usage((error as Error).message);
  }
}

function report(result: DemoResult): void {
  const rows = result.topPaths.map(({ path, found, expected }) => [formatCount(found), formatCount(expected), path]);
  const columns = [{ right: "quipu" }, { right: "independent" }, "path"];
  const adds = result.hits * 3;
  console.log(`\n${formatTable(columns, rows)}\n`);
  console.log(
    `${formatCount(result.hits)} hits, ${formatCount(adds)} adds in ${result.seconds.toFixed(1)} s, each durable before it was acknowledged, on ${result.nodes} nodes, despite these events:`,
  );
  for (const { what, withoutWriteMs } of result.events) {
    console.log(`  ${what}: at most ${formatCount(withoutWriteMs)} ms without a successful write`);
  }
  for (const text of result.leftOut) console.log(`  ${text}`);
  if (result.linesRefused > 0)
    console.log(`${formatCount(result.linesRefused)} lines were skipped: they are not in an access log format`);
  if (isEqual(result)) {
    console.log(
      `${formatCount(result.counters)} counters compared with an independent count: all equal, nothing lost, nothing counted twice`,
    );
    return;
  }
  console.log(`DIFFERENT: ${formatCount(result.differences.length)} of ${formatCount(result.counters)} counters`);
  for (const { key, expected, found } of result.differences.slice(0, differencesShownMax)) {
    console.log(`  ${key}: expected ${expected}, found ${found ?? "nothing"}`);
  }
  if (result.surplusKeys !== 0) console.log(`  the server has ${result.surplusKeys} unexpected counters`);
}

function reportBank(result: BankResult): void {
  const { transfers, refused, conflicts, audits, accounts, total, seconds, events, differences } = result;
  console.log(
    `\n${formatCount(transfers)} transfers in ${seconds.toFixed(1)} s between ${formatCount(accounts)} accounts on ${bankShards} shards and three nodes, despite these events:`,
  );
  for (const { what, withoutWriteMs } of events) {
    console.log(`  ${what}: at most ${formatCount(withoutWriteMs)} ms without a successful write`);
  }
  console.log(
    `${formatCount(refused)} were rejected for insufficient funds; ${formatCount(conflicts)} lost a conflict`,
  );
  console.log(`${formatCount(audits)} audits read all accounts atomically: the total was ${total} every time`);
  if (differences.length === 0) {
    console.log("every account matches an independent ledger: nothing lost, duplicated or partly applied");
  }
  for (const { key, expected, found } of differences.slice(0, differencesShownMax)) {
    console.log(`DIFFERENT: ${key}: expected ${expected}, found ${found}`);
  }
}

function reportSale(result: SaleResult): void {
  const { buyers, counts, seats, sold, held, seconds, events, differences } = result;
  console.log(
    `\n${formatCount(buyers)} buyers in ${seconds.toFixed(1)} s, on ${saleShards} shards and three nodes, despite these events:`,
  );
  for (const { what, withoutWriteMs } of events) {
    console.log(`  ${what}: at most ${formatCount(withoutWriteMs)} ms without a successful write`);
  }
  console.log(
    `${counts.paid} paid, ${counts.paidLate} paid late and got their seats, ${counts.tooLate} paid too late; ${formatCount(counts.gaveUp)} gave up, ${formatCount(counts.vanished)} disappeared, ` +
      `${formatCount(counts.foundNothing)} found no seats`,
  );
  console.log(`${sold} of ${seats} seats are sold, ${held} are held`);
  if (differences.length === 0) console.log("every block matches an independent ledger: no seat lost, none sold twice");
  for (const { key, expected, found } of differences) {
    console.log(`DIFFERENT: ${key}: ${found} seats are sold, the ledger says ${expected}`);
  }
}

function reportGrow(result: GrowResult): void {
  const { additions, seconds, events } = result;
  console.log(`\n${formatCount(additions)} additions in ${seconds.toFixed(0)} s, despite these events:`);
  for (const event of events) console.log(`  ${event.what}: ${describeGrowEvent(event)}`);
  reportLedger(result);
}

function reportDatastore(result: DatastoreResult): void {
  const { additions, scriptCalls, seconds } = result;
  const scripts = `${formatCount(scriptCalls)} calls of a two-key script`;
  console.log(`\n${formatCount(additions)} additions and ${scripts} in ${seconds.toFixed(0)} s`);
  reportLedger(result);
}

function reportLedger({ counters, failures, differences }: GrowResult | DatastoreResult): void {
  console.log(failures.length === 0 ? "every request succeeded" : `${failures.length} requests failed:`);
  for (const failure of new Set(failures.slice(0, differencesShownMax))) console.log(`  ${failure}`);
  if (differences.length === 0) {
    console.log(`${formatCount(counters)} counters match an independent ledger: nothing lost, nothing counted twice`);
  }
  for (const { key, expected, found } of differences.slice(0, differencesShownMax)) {
    console.log(`DIFFERENT: ${key}: expected ${expected}, found ${found ?? "nothing"}`);
  }
}

function reportDisaster(result: DisasterResult): void {
  const { sales, restored, endMs, momentMs, restoreSeconds, differences } = result;
  console.log(`restored to ${new Date(momentMs).toISOString()} and serving after ${restoreSeconds.toFixed(1)} s`);
  const lost = `the last ${((endMs - momentMs) / 1000).toFixed(1)} s are lost`;
  console.log(`\n${formatCount(sales)} sales were acknowledged, ${formatCount(restored)} were restored: ${lost}`);
  if (differences.length === 0) {
    console.log(`all ${disaster.articles} items match their state at that time, and no sale is partly applied`);
  }
  for (const difference of differences.slice(0, differencesShownMax)) console.log(`DIFFERENT: ${difference}`);
}

function reportPausedOwner({ plain, fenced, expected }: PausedOwnerResult): void {
  const verdict = (credit: number): string =>
    credit === expected ? `${credit}, as it should be` : `${credit} instead of ${expected}: a payment is lost`;
  console.log(`\nwith an expiry alone, the credit is ${verdict(plain)}`);
  console.log(`with a fence, it is ${verdict(fenced)}`);
}

function isEqual(result: DemoResult): boolean {
  return result.differences.length === 0 && result.surplusKeys === 0;
}

const { kind, input, hits, seed, isTour, url, buyers, transfers, commitProtocol } = readArguments();
const resources = new DemoResources();
const interruption = new AbortController();
for (const signal of ["SIGINT", "SIGTERM"] as const) {
  process.once(signal, () => {
    interruption.abort();
    resources.dispose();
    void removeDatabase().then(() => process.exit(signal === "SIGINT" ? 130 : 143));
  });
}

async function removeDatabase(): Promise<void> {
  await resources.removeDatabase?.().catch((error: unknown) => console.error((error as Error).message));
}

async function showBank(): Promise<boolean> {
  console.log(`moving money between ${formatCount(bankAccounts)} accounts (seed ${seed}, ${commitProtocol})`);
  const options = { accounts: bankAccounts, shards: bankShards, transfers, seed, commitProtocol };
  const result = await runBank({ ...options, output: process.stdout }, resources);
  reportBank(result);
  return result.differences.length === 0;
}

async function showSale(): Promise<boolean> {
  console.log(`selling ${saleSeats} seats to ${formatCount(buyers)} buyers (seed ${seed})`);
  const options = { buyers, seats: saleSeats, shards: saleShards, seed, output: process.stdout };
  const result = await runSale(options, resources);
  reportSale(result);
  return result.differences.length === 0 && result.sold === saleSeats && result.held === 0;
}

async function showPlans(): Promise<boolean> {
  console.log(
    `${formatCount(plans.customers)} customers stream answers under their plans, on three nodes (seed ${seed})`,
  );
  const { counts, upgrades, crashed, invoices, faults } = await runPlans(
    { ...plans, seed, output: process.stdout },
    resources,
  );
  const count = (ending: keyof typeof counts): string => formatCount(counts[ending]);
  console.log(
    `\n${count("completed")} streams completed, ${count("disconnected")} lost their caller, and ${count("stopped")} were stopped at a limit`,
  );
  console.log(`${count("limited")} requests got 429, ${count("unpaid")} got 402, and ${upgrades} customers upgraded`);
  console.log(
    `${count("crashed")} died with their worker after ${formatCount(crashed.delivered)} tokens: ${formatCount(crashed.reported)} were already booked, and another process booked the rest\n`,
  );
  const columns = ["invoice for", { right: "included" }, { right: "paid" }, { right: "debt" }, { right: "ledger" }];
  const largest = invoices.toSorted((left, right) => right.ledger - left.ledger).slice(0, 5);
  const rows = largest.map(({ customer, included, paid, debt, ledger }) => [
    customer,
    ...[included, paid, debt, ledger].map(formatCount),
  ]);
  console.log(`${formatTable(columns, rows)}\n`);
  if (faults.length === 0)
    console.log(
      `all ${formatCount(invoices.length)} invoices are final and equal an independent ledger: nothing lost, nothing charged twice`,
    );
  for (const fault of faults.slice(0, differencesShownMax)) console.log(`DIFFERENT: ${fault}`);
  return faults.length === 0;
}

async function showLeases(): Promise<boolean> {
  const { clients, perSecond, limit } = leases;
  console.log(`${clients} clients ask ${formatCount(perSecond)} times a second each for one customer, on three nodes`);
  const arena = await Arena.open(resources, console.log);
  const results: ContestResult[] = [];
  const faults: string[] = [];
  for (const isLocal of [true, false]) {
    console.log(`\n${isLocal ? "with" : "without"} leases`);
    const contest = { ...leases, isLocal, prefix: isLocal ? "local:" : "remote:" };
    const result = await arena.run(contest);
    results.push(result);
    faults.push(...faultsOf(contest, result));
  }
  await arena.close();
  const line = (name: string, of: (result: ContestResult) => number): string[] => [
    name,
    ...results.map((each) => formatCount(Math.round(of(each)))),
  ];
  const rows = [
    line("limit", () => limit),
    line("admitted", ({ admitted }) => admitted),
    line("billed", ({ billed }) => billed),
    line("unconfirmed", ({ unconfirmed }) => unconfirmed),
    line("log records", ({ records }) => records),
    line("decisions that waited, %", ({ waited }) => 100 * waited),
    line("median latency, µs", ({ medianUs }) => medianUs),
    line("p99 latency, µs", ({ p99Us }) => p99Us),
  ];
  console.log(`\n${formatTable(["", { right: "with leases" }, { right: "without" }], rows)}\n`);
  console.log(
    faults.length === 0
      ? "the limit has held, and all that was admitted is billed or unconfirmed"
      : `DIFFERENT: ${faults.join("; ")}`,
  );
  return faults.length === 0;
}

async function showBudgets(): Promise<boolean> {
  const customers = formatCount(budgets.customers);
  console.log(
    `${customers} customers run jobs against their credit and their key, team and organization limits (seed ${seed})`,
  );
  const { counts, changes, invoices, tokens, counters, faults } = await runBudgets(
    { ...budgets, seed, output: process.stdout },
    resources,
  );
  const { settled, settledAfterEnd, failed, vanished, refused } = counts;
  console.log(
    `\n${formatCount(settled + settledAfterEnd)} jobs used ${formatCount(tokens)} tokens; ${settledAfterEnd} ran past the end of the period and were billed to it`,
  );
  console.log(
    `${formatCount(refused)} were rejected, ${formatCount(failed)} failed, ${formatCount(vanished)} disappeared`,
  );
  const { growths, refunds, chargebacks, upgrades } = changes;
  console.log(
    `streams grew ${formatCount(growths)} times; ${refunds} payments were refunded, ${chargebacks} charged back, and ${upgrades} plans upgraded\n`,
  );
  const columns = ["invoice for", { right: "closed window" }, { right: "ledger" }];
  const largest = invoices.toSorted((left, right) => right.tokens - left.tokens).slice(0, 5);
  const rows = largest.map(({ key, tokens: used, ledger }) => [key, formatCount(used), formatCount(ledger)]);
  console.log(`${formatTable(columns, rows)}\n`);
  if (faults.length === 0)
    console.log(
      `all ${formatCount(invoices.length)} invoices and ${formatCount(counters)} counters match an independent ledger: nothing overspent, leaked or charged twice`,
    );
  for (const fault of faults.slice(0, differencesShownMax)) console.log(`DIFFERENT: ${fault}`);
  return faults.length === 0;
}

async function showGrow(): Promise<boolean> {
  console.log(`a cluster grows from one process to five, and shrinks to three (seed ${seed})`);
  const result = await runGrow({ seed, output: process.stdout }, resources);
  reportGrow(result);
  console.log(`a two-key script ran ${formatCount(result.scriptCalls)} times along the way`);
  const { changes, faults } = result.watched;
  if (faults.length === 0)
    console.log(`a prefix watcher received ${formatCount(changes)} changes, in order and ending with each final value`);
  for (const fault of faults.slice(0, differencesShownMax)) console.log(`WATCHER: ${fault}`);
  return faults.length === 0 && result.differences.length === 0 && result.failures.length === 0;
}

async function showDisaster(): Promise<boolean> {
  const result = await runDisaster({ ...disaster, seed, output: process.stdout }, resources);
  reportDisaster(result);
  return result.differences.length === 0;
}

async function showDatastore(): Promise<boolean> {
  const result = await runDatastore({ url, seed, output: process.stdout }, resources);
  reportDatastore(result);
  return result.differences.length === 0 && result.failures.length === 0;
}

async function showPausedOwner(): Promise<boolean> {
  console.log("two workers take payments from one account, one at a time\n");
  const result = await runPausedOwner(process.stdout, resources);
  reportPausedOwner(result);
  return result.fenced === result.expected;
}

async function showCounting(): Promise<boolean> {
  console.log(
    input === undefined ? `counting ${formatCount(hits)} generated hits (seed ${seed})` : `counting ${input}`,
  );
  const options = { hits, seed, isTour, output: process.stdout };
  const result = await runDemo(input === undefined ? options : { ...options, input }, resources);
  report(result);
  return isEqual(result);
}

const shows: Readonly<Record<Kind | "counting", () => Promise<boolean>>> = {
  bank: showBank,
  sale: showSale,
  plans: showPlans,
  leases: showLeases,
  budgets: showBudgets,
  grow: showGrow,
  disaster: showDisaster,
  datastore: showDatastore,
  "paused-owner": showPausedOwner,
  counting: showCounting,
};

try {
  process.exitCode = (await shows[kind ?? "counting"]()) ? 0 : 1;
} catch (error) {
  // After Ctrl-C, the demo fails only because its nodes were killed.
  if (!interruption.signal.aborted) console.error(error instanceof QuipuError ? error.message : error);
  process.exitCode = 1;
} finally {
  await resources.client?.close().catch(() => undefined);
  await resources.tour?.stop().catch(() => undefined);
  resources.dispose();
  await removeDatabase();
}
