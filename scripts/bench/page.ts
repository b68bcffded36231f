/** Writes the pages of benchmarks from one run, and refuses to do so unless its figures can be trusted and repeated. */
import { execFileSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import os from "node:os";
import { setTimeout as pause } from "node:timers/promises";
import { etcdMissing } from "@quipu/processes";
import { type BenchOptions, printed } from "./report.ts";

const pairsMin = 3;
/** The share of one core that other processes, and idle servers of the benchmark, may use. */
const busyCoresMax = 0.15;
/** Servers of the last group may need some time to end, or to finish a checkpoint. */
const quietSecondsMax = 60;

const output = (command: string, ...words: string[]): string =>
  execFileSync(command, words, { encoding: "utf8" }).trim();

/** Returns the reason why this run must not write the page, or undefined if it may. */
export function refusalOfPage({ pairs }: BenchOptions): string | undefined {
  if (pairs < pairsMin) return `--write needs at least ${pairsMin} pairs`;
  const changed = output("git", "status", "--porcelain", "--", ":/packages", ":/scripts");
  return changed === "" ? undefined : "--write names the commit that it has measured: commit your changes first";
}

/** Resolves after a second in which the machine was idle. Rejects if other work goes on. */
export async function untilQuiet(): Promise<void> {
  const busyMs = (): number => os.cpus().reduce((sum, { times }) => sum + times.user + times.nice + times.sys, 0);
  for (let second = 0; second < quietSecondsMax; second++) {
    const beforeMs = busyMs();
    await pause(1_000);
    if (busyMs() - beforeMs <= 1_000 * busyCoresMax) return;
  }
  throw new Error("other processes keep this machine busy, so the page was not written; stop them first");
}

function dateAndCommit(): string {
  return `on ${new Date().toISOString().slice(0, 10)}, at commit\n${output("git", "rev-parse", "--short", "HEAD")}`;
}

function machine(): string {
  const cpus = os.cpus();
  return `${cpus.length} cores (${cpus[0]?.model}) and ${Math.round(os.totalmem() / 2 ** 30)} GiB, with Node.js ${process.versions.node}`;
}

const healthPage = new URL("../../docs/benchmarks-health.md", import.meta.url);
const sectionOf = (group: string): RegExp => new RegExp(`(?<=<!-- ${group} -->\n).*?(?=<!-- end -->)`, "s");

/** True if docs/benchmarks-health.md has a place for the tables of this group. */
export function hasSection(group: string): boolean {
  return sectionOf(group).test(readFileSync(healthPage, "utf8"));
}

/** The tables of one group in docs/benchmarks-health.md. */
export function readSection(group: string): string {
  return sectionOf(group).exec(readFileSync(healthPage, "utf8"))?.[0] ?? "";
}

/** Replaces the tables of one group in docs/benchmarks-health.md by everything that was printed since the last call. */
export function writeSection(group: string): void {
  const etcd = etcdMissing() === undefined ? ` and etcd ${/[\d.]+/.exec(output("etcd", "--version"))?.[0]}` : "";
  const section = `
\`npm run bench -- ${process.argv.slice(2).join(" ")}\` wrote these figures ${dateAndCommit()}. Do not edit them. The machine has ${machine()}${etcd}.
${printed.splice(0).join("\n")}

`;
  writeFileSync(
    healthPage,
    readFileSync(healthPage, "utf8").replace(sectionOf(group), () => section),
  );
}

/** Writes docs/benchmarks.md from everything that was printed. `others` are the groups that did not run, with their descriptions. */
export function writePage({ pairs, scale }: BenchOptions, others: readonly (readonly [string, string])[]): void {
  const redis = /v=(\S+)/.exec(output("redis-server", "--version"))?.[1];
  const page = `# Benchmarks

One run of \`npm run bench -- --write --pairs ${pairs} --scale ${scale}\` wrote this page, ${dateAndCommit()}. Do not edit it.

**The machine** has ${machine()} and Redis ${redis}. It was idle before each
group. All nodes, the other systems and the load generators share its cores and one disk. So trust the ratios more than the rates.

**The method.** Quipu and the other system run in turns, ${pairs} times after a warm-up. A ratio compares two neighbouring runs, and the
tables show medians and ranges. A target is the ratio that we set as our goal before we measured.

- Every system syncs each change before it replies. Redis runs with \`appendfsync always\`, and PostgreSQL has a synchronous standby.
- After a run on a cluster, the counters must have grown by the acknowledged increments.
- Applications count in etcd and ZooKeeper with a read and a conditional write. With a "lock per key", the callers of one key queue
  within the client process. That favours these systems, because a distributed lock needs more round trips.
- Redis' \`WAIT 1\` promises less than Quipu: the replica has the change in memory, and another replica may become master without it.
${printed.join("\n")}

## Other measurements

This run did not include these groups. \`npm run bench -- --only NAME\` prints their figures and targets.

| name | what it measures |
|---|---|
${others.map(([name, what]) => `| \`${name}\` | ${what} |`).join("\n")}
`;
  writeFileSync(new URL("../../docs/benchmarks.md", import.meta.url), page);
}
