/** Writes an export or a download to standard output, or to a file that never looks complete unless it is. */
import { once } from "node:events";
import { createWriteStream, lstatSync, readlinkSync, realpathSync, renameSync, rmSync } from "node:fs";
import { dirname, resolve as resolvePath } from "node:path";
import { QuipuError } from "@quipu/core";
import { AlreadyReported } from "@quipu/platform/process/exit";
import { fileProblem } from "@quipu/platform/process/file-problem";
import { inertText } from "@quipu/platform/terminal/inert-text";
import { openStream } from "quipudb/admin/endpoint";

/** Saves a server's CSV, which must end with `lastRow`. Resolves to its size in bytes. */
export async function saveDownload(endpoint: string, path: string, file: string, lastRow: string): Promise<number> {
  const pieces = await openStream(endpoint, path, process.env);
  const output = await openOutput(file);
  try {
    const end = Buffer.from(`\n${lastRow}`);
    let [tail, bytes] = [Buffer.alloc(0), 0];
    for await (const piece of pieces) {
      bytes += piece.length;
      await output.write(piece);
      tail = Buffer.concat([tail, piece.subarray(-end.length)]).subarray(-end.length);
    }
    if (!tail.equals(end)) {
      const text = "the download was cut off before its last row; run the export again";
      throw new QuipuError("CONNECTION_LOST", text, { outcome: "definite" });
    }
    await output.end();
    return bytes;
  } finally {
    output.discard();
  }
}

export interface Output {
  readonly write: (bytes: Uint8Array) => Promise<void>;
  readonly end: () => Promise<void>;
  /** Removes the file unless it is complete. */
  readonly discard: () => void;
}

/**
 * Opens the output. A file gets its final name only when it is complete, so a partial export never looks complete and
 * never replaces an older one.
 */
export async function openOutput(file: string): Promise<Output> {
  const failed = (cause: unknown): never => {
    // The reader has closed the pipe, as in `quipu export | head`.
    if ((cause as NodeJS.ErrnoException).code === "EPIPE") throw new AlreadyReported();
    const code = (cause as NodeJS.ErrnoException).code === "ENOSPC" ? "DISK_FULL" : "INVALID_CONFIGURATION";
    const name = file === "-" ? "to standard output" : file;
    throw new QuipuError(code, `cannot write ${name}: ${fileProblem(cause)}`, { cause });
  };
  const target = file === "-" ? undefined : regularFileOf(file);
  const isFile = target !== undefined;
  const written = isFile ? `${target}.incomplete` : file;
  const stream = file === "-" ? process.stdout : createWriteStream(written, { mode: 0o600, flush: isFile });
  // The write callbacks report the error.
  stream.on("error", () => undefined);
  if (file !== "-") await once(stream, "open").catch(failed);
  const forTerminal = stream === process.stdout && process.stdout.isTTY ? new TextDecoder() : undefined;
  return {
    write: (bytes) =>
      new Promise<void>((resolve, reject) => {
        const chunk = forTerminal === undefined ? bytes : inertText(forTerminal.decode(bytes, { stream: true }));
        stream.write(chunk, (error) => (error instanceof Error ? reject(error) : resolve()));
      }).catch(failed),
    end: async () => {
      if (file === "-") return;
      stream.end();
      await once(stream, "close").catch(failed);
      if (isFile) renameSync(written, target);
    },
    discard: () => {
      if (isFile) rmSync(written, { force: true });
    },
  };
}

/** Returns the file that a complete output replaces. Undefined for a pipe or a device. */
function regularFileOf(file: string): string | undefined {
  try {
    const stats = lstatSync(file);
    // These are links to a file that the shell has opened.
    if (!stats.isSymbolicLink() || /^\/(?:dev\/(?:std|fd\/)|proc\/)/.test(file))
      return stats.isFile() ? file : undefined;
    return regularFileOf(resolvePath(realpathSync(dirname(file)), readlinkSync(file)));
  } catch {
    // The file is new. If there is another problem, opening the file reports it.
    return file;
  }
}
