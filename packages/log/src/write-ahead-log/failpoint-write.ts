/** Tests only: faulty writes for failpoints that break the rules of a commit. */
import type { DiskFile } from "@quipu/core";
import type { LogFailpoint } from "./failpoint.ts";
import { writeAllAndSync } from "./segment.ts";

/** Like `writeAllAndSync`, but with the failpoint's bug. */
export async function writeWithFailpoint(
  failpoint: LogFailpoint,
  file: DiskFile,
  path: string,
  bytes: Uint8Array,
  position: number,
): Promise<void> {
  if (failpoint === "acknowledge-before-sync") {
    for (let at = 0; at < bytes.length;) at += await file.write(bytes.subarray(at), position + at);
    return;
  }
  try {
    await writeAllAndSync(file, path, bytes, position);
  } catch (error) {
    if (failpoint !== "fsync-error-retried") throw error;
    await file.sync();
  }
}
