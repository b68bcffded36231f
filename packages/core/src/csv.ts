/** Formats usage as CSV (RFC 4180) that a spreadsheet can open safely. */

/** Matches a cell that a spreadsheet may run. */
export const formulaStart: RegExp = /^[\s\p{Cc}=+\-@＝＋－＠]/u;

/**
 * Customers choose parts of their names, and a spreadsheet would run one that begins like a formula. Such a text gets an
 * apostrophe, and so does one that begins with an apostrophe, so that a program can undo it. Every text is quoted, because
 * some spreadsheets also split at semicolons and tabs.
 */
export function csvText(text: string): string {
  return `"${formulaStart.test(text) || text.startsWith("'") ? "'" : ""}${text.replaceAll('"', '""')}"`;
}

/** Formatting a time takes longer than the rest of a row, and most rows have the same times. */
const isoTimes = new Map<number, string>();
const isoTimesMax = 1_024;

export function csvTime(ms: number): string {
  let text = isoTimes.get(ms);
  if (text === undefined) {
    if (isoTimes.size === isoTimesMax) isoTimes.clear();
    // oxlint-disable-next-line no-restricted-globals -- It formats a given time, and reads no clock.
    isoTimes.set(ms, (text = new Date(ms).toISOString()));
  }
  return text;
}

/** What one customer has used of one allowance in one period. */
export interface UsageRow {
  readonly customer: string;
  readonly limit: string;
  readonly startMs: number;
  readonly endMs: number;
  /** The usage that the plan included. */
  readonly included: bigint;
  /** The usage that credit paid for. */
  readonly paid: bigint;
  /** The usage that fit neither. */
  readonly debt: bigint;
  /** What lapsed leases may have spent. It counts against the allowance, but is none of the above. */
  readonly unconfirmed: bigint;
  /** True if the period has ended and no pass can add to it, so that the row never changes. */
  readonly isFinal: boolean;
}

export const usageCsvHeader = "customer,limit,start,end,included,paid,debt,unconfirmed,state\n";

/** The last row. A file without it was cut off. */
export const usageCsvEnd = ",,,,,,,,end\n";

export function usageCsvRow(row: UsageRow): string {
  const { customer, limit, startMs, endMs, included, paid, debt, unconfirmed, isFinal } = row;
  const period = `${csvTime(startMs)},${csvTime(endMs)}`;
  return `${csvText(customer)},${limit},${period},${included},${paid},${debt},${unconfirmed},${isFinal ? "final" : "open"}\n`;
}
