/**
 * Measures etcd's database. Once that reaches its quota, etcd refuses all writes until its alarm is cleared, so Quipu
 * tries to stop its appends before that.
 */
import type { EtcdSettings, Pressure } from "./options.ts";
import { hasCode, QuipuError } from "@quipu/core";
import type { ExternalService } from "@quipu/log";
import type { EtcdClient } from "./client.ts";
import type { StatusReply } from "./wire.ts";

const warnRatio = 0.5;
/** A warning ends below this ratio: the size in use varies by some pages with every write. */
const calmRatio = 0.4;
const fullRatio = 0.8;
/** A node checks again after it has written this share of the quota, because a burst could pass the rest between two timers. */
const pollRatio = 1 / 256;
/** etcd's alarm depends on the file size, regardless of free space inside the file. */
export const fileFullRatio = 0.95;
/** The default of etcd's `--quota-backend-bytes`. */
const quotaBytesDefault = 2048 * 1024 * 1024;
/** The metrics are some 100 kB, and the quota in them changes only when etcd restarts. */
const quotaAgeMsMax = 60_000;

export class Quota {
  readonly #client: EtcdClient;
  readonly #settings: EtcdSettings;
  #pressure: Pressure = { level: "ok", fileBytes: 0, usedBytes: 0, quotaBytes: quotaBytesDefault, hasAlarm: false };
  /** The quota in etcd's metrics, and when they were read. */
  #reported: { readonly quotaBytes: number | undefined; readonly atMs: number } | undefined;
  /** The bytes that this node has written since it last read the status. */
  #writtenBytes = 0;

  constructor(client: EtcdClient, settings: EtcdSettings) {
    this.#client = client;
    this.#settings = settings;
  }

  get pressure(): Pressure {
    return this.#pressure;
  }

  /** The use of the room that the logs of shards have. A file that is too large leaves none, however empty it is. */
  get room(): ExternalService["room"] {
    const { level, fileBytes, usedBytes, quotaBytes } = this.#pressure;
    if (fileBytes === 0) return undefined;
    const bytesMax = Math.floor(fullRatio * quotaBytes);
    return { usedBytes: level === "full" ? Math.max(usedBytes, bytesMax) : usedBytes, bytesMax };
  }

  /** Counts a write of this size. Measures the database first if this node has written much since it last did. */
  async count(bytes: number): Promise<void> {
    if (this.#writtenBytes >= this.#pressure.quotaBytes * pollRatio) await this.poll();
    this.#writtenBytes += bytes;
  }

  /** Throws LOG_FULL if the rest of the quota is needed for the writes that free room. */
  checkRoom(): void {
    const { level, fileBytes, usedBytes, quotaBytes, hasAlarm } = this.#pressure;
    if (level !== "full") return;
    const size = `${fileBytes} bytes, ${usedBytes} in use, of a quota of ${quotaBytes}`;
    const advice = "compact and defragment it, or raise its quota and the etcd-quota-mebibytes setting";
    const alarm = hasAlarm ? ", and then run: etcdctl alarm disarm" : "";
    throw new QuipuError("LOG_FULL", `etcd: its database has ${size}; ${advice}${alarm}`);
  }

  /** Measures the database. If that fails, the pressure stays as it was. */
  async poll(): Promise<void> {
    this.#writtenBytes = 0;
    try {
      const status = await this.#status();
      this.#see(status, Number(status.dbSizeQuota ?? 0) || (await this.#quotaInMetrics()));
    } catch (error) {
      if (!(error instanceof QuipuError)) throw error;
      // The logs report an etcd that is away.
      if (error.code === "NOQUORUM") return;
      const advice = "Give Quipu's user the role root, or let it read /metrics";
      this.#settings.onProblem(`the size of etcd is unknown, so it may fill up (${error.message}). ${advice}`);
    }
  }

  /** Some releases, such as 3.5.28 and 3.6.0, tell their status only to users with the role root. */
  async #status(): Promise<StatusReply> {
    try {
      return await this.#client.call<StatusReply>("read", "/v3/maintenance/status", {});
    } catch (error) {
      const isRefused = hasCode(error, "INVALID_CONFIGURATION");
      const metrics = isRefused ? await this.#client.metrics() : undefined;
      const fileBytes = gaugeIn(metrics, "etcd_mvcc_db_total_size_in_bytes");
      if (fileBytes === undefined) throw error;
      return {
        dbSize: String(fileBytes),
        dbSizeInUse: String(gaugeIn(metrics, "etcd_mvcc_db_total_size_in_use_in_bytes") ?? fileBytes),
        dbSizeQuota: String(gaugeIn(metrics, quotaGauge) ?? 0),
      };
    }
  }

  /** Before version 3.6, only the metrics have the quota. While etcd is full, the operator may be raising it. */
  async #quotaInMetrics(): Promise<number | undefined> {
    const { clock, checkIntervalMs } = this.#settings;
    const atMs = clock.monotonicMs();
    const ageMsMax = this.#pressure.level === "ok" ? quotaAgeMsMax : checkIntervalMs;
    if (this.#reported === undefined || atMs - this.#reported.atMs >= ageMsMax) {
      const quotaBytes = gaugeIn(await this.#client.metrics(), quotaGauge) ?? this.#reported?.quotaBytes;
      this.#reported = { quotaBytes, atMs };
    }
    return this.#reported.quotaBytes;
  }

  #see(status: StatusReply, reportedBytes: number | undefined): void {
    const { onPressure, limits } = this.#settings;
    // A negative quota means that etcd has none.
    const ownBytes = reportedBytes !== undefined && reportedBytes > 0 ? reportedBytes : Infinity;
    const quotaBytes = Math.min(limits().quotaBytes ?? quotaBytesDefault, ownBytes);
    const fileBytes = Number(status.dbSize ?? 0);
    const usedBytes = Number(status.dbSizeInUse ?? fileBytes);
    const hasAlarm = status.errors?.some((text) => text.includes("NOSPACE")) === true;
    const isFull = hasAlarm || usedBytes >= fullRatio * quotaBytes || fileBytes >= fileFullRatio * quotaBytes;
    const before = this.#pressure.level;
    const isHigh = usedBytes >= (before === "ok" ? warnRatio : calmRatio) * quotaBytes;
    const level = isFull ? "full" : isHigh ? "warn" : "ok";
    this.#pressure = { level, fileBytes, usedBytes, quotaBytes, hasAlarm };
    if (level !== before) onPressure?.(this.#pressure);
  }
}

const quotaGauge = "etcd_server_quota_backend_bytes";

/** Returns the value of a gauge without labels, in Prometheus' text format. */
function gaugeIn(metrics: string | undefined, name: string): number | undefined {
  const value = Number(new RegExp(`^${name} (\\S+)$`, "m").exec(metrics ?? "")?.[1]);
  return Number.isFinite(value) ? value : undefined;
}
