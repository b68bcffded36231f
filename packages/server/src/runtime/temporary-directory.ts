/** The data directory of a node in a datastore that was given none. */
import { lstatSync, mkdtempSync, readdirSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import path from "node:path";
import { QuipuError } from "@quipu/core";
import { fileProblem } from "@quipu/platform/process/file-problem";

const namePattern = /^quipu-cache-(\d+)-\w+$/;

/** Creates a directory that is removed when the process exits, and removes those that killed processes have left. */
export function temporaryDirectory(): string {
  const parent = tmpdir();
  try {
    const directory = mkdtempSync(path.join(parent, `quipu-cache-${process.pid}-`));
    process.once("exit", () => rmSync(directory, { recursive: true, force: true }));
    for (const name of readdirSync(parent)) {
      const [other, pid] = [path.join(parent, name), Number(namePattern.exec(name)?.[1])];
      if (other === directory || Number.isNaN(pid) || isAnotherProcess(pid)) continue;
      const isOwn = lstatSync(other, { throwIfNoEntry: false })?.uid === process.getuid?.();
      if (isOwn) rmSync(other, { recursive: true, force: true, maxRetries: 2 });
    }
    return directory;
  } catch (cause) {
    const what = `cannot use ${parent} for temporary files: ${fileProblem(cause)}`;
    throw new QuipuError("DATA_DIRECTORY_UNUSABLE", `${what}. Set --data or TMPDIR to a writable directory`, { cause });
  }
}

/** In a restarted container, the new process has the id of the old one. */
function isAnotherProcess(pid: number): boolean {
  try {
    return pid !== process.pid && process.kill(pid, 0);
  } catch (error) {
    return (error as NodeJS.ErrnoException).code !== "ESRCH";
  }
}
