/** The source of truth of a recount: the values that counters should have, according to a file or a database. */
import { QuipuError } from "@quipu/core";
import { decodeUtf8 } from "@quipu/protocol";
import { integerOf } from "../import-export/entry.ts";
import { type ReadOptions, readRecords } from "../import-export/import-file.ts";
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

export function truthOfFile(options: ReadOptions): Truth {
  return {
    async *rows() {
      const report = new Report();
      for await (const record of readRecords(options, report)) {
        checkLines(options.file, report);
        if ("properties" in record) continue;
        const key = decodeUtf8(record.key);
        if (record.field !== undefined)
          throw unusable(options.file, `${key} is a ${record.memberOf ?? "hash"}, and only counters are compared`);
        const value = integerOf(record.value);
        if (value === undefined) throw unusable(options.file, `the value of ${key} is not a 64-bit integer`);
        yield { key, value };
      }
      checkLines(options.file, report);
    },
  };
}

function checkLines(file: string, { badLines: [bad] }: Report): void {
  if (bad !== undefined) throw unusable(file, `line ${bad.line}: ${bad.why}`);
}

export function unusable(source: string, why: string): QuipuError {
  return new QuipuError("INVALID_CONFIGURATION", `${source} cannot be compared: ${why}`);
}
