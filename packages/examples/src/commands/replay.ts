/** `npm run example -- replay FILE`: counts the requests in a web server's access log. */
import { sizeOf } from "@quipu/platform/process/file-problem";
import { Progress } from "@quipu/platform/terminal/progress";
import { formatCount, formatTable } from "@quipu/platform/terminal/table";
import { Command, InvalidArgumentError, Option } from "commander";
import { connectTo } from "quipudb/admin/endpoint";
import type { Client } from "quipudb-client";
import { countHits } from "../access-log/count-hits.ts";
import { FileProgress, readHits } from "../access-log/file.ts";
import { type HitField, hitFields } from "../access-log/parser.ts";
import { counterKey, Tally } from "../access-log/tally.ts";
import { endpointOption, type OutputForm, outputOption, printResult } from "./options.ts";

interface ReplayOptions {
  readonly endpoint: string;
  readonly field: HitField;
  readonly prefix: string;
  readonly top: number;
  readonly output: OutputForm;
}

interface ReplayResult {
  readonly hits: number;
  readonly linesRefused: number;
  readonly firstRefused: FileProgress["firstRefused"];
  readonly seconds: number;
  readonly hitsPerSecond: number;
  readonly top: readonly { readonly value: string; readonly key: string; readonly count: string }[];
}

export function replayCommand(): Command {
  return new Command("replay")
    .description("count a web server's access log (Common or Combined Log Format)")
    .argument("<FILE>", "the access log")
    .addOption(new Option("--field <FIELD>", "what to count").choices(hitFields).default("path"))
    .option("--prefix <PREFIX>", "key prefix, as in hits:path:/index.html", "hits:")
    .option("--top <N>", "number of largest counters to show", parseCount, 10)
    .addOption(endpointOption())
    .addOption(outputOption())
    .addHelpText(
      "after",
      `
Each line is counted exactly once, even if the connection drops. Replaying the
same file counts it again. The table shows the values on the server.

Examples:
  npm run example -- replay access.log --field path
  npm run example -- replay access.log --field status --output json
  redis-cli -p 7379 GET hits:path:/index.html`,
    )
    .action(runReplay);
}

function parseCount(text: string): number {
  const value = Number(text);
  if (!Number.isSafeInteger(value) || value < 0) throw new InvalidArgumentError("expected a non-negative integer");
  return value;
}

async function runReplay(file: string, options: ReplayOptions): Promise<void> {
  const fileBytes = sizeOf(file);
  const client = await connectTo(options.endpoint, process.env);
  try {
    const result = await replay(client, file, fileBytes, options);
    printResult(options.output, result, () => describe(file, options, result));
  } finally {
    await client.close();
  }
}

async function replay(client: Client, file: string, fileBytes: number, options: ReplayOptions): Promise<ReplayResult> {
  const progress = new FileProgress();
  const bar = new Progress({
    label: "counting",
    output: process.stderr,
    nowMs: () => performance.now(),
    // A pipe has no size, so the progress shows only the count.
    ...(fileBytes > 0 ? { share: () => progress.bytesRead / fileBytes } : {}),
  });
  const startMs = performance.now();
  // Used only to choose the counters that the table shows.
  const tally = new Tally(options.prefix, [options.field]);
  const hits = await countHits({
    client,
    hits: tap(readHits(file, progress), (hit) => tally.add(hit)),
    fields: [options.field],
    prefix: options.prefix,
    onProgress: (count) => bar.update(count),
  });
  bar.finish(hits);
  const seconds = (performance.now() - startMs) / 1000;
  const top = await Promise.all(
    tally.top(options.field, options.top).map(async ([value]) => {
      const key = counterKey(options.prefix, options.field, value);
      return { value, key, count: (await client.counter(key).get()).toString() };
    }),
  );
  const { linesRefused, firstRefused } = progress;
  return { hits, linesRefused, firstRefused, seconds, hitsPerSecond: Math.round(hits / seconds), top };
}

async function* tap<T>(items: AsyncIterable<T>, see: (item: T) => void): AsyncGenerator<T> {
  for await (const item of items) {
    see(item);
    yield item;
  }
}

function describe(file: string, options: ReplayOptions, result: ReplayResult): string {
  const lines = [
    formatTable(
      [{ right: "count" }, options.field],
      result.top.map(({ value, count }) => [formatCount(BigInt(count)), value]),
    ),
    "",
    `${formatCount(result.hits)} hits of ${file} in ${result.seconds.toFixed(1)} s (${formatCount(result.hitsPerSecond)}/s)`,
  ];
  if (result.firstRefused !== undefined) {
    const { line, text } = result.firstRefused;
    lines.push(
      `${formatCount(result.linesRefused)} lines were skipped because they are not in an access log format; the first is line ${line}: ${text}`,
    );
  }
  return lines.join("\n");
}
