/** `quipu backup schedule`: makes backups and removes old ones, until it is stopped. */
import { setTimeout as pause } from "node:timers/promises";
import {
  BackupFiles,
  type BackupLocation,
  dueInMs,
  expendableOf,
  expiredOf,
  inLogTime,
  type ListedBackup,
  removeOldest,
  type Retention,
} from "@quipu/backup";
import { ClusterPin, type ErrorCode, hasCode, QuipuError } from "@quipu/core";
import { NodeClock } from "@quipu/platform/ports/node-clock";
import { describeError } from "@quipu/platform/process/exit";
import { createLog } from "@quipu/platform/process/log";
import { watchSecrets } from "@quipu/platform/secrets/secret-watch";
import { countOf } from "@quipu/platform/terminal/table";
import { TrustedAuthorities } from "@quipu/platform/tls/trusted-authorities";
import { fetchStatus } from "quipudb/admin/endpoint";
import { openLocation } from "quipudb/backup/location";
import { requireCluster } from "@quipu/connectors/gateway/discovery";
import { RemoteSource } from "quipudb/backup/remote-source";
import { formatDuration } from "quipudb/rules/durations";
import { runCreate } from "./run-backup.ts";

interface ScheduleFlags {
  readonly to: string;
  readonly keyFile?: string;
  readonly endpoint: string;
  readonly every: number;
  readonly keep: number;
}

/** The pause after a failure. A node may be starting, or a store may be briefly unavailable. */
const retryMs = 60_000;
/** The longest pause between two checks. If the cluster was restored meanwhile, it needs a backup at once. */
const checkIntervalMs = 5 * 60_000;

const settingCodes: ReadonlySet<ErrorCode> = new Set<ErrorCode>([
  "INVALID_CONFIGURATION",
  "UNAUTHENTICATED",
  "NOT_PERMITTED",
  "BACKUP_LOCATION_UNUSABLE",
]);

export async function runSchedule({ to, keyFile, endpoint, every, keep }: ScheduleFlags): Promise<void> {
  const source = new RemoteSource([endpoint], process.env);
  // A restored cluster needs backups most of all, and making them loses nothing.
  const pin = new ClusterPin(undefined, true);
  const schedule = new Schedule({
    location: await openLocation(to, keyFile),
    retention: { everyMs: every, keepMs: keep },
    cluster: async () => {
      requireCluster(pin, endpoint, await fetchStatus(endpoint, process.env));
      return (await source.cluster()).cluster;
    },
    create: () => runCreate({ to, endpoint, output: "table", ...(keyFile === undefined ? {} : { keyFile }) }),
    nowMs: Date.now,
    say: (text) => void process.stdout.write(`${text}\n`),
    warn: (text) => void process.stderr.write(`${text}\n`),
  });
  watchSecrets([TrustedAuthorities.ofProcess()], { clock: new NodeClock(), log: createLog("warn") });
  process.stdout.write(`Backing up to ${to} whenever the newest backup is ${formatDuration(every)} old.\n`);
  for (let isFirst = true; ; isFirst = false) await pause(await schedule.step(isFirst));
}

export interface ScheduleOptions {
  readonly location: BackupLocation;
  readonly retention: Retention;
  /** Asks the server for the id of its cluster. */
  readonly cluster: () => Promise<string>;
  /** Makes a backup. */
  readonly create: () => Promise<void>;
  /** Returns the wall-clock time of this machine, in milliseconds since the epoch. */
  readonly nowMs: () => number;
  readonly say: (text: string) => void;
  readonly warn: (text: string) => void;
}

export class Schedule {
  readonly #options: ScheduleOptions;
  readonly #files: BackupFiles;

  constructor(options: ScheduleOptions) {
    this.#options = options;
    this.#files = new BackupFiles(options.location);
  }

  /**
   * Makes a backup if one is due, and resolves to the milliseconds until the next call. Only the first call
   * rejects, if a setting is wrong: a schedule that has never worked must not look as if it did. Later, even a store that
   * refuses the credentials may accept them again.
   */
  async step(isFirst: boolean = false): Promise<number> {
    const { retention, nowMs, warn } = this.#options;
    try {
      const cluster = await this.#options.cluster();
      const dueMs = dueInMs(await this.#backupsOf(cluster), retention.everyMs, nowMs());
      if (dueMs > 0) return Math.min(dueMs, checkIntervalMs);
      await this.#create(cluster);
      await this.#tidy(cluster).catch((error: unknown) => {
        warn(`${describeError(error)}; old backups are kept, and new ones continue on schedule`);
      });
      // Always pause between two backups, even if their dates are wrong.
      return Math.min(retryMs, retention.everyMs / 2);
    } catch (error) {
      if (isFirst && error instanceof QuipuError && settingCodes.has(error.code)) throw error;
      warn(`${describeError(error)}; retrying in a minute`);
      return retryMs;
    }
  }

  async #backupsOf(cluster: string): Promise<readonly ListedBackup[]> {
    return inLogTime((await this.#files.catalog()).clusters.get(cluster) ?? []);
  }

  /**
   * Creates a backup. If the store is full, removes expendable backups one by one, oldest first, until there is room.
   */
  async #create(cluster: string): Promise<void> {
    const { location, retention, create, nowMs, say } = this.#options;
    for (;;) {
      try {
        return await create();
      } catch (error) {
        if (!hasCode(error, "DISK_FULL")) throw error;
        const backups = await this.#backupsOf(cluster);
        if ((await this.#removeIncomplete(backups)) > 0) continue;
        const [oldest] = expendableOf(backups, retention.keepMs, nowMs());
        if (oldest === undefined) throw error;
        await removeOldest(location, backups, 1);
        say(`The location is full. Removed ${oldest.id}, which is older than --keep.`);
      }
    }
  }

  async #tidy(cluster: string): Promise<void> {
    const { location, retention, nowMs, say } = this.#options;
    const { clusters, unreadable } = await this.#files.catalog();
    const backups = inLogTime(clusters.get(cluster) ?? []);
    const expired = expiredOf(backups, retention, nowMs()).length;
    await removeOldest(location, backups, expired);
    if (expired > 0) say(`Removed ${countOf(expired, "backup")} older than --keep.`);
    await this.#removeIncomplete(backups);
    const others = [...clusters.values()].flat().length - backups.length + unreadable.size;
    if (others === 0) return;
    const how = "see quipu backup list and quipu backup remove";
    say(`Not covered by --keep: ${countOf(others, "backup")} (unreadable or from other clusters); ${how}.`);
  }

  /**
   * Removes the files of old incomplete backups, and resolves to their number. They may belong to a backup in progress,
   * so they must also be old by the cluster's log time.
   */
  #removeIncomplete(backups: readonly ListedBackup[]): Promise<number> {
    const { retention, nowMs } = this.#options;
    return this.#files.removeIncomplete(Math.min(nowMs(), backups.at(-1)?.description.cutMs ?? 0) - retention.keepMs);
  }
}
