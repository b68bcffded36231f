/** `npm run example -- bench`: a quick load test through the SDK. `npm run bench` measures more carefully. */
import { formatCount, formatPairs } from "@quipu/platform/terminal/table";
import { Command, InvalidArgumentError } from "commander";
import { connectTo } from "quipudb/admin/endpoint";
import type { Client } from "quipudb-client";
import { LatencyHistogram } from "./latency-histogram.ts";
import { endpointOption, type OutputForm, outputOption, printResult } from "./options.ts";

interface BenchOptions {
  readonly endpoint: string;
  readonly callers: number;
  readonly keys: number;
  readonly seconds: number;
  readonly output: OutputForm;
}

interface BenchResult {
  readonly callers: number;
  readonly keys: number;
  readonly adds: number;
  readonly seconds: number;
  readonly addsPerSecond: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
  readonly maxMs: number;
}

/** The callers are promises of one client; with more of them, the test measures this process instead of the server. */
const callersMax = 16_384;
const keysMax = 1_000_000;
const secondsMax = 3600;

export function benchCommand(): Command {
  return new Command("bench")
    .description("benchmark a server with concurrent SDK callers that each add 1 and wait for the reply")
    .option("--callers <N>", "number of parallel callers", within(1, callersMax), 64)
    .option("--keys <N>", "number of counters", within(1, keysMax), 1000)
    .option("--seconds <SECONDS>", "duration", within(1, secondsMax), 5)
    .addOption(endpointOption())
    .addOption(outputOption())
    .addHelpText(
      "after",
      `
Creates counters named bench:... and deletes them afterward.

Examples:
  npm run example -- bench
  npm run example -- bench --callers 1 --keys 1 --seconds 3 --output json`,
    )
    .action(async (options: BenchOptions) => {
      const client = await connectTo(options.endpoint, process.env);
      try {
        const result = await bench(client, options);
        printResult(options.output, result, () => describe(result));
      } finally {
        await client.close();
      }
    });
}

function within(least: number, most: number): (text: string) => number {
  return (text) => {
    const value = Number(text);
    if (Number.isSafeInteger(value) && value >= least && value <= most) return value;
    throw new InvalidArgumentError(`expected an integer from ${least} to ${most}`);
  };
}

async function bench(client: Client, options: BenchOptions): Promise<BenchResult> {
  const run = process.pid.toString(36) + Math.floor(performance.timeOrigin).toString(36);
  const keys = Array.from({ length: options.keys }, (_, index) => `bench:${run}:${index}`);
  const latencies = new LatencyHistogram();
  const startMs = performance.now();
  const endMs = startMs + options.seconds * 1000;
  let next = 0;
  const caller = async (): Promise<void> => {
    for (;;) {
      const beginMs = performance.now();
      if (beginMs >= endMs) return;
      await client.counter(keys[next++ % keys.length] as string).add(1);
      latencies.record(performance.now() - beginMs);
    }
  };
  await Promise.all(Array.from({ length: options.callers }, caller));
  const seconds = (performance.now() - startMs) / 1000;
  await removeAll(client, keys);
  return {
    callers: options.callers,
    keys: options.keys,
    adds: latencies.count,
    seconds,
    addsPerSecond: Math.round(latencies.count / seconds),
    p50Ms: latencies.quantile(0.5),
    p99Ms: latencies.quantile(0.99),
    maxMs: latencies.maximum,
  };
}

/** The number of deletions that run at the same time. It is below the SDK's limit of open operations. */
const deletionsOpenMax = 10_000;

async function removeAll(client: Client, keys: readonly string[]): Promise<void> {
  for (let start = 0; start < keys.length; start += deletionsOpenMax) {
    await Promise.all(keys.slice(start, start + deletionsOpenMax).map((key) => client.counter(key).delete()));
  }
}

function describe(result: BenchResult): string {
  return formatPairs([
    ["load", `${formatCount(result.callers)} callers, ${formatCount(result.keys)} counters`],
    ["adds", `${formatCount(result.adds)} in ${result.seconds.toFixed(1)} s`],
    ["rate", `${formatCount(result.addsPerSecond)}/s`],
    ["p50", `${result.p50Ms.toFixed(2)} ms`],
    ["p99", `${result.p99Ms.toFixed(2)} ms`],
    ["longest", `${result.maxMs.toFixed(2)} ms`],
  ]);
}
