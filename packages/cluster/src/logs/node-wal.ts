/** Opens the write-ahead log of a cluster node, and reports damage. A new member always starts with an empty log. */
import { type Clock, type Disk, hasCode, type QuipuError, type Random } from "@quipu/core";
import {
  type LogFailpoint,
  setAside,
  type TornTail,
  WriteAheadLog,
  type WriteAheadLogLimits,
  type WriteAheadLogOptions,
} from "@quipu/log";
import { groupStateBytesMax } from "@quipu/protocol";
import type { IdentityRegister } from "../metadata/identity.ts";

export const clusterWalDirectory = "wal";

export interface WalOptions {
  readonly disk: Disk;
  readonly clock: Clock;
  readonly random: Random;
  readonly wal?: Partial<WriteAheadLogLimits> | undefined;
  readonly onFatal: (error: unknown) => void;
  readonly onTornTail?: (torn: TornTail) => void;
  readonly onLogRestored?: (damage: string) => void;
  /** Tests only. */
  readonly failpoints?: { readonly log?: LogFailpoint };
}

/**
 * Opens this member's write-ahead log, or returns a description of its damage. For a new member, moves any existing log
 * aside.
 */
export async function openWal(options: WalOptions, identity: IdentityRegister): Promise<WriteAheadLog | string> {
  const { disk, failpoints } = options;
  const isNew = identity.present.state === "new";
  const isThere = await isUsed(disk, clusterWalDirectory);
  // No chain names this log: a member stores no metadata of the cluster while it is new.
  if (isNew && isThere) await setAside(disk, clusterWalDirectory);
  if (!isNew && !isThere) return `${clusterWalDirectory}/ is gone`;
  try {
    const wal = await WriteAheadLog.open({
      ...clusterWal(options),
      onRestored: options.onLogRestored,
      failpoint: failpoints?.log,
    });
    if (isNew || wal.groups().length > 0) return wal;
    await wal.close();
    return `${clusterWalDirectory}/ contains no group`;
  } catch (error) {
    if (isNew || !isLogDamage(error)) throw error;
    return error.message;
  }
}

/** Returns the options of a cluster node's write-ahead log: its directory, and the limits that its groups need. */
export function clusterWal({ disk, clock, random, onFatal, onTornTail, wal }: WalOptions): WriteAheadLogOptions {
  const limits = { hardStateBytesMax: groupStateBytesMax, ...wal };
  return { disk, directory: clusterWalDirectory, clock, random, onFatal, limits, onTornTail };
}

/** Resolves to true if the directory exists and is not empty. */
export async function isUsed(disk: Disk, directory: string): Promise<boolean> {
  return (await disk.exists(directory)) && (await disk.list(directory)).length > 0;
}

/** True if the error means that stored data is corrupt (LOG_CORRUPT). */
export function isLogDamage(error: unknown): error is QuipuError {
  return hasCode(error, "LOG_CORRUPT");
}
