/**
 * Makes the files in a data directory private: only their owner may read them, because counters may be private.
 *
 * Quipu creates files and directories with the modes 0600 and 0700. At each start, it also restricts files that an
 * earlier version, a copy or a restored backup left readable for others. The data directory itself belongs to the
 * operator and keeps its mode.
 */
import { chmodSync, readdirSync, statSync } from "node:fs";
import path from "node:path";
import { QuipuError } from "@quipu/core";

/** Names of Quipu's files. Files that were set aside begin with one of these names and a dot. */
const ownNames: ReadonlySet<string> = new Set(["guard", "store", "wal", "metadata", "lock"]);

const ofGroupAndOthers = 0o077;

/** Throws DATA_DIRECTORY_UNUSABLE if others may read a file and this process cannot change its mode. */
export function narrowPermissions(dataDirectory: string): void {
  for (const name of readdirSync(dataDirectory)) {
    const [ownName = ""] = name.split(".", 1);
    if (ownNames.has(ownName)) narrow(path.join(dataDirectory, name));
  }
}

function narrow(file: string): void {
  const stats = statSync(file, { throwIfNoEntry: false });
  if (stats === undefined) return;
  if ((stats.mode & ofGroupAndOthers) !== 0) {
    try {
      chmodSync(file, stats.mode & 0o700);
    } catch (cause) {
      const what = `other users may read ${file}, and this process is not allowed to change its mode`;
      throw new QuipuError("DATA_DIRECTORY_UNUSABLE", `${what}: make the user that runs quipu its owner (chown -R)`, {
        cause,
      });
    }
  }
  if (!stats.isDirectory()) return;
  for (const entry of readdirSync(file, { withFileTypes: true })) {
    // Quipu creates no links. On the first level, an operator may have placed one that leads to another disk, so only
    // deeper ones are skipped.
    if (!entry.isSymbolicLink()) narrow(path.join(file, entry.name));
  }
}
