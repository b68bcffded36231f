/** Reads a text file that a person has written. It must be UTF-8: any other encoding could only be guessed. */
import { isUtf8 } from "node:buffer";
import { readFileSync } from "node:fs";
import { invalidConfiguration } from "@quipu/core";
import { fileProblem } from "./file-problem.ts";

/**
 * Returns the text of a file, without a byte order mark.
 * @throws {QuipuError} INVALID_CONFIGURATION if the file cannot be read or is not UTF-8.
 */
export function readTextFile(file: string): string {
  let bytes: Buffer;
  try {
    bytes = readFileSync(file);
  } catch (cause) {
    throw invalidConfiguration(`cannot read ${file}: ${fileProblem(cause)}`, cause);
  }
  return decodeText(bytes, file);
}

/**
 * Decodes the content of `file`, without a byte order mark. A null byte is valid UTF-8, but comes from UTF-16 or from a
 * damaged file.
 * @throws {QuipuError} INVALID_CONFIGURATION, with the first line that is not UTF-8 text.
 */
export function decodeText(bytes: Buffer, file: string): string {
  return decodeLines(bytes, file, 1, (part) => isUtf8(part) && !part.includes(0));
}

/** Like {@link decodeText}, for the lines of a file from `firstLine` on. By default, they may contain null bytes. */
export function decodeLines(
  bytes: Buffer,
  file: string,
  firstLine: number,
  isText: (bytes: Buffer) => boolean = isUtf8,
): string {
  if (isText(bytes)) return new TextDecoder().decode(bytes);
  // Latin-1 has one character for each byte, so each line keeps its bytes.
  const lines = bytes.toString("latin1").split(/\r\n?|\n/);
  const line = firstLine + lines.findIndex((each) => !isText(Buffer.from(each, "latin1")));
  throw invalidConfiguration(`${file}, line ${line}: not UTF-8 text; save the file as UTF-8`);
}
