/**
 * An archive is of no use without a backup of the same cluster to begin with. So a server with --archive makes one if there is none: for a new
 * cluster, a restored one, a replica that has taken over, and after a gap.
 */
import { type BackupSink, type BackupSource, type Chunks, createBackup } from "@quipu/backup";
import { QuipuError } from "@quipu/core";
import type { Log } from "@quipu/platform/process/log";
import { version } from "../version.ts";
import { ArchiveFiles } from "./archive-files.ts";
import { BackupFiles, type BackupFilesOptions, type BackupWriter } from "./backup-files.ts";

/** After a failure: it reads the whole state. */
const retryMs = 60_000;
/** After this time, a node that knows of a gap makes the backup itself. */
const makerMsMax = 10 * 60_000;
/** How often a node looks whether the backup is still there: a mount may be lost, or a rule of the bucket may delete it. */
const presentEveryMs = 15_000;
/** The same for the archive after it, which has to be listed whole. Only the maker does that. */
const wholeEveryMs = 15 * 60_000;
/** The place may not answer. */
const closeMsMax = 2_000;

/** `gap`: changes after it are missing. `hidden`: there are backups, but they are encrypted, and this server has no key. */
type Found = "sound" | "gap" | "none" | "hidden";

export interface BaseBackupOptions {
  readonly place: BackupFilesOptions;
  /** Id of the cluster. */
  readonly cluster: string;
  readonly source: BackupSource;
  /** Whether this node makes the first backup. One of them is enough. */
  readonly isMaker: () => boolean;
  readonly log: Log;
}

export class BaseBackup {
  readonly #options: BaseBackupOptions;
  readonly #files: BackupFiles;
  /** Since then, changes cannot be restored. Undefined: there is a backup of this cluster, and the archive goes on from it. */
  #neededSinceMs: number | undefined = performance.now();
  /** Gaps that this node has found, and no backup has closed: only a backup that begins later helps. */
  #gaps = 0;
  #looking: Promise<void> | undefined;
  #notBeforeMs = 0;
  #isClosed = false;
  #isWarned = false;
  /** The backup with which a restore would begin, and when it and the archive were last seen. */
  #base: { readonly id: string; presentMs: number; readonly wholeMs: number } | undefined;

  constructor(options: BaseBackupOptions) {
    this.#options = options;
    this.#files = new BackupFiles(options.place);
  }

  /** For how long changes have not been safe. 0: they are. */
  get missingMs(): number {
    return this.#neededSinceMs === undefined ? 0 : performance.now() - this.#neededSinceMs;
  }

  /** The archive has a gap: this node makes a backup. */
  needNew(): void {
    this.#neededSinceMs ??= performance.now();
    this.#gaps += 1;
    this.#notBeforeMs = 0;
  }

  /** Looks for a backup, and makes one if there is none. Goes on in the background. Called every few seconds. */
  look(): void {
    if (this.#looking !== undefined || performance.now() < this.#notBeforeMs) return;
    const looking = this.#neededSinceMs === undefined ? this.#lookAgain() : this.#lookOnce();
    this.#looking = looking.finally(() => (this.#looking = undefined));
  }

  /** Whether what was found is still there. */
  async #lookAgain(): Promise<void> {
    const { isMaker, log } = this.#options;
    const [base, nowMs] = [this.#base, performance.now()];
    if (base === undefined || nowMs - base.presentMs < presentEveryMs) return;
    base.presentMs = nowMs;
    try {
      const isWholeDue = isMaker() && nowMs - base.wholeMs >= wholeEveryMs;
      if (!isWholeDue && (await this.#files.ids()).includes(base.id)) return;
      // A schedule removes old backups when there is a newer one.
      if ((await this.#find()) === "sound") return;
    } catch {
      // The archiver reports a place that does not answer.
      return;
    }
    log.error(
      { backup: base.id },
      "files have disappeared from the place of the archive: a new backup is needed, and is made now",
    );
    this.#neededSinceMs ??= base.wholeMs;
  }

  #found(id: string): void {
    this.#base = { id, presentMs: performance.now(), wholeMs: performance.now() };
  }

  /** Ends what is in progress. The next start does it. */
  async close(): Promise<void> {
    this.#isClosed = true;
    let timer: NodeJS.Timeout | undefined;
    const late = new Promise<void>((resolve) => (timer = setTimeout(resolve, closeMsMax)));
    await Promise.race([this.#looking, late]);
    clearTimeout(timer);
  }

  async #lookOnce(): Promise<void> {
    const gaps = this.#gaps;
    try {
      const found = await this.#find();
      if (found === "hidden") {
        this.#notBeforeMs = performance.now() + retryMs;
        return;
      }
      if (found !== "sound" || gaps > 0) {
        if (gaps === 0 && !this.#isMine(found)) {
          // To look for gaps, it lists the whole archive.
          if (found === "gap") this.#notBeforeMs = performance.now() + retryMs;
          return;
        }
        await this.#make();
      }
      // Another gap may have come meanwhile.
      this.#gaps -= gaps;
      if (this.#gaps === 0) this.#neededSinceMs = undefined;
    } catch (error) {
      this.#notBeforeMs = performance.now() + retryMs;
      if (this.#isClosed) return;
      const text =
        "a restore needs a backup of this cluster, and it could not be made; this is tried again in a minute";
      this.#options.log.warn({ error: textOf(error) }, text);
    }
  }

  /** Whether this node makes the backup, and not another one. */
  #isMine(found: Found): boolean {
    if (this.#options.isMaker()) return true;
    // The maker looks only after its own start, so it may not know of the gap.
    return found === "gap" && performance.now() - (this.#neededSinceMs ?? Infinity) > makerMsMax;
  }

  /** The newest backup of this cluster, and what was archived after it. */
  async #find(): Promise<Found> {
    const { place, cluster } = this.#options;
    const { clusters, unreadable } = await this.#files.catalog();
    const newest = clusters.get(cluster)?.at(-1);
    if (newest !== undefined) {
      const { problems } = await new ArchiveFiles({ ...place, cluster }).since(
        await this.#files.open(newest.id),
        Infinity,
      );
      if (problems.length === 0) {
        this.#found(newest.id);
        return "sound";
      }
    }
    if (this.#warnOfKey(unreadable)) return "hidden";
    return newest === undefined ? "none" : "gap";
  }

  /** Returns true if there are encrypted backups, and this server has no key. A backup without encryption is not what their owner wants. */
  #warnOfKey(unreadable: ReadonlyMap<string, QuipuError>): boolean {
    const { place, log } = this.#options;
    const hasKey = place.key !== undefined;
    const found = [...unreadable].findLast(
      ([, { code }]) => code === (hasKey ? "BACKUP_CORRUPT" : "INVALID_CONFIGURATION"),
    );
    if (found === undefined) return false;
    const text = hasKey
      ? "a backup in the place of the archive has another key, or is damaged: if --archive-key-file has changed, keep the old key, because restores to earlier moments need it"
      : "the backups in the place of the archive are encrypted, but the archive is not: set --archive-key-file";
    if (!this.#isWarned) log.warn({ backup: found[0], error: found[1].message }, text);
    this.#isWarned = true;
    return !hasKey;
  }

  async #make(): Promise<void> {
    const { source, log } = this.#options;
    const writer = this.#files.create(version, new Date());
    try {
      await createBackup(source, this.#untilClosed(writer));
      this.#found(writer.id);
      log.info({ backup: writer.id, bytes: writer.byteLength }, "made a backup, with which the archive begins");
    } catch (error) {
      await this.#files.remove(writer.id).catch(() => undefined);
      throw error;
    }
  }

  #untilClosed(writer: BackupWriter): BackupSink {
    const check = (): void => {
      if (this.#isClosed) throw new QuipuError("SHUTTING_DOWN", "the server is stopping");
    };
    async function* checked(chunks: Chunks): Chunks {
      for await (const chunk of chunks) {
        check();
        yield chunk;
      }
    }
    return {
      write: async (name, chunks) => {
        check();
        await writer.write(name, checked(chunks));
      },
      finish: (description) => writer.finish(description),
    };
  }
}

/** For the log of the server. An unexpected error also has its stack trace. */
export function textOf(error: unknown): string {
  if (error instanceof QuipuError) return error.message;
  return error instanceof Error ? (error.stack ?? error.message) : String(error);
}
