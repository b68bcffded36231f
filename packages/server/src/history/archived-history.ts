/** Reads the history of a counter from a place with backups and archived logs. */
import { findHistory, type FoundHistory, type HistoryQuery, type HistorySource } from "@quipu/backup";
import { QuipuError } from "@quipu/core";
import type { BlobStore } from "@quipu/log";
import { archivedShards, ArchiveFiles } from "../backup/archive-files.ts";
import { BackupFiles, type Catalog, type ListedBackup } from "../backup/backup-files.ts";
import { backupsOfCell } from "../backup/cell-choice.ts";
import type { BackupKey } from "../backup/part-format.ts";

export interface HistoryPlace {
  /** As the operator names it. */
  readonly name: string;
  readonly blobs: BlobStore;
  readonly key: BackupKey | undefined;
  /** Id. Undefined: the one that was restored from all others. */
  readonly cell?: string | undefined;
}

/** Rejects with NOT_FOUND if the place has nothing to begin with. */
export async function readHistory(place: HistoryPlace, query: HistoryQuery): Promise<FoundHistory> {
  const backups = new BackupFiles(place);
  const catalog = await backups.catalog();
  const archived = await archivedShards(place.blobs);
  const cells = await lineOf(place, catalog, [...archived.keys()]);
  const listed = cells.flatMap((cell) => catalog.cells.get(cell) ?? []);
  if (listed.length === 0) for (const error of catalog.unreadable.values()) throw error;
  const source: HistorySource = {
    backups: listed.map(({ id, description }) => ({ atMs: description.cutMs, open: () => backups.open(id) })),
    beginning: await beginningOf(place, cells, archived),
    logAfter: (cell, shard, position) => new ArchiveFiles({ ...place, cell }).logAfter(shard, position),
  };
  const found = await findHistory(source, query);
  if (found !== undefined) return found;
  throw new QuipuError(
    "NOT_FOUND",
    `${place.name} has no backup, so the values before its changes are not known: make one with quipu backup create --to ${place.name}`,
  );
}

/** The ancestors of the cell that is meant, the oldest first, and that cell. Rejects with INVALID_CONFIGURATION if it is not clear which one that is. */
async function lineOf(place: HistoryPlace, catalog: Catalog, archived: readonly string[]): Promise<readonly string[]> {
  const line = (cell: string): readonly string[] => [
    ...(catalog.cells.get(cell)?.[0]?.description.ancestors ?? []),
    cell,
  ];
  if (place.cell !== undefined) return line(place.cell);
  const all = [...new Set([...catalog.cells.keys(), ...archived])];
  const whole = all.map(line).find((cells) => all.every((cell) => cells.includes(cell)));
  if (whole !== undefined || all.length === 0) return whole ?? [];
  const [only] = await backupsOfCell(place, catalog, { from: place.name });
  return line((only as ListedBackup).description.cell);
}

/** Of a cell that has no ancestors and only one shard, and was archived from its first record on. */
async function beginningOf(
  { blobs, key }: HistoryPlace,
  [cell = "", ...later]: readonly string[],
  archived: ReadonlyMap<string, ReadonlySet<number>>,
): Promise<HistorySource["beginning"]> {
  const shards = archived.get(cell);
  if (later.length > 0 || shards?.size !== 1 || !shards.has(0)) return undefined;
  return (await new ArchiveFiles({ blobs, key, cell }).hasBeginning(0)) ? { cell, shard: 0 } : undefined;
}
