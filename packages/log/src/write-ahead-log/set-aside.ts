/**
 * Moves a damaged log aside, so that its node can rejoin the cluster with an empty log and a new generation. A member
 * that lost part of its log does not know its earlier votes and promises, so it must never continue under its old id.
 *
 * The files are kept under a numbered name for an operator to inspect. Beyond a limit the oldest are deleted; their
 * empty directory is reused for the new log, because the disk port can only remove files.
 */
import { type Disk, invariant } from "@quipu/core";
import { parentOf } from "./segment.ts";

/**
 * Number of damaged logs that are kept, each as large as a full log. More would not help to diagnose a failing disk.
 */
export const damagedLogsMax = 3;

/**
 * Renames the log in `directory`, durably, and returns its new path. `directory` is then absent or empty, and
 * `WriteAheadLog.open` creates a new log there. The log must not be open.
 *
 * The caller must make the new generation durable *first*: a crash right after this call leaves an empty log, which
 * must not be used under the old member's id. After a crash before the rename the log is still damaged: call again.
 */
export async function setAside(disk: Disk, directory: string, keptMax: number = damagedLogsMax): Promise<string> {
  invariant(keptMax >= 1, `${keptMax} damaged logs kept`);
  const parent = parentOf(directory);
  const prefix = `${directory}.damaged-`;
  const at = (number: number): string => prefix + String(number).padStart(6, "0");
  const numbers = await damagedNumbers(disk, parent, prefix);
  const target = at((numbers.at(-1) ?? 0) + 1);
  await disk.rename(directory, target);
  await disk.syncDirectory(parent);
  const surplus = numbers.slice(0, Math.max(0, numbers.length + 1 - keptMax)).map(at);
  for (const path of surplus) await empty(disk, path);
  const emptied = surplus.at(-1);
  if (emptied !== undefined) {
    await disk.rename(emptied, directory);
    await disk.syncDirectory(parent);
  }
  return target;
}

/** Numbers of the logs that were set aside before, ascending. */
async function damagedNumbers(disk: Disk, parent: string, prefix: string): Promise<readonly number[]> {
  const namePrefix = prefix.slice(prefix.lastIndexOf("/") + 1);
  const names = await disk.list(parent);
  return names
    .filter((name) => name.startsWith(namePrefix) && /^\d{6,}$/.test(name.slice(namePrefix.length)))
    .map((name) => Number(name.slice(namePrefix.length)))
    .sort((left, right) => left - right);
}

async function empty(disk: Disk, directory: string): Promise<void> {
  for (const name of await disk.list(directory)) await disk.remove(`${directory}/${name}`);
  await disk.syncDirectory(directory);
}
