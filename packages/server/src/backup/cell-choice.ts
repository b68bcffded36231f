/**
 * Chooses the cell whose backups a command reads. A place may have several: a restored cell and its predecessor, a drill, an empty server that a
 * supervisor started after a disk was lost, another application. Dates cannot tell which one is meant, so the operator has to (decision 0072).
 */
import { QuipuError } from "@quipu/core";
import { archivedShards, ArchiveFiles } from "./archive-files.ts";
import { BackupFiles, type BackupFilesOptions, type Catalog, type ListedBackup, momentOf } from "./backup-files.ts";
import { clockDifferenceMsMax, inLogTime } from "./retention.ts";

export interface CellWish {
  /** The place, as the operator names it. */
  readonly from: string;
  /** Id. */
  readonly cell?: string | undefined;
}

/**
 * The backups of the cell that is named, or of the only one; at least one, the oldest first. Rejects with INVALID_CONFIGURATION and a list of the
 * cells, or of the histories of the cell, if there are several, and with NOT_FOUND if there is no backup.
 */
export async function backupsOfCell(
  place: BackupFilesOptions,
  catalog: Catalog,
  { from, cell }: CellWish,
): Promise<readonly ListedBackup[]> {
  const named = cell === undefined ? undefined : catalog.cells.get(cell);
  if (named !== undefined) return ofOneHistory(named, from);
  const [first] = catalog.cells.values();
  if (first === undefined) {
    throw (
      [...catalog.unreadable.values()].at(-1) ?? new QuipuError("NOT_FOUND", `there is no complete backup in ${from}`)
    );
  }
  // The backups of a cell may be lost, or have another key.
  const cells = new Set([...catalog.cells.keys(), ...(await archivedShards(place.blobs)).keys()]);
  if (cell === undefined && cells.size === 1) return ofOneHistory(first, from);
  const lines: string[] = [];
  for (const each of cells) lines.push(`--cell ${each}: ${await describeCell(place, catalog.cells.get(each) ?? [])}`);
  const hint = "The latest cell may be an empty server that was started after the disk was lost";
  const what =
    cell === undefined
      ? `${from} has data of several cells, and only you know which one is meant`
      : `${from} has no backup of cell ${cell} that can be read`;
  throw new QuipuError(
    "INVALID_CONFIGURATION",
    `${what}. Nothing was changed. Add one of:\n  ${lines.join("\n  ")}\n${hint}`,
  );
}

/** Log time grows with the log position, unless the cell was set back to an older copy of its data. Then no backup is the newest. */
function ofOneHistory(backups: readonly ListedBackup[], from: string): readonly ListedBackup[] {
  const furthest = backups.at(-1) as ListedBackup;
  const latest = inLogTime(backups).at(-1) as ListedBackup;
  if (latest.description.cutMs - furthest.description.cutMs <= clockDifferenceMsMax) return backups;
  throw new QuipuError(
    "INVALID_CONFIGURATION",
    `cell ${latest.description.cell} was set back to an older copy of its data, and ${from} has backups of both histories. Nothing was changed. Name one:\n` +
      `  --backup ${furthest.id}: of ${momentOf(furthest)}, before it was set back\n  --backup ${latest.id}: of ${momentOf(latest)}, after that`,
  );
}

async function describeCell(place: BackupFilesOptions, backups: readonly ListedBackup[]): Promise<string> {
  const [oldest, newest] = [backups[0], backups.at(-1)];
  if (oldest === undefined || newest === undefined)
    return "an archive, but no backup that can be read; check --key-file";
  const { cell, ancestors = [], shards } = newest.description;
  const backup = await new BackupFiles(place).open(newest.id);
  const { later } = await new ArchiveFiles({ ...place, cell }).since(backup, Infinity);
  const until = later === undefined ? momentOf(newest) : new Date(later.description.cutMs).toISOString();
  const keys = shards.reduce((sum, shard) => sum + (shard.keys ?? 0), 0);
  const origin = ancestors.length === 0 ? "not restored from another cell" : `restored from ${ancestors.at(-1)}`;
  return `from ${momentOf(oldest)} to ${until}, ${origin}; keys in its newest backup: ${keys}`;
}
