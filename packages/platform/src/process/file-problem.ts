/** Explains why a file or directory cannot be used, and what to do. The errors of Node.js only name the system call. */
import { statSync } from "node:fs";
import { invalidConfiguration } from "@quipu/core";

const reasons: Readonly<Record<string, string>> = {
  ENOENT: "it does not exist; check the path",
  ENOTDIR: "part of the path is a file, not a directory",
  EISDIR: "it is a directory, not a file",
  EACCES: "permission denied; check its owner and permissions",
  EPERM: "permission denied; check its owner and permissions",
  EROFS: "its file system is read-only",
  ENOSPC: "the disk is full",
};

export function fileProblem(error: unknown): string {
  const { code = "", message = String(error) } = (error ?? {}) as Partial<NodeJS.ErrnoException>;
  const reason = reasons[code];
  return reason === undefined ? message : `${reason} (${code})`;
}

/**
 * Returns the size of a file in bytes, or 0 for a pipe. Throws INVALID_CONFIGURATION for a directory or an inaccessible
 * path.
 */
export function sizeOf(file: string): number {
  try {
    const stats = statSync(file);
    if (!stats.isDirectory()) return stats.size;
  } catch (cause) {
    throw invalidConfiguration(`cannot read ${file}: ${fileProblem(cause)}`, cause);
  }
  throw invalidConfiguration(`${file} is a directory`);
}
