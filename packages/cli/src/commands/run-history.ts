/** Implements `quipu history`. */
import { json } from "node:stream/consumers";
import { readHistory } from "@quipu/backup";
import { QuipuError } from "@quipu/core";
import { describeError, exitFailure } from "@quipu/platform/process/exit";
import { openStream } from "quipudb/admin/endpoint";
import { openLocation } from "quipudb/backup/location";
import { type HistoryDocument, historyDocument, historyTable } from "quipudb/history/history-document";
import { archivedName, wrongName } from "quipudb/history/history-reader";
import { lowerPriority } from "./low-priority.ts";
import { type NodeOptions, printResult } from "./output.ts";

interface HistoryOptions extends NodeOptions {
  readonly since: number;
  readonly until?: number;
  readonly limit: number;
  readonly database: number;
  /** The field, if the key is a hash. */
  readonly field?: string;
  readonly from?: string;
  readonly keyFile?: string;
  /** The id of the cluster. Only with `from`. */
  readonly cluster?: string;
  /** The memory limit in MiB. The command fails if it uses more. */
  readonly memory?: number;
  /** True if the key and the field are in Base64. Only with `from`. */
  readonly base64?: boolean;
  /** An interval in milliseconds; only the last change of each interval is shown. Only with `from`. */
  readonly step?: number;
}

const memoryCheckMs = 100;

export async function runHistory(key: string, options: HistoryOptions): Promise<void> {
  const document = options.from === undefined ? await asked(key, options) : await read(key, options.from, options);
  printResult(options.output, document, () => historyTable(document));
}

async function read(text: string, from: string, options: HistoryOptions): Promise<HistoryDocument> {
  lowerPriority();
  if (options.memory !== undefined) limitMemory(options.memory);
  const { since: sinceMs, until: untilMs = Infinity, limit, database, keyFile, step: stepMs } = options;
  const location = { name: from, ...(await openLocation(from, keyFile)), cluster: options.cluster };
  const bytesOf = (each: string): Buffer => Buffer.from(each, options.base64 === true ? "base64" : "utf8");
  const key = bytesOf(text);
  const field = options.field === undefined ? undefined : bytesOf(options.field);
  const query = { ...archivedName({ database, key, field }), sinceMs, untilMs, limit, stepMs };
  const found = await readHistory(location, query);
  if (found.isCollection && found.changes.length === 0) throw wrongName({ database, key });
  return historyDocument({ text: key.toString(), field: field?.toString(), database }, found);
}

function limitMemory(mebibytes: number): void {
  const check = (): void => {
    if (process.memoryUsage.rss() <= mebibytes * 1024 * 1024) return;
    const text = `the history needs more than ${mebibytes} MiB of memory: run quipu history --from on a machine with more`;
    process.stderr.write(`${describeError(new QuipuError("OVERLOADED", text))}\n`);
    process.exit(exitFailure);
  };
  setInterval(check, memoryCheckMs).unref();
}

async function asked(key: string, options: HistoryOptions): Promise<HistoryDocument> {
  const { since, until, limit, database, field, endpoint } = options;
  const query = new URLSearchParams({ sinceMs: String(since), limit: String(limit), database: String(database) });
  if (until !== undefined) query.set("untilMs", String(until));
  if (field !== undefined) query.set("field", field);
  const path = `/v1/counters/${encodeURIComponent(key)}/history?${query.toString()}`;
  // Read the reply as a stream, because it may take longer than other replies.
  return (await json(await openStream(endpoint, path, process.env))) as HistoryDocument;
}
