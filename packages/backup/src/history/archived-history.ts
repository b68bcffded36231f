/** Reads the history of a counter from the backups and archived logs in a directory or bucket. */
import { QuipuError } from "@quipu/core";
import type { BackupPlace } from "../common/context.ts";
import { archivedShards, ArchiveFiles } from "../files/archive-files.ts";
import { BackupFiles, type Catalog, type ListedBackup } from "../files/backup-files.ts";
import { backupsOfCluster } from "../files/cluster-choice.ts";
import { findHistory, type FoundHistory, type HistoryQuery, type HistorySource } from "./key-search.ts";

export interface HistoryPlace extends BackupPlace {
  /** The directory or bucket, as the operator wrote it. */
  readonly name: string;
  /** The id of the cluster. If undefined, it is the cluster that descends from all others by restores. */
  readonly cluster?: string | undefined;
}

/** Reads a history. Rejects with NOT_FOUND if there is neither a backup nor the beginning of a log to start from. */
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

/**
 * Returns the ids of the chosen cluster's ancestors, oldest first, followed by its own. Rejects with
 * INVALID_CONFIGURATION if the cluster is ambiguous.
 */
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

/**
 * Returns the start of the log, if the cluster has no ancestors and one shard, and was archived from its first record.
 */
async function beginningOf(
  place: HistoryPlace,
  [cluster = "", ...later]: readonly string[],
  archived: ReadonlyMap<string, ReadonlySet<number>>,
): Promise<HistorySource["beginning"]> {
  const shards = archived.get(cluster);
  if (later.length > 0 || shards?.size !== 1 || !shards.has(0)) return undefined;
  return (await new ArchiveFiles({ ...place, cluster }).hasBeginning(0)) ? { cluster, shard: 0 } : undefined;
}
