/** Reads the records of a CSV or JSON lines file, and checks all of them before any is used. */
import { hash } from "node:crypto";
import { Readable } from "node:stream";
import { finished } from "node:stream/promises";
import { invalidConfiguration } from "@quipu/core";
import { readCsv } from "./csv-format.ts";
import { type EntryName, nameText, shownName } from "./entry.ts";
import type { FileFormat } from "./file-formats.ts";
import { type FileLine, type FileRecord, keyIn, LineProblem } from "./file-record.ts";
import type { InputFile } from "./input-file.ts";
import { namedMax } from "./limits.ts";
import { readJsonLines } from "./read-json-lines.ts";
import type { Report } from "./report.ts";

export interface RecordFile {
  readonly input: InputFile;
  readonly format: FileFormat;
  /** True if the cells of a CSV file are taken as they are. False if its apostrophes are marks, even in doubt. */
  readonly isVerbatim?: boolean | undefined;
}

function linesOf({ input, format, isVerbatim }: RecordFile): AsyncIterable<readonly FileLine[]> {
  return format === "csv" ? readCsv(input, isVerbatim) : readJsonLines(input);
}

/**
 * Reads the whole file, and adds each line that is invalid or doubtful to the report.
 * @throws QuipuError INVALID_CONFIGURATION if the file is not UTF-8, or its header is missing or doubtful
 */
export async function checkFile(
  file: RecordFile,
  report: Report,
): Promise<{ readonly isDump: boolean; readonly lines: number }> {
  // The CSV parser would replace invalid bytes.
  if (file.format === "csv") await finished(Readable.from(file.input.lines()).resume());
  // Names would not fit into memory, so only their hashes are kept.
  let hashes = new Float64Array(1024);
  let count = 0;
  const found = { isDump: false, lines: 0 };
  for await (const lines of linesOf(file)) {
    for (const { line, content } of lines) {
      found.lines = line;
      found.isDump ||= "dump" in content;
      if (content instanceof LineProblem) report.addBadLine(line, content.message);
      const name = uniqueNameOf(content);
      if (name === undefined) continue;
      if (count === hashes.length) hashes = doubled(hashes);
      hashes[count++] = hashOf(name.text);
    }
  }
  const repeated = hashes
    .subarray(0, count)
    .sort()
    .filter((each, index, all) => each === all[index - 1]);
  if (repeated.length > 0) await reportRepeats(file, new Set(repeated.subarray(0, namedMax)), report);
  return found;
}

/** Of two values for one counter, neither can be chosen. An export of a sorted set that changes may repeat members. */
function uniqueNameOf(content: FileLine["content"]): { readonly text: string; readonly entry: EntryName } | undefined {
  const { entry, database = 0 } = (content instanceof LineProblem ? undefined : keyIn(content)) ?? {};
  return entry === undefined || entry.memberOf !== undefined
    ? undefined
    : { text: `${database} ${nameText(entry)}`, entry };
}

function hashOf(name: string): number {
  return Number.parseInt(hash("sha256", name).slice(0, 13), 16);
}

function doubled(numbers: Float64Array): Float64Array<ArrayBuffer> {
  const larger = new Float64Array(2 * numbers.length);
  larger.set(numbers);
  return larger;
}

async function reportRepeats(file: RecordFile, suspects: ReadonlySet<number>, report: Report): Promise<void> {
  const firstLines = new Map<string, number>();
  for await (const lines of linesOf(file)) {
    for (const { line, content } of lines) {
      const name = uniqueNameOf(content);
      if (name === undefined || !suspects.has(hashOf(name.text))) continue;
      const first = firstLines.get(name.text);
      if (first === undefined) firstLines.set(name.text, line);
      else report.addBadLine(line, `${shownName(name.entry)} is already on line ${first}; keep one of the two`);
    }
  }
}

/** Reads the records of a file that has passed {@link checkFile}, with the numbers of their lines. */
export async function* readRecords(
  file: RecordFile,
): AsyncGenerator<{ readonly line: number; readonly record: FileRecord }, void, undefined> {
  for await (const lines of linesOf(file)) {
    for (const { line, content } of lines) {
      if (content instanceof LineProblem)
        throw invalidConfiguration(`${file.input.name} changed while it was read, at line ${line}`);
      yield { line, record: content };
    }
  }
}
