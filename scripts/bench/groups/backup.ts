/**
 * Group `backup`: a backup of a server with ten million counters while clients write, its effect on them, and its
 * restore.
 */
import { readdir, rm, stat } from "node:fs/promises";
import path from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { ChildServer } from "@quipu/connectors/local-cluster/local-cluster";
import { TemporaryDirectory } from "@quipu/processes";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { connect } from "quipudb-client";
import { columnsOf, commandColumns, type CommandRun, runCommand } from "../command-run.ts";
import { spread } from "../pairs.ts";
import { residentMegabytes } from "../process-usage.ts";
import { type BenchOptions, print, withRange } from "../report.ts";
import { fill, sixteenByteKey } from "../sizes.ts";
import { type Latencies, SteadyLoad } from "../steady-load.ts";

const countersStored = 10_000_000;
const countersInUse = 1_000;
/** The duration of the load without a backup. */
const calmMs = 10_000;
const startTimeoutMs = 600_000;
const extraArguments = ["--log-level", "warn"];

export async function benchmarkBackup({ pairs, scale }: BenchOptions): Promise<void> {
  const counters = Math.round(countersStored * scale);
  const directory = new TemporaryDirectory("bench");
  const at = (name: string): string => path.join(directory.path, name);
  const server = await ChildServer.start({ dataDirectory: at("data"), extraArguments, startTimeoutMs });
  try {
    await fill(server.respPort, counters, (index) => `INCR ${sixteenByteKey(index)}\r\n`);
    // Restart the server, so that the checkpoints of the new counters do not affect the measurement.
    await server.stop("SIGTERM");
    await server.restart();
    print(`\n### Backup and restore of ${counters.toLocaleString("en")} counters: median (range)\n`);
    const created = await createUnderLoad(server, at("backup"), pairs);
    await server.stop("SIGKILL");
    const verified = await runCommand(["backup", "verify", "--from", at("backup")]);
    const restored = await runCommand(["restore", "--from", at("backup"), "--data", at("restored")]);
    print(`\n| command | ${commandColumns} |\n|---|--:|--:|--:|`);
    print(`| backup create, while clients write | ${columnsOf(created)} |`);
    print(`| backup verify | ${columnsOf([verified])} |\n| restore | ${columnsOf([restored])} |`);
    print(`\nThe backup has ${((await bytesIn(at("backup"))) / 1e6).toFixed(0)} MB.`);
    await startRestored(at("restored"), counters + countersInUse);
  } finally {
    server.killNow();
    directory.remove();
  }
}

/** Runs the load without and with a backup, in turns. The last backup is kept. */
async function createUnderLoad(server: ChildServer, place: string, pairs: number): Promise<readonly CommandRun[]> {
  const client = await connect(server.url, { requestTimeoutMs: 60_000 });
  const load = new SteadyLoad(client, "counter", countersInUse);
  const rounds: { readonly calm: Latencies; readonly run: CommandRun; readonly busy: Latencies }[] = [];
  await pause(calmMs);
  const beforeMegabytes = await residentMegabytes(server.pid ?? 0);
  for (let round = 0; round < pairs; round++) {
    await rm(place, { recursive: true, force: true });
    load.take();
    await pause(calmMs);
    const calm = load.take();
    const run = await runCommand(["backup", "create", "--to", place, "--endpoint", server.httpUrl]);
    rounds.push({ calm, run, busy: load.take() });
  }
  const afterMegabytes = await residentMegabytes(server.pid ?? 0);
  await load.stop();
  await client.close();
  const line = (field: keyof Latencies, digits: number): string =>
    [
      withRange(spread(rounds.map(({ calm }) => calm[field])), digits),
      withRange(spread(rounds.map(({ busy }) => busy[field])), digits),
      withRange(spread(rounds.map(({ calm, busy }) => busy[field] / calm[field])), 2),
    ].join(" | ");
  print("| clients | without a backup | during a backup | ratio | target |\n|---|--:|--:|--:|--:|");
  print(`| p99, ms | ${line("p99Ms", 1)} | ≤ 1.5 |\n| additions per s | ${line("perSecond", 0)} | – |`);
  print(
    `\nThe server has ${beforeMegabytes.toFixed(0)} MB before the backups, and ${afterMegabytes.toFixed(0)} MB after.`,
  );
  return rounds.map(({ run }) => run);
}

async function startRestored(dataDirectory: string, counters: number): Promise<void> {
  const startedMs = performance.now();
  const server = await ChildServer.start({ dataDirectory, extraArguments, startTimeoutMs });
  try {
    const found = await RawConnection.askOnce(server.respPort, "DBSIZE");
    if (found !== counters) throw new Error(`${JSON.stringify(found)} counters were restored instead of ${counters}`);
    print(`The restored server answers after ${((performance.now() - startedMs) / 1000).toFixed(1)} s.`);
  } finally {
    await server.stop("SIGKILL");
  }
}

async function bytesIn(directory: string): Promise<number> {
  const names = await readdir(directory, { recursive: true });
  const entries = await Promise.all(names.map((name) => stat(path.join(directory, name))));
  return entries.reduce((sum, entry) => sum + (entry.isFile() ? entry.size : 0), 0);
}
