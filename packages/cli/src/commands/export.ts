/** `quipu export`: writes all data, the keys and rules of one database, or the windows of counters, to standard output or a file. */
import { exportAll, type ExportFormat, exportFormats, type ExportResult } from "@quipu/connectors/import-export/export";
import { QuipuReader } from "@quipu/connectors/import-export/quipu-reader";
import { invalidConfiguration } from "@quipu/core";
import { AlreadyReported } from "@quipu/platform/process/exit";
import { Progress } from "@quipu/platform/terminal/progress";
import { formatCount, printable } from "@quipu/platform/terminal/table";
import { Command, Option } from "commander";
import { respAddressOf } from "quipudb/admin/endpoint";
import { databaseCount } from "quipudb/common/limits";
import { csvEnd, csvHeader } from "quipudb/http/windows-csv";
import { databaseIn, databaseOption, requireOnlyDatabaseZero, withDatabase } from "./databases.ts";
import { openOutput, type Output, saveDownload } from "./output-file.ts";
import { endpointOption } from "./output.ts";

interface ExportCommandOptions {
  readonly endpoint: string;
  readonly prefix: string;
  readonly database?: number;
  readonly format?: ExportFormat;
  readonly windows?: boolean;
  readonly key?: string;
  readonly customer?: string;
  readonly after?: string;
  readonly until?: string;
}

export function exportCommand(): Command {
  return new Command("export")
    .description("export all data, some keys, or usage per window, to a file")
    .argument("[FILE]", "output file; - for standard output", "-")
    .option("--prefix <PREFIX>", "export only keys and rules with this prefix", "")
    .addOption(
      new Option("--format <FORMAT>", "file format (default: from the file name, or jsonl)").choices(exportFormats),
    )
    .addOption(new Option("--windows", "export usage per window as CSV; requires a KEEP rule").conflicts("format"))
    .addOption(new Option("--key <KEY>", "with --windows: only this counter").conflicts(["prefix", "customer"]))
    .addOption(
      new Option("--customer <NAME>", "with --windows: only this customer, such as {acme}").conflicts("prefix"),
    )
    .option("--after <TIME>", "with --windows: only windows that end after this time, such as 2027-02-01 (UTC)")
    .option("--until <TIME>", "with --windows: only windows that end by this time")
    .addOption(databaseOption("export only the keys and rules of this database"))
    .addOption(endpointOption("server address, http://host:port or quipu://host:port"))
    .addHelpText(
      "after",
      `
By default, the export is complete: one moment of all databases, with holds,
grants, idempotency keys, closed windows, plans and users. It needs an admin, an
HTTP endpoint, memory for the largest shard, and room for a backup in TMPDIR.

With --prefix, --database or another format than jsonl, it has only keys and, in
jsonl, rules and plans. These are not read at one moment.

--windows requires an HTTP endpoint. Invoice only rows whose state is final. The
output is complete only if the last row's state is end.

Examples:
  quipu export all.jsonl
  quipu export --prefix stock: stock.csv
  quipu export --format redis | redis-cli -p 6379 --pipe
  quipu export --windows --after 2027-02-01 --until 2027-03-01 february.csv
  quipu export --windows --customer 'use:{acme}'`,
    )
    .action((file: string, options: ExportCommandOptions) =>
      options.windows === true ? exportWindows(file, options) : runExport(file, options),
    );
}

const windowOptions = ["key", "customer", "after", "until"] as const;

const noWindowsNote =
  "No windows with usage were found. Windows are kept only under a KEEP rule, and are selected by their end time.\n";

/** Saves the server's download. */
async function exportWindows(file: string, options: ExportCommandOptions): Promise<void> {
  const query = new URLSearchParams();
  for (const name of ["database", "prefix", ...windowOptions] as const) {
    const value = options[name];
    // The default prefix is empty. Any other empty value is a mistake, which the server refuses.
    if (value !== undefined && (value !== "" || name !== "prefix")) query.set(name, String(value));
  }
  const bytes = await saveDownload(options.endpoint, `/v1/windows.csv?${query.toString()}`, file, csvEnd);
  if (bytes === csvHeader.length + csvEnd.length) process.stderr.write(noWindowsNote);
}

async function runExport(file: string, options: ExportCommandOptions): Promise<void> {
  const misplaced = windowOptions.find((name) => options[name] !== undefined);
  if (misplaced !== undefined) throw invalidConfiguration(`--${misplaced} requires --windows`);
  const format = options.format ?? (/\.csv$/i.test(file) ? "csv" : "jsonl");
  const database = options.database ?? databaseIn(options.endpoint);
  if (format === "jsonl" && options.prefix === "" && database === undefined)
    return await (await import("./run-dump.ts")).runDump(file, options.endpoint);
  const address = await respAddressOf(options.endpoint, process.env);
  if (database === undefined) {
    const advice = "export each to a separate file with --database";
    requireOnlyDatabaseZero("Quipu", await databasesWithKeys(address, options.prefix), advice);
  }
  const reader = await QuipuReader.open(withDatabase(address, database ?? 0));
  let output: Output | undefined;
  try {
    const total = options.prefix === "" ? await reader.keyCount() : undefined;
    output = await openOutput(file);
    const bar = new Progress({ label: "exporting", total });
    const result = await exportAll({
      reader,
      format,
      prefix: options.prefix,
      database: database ?? 0,
      write: output.write,
      onProgress: (entries) => bar.update(entries),
    });
    await output.end();
    bar.finish(result.entries);
    describe(result, reader.changedSets, format);
  } finally {
    output?.discard();
    reader.close();
  }
}

async function databasesWithKeys(address: string, prefix: string): Promise<readonly number[]> {
  const used: number[] = [];
  for (let database = 0; database < databaseCount; database++) {
    const reader = await QuipuReader.open(withDatabase(address, database));
    if (await reader.hasKeys(prefix).finally(() => reader.close())) used.push(database);
  }
  return used;
}

function describe({ omitted }: ExportResult, changedSets: readonly string[], format: ExportFormat): void {
  const rules = format === "jsonl" ? "" : "rules, plans, ";
  process.stderr.write(
    `This export is partial, and not of one moment. It leaves out ${rules}holds, idempotency keys, closed windows, ` +
      "the ids of used grants, users, scripts and other databases, so a retry can count twice after an import. For everything, run quipu export FILE.jsonl.\n",
  );
  for (const key of changedSets) {
    const why = `The sorted set ${printable(key)} changed during the export, so members may be missing or duplicated`;
    process.stderr.write(`${why}. Export it again while it is idle, or from a restored backup.\n`);
  }
  const text = `${formatCount(omitted)} entries were omitted because they have scheduled or expiring grants, or binary data`;
  if (omitted > 0) process.stderr.write(`${text}. Use --format jsonl to include them.\n`);
  if (omitted + changedSets.length > 0) throw new AlreadyReported();
}
