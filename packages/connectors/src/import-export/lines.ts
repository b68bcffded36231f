/**
 * The lines of a file or of standard input, as a stream. `readline` would also end lines at characters that JSON allows
 * in strings.
 */
import { isUtf8 } from "node:buffer";
import { createReadStream } from "node:fs";

export interface Line {
  readonly number: number;
  /** The text of the line. Undefined if it is not UTF-8, or too long. */
  readonly text: string | undefined;
}

/** The longest line. A value of 1 MiB may need six characters for each byte in JSON. */
export const lineBytesMax: number = 8 * 1024 * 1024;

const newline = 10;

export function isText(bytes: Uint8Array): boolean {
  return isUtf8(bytes);
}

/** Reads the lines of a file, or of standard input if `file` is `-`. `onBytes` gets the number of bytes read so far. */
export async function* readLines(
  file: string,
  onBytes?: (bytes: number) => void,
): AsyncGenerator<Line, void, undefined> {
  const input: AsyncIterable<Buffer> = file === "-" ? process.stdin : createReadStream(file);
  let number = 0;
  let bytesRead = 0;
  let rest: Buffer[] = [];
  let restBytes = 0;
  const finish = (end: Buffer): Line => {
    const length = restBytes + end.length;
    const bytes = rest.length === 0 ? end : Buffer.concat([...rest, end]);
    rest = [];
    restBytes = 0;
    number += 1;
    return { number, text: length <= lineBytesMax && isUtf8(bytes) ? textOf(bytes, number) : undefined };
  };
  for await (const chunk of input) {
    bytesRead += chunk.length;
    onBytes?.(bytesRead);
    let start = 0;
    for (let end = chunk.indexOf(newline); end >= 0; end = chunk.indexOf(newline, start)) {
      yield finish(chunk.subarray(start, end));
      start = end + 1;
    }
    // If the line is too long, keep only its length.
    if (restBytes <= lineBytesMax) rest.push(chunk.subarray(start));
    restBytes += chunk.length - start;
  }
  if (restBytes > 0) yield finish(Buffer.alloc(0));
}

/** Decodes a line, without the byte order mark with which some programs begin a file. */
function textOf(bytes: Buffer, number: number): string {
  const text = bytes.toString("utf8");
  return number === 1 ? text.replace(/^\uFEFF/, "") : text;
}
