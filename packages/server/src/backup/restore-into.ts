/** Restores a backup into an empty data directory. */
import { type LaterBackup, restoreBackup, type RestoreReport, type StoredBackup } from "@quipu/backup";
import { CryptoRandom } from "@quipu/platform/ports/crypto-random";
import { nodePorts } from "@quipu/platform/ports/node-ports";
import type { CounterMachine } from "@quipu/state";
import { registryName } from "../api/node-registry.ts";
import { holdDataDirectory, restoreBegun, restoreEnded } from "../data-directory/data-directory.ts";

export interface RestoreIntoOptions {
  readonly data: string;
  /** How far counters with the rule ONLYUP jump ahead. */
  readonly skip: number;
  /** Default: as many as the backup has. */
  readonly shards?: number;
  /** Gets the restored state of the first shard, which has the system database. */
  readonly onSystemState?: (machine: CounterMachine) => void;
}

/** Until it is done, no server starts on the directory. */
export async function restoreInto(
  { data, skip, shards: shardCount, onSystemState }: RestoreIntoOptions,
  backup: StoredBackup,
  later: readonly LaterBackup[] = [],
): Promise<RestoreReport> {
  const ports = nodePorts(() => undefined);
  const directory = await holdDataDirectory(data);
  try {
    const random = new CryptoRandom();
    const disk = ports.openDisk(directory.path);
    const { store } = directory;
    restoreBegun(directory);
    const report = await restoreBackup({
      ...{ backup, disk, store, clock: ports.clock, random, skip, later, onSystemState },
      forgotten: [registryName],
      ...(shardCount === undefined ? {} : { shardCount }),
    });
    restoreEnded(directory);
    return report;
  } finally {
    await directory.release();
  }
}
