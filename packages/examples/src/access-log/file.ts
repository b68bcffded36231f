/** Reads the hits of a log file as a stream, so that files may be larger than memory. */
import { createReadStream } from "node:fs";
import { createInterface } from "node:readline";
import { type Hit, parseAccessLogLine } from "./parser.ts";

/** Progress of reading, updated while the file is read. */
export class FileProgress {
  bytesRead = 0;
  linesRead = 0;
  /** Lines that do not match the format. They are skipped and only counted here. */
  linesRefused = 0;
  firstRefused: { readonly line: number; readonly text: string } | undefined;
}

/** Length of the excerpt of a line that does not parse. */
const excerptCharacters = 80;

export async function* readHits(file: string, progress: FileProgress): AsyncGenerator<Hit> {
  const input = createReadStream(file, "utf8");
  const lines = createInterface({ input, crlfDelay: Number.POSITIVE_INFINITY });
  for await (const line of lines) {
    progress.bytesRead = input.bytesRead;
    progress.linesRead += 1;
    const hit = parseAccessLogLine(line);
    if (hit !== undefined) {
      yield hit;
      continue;
    }
    progress.linesRefused += 1;
    progress.firstRefused ??= { line: progress.linesRead, text: line.slice(0, excerptCharacters) };
  }
}
