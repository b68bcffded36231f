/** Draws the events of several sites as text, for the documents: a column for each site, and a line for each moment. */

export interface TimelineEvent {
  readonly atMs: number;
  /** Index of the site. */
  readonly site: number;
  readonly text: string;
}

/** The number of spaces between two columns. */
const gap = 2;

/** Draws the events in time order, without trailing spaces. The events of one site at one moment share a table cell. */
export function drawColumns(sites: readonly string[], events: readonly TimelineEvent[]): string {
  const rows = new Map<number, string[]>();
  for (const { atMs, site, text } of events) {
    const row = rows.get(atMs) ?? new Array<string>(sites.length).fill("");
    rows.set(atMs, row);
    const before = row[site] ?? "";
    row[site] = before === "" ? text : `${before}; ${text}`;
  }
  const ordered = [...rows].sort(([left], [right]) => left - right);
  const widths = sites.map((name, site) =>
    Math.max(name.length, ...ordered.map(([, row]) => (row[site] ?? "").length)),
  );
  const line = (time: string, cells: readonly string[]): string =>
    [time.padStart(6), ...cells.map((cell, site) => cell.padEnd(widths[site] ?? 0))].join(" ".repeat(gap)).trimEnd();
  return [line("ms", sites), ...ordered.map(([atMs, row]) => line(String(atMs), row))].join("\n");
}
