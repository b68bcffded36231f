/** Formats windows as CSV (RFC 4180), for the download and so also for `quipu export --windows`. */

/** Times and amounts are decimal strings, as in JSON. */
interface CsvWindows {
  readonly key: string;
  readonly sinceMs: string | null;
  readonly windows: readonly (Readonly<Record<"startMs" | "endMs" | "used" | "state", string>> & {
    readonly limit: string | null;
    readonly holds: number;
  })[];
}

export const csvHeader = "key,start,end,used,limit,state,holds,since\n";

/** The last row. Only the file itself can tell that it is complete once it is saved, or has passed a proxy over HTTP/1.0. */
export const csvEnd = ",,,,,end,,\n";

/** Returns a row for each window. */
export function csvRows({ key, sinceMs, windows }: CsvWindows): string {
  const [name, since] = [keyField(key), sinceMs === null ? "" : isoTime(sinceMs)];
  let rows = "";
  for (const { startMs, endMs, used, limit, state, holds } of windows)
    rows += `${name},${isoTime(startMs)},${isoTime(endMs)},${used},${limit ?? ""},${state},${holds},${since}\n`;
  return rows;
}

/** Formatting a time takes longer than the rest of a row, and most keys have the same times. */
const isoTimes = new Map<string, string>();
const isoTimesMax = 1_024;

function isoTime(ms: string): string {
  let text = isoTimes.get(ms);
  if (text === undefined) {
    if (isoTimes.size === isoTimesMax) isoTimes.clear();
    isoTimes.set(ms, (text = new Date(Number(ms)).toISOString()));
  }
  return text;
}

/** Matches a cell that a spreadsheet may run. */
export const formulaStart: RegExp = /^[\s\p{Cc}=+\-@＝＋－＠]/u;

/**
 * Customers choose parts of their keys, and a spreadsheet would run one that begins like a formula. Such a key gets an
 * apostrophe, and so does one that begins with an apostrophe, so that a program can undo it. Every key is quoted, because
 * some spreadsheets also split at semicolons and tabs.
 */
function keyField(key: string): string {
  return `"${formulaStart.test(key) || key.startsWith("'") ? "'" : ""}${key.replaceAll('"', '""')}"`;
}
