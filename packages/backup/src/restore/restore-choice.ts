/**
 * Chooses what a restore reads: a backup, and the archive after it. If files turn out to be damaged, it chooses again
 * without them. It never drops changes silently: in that case the operator has to name a moment or a backup.
 */
import { hasCode, invalidConfiguration, QuipuError } from "@quipu/core";
import { type BackupLocation, timeText } from "../common/context.ts";
import { ArchiveFiles, plainPiecesText } from "../files/archive-files.ts";
import { BackupFiles, type Catalog, isUnreadable, type ListedBackup, momentOf, timeOf } from "../files/backup-files.ts";
import { backupsOfCluster, type ClusterSelector } from "../files/cluster-choice.ts";
import type { LaterBackup, StoredBackup } from "../format/backup.ts";

export interface RestoreSelector extends ClusterSelector {
  /** The id of the backup. Without `at`, only this backup is restored, without the archive. */
  readonly backup?: string;
  /** The moment to restore, in ms since the epoch. */
  readonly at?: number;
  /** The ids of clusters that are not searched for issued numbers and fencing tokens. */
  readonly ignoreCluster?: readonly string[];
}

export interface Chosen {
  readonly id: string;
  readonly moment: string;
  readonly backup: StoredBackup;
  /**
   * The last state of all other clusters, and of the same cluster unless the backup includes it. They may have issued
   * higher numbers.
   */
  readonly later: readonly LaterBackup[];
  /** The states after the restored moment, of the same cluster and of clusters that were restored from it. */
  readonly successors: readonly LaterBackup[];
  /** Notes about this choice for the operator. */
  readonly notes: readonly string[];
}

type OpenedBackup = StoredBackup & { readonly createdAt: string };
type Choice = Omit<Chosen, "later" | "successors"> & { readonly hasArchive: boolean };

export class RestoreChoice {
  readonly #location: BackupLocation;
  readonly #files: BackupFiles;
  readonly #selector: RestoreSelector;
  /** Backups whose parts turned out to be damaged, by their ids. */
  readonly #damaged = new Map<string, QuipuError>();
  /** Later backups that could not be searched for issued numbers, by id. */
  readonly #unread = new Map<string, QuipuError>();
  readonly #archives = new Map<string, ArchiveFiles>();

  constructor(location: BackupLocation, selector: RestoreSelector) {
    this.#location = location;
    this.#files = new BackupFiles(location);
    this.#selector = selector;
  }

  /** Calls `action` with the data to restore, and calls it again after each damage that another choice can avoid. */
  async use<Result>(action: (chosen: Chosen) => Promise<Result>): Promise<Result> {
    const catalog = await this.#files.catalog();
    const backups = await this.#candidates(catalog);
    for (;;) {
      const damageCount = this.#damageCount;
      const choice = await this.#choose(backups, catalog);
      const { id, moment, backup } = choice;
      const { later, successors } = await this.#lastStates(choice, catalog);
      const notes = [...choice.notes, ...this.#numberNotes(catalog, backup)];
      try {
        return await action({ id, moment, backup, later, successors, notes });
      } catch (error) {
        if (isUnusable(error) && this.#damageCount > damageCount) continue;
        if (!hasCode(error, "BACKUP_CORRUPT") || this.#selector.backup !== undefined) throw error;
        this.#damaged.set(id, error);
      }
    }
  }

  /** Describes the files read so far that anyone with write access may have forged, if there are any. */
  get plainPieces(): string | undefined {
    return plainPiecesText([...this.#archives.values()]);
  }

  /** Returns the backups from which the restore may start, oldest first. */
  async #candidates(catalog: Catalog): Promise<readonly ListedBackup[]> {
    const { backup: id, cluster, at, ignoreCluster = [], from } = this.#selector;
    const unknown = ignoreCluster.find((each) => !catalog.clusters.has(each));
    if (unknown !== undefined) {
      throw invalidConfiguration(`--ignore-cluster: ${from} has no cluster ${unknown}; see quipu backup list`);
    }
    if (id !== undefined) {
      const manifest = await this.#files.manifest(id);
      if (cluster === undefined || cluster === manifest.description.cluster) return [{ id, ...manifest }];
      const text = `backup ${id} belongs to cluster ${manifest.description.cluster}, not to ${cluster}; omit --cluster or --backup`;
      throw invalidConfiguration(text);
    }
    // The operator has forgotten the key. The backups that are readable without it may belong to another cluster.
    const encrypted = [...catalog.unreadable.values()].find(({ code }) => code === "INVALID_CONFIGURATION");
    if (this.#location.key === undefined && encrypted !== undefined && (cluster ?? at) === undefined) throw encrypted;
    return await backupsOfCluster(this.#location, catalog, this.#selector);
  }

  /** The number of damaged files that a restore can do without. */
  get #damageCount(): number {
    return [...this.#archives.values()].reduce((sum, { damageCount }) => sum + damageCount, this.#unread.size);
  }

  /** Finds the last state of every cluster in the store, regardless of its dates. */
  async #lastStates(
    { id, backup, hasArchive }: Choice,
    { clusters }: Catalog,
  ): Promise<Pick<Chosen, "later" | "successors">> {
    const { cluster } = backup.description;
    // The restore reads the archive to its end, even beyond the chosen moment. But later backups may date from after
    // archiving had stopped.
    const archived = hasArchive ? (await this.#archiveOf(backup).since(backup, Infinity)).later : undefined;
    const archivedMs = hasArchive ? (archived ?? backup).description.cutMs : 0;
    const later: LaterBackup[] = [];
    const successors: LaterBackup[] = [];
    for (const [each, backups] of clusters) {
      if (each !== cluster && this.#selector.ignoreCluster?.includes(each) === true) continue;
      const since = each === cluster ? backups.slice(backups.findIndex((other) => other.id === id)) : backups;
      const newest = since.findLast((other) => !this.#unread.has(other.id) && !this.#damaged.has(other.id));
      if (newest === undefined) continue;
      const found = await this.#files.open(newest.id);
      const { later: withArchive } = await this.#archiveOf(found).since(found, Infinity);
      const state = {
        ...this.#noting(newest.id, withArchive ?? found),
        isUnrelated: originOf(found) !== originOf(backup),
      };
      const isKnown = each === cluster && (found.description.cutMs <= archivedMs || (newest.id === id && !withArchive));
      if (!isKnown) later.push(state);
      const isAfter = each === cluster && (!isKnown || state.description.cutMs > backup.description.cutMs);
      if (isAfter || found.description.ancestors?.includes(cluster) === true) successors.push(state);
    }
    return { later, successors };
  }

  #numberNotes({ unreadable }: Catalog, backup: StoredBackup): readonly string[] {
    const isNamed = (this.#selector.at ?? this.#selector.backup) !== undefined;
    // If no moment or backup was named, these are reported as not used. The dates in ids have whole seconds.
    const hidden = [...unreadable].filter(([id]) => isNamed && timeOf(id) + 1_000 > backup.description.cutMs);
    return [...hidden, ...this.#unread].map(
      ([id, { message }]) => `Numbers issued up to backup ${id} are unknown: ${message}.`,
    );
  }

  /**
   * Wraps a later backup so that a failure to read it is recorded. If it is damaged, was written by a later version
   * of Quipu, or replays to another state, the restore can do without it.
   */
  #noting(id: string, backup: StoredBackup): LaterBackup {
    return {
      ...backup,
      onFailure: (error) => {
        if (isUnusable(error)) this.#unread.set(id, error);
      },
    };
  }

  /** Chooses the newest undamaged backup before the moment, with the archive up to that moment. */
  async #choose(backups: readonly ListedBackup[], catalog: Catalog): Promise<Choice> {
    const { from, at, backup: given } = this.#selector;
    if (given !== undefined && at === undefined) return this.#alone(given, await this.#files.open(given), []);
    const newest = backups.findLast(
      ({ id, description }) => !this.#damaged.has(id) && description.cutMs <= (at ?? Infinity),
    );
    if (newest !== undefined) return await this.#withArchive(newest.id, await this.#files.open(newest.id), catalog);
    for (const error of this.#damaged.values()) throw error;
    const what = given === undefined ? `there is no backup in ${from}` : `backup ${given} is not`;
    const earliest = timeText(Math.min(...backups.map(({ description }) => description.cutMs)));
    const key = catalog.unreadable.size === 0 ? "" : ". Some backups cannot be read; see quipu backup list";
    const text = `${what} from before ${timeText(at ?? 0)}: the earliest restore point is ${earliest}${key}`;
    throw new QuipuError("NOT_FOUND", text);
  }

  async #withArchive(id: string, backup: OpenedBackup, { clusters, unreadable }: Catalog): Promise<Choice> {
    const { from, at } = this.#selector;
    const cuts = new Map(clusters.get(backup.description.cluster)?.map((each) => [each.id, each.description.cutMs]));
    const { later, problems } = await this.#archiveOf(backup).since(backup, at ?? Infinity);
    const latestMs = later?.description.cutMs;
    // The position of an unreadable backup is unknown. Its date can be a reason to ask the operator, but only the
    // archive can justify going on.
    const mayBeLater = [
      ...[...this.#damaged].filter(([each]) => (cuts.get(each) ?? Infinity) > (latestMs ?? 0)),
      ...[...unreadable].filter(([each]) => timeOf(each) > (latestMs ?? -Infinity)),
    ];
    const isReached =
      at === undefined
        ? problems.length === 0 && mayBeLater.length === 0
        : (latestMs ?? backup.description.cutMs) === at;
    const notes = [...this.#damaged].map(([each, { message }]) => `Backup ${each} was not used: ${message}.`);
    if (at === undefined && unreadable.size > 0) {
      notes.push(`Skipped ${unreadable.size} of the backups because they cannot be read; see quipu backup list.`);
    }
    if (isReached) {
      if (at !== undefined && problems.length > 0) notes.push(numbersUnknown(problems));
      if (later === undefined)
        return this.#alone(id, backup, [...notes, `${from} has no archived changes after this backup.`]);
      return {
        id,
        moment: timeText(later.description.cutMs),
        backup: later,
        notes,
        hasArchive: problems.length === 0,
      };
    }
    const latest = latestMs === undefined ? momentOf(backup, this.#location.clock.wallMs()) : timeText(latestMs);
    const damages = [...mayBeLater.map(([each, { message }]) => `backup ${each}: ${message}`), ...problems];
    const why = damages.length === 0 ? "" : `\n  ${damages.join("\n  ")}`;
    if (at !== undefined) {
      const what = `${from} has no data for ${timeText(at)}: the closest earlier restore point is ${latest}`;
      const alternative = latestMs === undefined ? `, from a backup: use --backup ${id} without --at` : "";
      throw new QuipuError("NOT_FOUND", what + alternative + why);
    }
    const how = latestMs === undefined ? `--backup ${id}` : `--at ${latest}`;
    const beginsLater = latestMs === undefined && mayBeLater.length === 0 && this.#damageCount === 0;
    const cause = beginsLater ? "the archive doesn't continue from the backup" : "files are missing or damaged";
    throw new QuipuError(
      beginsLater ? "NOT_FOUND" : "BACKUP_CORRUPT",
      `${from} has later changes that cannot be restored because ${cause}:${why}\n` +
        `Nothing was restored. The latest restore point is ${latest}: to go back to it, add ${how}`,
    );
  }

  #alone(id: string, backup: OpenedBackup, notes: readonly string[]): Choice {
    return { id, moment: momentOf(backup, this.#location.clock.wallMs()), backup, notes, hasArchive: false };
  }

  #archiveOf({ description: { cluster } }: StoredBackup): ArchiveFiles {
    const archive = this.#archives.get(cluster) ?? new ArchiveFiles({ ...this.#location, cluster });
    this.#archives.set(cluster, archive);
    return archive;
  }
}

/** Returns the id of the first cluster in the backup's chain of restores. */
function originOf({ description: { cluster, ancestors = [] } }: StoredBackup): string {
  return ancestors[0] ?? cluster;
}

function isUnusable(error: unknown): error is QuipuError {
  return error instanceof QuipuError && (error.code === "STATE_DIVERGED" || isUnreadable(error));
}

function numbersUnknown(problems: readonly string[]): string {
  const advice =
    "If ONLYUP counters issued more than --skip numbers in the missing part, restore again with a higher --skip.";
  return `The archive is incomplete: ${problems.join("; ")}. ${advice}`;
}
