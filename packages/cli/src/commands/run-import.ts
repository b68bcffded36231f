/** Runs `quipu import`, and reports what it has done. */
import path from "node:path";
import { type ComparedStores, comparePage, Comparison } from "@quipu/connectors/import-export/compare";
import { type FileFormat, formatOf } from "@quipu/connectors/import-export/file-formats";
import { ImportDirectory } from "@quipu/connectors/import-export/import-directory";
import { keyIn } from "@quipu/connectors/import-export/file-record";
import { importFile, requireOwnDatabases } from "@quipu/connectors/import-export/import-file";
import { importRedis } from "@quipu/connectors/import-export/import-redis";
import { InputFile } from "@quipu/connectors/import-export/input-file";
import { namedMax } from "@quipu/connectors/import-export/limits";
import { type BoundedEntry, QuipuReader } from "@quipu/connectors/import-export/quipu-reader";
import { checkFile, readRecords, type RecordFile } from "@quipu/connectors/import-export/read-file";
import { isRedisAddress, parseRedisAddress, RedisSource } from "@quipu/connectors/import-export/redis-source";
import { Report } from "@quipu/connectors/import-export/report";
import { invalidConfiguration, type QuipuError } from "@quipu/core";
import { AlreadyReported } from "@quipu/platform/process/exit";
import { Progress } from "@quipu/platform/terminal/progress";
import { countOf, formatCount, formatTable, printable } from "@quipu/platform/terminal/table";
import { respAddressOf } from "quipudb/admin/endpoint";
import { type Client, connect } from "quipudb-client";
import { databaseIn, requireOnlyDatabaseZero, withDatabase } from "./databases.ts";
import { type NodeOptions, printResult } from "./output.ts";

export interface ImportCommandOptions extends NodeOptions {
  readonly match?: string;
  readonly state: string;
  readonly counters?: readonly string[];
  readonly sameSource?: boolean;
  readonly takeOver?: boolean;
  /** The target database in Quipu. */
  readonly database?: number;
  readonly overwrite?: boolean;
  readonly verify?: boolean;
  readonly verbatim?: boolean;
  readonly users?: "keep" | "disable";
  readonly format?: FileFormat;
}

export async function runImport(source: string, options: ImportCommandOptions): Promise<void> {
  const isComparing = options.verify === true;
  if (/^quipus?:/.test(source)) {
    const text = "quipu import reads from Redis or a file; to copy from another Quipu, run quipu export first";
    throw invalidConfiguration(text);
  }
  if (!isRedisAddress(source)) {
    const format = options.format ?? formatOf(source);
    if (format === undefined && source.endsWith(".rdb")) throw rdbFile(source);
    if (format === undefined) {
      const text = `${source} is not a Redis address (redis://host:port) or a .csv or .jsonl file; use --format for other file names`;
      throw invalidConfiguration(text);
    }
    const use = isComparing ? compareFile : fromFile;
    return InputFile.with(source, (input) => use({ input, format, isVerbatim: options.verbatim }, options));
  }
  const redis = await RedisSource.open(parseRedisAddress(source), { match: options.match });
  try {
    const from = databaseIn(source);
    const advice = `put each in the address, as in ${redis.name}/0, and give each its own --state`;
    if (from === undefined) requireOnlyDatabaseZero(redis.name, await redis.databases(), advice);
    const settled = { ...options, database: options.database ?? from ?? 0 };
    await (isComparing ? compareRedis(redis, settled) : fromRedis(redis, from ?? 0, settled));
  } finally {
    redis.close();
  }
}

/**
 * Returns the error for an RDB file. Only Redis itself can read all versions of that format, including the data of
 * modules.
 */
function rdbFile(file: string): QuipuError {
  const { dir, base } = path.parse(path.resolve(file));
  const server = `redis-server --port 6380 --save '' --dir '${dir}' --dbfilename '${base}'`;
  const text = `${file} is a Redis data file: load it into Redis (${server}), then import from redis://127.0.0.1:6380`;
  return invalidConfiguration(text);
}

async function fromRedis(source: RedisSource, from: number, options: ImportCommandOptions): Promise<void> {
  const startMs = performance.now();
  const names = { database: `${from} to ${options.database}`, match: options.match ?? "" };
  const directory = await ImportDirectory.open(options.state, names);
  const interrupt = new AbortController();
  const stop = (): void => {
    interrupt.abort();
    process.stderr.write("\nstopping; press Ctrl-C again to exit immediately\n");
  };
  // Only the first Ctrl-C is handled, so a second one ends the process.
  process.once("SIGINT", stop);
  try {
    const report = await copyFrom(source, directory, options, () => interrupt.signal.aborted);
    finish(report, source.name, startMs, options);
  } finally {
    process.off("SIGINT", stop);
    await directory.close();
  }
}

async function copyFrom(
  source: RedisSource,
  directory: ImportDirectory,
  options: ImportCommandOptions,
  isStopped: () => boolean,
): Promise<Report> {
  const total = options.match === undefined ? await source.keyCount() : undefined;
  const reading = new Progress({ label: "reading", total });
  // This bar is created when the first keys are written, so that its rate is right.
  let writing: Progress | undefined;
  const report = await withTarget(options, (target) =>
    importRedis({
      target,
      source,
      directory,
      overwrites: options.overwrite === true,
      counters: options.counters ?? [],
      isSameSource: options.sameSource === true,
      takesOver: options.takeOver === true,
      nowMs: () => source.nowMs(),
      onRead: (keys) => reading.update(keys),
      onTaken: (keys) => {
        writing ??= new Progress({ label: "writing", total });
        writing.update(keys);
      },
      isStopped,
    }),
  );
  writing?.finish(report.read);
  return report;
}

async function fromFile(file: RecordFile, options: ImportCommandOptions): Promise<void> {
  const bar = new Progress({ label: "importing", share: () => file.input.share });
  const startMs = performance.now();
  const clients: Client[] = [];
  const report = await importFile({
    ...file,
    database: await databaseOf(options),
    overwrites: options.overwrite === true,
    keepsTokens: options.users === "keep",
    async targetOf(database) {
      const client = await connectTo({ ...options, database });
      clients.push(client);
      return client;
    },
    onProgress: (records) => bar.update(records),
  }).finally(() => void Promise.allSettled(clients.map((client) => client.close())));
  if (report.badLineCount === 0) bar.finish(report.read);
  finish(report, file.input.name, startMs, options);
}

function finish(report: Report, source: string, startMs: number, { output }: ImportCommandOptions): void {
  const seconds = (performance.now() - startMs) / 1000;
  printResult(output, Object.assign({}, report, { seconds }), () => describeReport(report, source, seconds));
  const hasProblems = report.problemCount > 0 || report.badLineCount > 0 || report.conflicts !== undefined;
  if (hasProblems || report.isStopped) throw new AlreadyReported();
}

async function compareRedis(source: RedisSource, options: ImportCommandOptions): Promise<void> {
  await source.marks();
  const result = new Comparison();
  const total = options.match === undefined ? await source.keyCount() : undefined;
  const bar = new Progress({ label: "comparing", total });
  await withReader(options, async (reader) => {
    const stores: ComparedStores = {
      quipu: (keys) => reader.read(keys),
      source: (keys) => source.read(keys),
      quipuEntriesOf: (collections) => reader.entriesOf(collections),
      expiryToleranceMs: source.expiryToleranceMs,
    };
    for await (const { entries } of source.pages()) {
      await comparePage(result, entries, stores);
      bar.update(result.compared);
    }
  });
  // Check the source again, because slots may have moved meanwhile.
  await source.marks();
  bar.finish(result.compared);
  finishComparison(result, Object.assign(new Report(), { skipped: Object.fromEntries(source.skipped) }), options);
}

/** The number of lines that are looked up in Quipu together. */
const linesPerPage = 1000;

const onlyValuesNote =
  "Only values are compared, not holds, idempotency keys or windows. If the import was interrupted, run it again.\n";

async function compareFile(file: RecordFile, options: ImportCommandOptions): Promise<void> {
  const result = new Comparison();
  const report = new Report();
  const { isDump } = await checkFile(file, report);
  if (report.badLineCount > 0) return finishComparison(result, report, options);
  const own = await databaseOf(options);
  if (isDump) requireOwnDatabases(own);
  const bar = new Progress({ label: "comparing", share: () => file.input.share });
  // The file is read again for each further database that it names.
  const databases = new Set([own]);
  for (const database of databases) {
    await withReader({ ...options, database }, async (reader) => {
      const stores: ComparedStores = { quipu: (keys) => reader.read(keys), expiryToleranceMs: 0 };
      const page: BoundedEntry[] = [];
      for await (const { record } of readRecords(file)) {
        const { entry, database: named = own } = keyIn(record) ?? {};
        databases.add(named);
        if (entry === undefined || named !== database || page.push(entry) < linesPerPage) continue;
        await comparePage(result, page.splice(0), stores);
        bar.update(result.compared);
      }
      await comparePage(result, page, stores);
    });
  }
  bar.finish(result.compared);
  if (isDump) process.stderr.write(onlyValuesNote);
  finishComparison(result, report, options);
}

function finishComparison(result: Comparison, report: Report, options: ImportCommandOptions): void {
  const { badLines, badLineCount, skipped } = report;
  const document = Object.assign({}, result, { badLineCount, badLines, skipped });
  printResult(options.output, document, () => describeComparison(result, report));
  if (!result.isAllSame || badLineCount > 0) throw new AlreadyReported();
}

/** The time for which a change is retried. It outlasts an election, or the restart of a node. */
const requestTimeoutMs = 60_000;
/**
 * The time after which an unanswered change is also sent to another node. It is long, because the second copy of a script
 * would take the work of the first for a change by an application.
 */
const minHedgeDelayMs = 30_000;

async function databaseOf(options: ImportCommandOptions): Promise<number> {
  return options.database ?? databaseIn(await respAddressOf(options.endpoint, process.env)) ?? 0;
}

async function addressOf({ endpoint, database }: ImportCommandOptions): Promise<string> {
  const address = await respAddressOf(endpoint, process.env);
  return withDatabase(address, database ?? databaseIn(address) ?? 0);
}

async function connectTo(options: ImportCommandOptions): Promise<Client> {
  return await connect(await addressOf(options), { requestTimeoutMs, minHedgeDelayMs });
}

/** Connects to the target database, and calls `use`. */
async function withTarget<Result>(
  options: ImportCommandOptions,
  use: (target: Client) => Promise<Result>,
): Promise<Result> {
  const client = await connectTo(options);
  try {
    return await use(client);
  } finally {
    await client.close();
  }
}

async function withReader(options: ImportCommandOptions, use: (reader: QuipuReader) => Promise<void>): Promise<void> {
  const reader = await QuipuReader.open(await addressOf(options));
  await use(reader).finally(() => reader.close());
}

// Formats the reports of `quipu import`.

/** The maximum number of lines shown of each list. `--output json` has more. */
const linesShown = 20;

function describeReport(report: Report, source: string, seconds: number): string {
  if (report.badLineCount > 0) return describeBadLines(report, "imported");
  const rate = formatCount(Math.round(report.read / Math.max(seconds, 0.001)));
  const counts = [
    ["created", report.created],
    ["added to", report.added],
    ["replaced", report.replaced],
    ["unchanged", report.unchanged],
    ["rules set", report.rules],
    ["open holds", report.holds],
    ["idempotency keys and other ids", report.ids],
    ["users", report.users + report.usersWithoutToken],
  ] as const;
  const lines = [
    `${countOf(report.read, "key")} of ${source} in ${seconds.toFixed(1)} s (${rate}/s)`,
    counts
      .filter(([, count]) => count > 0)
      .map(([what, count]) => `${what}: ${formatCount(count)}`)
      .join(", "),
  ];
  if (report.usersWithoutToken > 0)
    lines.push("The new users have no token. To enable one, check its permissions and run: quipu user rotate NAME");
  if (report.namedScores > 0)
    lines.push(
      `--counters has no effect on ${countOf(report.namedScores, "member")} of sorted sets: scores are never added up`,
    );
  lines.push(...describeSkipped(report.skipped));
  if (report.problemCount > 0) {
    lines.push(`problems with ${countOf(report.problemCount, "key")}:`);
    const shown = report.problems.slice(0, linesShown);
    lines.push(
      ...shown.map(({ key, why }) => printable(`  ${key}: ${why}`)),
      ...others(report.problemCount - shown.length),
    );
  }
  if (report.conflicts !== undefined) {
    const { file, count, first } = report.conflicts;
    lines.push(`${countOf(count, "conflict")} in ${file}; correct these keys in Quipu, then delete the file:`);
    lines.push(...first.slice(0, linesShown).map((line) => `  ${printable(line)}`), ...others(count - linesShown));
  }
  if (report.isStopped) lines.push("The import was stopped. Run the same command again to continue.");
  return lines.filter((line) => line !== "").join("\n");
}

function describeSkipped(counts: Report["skipped"]): readonly string[] {
  const skipped = Object.entries(counts);
  // The names of Redis types are single words, unlike the other reasons for skipping a key.
  const types = skipped.filter(([what]) => !what.includes(" ")).map(([type, count]) => `${formatCount(count)} ${type}`);
  const lines =
    types.length > 0
      ? [`skipped, because Quipu supports only counters, strings, hashes, sets and sorted sets: ${types.join(", ")}`]
      : [];
  for (const [what, count] of skipped) if (what.includes(" ")) lines.push(`skipped: ${formatCount(count)} × ${what}`);
  return lines;
}

function describeComparison(result: Comparison, report: Report): string {
  if (report.badLineCount > 0) return describeBadLines(report, "compared");
  const { compared, same, changing, missing, extra, different, differences } = result;
  const counts = [
    `${formatCount(same)} identical`,
    ...(missing > 0 ? [`${formatCount(missing)} missing in Quipu`] : []),
    ...(extra > 0 ? [`${formatCount(extra)} only in Quipu`] : []),
    ...(different > 0 ? [`${formatCount(different)} different`] : []),
    ...(changing > 0 ? [`${formatCount(changing)} changed during the comparison`] : []),
  ];
  const lines = [`${countOf(compared, "key")} compared: ${counts.join(", ")}`];
  if (differences.length > 0) {
    const rows = differences
      .slice(0, linesShown)
      .map(({ key, source, quipu }) => [key, source ?? "(missing)", quipu ?? "(missing)"]);
    lines.push("", formatTable(["key", "source", "Quipu"], rows));
    lines.push(...others(missing + extra + different - rows.length));
  }
  return [...lines, ...describeSkipped(report.skipped)].join("\n");
}

function describeBadLines({ badLines, badLineCount: count }: Report, what: string): string {
  const shown = badLines.slice(0, linesShown).map(({ line, why }) => printable(`  line ${line}: ${why}`));
  return [`invalid: ${countOf(count, "line")}`, ...shown, ...others(count - shown.length), `nothing was ${what}`].join(
    "\n",
  );
}

function others(count: number): readonly string[] {
  return count > 0 ? [`  and ${countOf(count, "other")}; --output json lists up to ${formatCount(namedMax)}`] : [];
}
