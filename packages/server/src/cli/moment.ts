/** Dates and times on the command line. */

/** Ms since the epoch, in the local zone unless the text names one. NaN: it is no time, or a day that its month does not have. */
export function parseMoment(text: string): number {
  const [, year, month, day] = /^(\d{4})-(\d\d?)-(\d\d?)(?!\d)/.exec(text) ?? [];
  // Date.parse turns February 30 into March 2.
  const lastDay = new Date(Date.UTC(Number(year), Number(month), 0)).getUTCDate();
  return Number(day) > lastDay ? Number.NaN : Date.parse(text);
}
