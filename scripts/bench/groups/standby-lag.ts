/**
 * Group `standby-lag`: the time from the acknowledgement of a change until it can be read on a standby. The primary
 * cluster runs at half of its peak throughput without a standby.
 */
import { once } from "node:events";
import { connect } from "node:net";
import { setTimeout as pause } from "node:timers/promises";
import { ChildServer } from "@quipu/connectors/local-cluster/local-cluster";
import { TemporaryDirectory } from "@quipu/processes";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { spread } from "../pairs.ts";
import { startCluster } from "../peers/quipu-cluster.ts";
import { redisBenchmark } from "../redis-benchmark.ts";
import { type BenchOptions, print, thousands, withRange } from "../report.ts";

const keys = 100_000;
const peakRequests = 1_500_000;
const secondsPerRun = 10;
/** The load is sent at this interval, whether the server has answered or not. */
const stepMs = 2;
/** The interval between two changes of the watched counter, and between two reads of it on the standby. */
const probeMs = 10;
const readMs = 2;
const probeKey = "probe";

interface Lag {
  /** The requests per second that the primary cluster has answered. */
  readonly perSecond: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
}

export async function benchmarkStandbyLag({ pairs, scale, nodes }: BenchOptions): Promise<void> {
  const cluster = await startCluster(nodes);
  const directory = new TemporaryDirectory("bench");
  const extraArguments = [...cluster.httpUrls.flatMap((url) => ["--standby-of", url]), "--log-level", "warn"];
  const replica = await ChildServer.prepare({ dataDirectory: directory.path, extraArguments });
  try {
    const port = nodes === 1 ? (cluster.ports[0] ?? 0) : cluster.port((await cluster.leader()) ?? "");
    const peak = await peakOf(port, Math.round(peakRequests * scale));
    await replica.restart();
    const runs: Lag[] = [];
    // The first run is a warm-up.
    for (let run = 0; run <= pairs; run++) runs.push(await lagUnder(peak / 2, port, replica, secondsPerRun * scale));
    const of = (field: keyof Lag): ReturnType<typeof spread> => spread(runs.slice(1).map((run) => run[field]));
    print(`\n### Lag of a standby ${cluster.name}: median (range)\n`);
    print("| peak, per s | load, per s | lag p50, ms | lag p99, ms | target p99 |\n|--:|--:|--:|--:|--:|");
    const lags = `${withRange(of("p50Ms"), 0)} | ${withRange(of("p99Ms"), 0)}`;
    print(`| ${(peak / 1000).toFixed(1)}k | ${thousands(of("perSecond"))} | ${lags} | < 200 |`);
  } finally {
    replica.killNow();
    await cluster.stop();
    directory.remove();
  }
}

async function peakOf(port: number, requests: number): Promise<number> {
  const load = ["-c", "50", "-P", "16", "-r", `${keys}`, "-n", `${requests}`, "INCR", "key:__rand_int__"];
  // A warm-up, which also creates the counters.
  await redisBenchmark(port, load);
  return (await redisBenchmark(port, load)).requestsPerSecond;
}

async function lagUnder(perSecond: number, port: number, replica: ChildServer, seconds: number): Promise<Lag> {
  const endMs = performance.now() + 1000 * seconds;
  const [answered, lagsMs] = await Promise.all([sendEvenly(port, perSecond, endMs), probe(port, replica, endMs)]);
  const sorted = lagsMs.toSorted((left, right) => left - right);
  const quantile = (share: number): number => sorted[Math.floor(sorted.length * share)] ?? Number.NaN;
  return { perSecond: answered / seconds, p50Ms: quantile(0.5), p99Ms: quantile(0.99) };
}

/** Adds to the counters in turn. Resolves to the number of replies until `endMs`. */
async function sendEvenly(port: number, perSecond: number, endMs: number): Promise<number> {
  const commandOf = (key: number): string => `*2\r\n$4\r\nINCR\r\n$16\r\nkey:${String(key).padStart(12, "0")}\r\n`;
  const commandBytes = commandOf(0).length;
  const commands = Buffer.from(Array.from({ length: keys }, (_, key) => commandOf((key * 7_919) % keys)).join(""));
  const socket = connect({ port, host: "127.0.0.1", noDelay: true });
  await once(socket, "connect");
  let answered = 0;
  socket.on("data", (replies: Buffer) => {
    // Only a reply that is an integer has a colon and no other text.
    if (replies.includes("-")) throw new Error(`the server refused an addition: ${replies.toString().slice(0, 200)}`);
    for (let at = replies.indexOf(":"); at !== -1; at = replies.indexOf(0x3a, at + 1)) answered += 1;
  });
  const startMs = performance.now();
  for (let sent = 0; performance.now() < endMs; await pause(stepMs)) {
    const due = Math.floor(((performance.now() - startMs) * perSecond) / 1000);
    const first = sent % keys;
    const count = Math.min(due - sent, keys - first);
    socket.write(commands.subarray(first * commandBytes, (first + count) * commandBytes));
    sent += count;
  }
  socket.destroy();
  return answered;
}

/** Increments a counter in the primary cluster. Resolves to the time that each value took to reach the standby. */
async function probe(port: number, replica: ChildServer, endMs: number): Promise<readonly number[]> {
  const [writer, reader] = await Promise.all([RawConnection.open(port), RawConnection.open(replica.respPort)]);
  await reader.ask("Q.READMODE", "stale");
  const unseen: { readonly value: number; readonly acknowledgedMs: number }[] = [];
  const lagsMs: number[] = [];
  const write = async (): Promise<void> => {
    for (; performance.now() < endMs; await pause(probeMs)) {
      const value = await writer.ask("INCR", probeKey);
      if (typeof value !== "number") throw new Error(`INCR: ${JSON.stringify(value)}`);
      unseen.push({ value, acknowledgedMs: performance.now() });
    }
  };
  const read = async (): Promise<void> => {
    for (; performance.now() < endMs || unseen.length > 0; await pause(readMs)) {
      const seen = Number(await reader.ask("GET", probeKey));
      if (Number.isNaN(seen)) throw new Error("the cluster that follows does not answer stale reads");
      const arrived = unseen.splice(0, unseen.findLastIndex(({ value }) => value <= seen) + 1);
      lagsMs.push(...arrived.map(({ acknowledgedMs }) => performance.now() - acknowledgedMs));
    }
  };
  await Promise.all([write(), read()]);
  writer.close();
  reader.close();
  return lagsMs;
}
