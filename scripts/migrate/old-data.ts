/** Finds out which build has written a data directory or a backup, and copies a directory without changing it. */
import {
  chmodSync,
  constants,
  copyFileSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  statSync,
} from "node:fs";
import { hostname } from "node:os";
import path from "node:path";
import { BackupFiles, chunksOfPart } from "@quipu/backup";
import { hasCode, invalidConfiguration, QuipuError } from "@quipu/core";
import { isOfEarlyBuild, volumeEntries } from "@quipu/platform/data-directory/data-directory";
import { openLocation } from "quipudb/backup/location";
import type { Commit } from "./builds.ts";

export interface OldIdentity {
  readonly node: number;
  /** The id of the cluster. The earlier builds call it a cell. */
  readonly cluster?: number;
  readonly cell?: number;
  readonly format?: number;
  readonly state: string;
  readonly attempt: number;
  readonly startsAfter: number;
}

/** The service of nodes without a cell, and the id of their log. */
export interface SharedHome {
  readonly engine: string;
  readonly prefix: string;
  readonly log: string;
}

export function isDataDirectory(directory: string): boolean {
  return existsSync(path.join(directory, "metadata"));
}

/** Returns the backups that a standby keeps of its primary cluster, unless it has been promoted. */
export function copyOfStandby(directory: string): string | undefined {
  const has = (name: string): boolean => existsSync(path.join(directory, name));
  // A backup location has backups of its own.
  const copy =
    has("took-over") || has("backups") ? undefined : ["standby", "replica"].find((each) => has(`${each}/backups`));
  return copy && path.join(directory, copy);
}

/** Returns the identity of a node. A single server of f026acd has none. */
export function identityIn(directory: string): OldIdentity | undefined {
  const value = registerIn(directory, "identity");
  return value === undefined ? undefined : (JSON.parse(value) as OldIdentity);
}

/** Throws if the directory is not that of a node which shares its log in a service. */
export function sharedHomeIn(directory: string): SharedHome {
  const value = registerIn(directory, "front");
  if (value !== undefined) return JSON.parse(value) as SharedHome;
  throw invalidConfiguration("--endpoints is only for nodes of f026acd that shared etcd or ZooKeeper without a cell");
}

/** Returns the time of the restore that has made a directory if no server has run on it since, and otherwise 0. */
export function restoredAtMsOf(directory: string): number {
  const identity = identityIn(directory);
  // A recovery leaves a new identity too, but as a later attempt, and postpones nothing.
  if (identity?.state !== "new" || identity.attempt > 0 || identity.startsAfter === 0) return 0;
  // The identity is the last thing that a restore writes.
  return Math.min(Date.now(), Math.floor(statSync(path.join(directory, "metadata", "metadata")).mtimeMs));
}

function registerIn(directory: string, name: string): string | undefined {
  const file = readFileSync(path.join(directory, "metadata", "metadata"));
  // After the header, each register is: u32 length | key | f64 version | u32 length | value.
  for (let at = 8; at < file.length;) {
    const keyEnd = at + 4 + file.readUInt32LE(at);
    const key = file.toString("utf8", at + 4, keyEnd);
    at = keyEnd + 12 + file.readUInt32LE(keyEnd + 8);
    if (key === name) return file.toString("utf8", keyEnd + 12, at);
  }
  return undefined;
}

export function commitOfDirectory(directory: string, hasEndpoints: boolean = false): Commit {
  if (!isOfEarlyBuild(directory)) {
    const next = "Data of 1.0.0 or later needs no migration: run quipu start on it, which also reports any damage";
    throw invalidConfiguration(`${directory} is not an intact data directory of a build before 1.0.0. ${next}`);
  }
  // Only its log shows whether such a node is from this build.
  if (hasEndpoints) return "f026acd";
  const identity = identityIn(directory);
  if (identity === undefined && registerIn(directory, "chain/0") === undefined) {
    const what = `${directory} has no log: its node kept that in PostgreSQL, etcd or ZooKeeper, or has never served`;
    const next = "Stop the clients, create a backup with the old build, and migrate that";
    throw invalidConfiguration(
      `${what}. ${next}. Commit f026acd has no backups: stop all its nodes, and add --endpoints LIST`,
    );
  }
  if (identity?.format !== undefined) return "5c64e61b";
  // A restored directory has no log yet, and f026acd had no backups.
  const logs = readdirSync(directory).filter((name) => name.startsWith("wal"));
  const hasSyncedEnd = logs.some((log) => existsSync(path.join(directory, log, "wal-synced")));
  return hasSyncedEnd || logs.length === 0 ? "26efaf5e" : "f026acd";
}

/** Returns the build that has written the backup `id`, or else the newest backup from before 1.0.0. */
export async function commitOfBackups(
  from: string,
  keyFile: string | undefined,
  id: string | undefined,
): Promise<Commit> {
  const location = await openLocation(from, keyFile);
  const { clusters, unreadable } = await new BackupFiles(location).catalog();
  const candidates = [...unreadable].filter(([each]) => each === (id ?? each));
  const early = candidates.findLast(([, error]) => error.code === "VERSION_TOO_NEW");
  if (early === undefined) {
    const what =
      clusters.size > 0
        ? `${from} has no such backup from before 1.0.0. Later ones need no migration: use quipu restore`
        : `${from} is neither a data directory nor a location with such a backup`;
    throw candidates.at(-1)?.[1] ?? invalidConfiguration(what);
  }
  const name = `backups/${early[0]}`;
  try {
    chunksOfPart(name, (await location.blobs.get(name)) as Uint8Array, location.key).next();
    return "5c64e61b";
  } catch (error) {
    // Only 26efaf5e has compressed its files in another way.
    if (hasCode(error, "VERSION_TOO_NEW")) return "26efaf5e";
    throw error;
  }
}

/** Copies a directory. Returns a function that throws if a server has used the original since. */
export function copyStopped(directory: string, copy: string): () => void {
  requireStopped(directory);
  const look = (): string =>
    JSON.stringify(filesIn(directory).map((file) => [file, statSync(path.join(directory, file)).mtimeMs]));
  const before = look();
  for (const file of filesIn(directory)) {
    const target = path.join(copy, file);
    mkdirSync(path.dirname(target), { recursive: true, mode: 0o700 });
    copyFileSync(path.join(directory, file), target, constants.COPYFILE_FICLONE);
    chmodSync(target, 0o600);
  }
  const requireUnchanged = (): void => {
    if (look() !== before) throw inUse(`${directory} has changed during the migration. Stop its server, and try again`);
  };
  requireUnchanged();
  return requireUnchanged;
}

/** Follows symbolic links, through which the old build would otherwise write to the original. */
function filesIn(directory: string, folder: string = ""): readonly string[] {
  return readdirSync(path.join(directory, folder)).flatMap((name) => {
    const file = path.join(folder, name);
    if (file === "guard" || volumeEntries.has(file)) return [];
    const stats = statSync(path.join(directory, file), { throwIfNoEntry: false });
    return stats?.isDirectory() === true ? filesIn(directory, file) : stats?.isFile() === true ? [file] : [];
  });
}

/** Taking the real lock would change the directory, so this relies on the file that describes its holder. */
export function requireStopped(directory: string): void {
  const file = path.join(directory, "lock");
  if (!existsSync(file)) return;
  const { pid, host } = JSON.parse(readFileSync(file, "utf8") || "{}") as { pid?: number; host?: string };
  if (pid === undefined) return;
  if (host !== hostname())
    throw inUse(`a server on ${host} has not released ${directory}. Stop it first. If it has stopped, delete ${file}`);
  if (!isAlive(pid)) return;
  throw inUse(
    `${directory} is in use by process ${pid}. Stop that server first. If the process isn't Quipu, delete ${file}`,
  );
}

function isAlive(pid: number): boolean {
  try {
    return process.kill(pid, 0);
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === "EPERM";
  }
}

const inUse = (text: string): QuipuError => new QuipuError("DATA_DIRECTORY_IN_USE", text);
