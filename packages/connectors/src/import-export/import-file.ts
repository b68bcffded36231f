/** Imports a CSV or JSON lines file as a stream. If any line is invalid or doubtful, nothing is imported. */
import { invalidConfiguration } from "@quipu/core";
import type { Target } from "./create-entry.ts";
import { DumpImport } from "./import-dump.ts";
import { PlainImport } from "./import-plain.ts";
import { checkFile, readRecords, type RecordFile } from "./read-file.ts";
import { Report } from "./report.ts";

export interface FileImportOptions extends RecordFile {
  /** Connects to a database. It is called once for each. */
  readonly targetOf: (database: number) => Promise<Target>;
  /** The database for a file that names none; 0 by default. */
  readonly database?: number;
  /** If true, the file's values replace different values in Quipu. */
  readonly overwrites: boolean;
  /** If true, the users of a complete export keep their tokens. */
  readonly keepsTokens?: boolean;
  readonly onProgress?: (records: number) => void;
}

export async function importFile(options: FileImportOptions): Promise<Report> {
  const { targetOf, database = 0, overwrites, keepsTokens = false, onProgress } = options;
  const report = new Report();
  const { isDump, lines } = await checkFile(options, report);
  if (report.badLineCount > 0) return report;
  if (isDump) requireOwnDatabases(database);
  const dump = new DumpImport({ targetOf, overwrites, keepsTokens, lines }, report);
  const plain = isDump ? undefined : new PlainImport(await targetOf(database), overwrites, report);
  for await (const { record } of readRecords(options)) {
    await ("dump" in record ? dump.put(record) : plain?.put(record));
    onProgress?.(report.read);
  }
  await plain?.finish();
  return report;
}

/** The idempotency keys of a complete export would not know their requests in another database. */
export function requireOwnDatabases(database: number): void {
  if (database === 0) return;
  const advice = "to copy keys to another database, export them with --database";
  throw invalidConfiguration(`a complete export goes into the databases that it came from; ${advice}`);
}
