/** Implements `quipu backup create`, `list`, `verify` and `remove`. */
import { setTimeout as pause } from "node:timers/promises";
import path from "node:path";
import {
  archivedShards,
  ArchiveFiles,
  BackupFiles,
  type BackupLocation,
  backupsOfCluster,
  type BackupSource,
  type BackupWriter,
  clockDifferenceMsMax,
  type ClusterSelector,
  createBackup,
  type ListedBackup,
  plainPiecesText,
  type StoredBackup,
  timeOf,
  verifyBackup,
} from "@quipu/backup";
import { hasCode, invalidConfiguration, QuipuError } from "@quipu/core";
import { countOf, formatCount, formatTable } from "@quipu/platform/terminal/table";
import { compressInline, isAddress, openLocation } from "quipudb/backup/location";
import { fetchStatus } from "quipudb/admin/endpoint";
import { RemoteSource } from "quipudb/backup/remote-source";
import { CreateProgress, ReadProgress } from "./backup-progress.ts";
import { undoneIfInterrupted, withTemporaryWorkspace } from "./interrupt.ts";
import { lowerPriority } from "./low-priority.ts";
import { type OutputForm, printResult } from "./output.ts";

export interface LocationOptions {
  readonly from: string;
  readonly keyFile?: string;
  readonly output: OutputForm;
}

interface CreateOptions extends Omit<LocationOptions, "from"> {
  readonly to: string;
  readonly endpoint: string;
}

/**
 * The maximum number of attempts at one backup. A backup restarts if a shard is split or merged meanwhile, or a
 * connection is lost.
 */
const attemptsMax = 3;
/** A cluster that is too busy or has no leader is asked again, for this long. */
const busyMsMax = 30_000;
const splitMsMax = 120_000;
const splitCheckMs = 200;

/** Refuses the first encrypted backup in a location to which the cluster archives without a key. It would stop that archive. */
export async function requireNoPlainArchive(to: string, endpoint: string): Promise<void> {
  const archive = (await fetchStatus(endpoint, process.env)).settings?.values["archive"];
  const nameOf = (location: string): string =>
    isAddress(location) ? location.replace(/\/$/, "") : path.resolve(location);
  if (archive === undefined || nameOf(archive) !== nameOf(to)) return;
  const { unreadable } = await new BackupFiles(await openLocation(to)).catalog();
  if ([...unreadable.values()].some(({ code }) => code === "INVALID_CONFIGURATION")) return;
  const next =
    "First restart the nodes with --archive, --archive-key-file and --change-settings archive, or choose another location";
  throw invalidConfiguration(`the cluster archives to ${to} without encryption. ${next}`);
}

export async function runCreate({ to, keyFile, endpoint, output }: CreateOptions): Promise<void> {
  lowerPriority();
  const progress = new CreateProgress();
  const files = new BackupFiles({ ...(await openLocation(to, keyFile)), compress: compressInline });
  await files.requireKeyIfUsed();
  if (keyFile !== undefined) await requireNoPlainArchive(to, endpoint);
  const source = progress.counting(new RemoteSource([endpoint], process.env));
  const startMs = performance.now();
  const { id, createdAt, byteLength: bytes, shards } = await create(files, source);
  progress.finish();
  const seconds = Math.round((performance.now() - startMs) / 100) / 10;
  const result = { id, createdAt, shards, bytes, seconds };
  printResult(output, result, () => {
    const what = `${countOf(shards, "shard")}, ${sizeText(bytes)} written, ${seconds} s`;
    const check = `quipu backup verify --from ${to}${keyFile === undefined ? "" : ` --key-file ${keyFile}`} ${id}`;
    return `Backup ${id} is complete: ${what}.\nVerify it with: ${check}`;
  });
}

export interface Created extends Pick<BackupWriter, "id" | "createdAt" | "byteLength"> {
  readonly shards: number;
}

/**
 * Creates a backup, with retries. The parts of a failed attempt are removed, because they are useless without a
 * manifest.
 */
export async function create(files: BackupFiles, source: BackupSource): Promise<Created> {
  let attempts = 0;
  let busyEndMs: number | undefined;
  for (;;) {
    const writer = files.create();
    const remove = (): Promise<void> => writer.discard().catch(() => undefined);
    try {
      const { shards } = await undoneIfInterrupted(() => createBackup(source, writer), remove);
      const { id, createdAt, byteLength } = writer;
      return { id, createdAt, byteLength, shards: shards.length };
    } catch (error) {
      await remove();
      const isAgain = hasCode(error, "OVERLOADED", "NOQUORUM")
        ? performance.now() < (busyEndMs ??= performance.now() + busyMsMax)
        : hasCode(error, "ABORTED", "CONNECTION_LOST") && ++attempts < attemptsMax;
      if (!isAgain) throw error;
      await untilNoSplit(source).catch(() => undefined);
    }
  }
}

/**
 * Waits until no split is in progress; copying a large shard takes some time. If the wait fails or times out, the
 * next attempt reports the reason.
 */
async function untilNoSplit(source: BackupSource): Promise<void> {
  const endMs = performance.now() + splitMsMax;
  // Pause first, because the node may not have heard of the split yet.
  do await pause(splitCheckMs);
  while (((await source.cluster()).map.splits ?? []).length > 0 && performance.now() < endMs);
}

export async function runList({ from, keyFile, output }: LocationOptions): Promise<void> {
  const files = new BackupFiles(await openLocation(from, keyFile));
  const { clusters, unreadable } = await files.catalog();
  const backups = [...[...clusters.values()].flat().map(summaryOf), ...[...unreadable].map(summaryOfUnreadable)];
  printResult(output, { backups }, () => {
    if (backups.length === 0) return `There are no complete backups in ${from}.`;
    const columns = ["id", "created at", "cluster", "restored from", { right: "shards" }, { right: "size" }, ""];
    const rows = backups.map(({ id, createdAt, cluster, restoredFrom, shards, bytes, problem }) => {
      const size = [shards === null ? "" : String(shards), bytes === null ? "" : sizeText(bytes)];
      return [id, createdAt, cluster ?? "", restoredFrom ?? "", ...size, problem ?? ""];
    });
    return formatTable(columns, rows);
  });
}

interface Summary {
  readonly id: string;
  readonly createdAt: string;
  /** The id of the cluster. Null if the backup cannot be read. */
  readonly cluster: string | null;
  /** The id of the cluster that this one was restored from. Null if there is none, or if the backup cannot be read. */
  readonly restoredFrom: string | null;
  /** The number of shards. Null if the backup cannot be read. */
  readonly shards: number | null;
  readonly bytes: number | null;
  readonly problem?: string;
}

function summaryOf({ id, createdAt, description: { cluster, ancestors, shards }, parts }: ListedBackup): Summary {
  const bytes = parts.reduce((sum, part) => sum + part.bytes, 0);
  const summary = { id, createdAt, cluster, restoredFrom: ancestors?.at(-1) ?? null, shards: shards.length, bytes };
  const isAhead = Date.parse(createdAt) > Date.now() + clockDifferenceMsMax;
  return isAhead ? { ...summary, problem: "its date is in the future" } : summary;
}

/** Summarizes a backup that is damaged or encrypted with another key. Only its id is known. */
function summaryOfUnreadable([id, { code, message }]: readonly [string, QuipuError]): Summary {
  const createdAt = new Date(timeOf(id) || 0).toISOString();
  // The table would cut the middle out of the whole message.
  const problem = code === "VERSION_TOO_NEW" ? "from a build before Quipu 1.0.0: npm run migrate -- OLD NEW" : message;
  return { id, createdAt, cluster: null, restoredFrom: null, shards: null, bytes: null, problem };
}

interface RemoveOptions extends Omit<LocationOptions, "output">, ClusterSelector {
  readonly yes?: boolean;
}

export async function runRemove(
  given: readonly string[],
  { from, keyFile, cluster, yes }: RemoveOptions,
): Promise<void> {
  if ((cluster === undefined) === (given.length === 0)) {
    throw invalidConfiguration("specify either backup IDs or --cluster; quipu backup list shows both");
  }
  const location = await openLocation(from, keyFile);
  const files = new BackupFiles(location);
  const present = await files.ids();
  const missing = given.find((id) => !present.includes(id));
  if (missing !== undefined) throw new QuipuError("NOT_FOUND", `${from} has no backup ${missing}. Nothing was removed`);
  const { clusters, unreadable } = await files.catalog();
  const ids = cluster === undefined ? given : (clusters.get(cluster) ?? []).map(({ id }) => id);
  if (cluster !== undefined && ids.length === 0) {
    // Unreadable backups may belong to this cluster and need its archive.
    for (const error of unreadable.values()) throw error;
    const isArchived = (await archivedShards(location.blobs)).has(cluster);
    if (!isArchived) throw new QuipuError("NOT_FOUND", `${from} has no cluster ${cluster}. Nothing was removed`);
  }
  const what = countOf(ids.length, "backup") + (cluster === undefined ? "" : ` and the archive of cluster ${cluster}`);
  if (yes !== true) throw invalidConfiguration(`this would permanently remove ${what}; add --yes to confirm`);
  for (const id of ids) await files.remove(id);
  if (cluster !== undefined) await new ArchiveFiles({ ...location, cluster }).remove();
  process.stdout.write(`Removed ${what}.\n`);
}

type Check = (backup: StoredBackup) => Promise<Verified>;

export async function runVerify(given: string | undefined, options: LocationOptions & ClusterSelector): Promise<void> {
  const { from, keyFile, output } = options;
  const warnings = new Set<string>();
  const progress = new ReadProgress();
  const location = { ...(await openLocation(from, keyFile)), onRead: progress.onRead };
  const files = new BackupFiles(location);
  const id = given ?? (await newestOf(location, options));
  const check: Check = (backup) => {
    progress.begin([backup]);
    return withTemporaryWorkspace((replay) => verifyBackup(backup, { ...replay, warn: (text) => warnings.add(text) }));
  };
  const result =
    given === undefined
      ? await verifiedWithArchive(files, location, id, check)
      : await verified(files, id, await files.open(id), check);
  progress.finish();
  const { keys, shards, moment } = result;
  const notes = [...warnings];
  const what = moment === undefined ? "is intact" : `and the archive after it, up to ${moment}, are intact`;
  const text = `Backup ${id} ${what}: ${formatCount(keys)} keys in ${countOf(shards, "shard")}.`;
  printResult(output, { id, ...result, notes }, () => [text, ...notes].join("\n"));
}

interface Verified {
  readonly shards: number;
  readonly keys: number;
  /** The latest moment that the archive can restore. */
  readonly moment?: string;
}

/**
 * Reads everything that a restore to the latest moment would read. Rejects with BACKUP_CORRUPT if a file is damaged or
 * may be forged, and with NOT_FOUND if the archive has a gap.
 */
async function verifiedWithArchive(
  files: BackupFiles,
  location: BackupLocation,
  id: string,
  check: Check,
): Promise<Verified> {
  const backup = await files.open(id);
  const archive = new ArchiveFiles({ ...location, cluster: backup.description.cluster });
  for (;;) {
    const { damageCount } = archive;
    const { later, problems } = await archive.since(backup, Infinity);
    const moment = later && new Date(later.description.cutMs).toISOString();
    const found = await verified(files, id, later ?? backup, check).catch((error: unknown): undefined => {
      if (archive.damageCount === damageCount) throw error;
    });
    // Try again without the damaged file, to find any other damage.
    if (found === undefined) continue;
    const next = "Create a new backup now: quipu backup create";
    const plain = plainPiecesText([archive]);
    if (plain !== undefined) throw new QuipuError("BACKUP_CORRUPT", `backup ${id} is intact, but ${plain}.\n${next}`);
    if (problems.length === 0) return { ...found, ...(moment === undefined ? {} : { moment }) };
    const end = moment === undefined ? "none of it is usable" : `only changes up to ${moment} are usable`;
    const isGap = archive.damageCount === 0;
    const what = isGap ? "has a gap, because archiving was off or interrupted, or files were deleted" : "is not";
    const text = `backup ${id} is intact, but the archive after it ${what}: ${end}\n  ${problems.join("\n  ")}`;
    throw new QuipuError(isGap ? "NOT_FOUND" : "BACKUP_CORRUPT", `${text}\n${next}`);
  }
}

/** Checks a backup. If it is damaged, the error names all damaged files. */
async function verified(files: BackupFiles, id: string, backup: StoredBackup, check: Check): Promise<Verified> {
  try {
    return await check(backup);
  } catch (cause) {
    if (!hasCode(cause, "BACKUP_CORRUPT")) throw cause;
    const damages = await files.damages(id);
    if (damages.length < 2) throw cause;
    throw new QuipuError("BACKUP_CORRUPT", `${damages.length} files are damaged:\n  ${damages.join("\n  ")}`, {
      cause,
    });
  }
}

/** Returns the id of the newest backup. Rejects if an unreadable backup may be the newest. */
async function newestOf(location: BackupLocation, selector: ClusterSelector): Promise<string> {
  const catalog = await new BackupFiles(location).catalog();
  const newest = (await backupsOfCluster(location, catalog, selector)).at(-1) as ListedBackup;
  for (const [id, error] of catalog.unreadable) {
    if (timeOf(id) + 1_000 > Math.min(timeOf(newest.id), newest.description.cutMs)) throw error;
  }
  return newest.id;
}

function sizeText(bytes: number): string {
  return bytes < 2 ** 20 ? `${Math.ceil(bytes / 1024)} KiB` : `${formatCount(Math.round(bytes / 2 ** 20))} MiB`;
}
