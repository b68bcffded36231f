/** Reads and writes CSV (RFC 4180), also as spreadsheets save it. A header names the columns, in any order. */
import { isUtf8 } from "node:buffer";
import { invalidConfiguration } from "@quipu/core";
import { decodeUtf8, encodeUtf8 } from "@quipu/protocol";
import { CsvError, type Options, parse } from "csv-parse";
import { parse as parseText } from "csv-parse/sync";
import { isInteger, nameCell, nameIn, orVerbatim, quoted, valueCell, valueIn } from "./csv-cells.ts";
import { shownText } from "./entry.ts";
import { attempt, entryFrom, type FieldName, fieldNames, type FileLine, LineProblem } from "./file-record.ts";
import { type InputFile, lineBytesMax, lineEnd } from "./input-file.ts";
import { plainName, refuseNearNames } from "./near-names.ts";
import type { BoundedEntry } from "./quipu-reader.ts";

export const csvHeader: string = `${fieldNames.join(",")}\n`;

/**
 * Formats an entry as a row. Returns undefined if CSV cannot represent it: it has grants that start later or end, or bytes
 * that are not text.
 */
export function writeCsvRow(entry: BoundedEntry): string | undefined {
  const { key, value, field, memberOf, expiresAtMs, min, max, grants } = entry;
  if (![key, value, field].every((bytes) => bytes === undefined || isUtf8(bytes))) return undefined;
  if (grants?.some((grant) => (grant.startsAtMs ?? grant.expiresAtMs) !== undefined)) return undefined;
  const name = field === undefined ? "" : nameCell(decodeUtf8(field));
  const text = decodeUtf8(value);
  const rest = `${expiresAtMs ?? ""},${min ?? ""},${max ?? ""}`;
  const cells =
    memberOf === undefined ? `${valueCell(text)},${rest},${name},,` : `,${rest},,${name},${scoreCell(text)}`;
  return `${nameCell(decodeUtf8(key))},${cells}\n`;
}

/** A spreadsheet takes `-inf` for a formula. */
const scoreCell = (score: string): string => (score === "-inf" ? "'-inf" : score);

interface Header {
  readonly line: number;
  /** The position of its first byte in the file. */
  readonly start: number;
  /** The names of the columns, with the known ones in their own spelling. */
  readonly names: readonly string[];
  /** How to parse the rows. */
  readonly options: Options;
}

/** The header may follow a title and empty rows, but only within this many lines. */
const headerLinesMax = 100;
const delimiters = [",", ";", "\t", "|"];
const common: Options = { record_delimiter: ["\r\n", "\n", "\r"], relax_column_count: true };

const knownNames = new Map(fieldNames.map((name) => [plainName(name), name]));
const namesOf = (cells: readonly string[]): readonly string[] =>
  cells.map((cell) => knownNames.get(plainName(cell)) ?? cell.trim());

/** Finds the first row that has the columns `key`, and `value` or `member`. Its delimiter is that of the file. */
function findHeader(head: Buffer, file: string): Header {
  const ends = head.toString("latin1").matchAll(lineEnd);
  const bomBytes = head.toString("utf8", 0, 3) === "\uFEFF" ? 3 : 0;
  const starts = [bomBytes, ...Array.from(ends, (end) => end.index + end[0].length)].slice(0, headerLinesMax);
  for (const [index, start] of starts.entries()) {
    for (const delimiter of delimiters) {
      const exact = firstRow(head.subarray(start), { ...common, delimiter });
      // In a file such as `key, value`, the spaces around all cells are padding.
      const trim = exact === undefined || exact.slice(1).some((cell) => cell.startsWith(" "));
      const options = { ...common, delimiter, ...(trim && delimiter !== "\t" ? { trim } : {}) };
      const names = namesOf(exact ?? firstRow(head.subarray(start), options) ?? []);
      if (names.includes("key") && (names.includes("value") || names.includes("member")))
        return { line: index + 1, start, names, options };
    }
  }
  const [first = ""] = head.toString("utf8", bomBytes, 100).split(lineEnd);
  const text = `${file}, line 1: a CSV file needs a header with the columns key and value, but it begins with "${first}"`;
  throw invalidConfiguration(text);
}

function firstRow(bytes: Buffer, options: Options): readonly string[] | undefined {
  try {
    return parseText(bytes, { ...options, to: 1 })[0];
  } catch (error) {
    if (error instanceof CsvError) return undefined;
    throw error;
  }
}

function checkNames({ line, names }: Header, file: string): void {
  try {
    const twice = fieldNames.find((name) => names.indexOf(name) !== names.lastIndexOf(name));
    if (twice !== undefined) throw new LineProblem(`two columns are called ${twice}; remove one`);
    refuseNearNames(names, fieldNames, "column");
  } catch (error) {
    if (!(error instanceof LineProblem)) throw error;
    throw invalidConfiguration(`${file}, line ${line}: ${error.message}`);
  }
}

/**
 * Reads the rows of a file that is known to be UTF-8. If `isVerbatim`, each cell is taken as it is: no value is doubtful,
 * and no apostrophe is a mark. If that is undefined, a cell that an export of 1.0.0 would mean differently is doubtful.
 * @throws QuipuError INVALID_CONFIGURATION if the header is missing or doubtful
 */
export async function* readCsv(
  file: InputFile,
  isVerbatim: boolean | undefined,
): AsyncGenerator<readonly FileLine[], void, undefined> {
  const first = await file.chunks().next();
  const head = first.done === true ? Buffer.alloc(0) : first.value;
  const header = findHeader(head, file.name);
  checkNames(header, file.name);
  const isExport = head.toString("latin1", 0, csvHeader.length) === csvHeader;
  const read = rowReader(header, isExport, isVerbatim);
  let line = header.line;
  let rows: FileLine[] = rowsInTitle(head, header);
  // Rows are taken here, because a stream drops those that it has buffered when it fails.
  const onRow = ({ record: cells, raw }: Row): undefined => {
    const isEmpty = cells.every((cell) => (isExport && cells.length > 1 ? cell : cell.trim()) === "");
    if (!isEmpty && !isHeader(cells, header.names)) rows.push(attempt(line, () => read({ record: cells, raw })));
    line += 1 + (cells.join().match(lineEnd)?.length ?? 0);
  };
  // The library's types do not know the records of the option `raw`.
  const parser = parse({ ...header.options, max_record_size: lineBytesMax, raw: true, on_record: onRow as never });
  // The callbacks report the error.
  parser.on("error", () => undefined);
  let error: Error | null | undefined;
  for await (const chunk of file.chunks(header.start)) {
    error = await new Promise<Error | null | undefined>((resolve) => parser.write(chunk, resolve));
    if (error) break;
    yield rows;
    rows = [];
  }
  error ??= await new Promise<Error | null | undefined>((resolve) => parser.end(resolve));
  if (error) rows.push({ line, content: quoteProblem(error) });
  yield rows;
}

/** The cells of a row, and its text. */
interface Row {
  readonly record: readonly string[];
  readonly raw: string;
}

/** Finds the lines above the header that have a key and a number, as in a file that was sorted with its header. */
function rowsInTitle(head: Buffer, { line, names, options }: Header): FileLine[] {
  const lines = head.toString().split(lineEnd, line - 1);
  const content = new LineProblem(`it looks like a row, but the header is on line ${line}; move or remove it`);
  return lines.flatMap((text, index) => {
    const cells = firstRow(Buffer.from(text), options) ?? [];
    const [key, value] = [cells[names.indexOf("key")] ?? "", cells[names.indexOf("value")] ?? ""];
    // A label such as "Year:" belongs to the title.
    return /[^:\s]\s*$/.test(key) && /^-?\d+$/.test(value.trim()) ? [{ line: index + 1, content }] : [];
  });
}

/** Files that were joined repeat their header. */
function isHeader(cells: readonly string[], names: readonly string[]): boolean {
  return (
    knownNames.get(plainName(cells[names.indexOf("key")] ?? "")) === "key" && namesOf(cells).join() === names.join()
  );
}

function quoteProblem(error: Error): LineProblem {
  if (!(error instanceof CsvError)) throw error;
  const isInside = error.code === "INVALID_OPENING_QUOTE";
  const why = isInside
    ? 'a cell has a quote inside; write it as in "12"" pipe"'
    : "a quote is not closed at the end of its cell";
  return new LineProblem(`${why}, so no later line was read`);
}

function rowReader(header: Header, isExport: boolean, isVerbatim: boolean | undefined): (row: Row) => BoundedEntry {
  const { names } = header;
  return ({ record: cells, raw }) => {
    checkWidth(cells, header);
    const cell = (name: FieldName): string => cells[names.indexOf(name)] ?? "";
    if (!isExport && knownNames.has(plainName(cell("key"))) && plainName(cell("value")) === "key")
      throw new LineProblem("this header differs from the first one; import the files one at a time");
    const text = (column: FieldName): string => {
      if (isVerbatim === true) return cell(column);
      const meant = column === "value" ? valueIn(cell(column)) : nameIn(cell(column), column);
      const isChanged = meant !== cell(column);
      if (isChanged && isExport && isVerbatim === undefined && !raw.includes(quoted(`'${meant}`)))
        throw doubtOfVersion(column, cell(column));
      return meant;
    };
    const isMember = cell("member") !== "";
    if (cell("score") !== "" && !isMember && cell("value") === "")
      throw new LineProblem("it has a score but no member");
    const value = isMember ? cell("value") : text("value");
    if (!isExport && !isMember && /\d/.test(cell("min") + cell("max")) && !isInteger(value))
      throw new LineProblem(`the value "${shownText(encodeUtf8(value))}" has bounds, but is not a 64-bit integer`);
    return entryFrom({
      key: text("key"),
      value,
      expiresAtMs: cell("expiresAtMs").trim(),
      min: cell("min").trim(),
      max: cell("max").trim(),
      field: cell("field") === "" ? undefined : text("field"),
      member: isMember ? text("member") : undefined,
      score: cell("score").trim().replace(/^'/, ""),
    });
  };
}

function doubtOfVersion(column: FieldName, cell: string): LineProblem {
  const choice = `if Quipu 1.0.0 exported this file, ${orVerbatim}; otherwise add --no-verbatim`;
  return new LineProblem(
    `the ${column} "${shownText(encodeUtf8(cell))}" would lose an apostrophe or spaces: ${choice}`,
  );
}

/** Spreadsheets pad rows with empty cells. But in `cap,1,200,` the extra cell may come from the comma of a number. */
function checkWidth(cells: readonly string[], { names, options }: Header): void {
  const width = names.findLastIndex((name) => name !== "") + 1;
  const hasSplitNumber =
    cells.length > names.length && options.delimiter === "," && /(?:^|,)-?\d{1,3},\d{3}(?:,|$)/.test(cells.join());
  if (hasSplitNumber)
    throw new LineProblem(`it has ${cells.length} cells instead of ${names.length}; write numbers without commas`);
  const count = Math.max(Math.min(cells.length, width), cells.findLastIndex((cell) => cell.trim() !== "") + 1);
  if (count !== width) throw new LineProblem(`it has ${count} cells instead of ${width}`);
}
