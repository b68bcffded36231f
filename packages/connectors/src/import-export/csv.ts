/** Reads and writes CSV (RFC 4180). The first line names the columns, in any order; unknown columns are ignored. */
import { QuipuError } from "@quipu/core";
import { decodeUtf8 } from "@quipu/protocol";
import { entryFrom, type FieldName, fieldNames, type Fields, type FileRecord, LineProblem } from "./file-record.ts";
import { isText } from "./lines.ts";
import type { BoundedEntry } from "./quipu-reader.ts";

export class CsvReader {
  #columns: readonly string[] | undefined;
  /** A row whose quotes are still open: it continues on the next line. */
  #open: string | undefined;

  /** True if the current row continues on the next line. */
  get isOpen(): boolean {
    return this.#open !== undefined;
  }

  /** Reads one line. Returns undefined for the header, and if the row continues on the next line. */
  read(line: string): FileRecord | undefined {
    const row = this.#open === undefined ? line : `${this.#open}\n${line}`;
    if (row.length > rowCharactersMax) {
      this.#open = undefined;
      throw new LineProblem("a quote is not closed");
    }
    // Windows ends lines with CR LF. Within quotes, the CR belongs to the cell.
    const cells = cellsOf(row.replace(/\r$/, ""));
    this.#open = cells === undefined ? row : undefined;
    if (cells === undefined) return undefined;
    if (this.#columns === undefined) {
      this.#columns = columnsFrom(cells);
      return undefined;
    }
    if (cells.length !== this.#columns.length) {
      throw new LineProblem(`it has ${cells.length} instead of ${this.#columns.length} cells`);
    }
    const columns = this.#columns;
    const fields: Fields = Object.fromEntries(cells.map((cell, index) => [columns[index] ?? "", cell]));
    return entryFrom(fields.field === "" ? { ...fields, field: undefined } : fields);
  }

  /** Checks that no quote is open. Call it after the last line. */
  finish(): void {
    if (this.#open !== undefined) throw new LineProblem("a quote is not closed, so no later line was read");
  }
}

/** The maximum length of a row, the same as that of a line. */
const rowCharactersMax: number = 8 * 1024 * 1024;

/** Checks that the header has `key` and `value`, without which no line can be used. */
function columnsFrom(cells: readonly string[]): readonly string[] {
  if (!cells.includes("key") || !cells.includes("value")) {
    const text = "the first line of a CSV file must name the columns, for example: key,value";
    throw new QuipuError("INVALID_CONFIGURATION", text);
  }
  return cells;
}

/** Splits a row into cells. Returns undefined if a quote is still open. */
function cellsOf(row: string): readonly string[] | undefined {
  if (!row.includes('"')) return row.split(",");
  const cells: string[] = [];
  let at = 0;
  for (;;) {
    if (row[at] !== '"') {
      const end = row.indexOf(",", at);
      cells.push(row.slice(at, end < 0 ? undefined : end));
      if (end < 0) return cells;
      at = end + 1;
      continue;
    }
    let end = row.indexOf('"', at + 1);
    while (end >= 0 && row[end + 1] === '"') end = row.indexOf('"', end + 2);
    if (end < 0) return undefined;
    cells.push(row.slice(at + 1, end).replaceAll('""', '"'));
    if (end + 1 === row.length) return cells;
    if (row[end + 1] !== ",") throw new LineProblem("there is text after a closing quote");
    at = end + 2;
  }
}

export const csvHeader: string = `${fieldNames.join(",")}\n`;

/**
 * Formats an entry as a row. Returns undefined if CSV cannot represent it: it has bytes that are not text, or its field
 * has an empty name.
 */
export function writeCsvRow(entry: BoundedEntry): string | undefined {
  if (!isText(entry.key) || !isText(entry.value)) return undefined;
  const { field, expiresAtMs, min, max } = entry;
  if (field !== undefined && (field.length === 0 || !isText(field))) return undefined;
  const fields: Record<FieldName, string> = {
    key: decodeUtf8(entry.key),
    value: decodeUtf8(entry.value),
    expiresAtMs: expiresAtMs === null ? "" : String(expiresAtMs),
    min: min ?? "",
    max: max ?? "",
    field: field === undefined ? "" : decodeUtf8(field),
  };
  return `${fieldNames.map((name) => quoted(fields[name])).join(",")}\n`;
}

function quoted(text: string): string {
  return /[",\r\n]/.test(text) ? `"${text.replaceAll('"', '""')}"` : text;
}
