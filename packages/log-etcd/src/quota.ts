/**
 * Monitors and compacts etcd's database. etcd keeps every revision until it is compacted. Once the database reaches its
 * quota, etcd refuses all writes until an operator clears the alarm, so Quipu tries to stop its appends before that.
 */
import type { EtcdSettings, Pressure } from "./options.ts";
import { QuipuError } from "@quipu/core";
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
const fileFullRatio = 0.95;

export class Quota {
  readonly #client: EtcdClient;
  readonly #settings: EtcdSettings;
  #pressure: Pressure;
  /** Revisions, and when each was the newest; oldest first. */
  readonly #revisions: { readonly atMs: number; readonly revision: number }[] = [];
  #compacted = 0;
  /** The bytes that this node has written since it last read the status. */
  #writtenBytes = 0;
  #endTimer: (() => void) | undefined;
  #isClosed = false;

  constructor(client: EtcdClient, settings: EtcdSettings) {
    this.#client = client;
    this.#settings = settings;
    this.#pressure = { level: "ok", fileBytes: 0, usedBytes: 0, quotaBytes: settings.quotaBytes };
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
    const { level, fileBytes, usedBytes, quotaBytes } = this.#pressure;
    if (level !== "full") return;
    throw new QuipuError(
      "LOG_FULL",
      `etcd: its database has ${fileBytes} bytes, ${usedBytes} in use, of a quota of ${quotaBytes}; ` +
        "compact and defragment it, or raise its quota and the etcd-quota-mebibytes setting",
    );
  }

  /** Checks now, and then periodically. A failed check leaves the pressure as it was. */
  async poll(): Promise<void> {
    this.#endTimer?.();
    this.#writtenBytes = 0;
    try {
      const status = await this.#client.call<StatusReply>("read", "/v3/maintenance/status", {});
      this.#see(status);
      await this.#compact(Number(status.header?.revision ?? 0));
    } catch (error) {
      if (!(error instanceof QuipuError)) throw error;
      // These two are normal: etcd may be switched off after the log has left it, and another node may compact first.
      if (error.code !== "NOQUORUM" && error.code !== "LOG_APPEND_UNKNOWN") this.#settings.onRefusal(error);
    }
    // Another check may have run meanwhile.
    this.#endTimer?.();
    if (!this.#isClosed) this.#endTimer = this.#client.later(this.#settings.checkIntervalMs, () => void this.poll());
  }

  close(): void {
    this.#isClosed = true;
    this.#endTimer?.();
  }

  #see(status: StatusReply): void {
    const { onPressure, presentLimits } = this.#settings;
    const { quotaBytes } = presentLimits() ?? this.#settings;
    const fileBytes = Number(status.dbSize ?? 0);
    const usedBytes = Number(status.dbSizeInUse ?? fileBytes);
    const isFull = usedBytes >= fullRatio * quotaBytes || fileBytes >= fileFullRatio * quotaBytes;
    const before = this.#pressure.level;
    const isHigh = usedBytes >= (before === "ok" ? warnRatio : calmRatio) * quotaBytes;
    const level = isFull ? "full" : isHigh ? "warn" : "ok";
    this.#pressure = { level, fileBytes, usedBytes, quotaBytes };
    if (level !== before) onPressure?.(this.#pressure);
  }

  /** Compacts up to the revision that was the newest `compactAfterMs` ago. Several nodes may do this at once. */
  async #compact(revision: number): Promise<void> {
    const { clock, presentLimits } = this.#settings;
    const { compactAfterMs } = presentLimits() ?? this.#settings;
    if (compactAfterMs === 0) return;
    const nowMs = clock.monotonicMs();
    this.#revisions.push({ atMs: nowMs, revision });
    let old = 0;
    while ((this.#revisions[0]?.atMs ?? nowMs) <= nowMs - compactAfterMs)
      old = this.#revisions.shift()?.revision ?? old;
    if (old <= this.#compacted) return;
    this.#compacted = old;
    await this.#client.call("write", "/v3/kv/compaction", { revision: String(old) });
  }
}
