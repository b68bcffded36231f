/**
 * Chooses what a restore reads: a backup, and what was archived after it. If that turns out to be damaged, it chooses again without the damaged
 * files. It never gives up changes without being told: then the operator has to name the moment or the backup.
 */
import type { LaterBackup, StoredBackup } from "@quipu/cluster";
import { QuipuError } from "@quipu/core";
import { ArchiveFiles } from "./archive-files.ts";
import { BackupFiles, type BackupFilesOptions, isUnreadable, timeOf } from "./backup-files.ts";
import { requireOneCell } from "./other-cells.ts";

export interface RestoreWish {
  /** The place, as the operator names it. */
  readonly from: string;
  /** Id. Without `at`, this backup alone. */
  readonly backup?: string;
  /** Wall clock, ms since the epoch. */
  readonly at?: number;
}

export interface Chosen {
  readonly id: string;
  readonly moment: string;
  readonly backup: StoredBackup;
  /** The last states of the same cell and of later ones, if the backup does not have them: they may have given out more numbers. */
  readonly later: readonly LaterBackup[];
  /** What the operator should know of it. */
  readonly notes: readonly string[];
}

type Choice = Omit<Chosen, "later"> & { readonly hasArchive: boolean };

export class RestoreChoice {
  readonly #place: BackupFilesOptions;
  readonly #files: BackupFiles;
  readonly #wish: RestoreWish;
  /** Damaged backups, by their ids. */
  readonly #damaged = new Map<string, QuipuError>();
  /** Later backups whose numbers cannot be read. */
  readonly #unread = new Map<string, QuipuError>();
  readonly #archives = new Map<string | null, ArchiveFiles>();

  constructor(place: BackupFilesOptions, wish: RestoreWish) {
    this.#place = place;
    this.#files = new BackupFiles(place);
    this.#wish = wish;
  }

  /** Calls `action` with what is to be restored; once more after each damage that can be avoided. */
  async use<Result>(action: (chosen: Chosen) => Promise<Result>): Promise<Result> {
    for (;;) {
      const damageCount = this.#damageCount;
      const { hasArchive, ...chosen } = await this.#choose();
      const later = await this.#laterThan(chosen, hasArchive);
      const unread = [...this.#unread].map(
        ([id, { message }]) => `Numbers given out until backup ${id} are unknown: ${message}.`,
      );
      try {
        return await action({ ...chosen, later, notes: [...chosen.notes, ...unread] });
      } catch (error) {
        if (isUnreadable(error) && this.#damageCount > damageCount) continue;
        if (!isDamage(error) || this.#wish.backup !== undefined) throw error;
        this.#damaged.set(chosen.id, error);
      }
    }
  }

  /** Of files without which a restore can do. */
  get #damageCount(): number {
    return [...this.#archives.values()].reduce((sum, { damageCount }) => sum + damageCount, this.#unread.size);
  }

  async #laterThan(
    { id, backup }: Pick<Chosen, "id" | "backup">,
    hasArchive: boolean,
  ): Promise<readonly LaterBackup[]> {
    const { cell } = backup.description;
    // The restore reads the archive to its end, also beyond the moment. But later backups may be from a time when nothing was archived any more.
    const archived = hasArchive ? (await this.#archiveOf(backup).since(backup, Infinity)).later : undefined;
    const archivedMs = hasArchive ? (archived ?? backup).description.cutMs : 0;
    const cells = new Map<string | null, LaterBackup | undefined>();
    for (const each of (await this.#files.ids()).filter((other) => other >= id).toReversed()) {
      if (this.#unread.has(each) || this.#damaged.has(each)) continue;
      try {
        const found = await this.#files.open(each);
        const of = found.description.cell;
        if (cells.has(of) || (of === cell && found.description.cutMs <= archivedMs)) continue;
        const { later } = await this.#archiveOf(found).since(found, Infinity);
        cells.set(of, each === id && later === undefined ? undefined : this.#noting(each, later ?? found));
      } catch (error) {
        if (!isUnreadable(error)) throw error;
        this.#unread.set(each, error);
      }
    }
    return [...cells.values()].filter((found) => found !== undefined);
  }

  /** The same. If it turns out to be damaged, or a later version of Quipu has written it, the restore can do without it. */
  #noting(id: string, backup: StoredBackup): LaterBackup {
    return {
      ...backup,
      onFailure: (error) => {
        if (isUnreadable(error)) this.#unread.set(id, error);
      },
    };
  }

  /** The newest sound backup before the moment, with what was archived until then. */
  async #choose(): Promise<Choice> {
    const { from, at, backup: given } = this.#wish;
    if (given !== undefined && at === undefined) return alone(given, await this.#files.open(given), []);
    const ids = given === undefined ? await this.#files.ids() : [given];
    for (const id of ids.filter((each) => at === undefined || timeOf(each) <= at).toReversed()) {
      const backup = await this.#open(id);
      // Log time may be ahead of the clock by which the backup has its name.
      if (backup === undefined || (at !== undefined && backup.description.cutMs > at)) continue;
      if (given === undefined) await requireOneCell(this.#place, from, { id, backup }, at);
      return await this.#withArchive(id, backup);
    }
    for (const error of this.#damaged.values()) throw error;
    if (at === undefined) throw new QuipuError("NOT_FOUND", `there is no complete backup in ${from}`);
    const what = given === undefined ? `there is no backup in ${from}` : `backup ${given} is not`;
    throw new QuipuError("NOT_FOUND", `${what} from before ${new Date(at).toISOString()}`);
  }

  /** Undefined: it is damaged. */
  async #open(id: string): Promise<Awaited<ReturnType<BackupFiles["open"]>> | undefined> {
    if (this.#damaged.has(id)) return undefined;
    try {
      return await this.#files.open(id);
    } catch (error) {
      if (!isDamage(error) || this.#wish.backup !== undefined) throw error;
      this.#damaged.set(id, error);
      return undefined;
    }
  }

  async #withArchive(id: string, backup: StoredBackup & { readonly createdAt: string }): Promise<Choice> {
    const { from, at } = this.#wish;
    const { later, problems } = await this.#archiveOf(backup).since(backup, at ?? Infinity);
    const latestMs = later?.description.cutMs;
    const isReached = at === undefined ? this.#hasEverything(latestMs ?? 0, problems) : latestMs === at;
    const notes = [...this.#damaged].map(([each, { message }]) => `Backup ${each} was not used: ${message}.`);
    if (isReached) {
      if (at !== undefined && problems.length > 0) notes.push(numbersUnknown(problems));
      if (later === undefined)
        return alone(id, backup, [...notes, `${from} has no archived changes after this backup.`]);
      return {
        id,
        moment: new Date(later.description.cutMs).toISOString(),
        backup: later,
        notes,
        hasArchive: problems.length === 0,
      };
    }
    const latest = latestMs === undefined ? backup.createdAt : new Date(latestMs).toISOString();
    const damages = [...[...this.#damaged.values()].map(({ message }) => message), ...problems];
    const why = damages.length === 0 ? "" : `\n  ${damages.join("\n  ")}`;
    if (at !== undefined) {
      const what = `${from} has nothing of ${new Date(at).toISOString()}: the latest moment before is ${latest}`;
      const alternative = latestMs === undefined ? `, of a backup: use --backup ${id} without --at` : "";
      throw new QuipuError("NOT_FOUND", what + alternative + why);
    }
    const how = latestMs === undefined ? `--backup ${id}` : `--at ${latest}`;
    throw new QuipuError(
      "BACKUP_CORRUPT",
      `${from} has later changes that cannot be restored, because files are missing or damaged:${why}\n` +
        `Nothing was restored. The latest possible moment is ${latest}: to go back to it, add ${how}`,
    );
  }

  /** Nothing is given up that the place once had. */
  #hasEverything(latestMs: number, problems: readonly string[]): boolean {
    return problems.length === 0 && [...this.#damaged.keys()].every((id) => timeOf(id) <= latestMs);
  }

  #archiveOf({ description: { cell } }: StoredBackup): ArchiveFiles {
    const archive = this.#archives.get(cell) ?? new ArchiveFiles({ ...this.#place, cell });
    this.#archives.set(cell, archive);
    return archive;
  }
}

function alone(id: string, backup: StoredBackup & { readonly createdAt: string }, notes: readonly string[]): Choice {
  return { id, moment: backup.createdAt, backup, notes, hasArchive: false };
}

function isDamage(error: unknown): error is QuipuError {
  return error instanceof QuipuError && error.code === "BACKUP_CORRUPT";
}

function numbersUnknown(problems: readonly string[]): string {
  const advice =
    "If counters with the rule ONLYUP gave out more than --skip numbers there, restore again with a higher --skip.";
  return `The archive is incomplete: ${problems.join("; ")}. ${advice}`;
}
