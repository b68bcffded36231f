/** Checks dates that people write. */

/** Whether the text begins with a date such as 2027-02-30, whose month does not have this day. Date.parse turns that into March 2. */
export function isBeyondMonth(text: string): boolean {
  const [, year, month, day] = /^(\d{4})-(\d\d?)-(\d\d?)(?!\d)/.exec(text) ?? [];
  const lastDay = new Date(Date.UTC(Number(year), Number(month), 0)).getUTCDate();
  return Number(day) > lastDay;
}
