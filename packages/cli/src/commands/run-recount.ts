/** Runs `quipu recount`, and reports what is wrong. */
import { setTimeout as pause } from "node:timers/promises";
import { type FileFormat, formatOf } from "@quipu/connectors/import-export/file-formats";
import { InputFile } from "@quipu/connectors/import-export/input-file";
import { QuipuReader } from "@quipu/connectors/import-export/quipu-reader";
import { recount, type RecountResult } from "@quipu/connectors/recount/recount";
import { type Truth, truthOfFile } from "@quipu/connectors/recount/truth";
import { invalidConfiguration } from "@quipu/core";
import { AlreadyReported } from "@quipu/platform/process/exit";
import { Progress } from "@quipu/platform/terminal/progress";
import { formatCount, formatTable } from "@quipu/platform/terminal/table";
import { respAddressOf } from "quipudb/admin/endpoint";
import { connectParsed, parseAddress } from "quipudb-client/pipeline";
import { type NodeOptions, printResult } from "./output.ts";

export interface RecountCommandOptions extends NodeOptions {
  readonly sql?: string;
  readonly prefix?: string;
  readonly repair?: boolean;
  readonly zeroMissing?: boolean;
  readonly fileIsCurrent?: boolean;
  readonly recheckSeconds?: number;
  readonly verbatim?: boolean;
  readonly format?: FileFormat;
}

/** The default wait for a comparison, which is longer than a request in flight takes. */
const recheckSeconds = 5;
/**
 * The default wait for a repair from a database. An application's write that arrives after the repair counts twice, so
 * this is twice as long as the SDKs retry one.
 */
const repairRecheckSeconds = 60;

export async function runRecount(source: string, options: RecountCommandOptions): Promise<void> {
  const { sql, prefix = "", format = formatOf(source), fileIsCurrent = false } = options;
  if (/^postgres(?:ql)?:\/\//.test(source)) {
    if (sql === undefined) throw invalidConfiguration("--sql is required: a SELECT with two columns, name and value");
    const { truthOfPostgres } = await import("@quipu/connectors/recount/postgres-truth");
    const seconds = options.repair === true ? repairRecheckSeconds : recheckSeconds;
    return await compare(truthOfPostgres(source, sql, prefix), options.recheckSeconds ?? seconds, options);
  }
  if (format === undefined) {
    const text =
      "the source must be a PostgreSQL address (postgresql://…) or a .csv or .jsonl file; use --format for other file names";
    throw invalidConfiguration(text);
  }
  await InputFile.with(source, async (input) => {
    const truth = await truthOfFile({ input, format, isVerbatim: options.verbatim }, prefix, fileIsCurrent);
    await compare(truth, options.recheckSeconds ?? recheckSeconds, options);
  });
}

async function compare(truth: Truth, waitSeconds: number, options: RecountCommandOptions): Promise<void> {
  const address = parseAddress(await respAddressOf(options.endpoint, process.env));
  const client = options.repair === true ? await connectParsed(address) : undefined;
  const reader = await QuipuReader.open(address);
  const bar = new Progress({ label: "comparing" });
  try {
    const result = await recount({
      truth,
      reader,
      prefix: options.prefix,
      target: client,
      zeroesMissing: options.zeroMissing === true,
      settle: async () => {
        bar.note(`some counters differ; comparing them again in ${waitSeconds} s`);
        await pause(waitSeconds * 1000);
      },
      id: `recount ${new Date().toISOString()}`,
      onProgress: (compared) => bar.update(compared),
    });
    bar.finish(result.compared);
    const document = { ...result, drifts: result.drifts.map(documentOf) };
    printResult(options.output, document, () => describe(result, options.repair === true));
    if (result.drifts.length > result.repaired) throw new AlreadyReported();
  } finally {
    reader.close();
    await client?.close();
  }
}

/** Converts values to strings, because JSON has no exact 64-bit integers. */
function documentOf({ key, truth, quipu, problem }: RecountResult["drifts"][number]): object {
  return { key, truth: String(truth), quipu: quipu === null ? null : String(quipu), problem };
}

/** The maximum number of wrong counters in the table. `--output json` has all of them. */
const rowsShown = 20;

function describe({ compared, changing, repaired, drifts }: RecountResult, isRepairing: boolean): string {
  const counts = [
    `${formatCount(compared)} compared`,
    `${formatCount(drifts.length)} wrong`,
    ...(isRepairing ? [`${formatCount(repaired)} repaired`] : []),
    ...(changing > 0 ? [`${formatCount(changing)} changed during the recount; run it again`] : []),
  ];
  const lines = [`counters: ${counts.join(", ")}`];
  if (drifts.length === 0) return lines.join("\n");
  const rows = drifts.slice(0, rowsShown).map(({ key, truth, quipu, type, problem }) => {
    const difference = (quipu ?? 0n) - truth;
    const shown = `${difference > 0n ? "+" : ""}${formatCount(difference)}`;
    const found = type !== undefined ? `(${type})` : quipu === null ? "(missing)" : formatCount(quipu);
    return [key, formatCount(truth), found, shown, problem ?? ""];
  });
  const columns = ["key", { right: "truth" }, { right: "Quipu" }, { right: "drift" }, ""];
  lines.push("", formatTable(columns, rows));
  if (drifts.length > rowsShown)
    lines.push(`and ${formatCount(drifts.length - rowsShown)} more; --output json lists all`);
  return lines.join("\n");
}
