/** Backups in memory, and restores of them into the hosts of a test cluster. */
import { prepareAlone } from "@quipu/cluster";
import { QuipuError, SeededRandom } from "@quipu/core";
import type { TestCluster } from "@quipu/simulator/testing";
import { type LogArchiverOptions } from "../src/archive/archiver.ts";
import {
  type ArchivedPiece,
  type ArchiveReach,
  type BackupDescription,
  type BackupSink,
  type Chunks,
  createBackup,
  mergeRanges,
  NodeBackupSource,
  restoreBackup,
  type RestoreBackupOptions,
  type RestoreReport,
  type StoredBackup,
  verifyBackup,
} from "../src/mod.ts";

export class MemoryBackup implements BackupSink, StoredBackup {
  readonly parts = new Map<string, Uint8Array[]>();
  #description: BackupDescription | undefined;

  reusable(): Promise<readonly string[]> {
    return Promise.resolve([]);
  }

  async write(name: string, chunks: Chunks): Promise<void> {
    const part: Uint8Array[] = [];
    for await (const chunk of chunks) part.push(chunk);
    this.parts.set(name, part);
  }

  finish(description: BackupDescription): Promise<void> {
    this.#description = JSON.parse(JSON.stringify(description)) as BackupDescription;
    return Promise.resolve();
  }

  get description(): BackupDescription {
    if (this.#description === undefined) throw new Error("the backup is not complete");
    return this.#description;
  }

  async *read(name: string): Chunks {
    yield* this.parts.get(name) ?? [];
  }
}

/** The location to which the nodes of a cluster archive. */
export class MemoryLocation {
  readonly pieces: (ArchivedPiece & { readonly shard: number })[] = [];
  readonly failures: unknown[] = [];
  readonly #reaches = new Map<string, ArchiveReach>();
  gaps = 0;
  isAway = false;

  of(node: number): Pick<LogArchiverOptions, "sink" | "onFailure" | "onGap"> {
    const request = <Result>(action: () => Result): Promise<Result> =>
      this.isAway ? Promise.reject(new QuipuError("CONNECTION_LOST", "the store is away")) : Promise.resolve(action());
    return {
      sink: {
        write: (shard, piece) => request(() => void this.pieces.push({ shard, ...piece })),
        reaches: (reaches) =>
          request(() => reaches.forEach((each) => this.#reaches.set(`${node}/${each.shard}`, each))),
        readReaches: () => request(() => [...this.#reaches.values()]),
      },
      onFailure: (error) => void this.failures.push(error),
      onGap: () => void (this.gaps += 1),
    };
  }

  rangesOf(shard: number): readonly ArchivedPiece[] {
    return mergeRanges(this.pieces.filter((piece) => piece.shard === shard));
  }
}

/** Runs the cluster's clock until the action has ended, and resolves to its result. */
export async function during<Result>(cluster: TestCluster, action: Promise<Result>): Promise<Result> {
  let isOver = false;
  const end = (): void => void (isOver = true);
  action.then(end, end);
  await cluster.until(() => isOver);
  return await action;
}

/** Returns the backup source of a node that has a replica of every shard. */
export function sourceOf(
  cluster: TestCluster,
  number: number,
  leads: (shard: number) => boolean = () => true,
): NodeBackupSource {
  const { up } = cluster.host(number);
  const shards = up.openShards;
  if (shards === undefined) throw new Error(`node ${number} has no shards yet`);
  return new NodeBackupSource({
    cluster: "7",
    shards,
    logOf: (shard) => up.logOf(shard).log,
    leads,
    clock: cluster.clock,
  });
}

export async function backUp(cluster: TestCluster, number: number): Promise<MemoryBackup> {
  const backup = new MemoryBackup();
  await during(cluster, createBackup(sourceOf(cluster, number), backup));
  return backup;
}

/** Verifies the backup, restores it into the first host of `cluster`, which is empty, and starts its node. */
export async function restoreInto(
  cluster: TestCluster,
  backup: StoredBackup,
  options: Partial<RestoreBackupOptions> = {},
): Promise<RestoreReport> {
  const host = cluster.host(1);
  const { disk, store } = host;
  const { clock } = cluster;
  const random = new SeededRandom(99);
  await verifyBackup(backup);
  const restoring = restoreBackup({ backup, disk, store, clock, random, skip: 1_000, ...options });
  const report = await during(cluster, restoring);
  await startRestored(cluster);
  return report;
}

/** Starts the restored node as a single server. */
export async function startRestored(cluster: TestCluster): Promise<void> {
  const { disk, store } = cluster.host(1);
  const onFatal = (error: unknown): never => {
    throw error;
  };
  const membership = await during(cluster, prepareAlone({ disk, store, random: new SeededRandom(5), onFatal }));
  const { cluster: id, bootstrap } = membership;
  void cluster.start(1, false, { cluster: id, bootstrap, initialEngine: "local" });
  await cluster.until(() => cluster.host(1).node?.isServing === true);
}
