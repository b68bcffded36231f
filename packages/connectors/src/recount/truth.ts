/** The source of truth of a recount: the values that counters should have, according to a file or a database. */
import { invalidConfiguration, type QuipuError } from "@quipu/core";
import { decodeUtf8 } from "@quipu/protocol";
import { integerOf } from "../import-export/entry.ts";
import { keyIn } from "../import-export/file-record.ts";
import { checkFile, readRecords, type RecordFile } from "../import-export/read-file.ts";
import { Report } from "../import-export/report.ts";

export interface TrueCount {
  readonly key: string;
  readonly value: bigint;
}

/** Work that is in the truth and not yet in the counters, or the other way round. A correction would count it twice. */
export interface Pending {
  /** Identifies the work; it is the same in each reading. */
  readonly id: string;
  /** The counters that the work changes. Undefined if it may change any. */
  readonly keys: readonly string[] | undefined;
  /** A description of the work, and what the user should do. */
  readonly why: string;
}

export interface Truth {
  /**
   * Reads the rows afresh on each call, because a database may have changed. Rejects if a row cannot be used, because
   * its counter would seem to be wrong. Pass `onPending` if the rows are used for repairs; it then also rejects if they
   * may be out of date.
   */
  readonly rows: (onPending?: (pending: Pending) => void) => AsyncIterable<TrueCount>;
}

/**
 * Checks a file, whose keys must all begin with `prefix`.
 * @param isCurrent the user's word that nothing was counted since the file was written
 */
export async function truthOfFile(file: RecordFile, prefix: string, isCurrent: boolean): Promise<Truth> {
  const refusal = (line: number, why: string): QuipuError => unusable(file.input.name, `line ${line}: ${why}`);
  const report = new Report();
  await checkFile(file, report);
  const [bad] = report.badLines;
  if (bad !== undefined) throw refusal(bad.line, bad.why);
  return {
    async *rows(onPending) {
      for await (const { line, record: content } of readRecords(file)) {
        const { entry: record, database = 0 } = keyIn(content) ?? {};
        if (record === undefined) continue;
        if (database !== 0) throw refusal(line, "it is of another database; export one with --database");
        const key = decodeUtf8(record.key);
        if (!key.startsWith(prefix))
          throw refusal(line, `${key} does not begin with --prefix ${prefix}; a file must have the whole keys`);
        if (record.field !== undefined)
          throw refusal(line, `${key} is a ${record.memberOf ?? "hash"}, and only counters are compared`);
        const value = integerOf(record.value);
        if (value === undefined) throw refusal(line, `the value of ${key} is not a 64-bit integer`);
        yield { key, value };
      }
      if (!isCurrent) onPending?.(countedSince);
    },
  };
}

const countedSince: Pending = {
  id: "file",
  keys: undefined,
  why: "this would undo all counts since the file; if none, add --file-is-current",
};

export function unusable(source: string, why: string): QuipuError {
  return invalidConfiguration(`${source} cannot be compared: ${why}`);
}
