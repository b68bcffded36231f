/** Tables for people: aligned columns without borders, numbers aligned to the right. */
import { stripVTControlCharacters } from "node:util";
import { visibleText } from "@quipu/page";

/** A title, or the title of a column that is aligned to the right. */
export type Column = string | { readonly right: string };

/** Longer cells are cut in the middle, because both ends of a path are informative. */
const cellCharactersMax = 72;

export function formatTable(columns: readonly Column[], rows: readonly (readonly string[])[]): string {
  const cells = rows.map((row) => row.map((cell) => shorten(printable(cell))));
  const titles = columns.map((column) => (typeof column === "string" ? column : column.right));
  const widths = titles.map((title, index) => Math.max(title.length, ...cells.map((row) => (row[index] ?? "").length)));
  const line = (row: readonly string[]): string =>
    columns
      .map((column, index) => {
        const cell = row[index] ?? "";
        const width = widths[index] ?? 0;
        return typeof column === "string" ? cell.padEnd(width) : cell.padStart(width);
      })
      .join("  ")
      .trimEnd();
  const rule = widths.map((width) => "-".repeat(width));
  return [titles, rule, ...cells].map(line).join("\n");
}

/** `name  value` lines. */
export function formatPairs(pairs: readonly (readonly [string, string])[]): string {
  const width = Math.max(0, ...pairs.map(([name]) => name.length));
  return pairs.map(([name, value]) => `${name.padEnd(width)}  ${printable(value)}`).join("\n");
}

/** A counter's name must neither control the reader's terminal, nor look like another one. */
export const printable = (text: string): string => visibleText(stripVTControlCharacters(text));

function shorten(text: string): string {
  if (text.length <= cellCharactersMax) return text;
  const half = Math.floor((cellCharactersMax - 1) / 2);
  return `${text.slice(0, half)}…${text.slice(-half)}`;
}

/** 1234567 → "1,234,567", independent of the machine's locale. */
export function formatCount(value: number | bigint): string {
  return value.toString().replaceAll(/\B(?=(\d{3})+(?!\d))/g, ",");
}

/** Formats a count with its noun: "1 backup", "2 backups". */
export function countOf(count: number, noun: string): string {
  return `${formatCount(count)} ${noun}${count === 1 ? "" : "s"}`;
}
