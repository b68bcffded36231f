/**
 * A lock that the operating system releases when the process dies, so that there are no stale locks. Node.js has no
 * such lock, so this opens an empty LevelDB, which takes one on its file LOCK.
 */
import { mkdirSync, readdirSync, rmSync, statSync } from "node:fs";
import { QuipuError } from "@quipu/core";
import { ClassicLevel } from "classic-level";
import { statOrMissing } from "../ports/known-files.ts";
import path from "node:path";

const guardName = "guard";
const lockName = "LOCK";

export interface DirectoryLock {
  /** Returns a description if another process has removed or replaced the lock file, otherwise undefined. */
  findLost(): Promise<string | undefined>;
  close(): Promise<void>;
}

/**
 * Locks a directory. Rejects with DATA_DIRECTORY_IN_USE if this or another process has locked it, otherwise with
 * DATA_DIRECTORY_UNUSABLE.
 */
export async function lockDirectory(directory: string): Promise<DirectoryLock> {
  const guard = path.join(directory, guardName);
  const level = await open(guard).catch((error: unknown) => {
    if (!(error instanceof QuipuError) || error.code !== "STORE_CORRUPT") throw error;
    // Only the lock file matters. It stays, because another process may hold the lock.
    for (const name of readdirSync(guard)) if (name !== lockName) rmSync(path.join(guard, name), { recursive: true });
    return open(guard);
  });
  // LevelDB keeps the file open, so no other file gets this number.
  const { ino } = statSync(path.join(guard, lockName));
  const findLost = async (): Promise<string | undefined> => {
    if ((await statOrMissing(guard)) === undefined) return `${guardName}/ is gone`;
    const lock = await statOrMissing(path.join(guard, lockName));
    if (lock === undefined) return `${guardName}/${lockName} is gone`;
    return lock.ino === ino ? undefined : `${guardName}/ was replaced by another directory`;
  };
  return { findLost, close: () => level.close() };
}

async function open(directory: string): Promise<ClassicLevel> {
  try {
    // LevelDB would create a directory that every user can read.
    mkdirSync(directory, { recursive: true, mode: 0o700 });
    const level = new ClassicLevel(directory);
    await level.open();
    return level;
  } catch (error) {
    throw openingFailure(error, directory);
  }
}

function openingFailure(error: unknown, directory: string): QuipuError {
  const cause = error instanceof Error && error.cause instanceof Error ? error.cause : error;
  const code = (cause as { readonly code?: unknown }).code;
  const text = cause instanceof Error ? cause.message : String(cause);
  if (code === "LEVEL_LOCKED") return new QuipuError("DATA_DIRECTORY_IN_USE", `${directory} is locked`, { cause });
  if (/^Corruption:|No such file/.test(text))
    return new QuipuError("STORE_CORRUPT", `${directory}: ${text}`, { cause });
  return new QuipuError("DATA_DIRECTORY_UNUSABLE", `cannot take the lock in ${directory}: ${text}`, { cause });
}
