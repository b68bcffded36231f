/** A file of any size that is read several times: first to check all of it, and then to use it. */
import { createReadStream, rmSync, statSync } from "node:fs";
import { type FileHandle, mkdtemp, open } from "node:fs/promises";
import { tmpdir } from "node:os";
import path from "node:path";
import { invalidConfiguration } from "@quipu/core";
import { fileProblem } from "@quipu/platform/process/file-problem";
import { decodeLines } from "@quipu/platform/process/text-file";

/** The longest line or row. A value of 1 MiB may need six characters for each byte in JSON. */
export const lineBytesMax: number = 8 * 1024 * 1024;

const chunkBytes = 256 * 1024;

/** Consecutive lines, without their ends. `first` is the number of the first one. */
export interface Lines {
  readonly first: number;
  readonly lines: readonly string[];
}

export class InputFile {
  /** The name for messages. */
  readonly name: string;
  readonly #handle: FileHandle;
  readonly #size: number;
  #position = 0;

  private constructor(name: string, handle: FileHandle, size: number) {
    this.name = name;
    this.#handle = handle;
    this.#size = size;
  }

  /** Opens a file, or standard input if `file` is `-`, and closes it when `use` has ended. */
  static async with<Result>(file: string, use: (input: InputFile) => Promise<Result>): Promise<Result> {
    const name = file === "-" ? "standard input" : file;
    const handle = await openSeekable(file).catch((cause: unknown) => {
      throw invalidConfiguration(`cannot read ${name}: ${fileProblem(cause)}`, cause);
    });
    try {
      return await use(new InputFile(name, handle, (await handle.stat()).size));
    } finally {
      await handle.close();
    }
  }

  /** The share of the file that the current reading has passed, from 0 to 1. */
  get share(): number {
    return this.#position / Math.max(1, this.#size);
  }

  /** Reads the bytes from `start` on. What was appended after the file was opened is never read. */
  async *chunks(start: number = 0): AsyncGenerator<Buffer, void, undefined> {
    for (let at = start; at < this.#size;) {
      const length = Math.min(chunkBytes, this.#size - at);
      const { buffer, bytesRead } = await this.#handle.read(Buffer.allocUnsafe(length), 0, length, at);
      if (bytesRead === 0) throw invalidConfiguration(`${this.name} changed while it was read`);
      at += bytesRead;
      this.#position = at;
      yield buffer.subarray(0, bytesRead);
    }
  }

  /**
   * Reads the lines, which end with LF, CR LF or CR. `readline` would also end them at characters that JSON allows in
   * strings.
   * @throws QuipuError INVALID_CONFIGURATION at a line that is not UTF-8, or too long
   */
  async *lines(): AsyncGenerator<Lines, void, undefined> {
    let first = 1;
    let rest: Buffer = Buffer.alloc(0);
    for await (const chunk of this.chunks()) {
      const bytes = Buffer.concat([rest, chunk]);
      // A CR at the very end may be half of a line end.
      const end = 1 + Math.max(bytes.lastIndexOf("\n"), bytes.subarray(0, -1).lastIndexOf("\r"));
      const lines = decodeLines(bytes.subarray(0, end), this.name, first).split(lineEnd).slice(0, -1);
      yield { first, lines };
      first += lines.length;
      rest = bytes.subarray(end);
      if (rest.length > lineBytesMax)
        throw invalidConfiguration(`${this.name}, line ${first}: longer than ${lineBytesMax} bytes`);
    }
    yield { first, lines: decodeLines(rest, this.name, first).split(lineEnd) };
  }
}

export const lineEnd: RegExp = /\r\n?|\n/g;

/** A pipe can be read only once, so it is copied. The copy has no name, and ends with this process. */
async function openSeekable(file: string): Promise<FileHandle> {
  if (file !== "-" && statSync(file).isFile()) return await open(file);
  const directory = await mkdtemp(path.join(tmpdir(), "quipu-input-"));
  const copy = await open(path.join(directory, "copy"), "w+", 0o600).finally(() =>
    rmSync(directory, { recursive: true }),
  );
  for await (const chunk of file === "-" ? process.stdin : createReadStream(file))
    await copy.appendFile(chunk as Buffer);
  return copy;
}
