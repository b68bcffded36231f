/** The write-ahead log of a cluster's node: of a new member always an empty one, of any other what is there, or how it is damaged. */
import { type Clock, type Disk, QuipuError, type Random } from "@quipu/core";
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
  readonly wal?: Partial<WriteAheadLogLimits>;
  readonly onFatal: (error: unknown) => void;
  readonly onTornTail?: (torn: TornTail) => void;
  /** Tests only. */
  readonly failpoints?: { readonly log?: LogFailpoint };
}

export interface OpenWal {
  readonly wal: WriteAheadLog;
  /** What to do when a segment is begun; nothing is listening while the log is opened. */
  onSegmentBegun: () => void;
}

/** The write-ahead log of this member, or a text that says how it is damaged. Of a new member: always an empty one. */
export async function openWal(options: WalOptions, identity: IdentityRegister): Promise<OpenWal | string> {
  const { disk, failpoints } = options;
  const isNew = identity.present.state === "new";
  const isThere = await isUsed(disk, clusterWalDirectory);
  if (isNew && isThere) {
    await identity.store({ ...identity.present, attempt: identity.present.attempt + 1 });
    await setAside(disk, clusterWalDirectory);
  }
  if (!isNew && !isThere) return `${clusterWalDirectory}/ is gone`;
  const holder = { onSegmentBegun: (): void => undefined };
  try {
    const wal = await WriteAheadLog.open({
      ...clusterWal(options),
      onSegmentBegun: () => holder.onSegmentBegun(),
      ...(failpoints?.log === undefined ? {} : { failpoint: failpoints.log }),
    });
    if (isNew || wal.groups().length > 0) return Object.assign(holder, { wal });
    await wal.close();
    return `${clusterWalDirectory}/ holds no group`;
  } catch (error) {
    if (isNew || !isDamage(error)) throw error;
    return error.message;
  }
}

/** Where the log of a cluster's node lies, and what its groups need of it. */
export function clusterWal({ disk, clock, random, onFatal, onTornTail, wal }: WalOptions): WriteAheadLogOptions {
  const limits = { hardStateBytesMax: groupStateBytesMax, ...wal };
  // What several nodes say in one turn, of several groups, shares a sync: a sync costs more than the rest of the turn.
  const gather = (): Promise<void> => new Promise((resolve) => clock.endOfTurn(resolve));
  const observer = onTornTail === undefined ? {} : { onTornTail };
  return { disk, directory: clusterWalDirectory, clock, random, onFatal, limits, gather, ...observer };
}

/** A directory with something in it. */
export async function isUsed(disk: Disk, directory: string): Promise<boolean> {
  return (await disk.exists(directory)) && (await disk.list(directory)).length > 0;
}

export function isDamage(error: unknown): error is QuipuError {
  return error instanceof QuipuError && error.code === "LOG_CORRUPT";
}
