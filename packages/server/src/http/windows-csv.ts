/** Formats windows as CSV (RFC 4180), for the download and so also for `quipu export --windows`. */
import { csvText, csvTime } from "@quipu/core";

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
  const [name, since] = [csvText(key), sinceMs === null ? "" : csvTime(Number(sinceMs))];
  let rows = "";
  for (const { startMs, endMs, used, limit, state, holds } of windows)
    rows += `${name},${csvTime(Number(startMs))},${csvTime(Number(endMs))},${used},${limit ?? ""},${state},${holds},${since}\n`;
  return rows;
}
