/** Checks and cleans up the data directory that a restore or a recovery writes. */
import { existsSync, readdirSync, rmSync } from "node:fs";
import { invalidConfiguration } from "@quipu/core";
import { volumeEntries } from "@quipu/platform/data-directory/data-directory";
import { fileProblem } from "@quipu/platform/process/file-problem";
import { undoneIfInterrupted } from "./interrupt.ts";
import path from "node:path";

export function requireEmpty(data: string): void {
  if (!existsSync(data) || contentOf(data).length === 0) return;
  const text = `${path.resolve(data)} is not empty: pass a new directory to --data. Nothing was changed`;
  throw invalidConfiguration(text);
}

/** Runs `fill` on an empty directory. If it fails or is stopped, its remains are removed: no server could start on them. */
export function emptiedOnFailure<Result>(data: string, fill: () => Promise<Result>): Promise<Result> {
  // It was perhaps checked long ago, and what another process has put there must not be removed.
  requireEmpty(data);
  const wasThere = existsSync(data);
  const empty = (): void => {
    if (!existsSync(data)) return;
    for (const name of contentOf(data)) rmSync(path.join(data, name), { recursive: true, force: true });
    if (!wasThere) rmSync(data, { recursive: true, force: true });
  };
  return undoneIfInterrupted(fill, empty).catch((error: unknown) => {
    empty();
    throw error;
  });
}

function contentOf(directory: string): readonly string[] {
  try {
    return readdirSync(directory).filter((name) => !volumeEntries.has(name));
  } catch (cause) {
    throw invalidConfiguration(`--data ${directory} cannot be used: ${fileProblem(cause)}`, cause);
  }
}
