/** Fills an empty data directory, from a backup or in a recovery. */
import {
  type LaterBackup,
  type NewClusterPorts,
  restoreBackup,
  type RestoreBackupOptions,
  type RestoreReport,
  type StoredBackup,
} from "@quipu/backup";
import { takeDataDirectory, restoreBegun, restoreEnded } from "@quipu/platform/data-directory/data-directory";
import { CryptoRandom } from "@quipu/platform/ports/crypto-random";
import { NodeClock } from "@quipu/platform/ports/node-clock";
import { NodeDisk } from "@quipu/platform/ports/node-disk";

export interface RestoreIntoOptions extends Pick<
  RestoreBackupOptions,
  "skip" | "isComplete" | "prepareSystem" | "acceptsDivergence" | "warn"
> {
  readonly data: string;
  /** The number of shards of the new cluster. The default is that of the backup. */
  readonly shards?: number;
}

export function restoreInto(
  { data, shards: shardCount, ...rest }: RestoreIntoOptions,
  backup: StoredBackup,
  later: readonly LaterBackup[] = [],
): Promise<RestoreReport> {
  const options = { ...rest, backup, clock: new NodeClock(), later };
  return fillDirectory(data, (ports) =>
    restoreBackup({ ...ports, ...options, ...(shardCount !== undefined && { shardCount }) }),
  );
}

/** Locks a data directory, and marks it so that no server starts on it until `fill` has resolved. */
export async function fillDirectory<Result>(
  data: string,
  fill: (ports: NewClusterPorts) => Promise<Result>,
): Promise<Result> {
  const directory = await takeDataDirectory(data);
  try {
    restoreBegun(directory);
    const result = await fill({
      disk: new NodeDisk(directory.path),
      store: directory.store,
      random: new CryptoRandom(),
    });
    restoreEnded(directory);
    return result;
  } finally {
    await directory.release();
  }
}
