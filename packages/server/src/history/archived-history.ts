/** Reads the history of a counter from a place with backups and archived logs. */
import { findHistory, type FoundHistory, type HistoryQuery, type HistorySource } from "@quipu/backup";
import { QuipuError } from "@quipu/core";
import type { BlobStore } from "@quipu/log";
import { archivedShards, ArchiveFiles } from "../backup/archive-files.ts";
import { BackupFiles, type Catalog, type ListedBackup } from "../backup/backup-files.ts";
import { backupsOfCluster } from "../backup/cluster-choice.ts";
import type { BackupKey } from "../backup/part-format.ts";

export interface HistoryPlace {
  /** As the operator names it. */
  readonly name: string;
  readonly blobs: BlobStore;
  readonly key: BackupKey | undefined;
  /** Id. Undefined: the one that was restored from all others. */
  readonly cluster?: string | undefined;
}

/** Rejects with NOT_FOUND if the place has nothing to begin with. */
export async function readHistory(place: HistoryPlace, query: HistoryQuery): Promise<FoundHistory> {
  const backups = new BackupFiles(place);
  const catalog = await backups.catalog();
  const archived = await archivedShards(place.blobs);
  const clusters = await lineOf(place, catalog, [...archived.keys()]);
  const listed = clusters.flatMap((cluster) => catalog.clusters.get(cluster) ?? []);
  if (listed.length === 0) for (const error of catalog.unreadable.values()) throw error;
  const source: HistorySource = {
    backups: listed.map(({ id, description }) => ({ atMs: description.cutMs, open: () => backups.open(id) })),
    beginning: await beginningOf(place, clusters, archived),
    logAfter: (cluster, shard, position) => new ArchiveFiles({ ...place, cluster }).logAfter(shard, position),
  };
  const found = await findHistory(source, query);
  if (found !== undefined) return found;
  throw new QuipuError(
    "NOT_FOUND",
    `${place.name} has no backup, so the values before its changes are not known: make one with quipu backup create --to ${place.name}`,
  );
}

/** The ancestors of the cluster that is meant, the oldest first, and that cluster. Rejects with INVALID_CONFIGURATION if it is not clear which one that is. */
async function lineOf(place: HistoryPlace, catalog: Catalog, archived: readonly string[]): Promise<readonly string[]> {
  const line = (cluster: string): readonly string[] => [
    ...(catalog.clusters.get(cluster)?.[0]?.description.ancestors ?? []),
    cluster,
  ];
  if (place.cluster !== undefined) return line(place.cluster);
  const all = [...new Set([...catalog.clusters.keys(), ...archived])];
  const whole = all.map(line).find((clusters) => all.every((cluster) => clusters.includes(cluster)));
  if (whole !== undefined || all.length === 0) return whole ?? [];
  const [only] = await backupsOfCluster(place, catalog, { from: place.name });
  return line((only as ListedBackup).description.cluster);
}

/** Of a cluster that has no ancestors and only one shard, and was archived from its first record on. */
async function beginningOf(
  { blobs, key }: HistoryPlace,
  [cluster = "", ...later]: readonly string[],
  archived: ReadonlyMap<string, ReadonlySet<number>>,
): Promise<HistorySource["beginning"]> {
  const shards = archived.get(cluster);
  if (later.length > 0 || shards?.size !== 1 || !shards.has(0)) return undefined;
  return (await new ArchiveFiles({ blobs, key, cluster }).hasBeginning(0)) ? { cluster, shard: 0 } : undefined;
}
