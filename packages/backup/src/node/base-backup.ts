/**
 * Ensures that the archive has a base backup. An archive can only be replayed on top of a backup of the same cluster,
 * so a server with --archive makes one if there is none: in a new cluster, in a restored one, in a promoted standby,
 * and after a gap in the archive. It also makes one after an upgrade, so that a restore seldom replays the log of
 * another version.
 */
import { type Logger, messageOf, QuipuError, withTimeout } from "@quipu/core";
import type { ControllerHealth, ControllerMonitor } from "@quipu/shard";
import { type BackupLocation, errorText } from "../common/context.ts";
import { ArchiveFiles } from "../files/archive-files.ts";
import { BackupFiles, type BackupWriter } from "../files/backup-files.ts";
import type { BackupSink, BackupSource, Chunks } from "../format/backup.ts";
import { createBackup } from "../source/create.ts";

/** The longest delay before a retry. It is long because a backup reads the whole state. */
const retryMsDefault = 60_000;
/** A node that knows of a gap waits this long for the responsible node, and then makes the backup itself. */
const makerMsMax = 10 * 60_000;
/**
 * The interval at which a node checks that the backup still exists. A mount may be lost, or a rule of the bucket may
 * delete it.
 */
const presentEveryMs = 15_000;
/**
 * The interval at which the archive after the backup is checked for gaps. This lists the whole archive, so only the
 * responsible node does it.
 */
const wholeEveryMs = 15 * 60_000;
/** The longest wait for work in progress on close. The store may not answer. */
const closeMsMax = 2_000;

/**
 * The result of a search for a base backup. `gap` means that changes after the backup are missing. `hidden` means that
 * there are encrypted backups, but this server has no key.
 */
type Found = "sound" | "gap" | "none" | "hidden";

export interface BaseBackupOptions {
  readonly location: BackupLocation;
  /** The id of the cluster. */
  readonly cluster: string;
  readonly source: BackupSource;
  /** True if this node is responsible for making the base backup. One node is enough. */
  readonly isMaker: () => boolean;
  readonly log: Logger;
  /** The longest delay before a retry. Only simulations shorten it. */
  readonly retryMs?: number | undefined;
  /** Gets the failures to make a backup. */
  readonly monitor?: ControllerMonitor | undefined;
}

export class BaseBackup {
  readonly #options: BaseBackupOptions;
  readonly #files: BackupFiles;
  readonly #health: ControllerHealth | undefined;
  /**
   * The time since which changes cannot be restored. Undefined if there is a backup of this cluster and the archive
   * continues from it.
   */
  #neededSinceMs: number | undefined;
  /**
   * The number of gaps that this node has found and no backup has closed. Only a backup that begins after a gap closes
   * it.
   */
  #gaps = 0;
  #checking: Promise<void> | undefined;
  #notBeforeMs = 0;
  #isClosed = false;
  #isWarned = false;
  /** The backup from which a restore would start, and the times at which it and the archive were last verified. */
  #base: { readonly id: string; readonly version: string; presentMs: number; readonly wholeMs: number } | undefined;

  constructor(options: BaseBackupOptions) {
    this.#options = options;
    this.#files = new BackupFiles(options.location);
    this.#health = options.monitor?.healthOf("base backup");
    this.#neededSinceMs = this.#nowMs;
  }

  get #nowMs(): number {
    return this.#options.location.clock.monotonicMs();
  }

  /** The time for which changes have not been restorable, or 0 if they are. */
  get missingMs(): number {
    return this.#neededSinceMs === undefined ? 0 : this.#nowMs - this.#neededSinceMs;
  }

  /** Reports a gap in the archive, so that this node makes a new backup. */
  needNew(): void {
    this.#neededSinceMs ??= this.#nowMs;
    this.#gaps += 1;
    this.#notBeforeMs = 0;
  }

  /** Starts a background check that makes a backup if there is none. Called after each round of the archiver. */
  check(): void {
    if (this.#checking !== undefined || this.#nowMs < this.#notBeforeMs) return;
    const checking = this.#neededSinceMs === undefined && !this.#isOutdated ? this.#verify() : this.#findOrMake();
    this.#checking = checking.finally(() => (this.#checking = undefined));
  }

  /** True if changes can be restored, but this node has to replace a base backup of another version. */
  get #isOutdated(): boolean {
    const { location, isMaker } = this.#options;
    return this.#neededSinceMs === undefined && this.#base?.version !== location.version && isMaker();
  }

  /** Verifies that the base backup and the archive after it still exist. */
  async #verify(): Promise<void> {
    const { isMaker, log } = this.#options;
    const base = this.#base;
    const nowMs = this.#nowMs;
    if (base === undefined || nowMs - base.presentMs < presentEveryMs) return;
    base.presentMs = nowMs;
    try {
      const isWholeDue = isMaker() && nowMs - base.wholeMs >= wholeEveryMs;
      if (!isWholeDue && (await this.#files.ids()).includes(base.id)) return;
      // A schedule removes old backups when there is a newer one, so search again.
      if ((await this.#find()) === "sound") return;
    } catch {
      // The archiver already reports a store that does not answer.
      return;
    }
    log.error({ backup: base.id }, "files have disappeared from the archive location; creating a new backup");
    this.#neededSinceMs ??= base.wholeMs;
  }

  #found(id: string, version: string): void {
    this.#base = { id, version, presentMs: this.#nowMs, wholeMs: this.#nowMs };
  }

  /** Aborts a backup in progress. It is made again after the next start. */
  async close(): Promise<void> {
    this.#isClosed = true;
    if (this.#checking !== undefined) await withTimeout(this.#options.location.clock, closeMsMax, this.#checking);
  }

  async #findOrMake(): Promise<void> {
    const gaps = this.#gaps;
    this.#health?.begin();
    try {
      const found = await this.#find();
      if (found === "hidden") {
        this.#backOff();
        return;
      }
      if (found !== "sound" || gaps > 0 || this.#isOutdated) {
        if (gaps === 0 && !this.#isMine(found)) {
          // A search for gaps lists the whole archive.
          if (found === "gap") this.#backOff();
          return;
        }
        await this.#make();
      }
      // Another gap may have been reported meanwhile.
      this.#gaps -= gaps;
      if (this.#gaps === 0) this.#neededSinceMs = undefined;
    } catch (error) {
      const retryMs = this.#backOff();
      if (this.#isClosed) return;
      const text = "could not create the backup of this cluster that a restore needs; will retry within a minute";
      this.#options.log.warn({ error: errorText(error) }, text);
      this.#health?.failed(messageOf(error), retryMs);
    } finally {
      this.#health?.end();
    }
  }

  /**
   * Postpones the next check by the time for which a backup has been missing, and returns that delay. The first delays
   * are short, because most causes pass: a shard was split, or another node has not stored its first round.
   */
  #backOff(): number {
    const delayMs = Math.min(this.#options.retryMs ?? retryMsDefault, this.#isOutdated ? Infinity : this.missingMs);
    this.#notBeforeMs = this.#nowMs + delayMs;
    return delayMs;
  }

  /** True if this node, and not another one, should make the backup. */
  #isMine(found: Found): boolean {
    if (this.#options.isMaker()) return true;
    // The responsible node may not know of the gap yet.
    return found === "gap" && this.#nowMs - (this.#neededSinceMs ?? Infinity) > makerMsMax;
  }

  /** Checks the newest backup of this cluster, and the archive after it. */
  async #find(): Promise<Found> {
    const { location, cluster } = this.#options;
    const { clusters, unreadable } = await this.#files.catalog();
    const newest = clusters.get(cluster)?.at(-1);
    if (newest !== undefined) {
      const { problems } = await new ArchiveFiles({ ...location, cluster }).since(
        await this.#files.open(newest.id),
        Infinity,
      );
      if (problems.length === 0) {
        this.#found(newest.id, newest.version);
        return "sound";
      }
    }
    if (this.#warnOfKey(unreadable)) return "hidden";
    return newest === undefined ? "none" : "gap";
  }

  /**
   * Warns once about backups that this server cannot decrypt. Returns true if there are encrypted backups and the
   * server has no key: their owner would not want an unencrypted one.
   */
  #warnOfKey(unreadable: ReadonlyMap<string, QuipuError>): boolean {
    const { location, log } = this.#options;
    const hasKey = location.key !== undefined;
    const found = [...unreadable].findLast(
      ([, { code }]) => code === (hasKey ? "BACKUP_CORRUPT" : "INVALID_CONFIGURATION"),
    );
    if (found === undefined) return false;
    const text = hasKey
      ? "a backup in the archive location uses a different key or is damaged: if --archive-key-file has changed, keep the old key, because restores to earlier times need it"
      : "the backups in the archive location are encrypted, but the archive is not: set --archive-key-file";
    if (!this.#isWarned) log.warn({ backup: found[0], error: found[1].message }, text);
    this.#isWarned = true;
    return !hasKey;
  }

  async #make(): Promise<void> {
    const { location, source, log } = this.#options;
    const writer = this.#files.create();
    try {
      await createBackup(source, this.#untilClosed(writer));
      this.#found(writer.id, location.version);
      log.info({ backup: writer.id, bytes: writer.byteLength }, "created the base backup for the archive");
    } catch (error) {
      await writer.discard().catch(() => undefined);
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
      reusable: (cluster, shard) => writer.reusable(cluster, shard),
      finish: (description) => writer.finish(description),
    };
  }
}
