/**
 * Keeps etcd's database small. etcd keeps every revision until it is compacted, its file shrinks only when it is
 * defragmented, and its alarm stays until it is cleared. All three affect every client, so without the operator's choice
 * they are done only while etcd has no other clients. Several nodes may do them at once.
 */
import { hasCode, QuipuError } from "@quipu/core";
import { EtcdClient } from "./client.ts";
import type { EtcdSettings } from "./options.ts";
import { signOfOthers } from "./other-clients.ts";
import { fileFullRatio, type Quota } from "./quota.ts";
import { range, type RangeReply, type StatusReply } from "./wire.ts";

/** A defragmentation blocks its member, so it has to free at least this share of the file. */
const freeRatioMin = 1 / 8;
/** Rewriting a file of 2 GiB takes some tens of seconds. */
const defragmentMsMax = 120_000;

const choices =
  "If etcd compacts itself (--auto-compaction-retention), set etcd-history-seconds to 0. If no client needs more than 5 minutes of history, set it to 300";

interface AlarmReply {
  readonly alarms?: readonly { readonly memberID?: string; readonly alarm?: string }[];
}

export class Upkeep {
  readonly #client: EtcdClient;
  readonly #quota: Quota;
  readonly #settings: EtcdSettings;
  /** Revisions, and when each was the newest; oldest first. */
  readonly #revisions: { readonly atMs: number; readonly revision: number }[] = [];
  /** The newest revision that is old enough to be compacted. */
  #expired = 0;
  #compacted = 0;
  #defragmented = 0;
  /** The connection to the member that is being defragmented. */
  #member: EtcdClient | undefined;
  #endTimer: (() => void) | undefined;
  #isClosed = false;

  constructor(client: EtcdClient, quota: Quota, settings: EtcdSettings) {
    this.#client = client;
    this.#quota = quota;
    this.#settings = settings;
  }

  /** Starts the periodic checks. */
  start(): void {
    if (this.#isClosed) return;
    this.#endTimer = this.#client.later(this.#settings.checkIntervalMs, () => void this.#check());
  }

  close(): void {
    this.#isClosed = true;
    this.#endTimer?.();
    this.#member?.close();
  }

  /** Rejects with INVALID_CONFIGURATION if nobody would compact etcd. */
  async requireChoice(): Promise<void> {
    if (this.#settings.limits().compactAfterMs !== undefined) return;
    const sign = await signOfOthers(this.#client, this.#settings.prefix);
    if (sign === undefined) return;
    const how = "Use QUIPU_ETCD_HISTORY_SECONDS, for this command and for the nodes";
    throw new QuipuError(
      "INVALID_CONFIGURATION",
      `${sign}, and compacting it deletes their history. ${choices}. ${how}`,
    );
  }

  async #check(): Promise<void> {
    await this.#quota.poll();
    try {
      if (this.#settings.isMaintaining) await this.#maintain();
    } catch (error) {
      if (!(error instanceof QuipuError)) throw error;
      // The logs report an etcd that is away.
      if (error.code === "INVALID_CONFIGURATION") {
        const advice = "Give Quipu's user the role root, or let etcd compact itself and set etcd-history-seconds to 0";
        this.#settings.onProblem(`etcd can't be compacted, so it will fill up (${error.message}). ${advice}`);
      }
    }
    this.start();
  }

  async #maintain(): Promise<void> {
    const { limits, prefix, ownHistoryMs, onProblem } = this.#settings;
    const { compactAfterMs } = limits();
    if (compactAfterMs === 0) return;
    // Read first, so that a key that the search misses is newer than all that is compacted.
    const { header } = await this.#client.call<RangeReply>("read", "/v3/kv/range", range(`${prefix}format`));
    const revision = Number(header?.revision ?? 0);
    this.#age(revision, compactAfterMs ?? ownHistoryMs);
    const isFull = this.#quota.pressure.level === "full";
    if (compactAfterMs !== undefined && !isFull) return await this.#compact(this.#expired);
    const sign = await signOfOthers(this.#client, prefix);
    if (sign === undefined && isFull) return await this.#free(revision);
    if (sign === undefined || compactAfterMs !== undefined) return await this.#compact(this.#expired);
    const how = "Restart a node with --etcd-history-seconds N --change-settings etcd-history-seconds";
    onProblem(`${sign}, so Quipu doesn't compact it, and it will fill up. ${choices}. ${how}`);
  }

  #age(revision: number, historyMs: number): void {
    const nowMs = this.#settings.clock.monotonicMs();
    this.#revisions.push({ atMs: nowMs, revision });
    while ((this.#revisions[0]?.atMs ?? Infinity) <= nowMs - historyMs)
      this.#expired = this.#revisions.shift()?.revision ?? this.#expired;
  }

  /** If `physical`, it also waits until the old revisions are deleted. */
  async #compact(revision: number, physical: boolean = false): Promise<void> {
    if (revision <= this.#compacted) return;
    try {
      await this.#client.call("write", "/v3/kv/compaction", { revision: String(revision), physical });
    } catch (error) {
      // Another node may have come first.
      if (!(error instanceof QuipuError) || !error.message.includes("has been compacted")) throw error;
    }
    this.#compacted = revision;
  }

  /** Takes the steps of "Space quota" in etcd's maintenance guide. Writes are refused meanwhile in any case. */
  async #free(revision: number): Promise<void> {
    const { hasAlarm } = this.#quota.pressure;
    await this.#compact(revision, true);
    // etcd counts the pages that a compaction has freed as used until its next write, and during an alarm there is none.
    const isForced = hasAlarm && revision > this.#defragmented;
    let hasRoom = true;
    for (const endpoint of this.#settings.endpoints) if (!(await this.#shrink(endpoint, isForced))) hasRoom = false;
    this.#defragmented = revision;
    if (hasRoom && hasAlarm) {
      const { alarms = [] } = await this.#client.call<AlarmReply>("read", "/v3/maintenance/alarm", { action: "GET" });
      for (const alarm of alarms.filter((each) => each.alarm === "NOSPACE"))
        await this.#client.call("write", "/v3/maintenance/alarm", { ...alarm, action: "DEACTIVATE" });
    }
    await this.#quota.poll();
  }

  /** Defragments a member if that helps. Returns false if its file is still too large. */
  async #shrink(endpoint: string, isForced: boolean): Promise<boolean> {
    if (this.#isClosed) return false;
    const member = new EtcdClient({ ...this.#settings, endpoints: [endpoint], requestTimeoutMs: defragmentMsMax });
    this.#member = member;
    const status = (): Promise<StatusReply> => member.call("read", "/v3/maintenance/status", {});
    try {
      const { dbSize, dbSizeInUse } = await status();
      if (isForced || Number(dbSizeInUse) <= (1 - freeRatioMin) * Number(dbSize))
        await member.call("write", "/v3/maintenance/defragment", {});
      return Number((await status()).dbSize) < fileFullRatio * this.#quota.pressure.quotaBytes;
    } catch (error) {
      // A member that is down must not keep the others from working. It raises its own alarm if it has to.
      if (hasCode(error, "NOQUORUM")) return true;
      throw error;
    } finally {
      member.close();
    }
  }
}
