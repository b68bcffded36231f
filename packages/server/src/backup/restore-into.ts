/** Restores a backup into an empty data directory. */
import { type LaterBackup, restoreBackup, type RestoreReport, type StoredBackup } from "@quipu/backup";
import { takeDataDirectory, restoreBegun, restoreEnded } from "@quipu/platform/data-directory/data-directory";
import { CryptoRandom } from "@quipu/platform/ports/crypto-random";
import { nodePorts } from "@quipu/platform/ports/node-ports";
import type { CounterMachine } from "@quipu/state";

export interface RestoreIntoOptions {
  readonly data: string;
  /** The amount by which counters with the rule ONLYUP jump ahead. */
  readonly skip: number;
  /** True in a planned switchover, which loses no change. */
  readonly isComplete?: boolean;
  /** The number of shards of the new cluster. The default is that of the backup. */
  readonly shards?: number;
  /** Called with the restored state of the first shard, which has the system database. */
  readonly onSystemState?: (machine: CounterMachine) => void;
}

/** Restores a backup. No server can start on the directory until the restore is complete. */
export async function restoreInto(
  { data, skip, isComplete, shards: shardCount, onSystemState }: RestoreIntoOptions,
  backup: StoredBackup,
  later: readonly LaterBackup[] = [],
): Promise<RestoreReport> {
  const ports = nodePorts(() => undefined);
  const directory = await takeDataDirectory(data);
  try {
    const random = new CryptoRandom();
    const disk = ports.openDisk(directory.path);
    const { store } = directory;
    restoreBegun(directory);
    const report = await restoreBackup({
      ...{ backup, disk, store, clock: ports.clock, random, skip, isComplete, later, onSystemState },
      ...(shardCount === undefined ? {} : { shardCount }),
    });
    restoreEnded(directory);
    return report;
  } finally {
    await directory.release();
  }
}
