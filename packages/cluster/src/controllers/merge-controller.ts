/**
 * Executes the merges that are announced in the cluster's metadata (docs/design/sharding.md#merges). Each pass derives
 * its work from the metadata, so another node continues if this one fails.
 *
 *   leader of the target   lets its log jump above that of the source; cleans up after a cancelled merge
 *   every node             confirms its checkpoints of the shards that were split from the source
 *   leader of the source   sends its entries to the target, and freezes it (merge-attempt.ts)
 *   both                   update the shard map
 *   every node             deletes the source a little later
 *   leader of shard 0      lets the map forget the source, many merges later
 */
import { nodeOf } from "@quipu/consensus";
import { lsn, QuipuError, type Random } from "@quipu/core";
import type { AnnouncedMerge, ShardMap } from "@quipu/routing";
import { Controller, submit, longRestMs } from "@quipu/shard";
import type { StateStore } from "@quipu/store";
import { storedUpTo } from "../logs/stored-positions.ts";
import { shardOfGroup } from "../metadata/group-numbers.ts";
import type { ClusterControllerContext } from "./controller-context.ts";
import { MergeAttempt, MergeRefused } from "./merge-attempt.ts";

export interface MergeSettings {
  /** The usual size of the entries in one record. */
  readonly stepBytes?: number;
  /** The time for which a source stays after its merge, so that slow nodes and readers get the end of its log. */
  readonly keepMs?: number;
  /** The number of merges that the shard map keeps. */
  readonly rememberedMax?: number;
}

export interface MergeControllerOptions extends ClusterControllerContext {
  readonly random: Random;
  readonly store: StateStore;
  readonly settings?: MergeSettings | undefined;
  /** Closes the log of a merged shard, and deletes this node's part of it. */
  readonly dropLog: (shard: number) => Promise<void>;
  /** Drops what this node has noted about the shards that the map has forgotten. */
  readonly forget: (map: ShardMap) => Promise<void>;
  /** Removes what a datastore still has of a merged shard. Absent with an own log. */
  readonly removeRemains?: ((shard: number) => Promise<void>) | undefined;
}

const checkIntervalMs = 100;
/** After this many failures, a merge that is not certain yet is cancelled, because it keeps both shards from splitting. */
const attemptsMax = 8;
const keepMsDefault = 10_000;
/** A node that misses more merges has to restart. Each costs about a KiB of metadata. */
const rememberedMaxDefault = 128;
/** Fewer are kept if they have more ranges of slots than this, which take a fifth of the room for the map. */
const rememberedRangesMax = 8_192;
/** A node gives up its requests to a merged shard after this time. The clients of the target wait meanwhile. */
const unansweredMsMax = 3_000;

/** The background task that executes announced merges. */
export class MergeController {
  readonly #options: MergeControllerOptions;
  readonly #loop: Controller;
  /** The shards with work in progress. */
  readonly #busy = new Set<number>();
  /** The time at which this node learned of each merged shard. Infinity once it has deleted the shard. */
  readonly #endedMs = new Map<number, number>();
  /** The number of failed attempts of this node, by the id of the merge. */
  readonly #failures = new Map<number, number>();
  /** The number of forgotten merges of which this node has nothing left. */
  #forgotten = 0;
  #deleting: Promise<void> = Promise.resolve();

  constructor(options: MergeControllerOptions) {
    this.#options = options;
    this.#loop = new Controller(options, {
      name: "merges",
      restMs: longRestMs,
      intervalMs: checkIntervalMs,
      reconcile: () => this.#reconcile(),
    });
  }

  /** Stops the controller. It waits only for work on the disk; the rest ends when the shards stop. */
  async close(): Promise<void> {
    void this.#loop.close();
    await this.#deleting.catch(() => undefined);
  }

  async #reconcile(): Promise<void> {
    const { merges = [], merged = [] } = this.#options.topology.map ?? {};
    for (const id of this.#failures.keys()) if (!merges.some((merge) => merge.id === id)) this.#failures.delete(id);
    for (const announced of merges) {
      const merge = this.#options.failpoint === "merge-without-jump" ? { ...announced, base: 0 } : announced;
      this.#lead(merge.target, () => this.#asTarget(merge));
      if (merge.phase !== "cancelled") this.#lead(merge.source, () => this.#asSource(merge));
    }
    for (const merge of merges) if (merge.phase === "copying") await this.#confirmChildren(merge);
    for (const { source } of merged)
      if (!this.#loop.isClosed && this.#mayDelete(source)) await (this.#deleting = this.#delete(source));
    if (!this.#loop.isClosed) await (this.#deleting = this.#deleteForgotten());
    this.#forgetOldest();
  }

  #forgetOldest(): void {
    const { topology, settings, removeRemains } = this.#options;
    const merged = topology.map?.merged ?? [];
    const [oldest] = merged;
    if (oldest === undefined || this.#endedMs.get(oldest.source) !== Infinity) return;
    const ranges = merged.reduce(
      (sum, each) => sum + each.sourceSlots.ranges.length + each.targetSlots.ranges.length,
      0,
    );
    if (merged.length <= (settings?.rememberedMax ?? rememberedMaxDefault) && ranges <= rememberedRangesMax) return;
    this.#lead(0, async () => {
      if (removeRemains !== undefined) await removeRemains(oldest.source);
      await topology.change({ type: "forgetShard", shard: oldest.source });
    });
  }

  /** The map no longer names these shards, so a node that was away looks for them on its disk. */
  async #deleteForgotten(): Promise<void> {
    const { topology, logs, groups, store, forget } = this.#options;
    const { map } = topology;
    if (map === undefined || map.forgotten.merges === this.#forgotten) return;
    await forget(map);
    for (const shard of new Set([...logs.keys(), ...groups.made().map(shardOfGroup), ...(await store.shards())]))
      if (map.isForgotten(shard) && !this.#loop.isClosed) await this.#delete(shard);
    map.prune(this.#endedMs);
    store.forget(map);
    this.#forgotten = map.forgotten.merges;
  }

  /**
   * Returns the shards that still need the source. Until a split child has a checkpoint, its state is on disk only as the
   * files and the log of its parent. So a majority of its replicas must have one before the parent ends.
   */
  #dependentsOf({ source, phase, storedChildren = [] }: AnnouncedMerge): readonly number[] {
    const { topology } = this.#options;
    // No merge begins there before the children have published.
    if (topology.isInDatastore) return [];
    return (topology.map?.shards ?? []).filter((shard) => {
      if (phase !== "copying" || topology.map?.originOf(shard)?.shard !== source) return false;
      const confirmed = storedChildren.filter(([child]) => child === shard);
      return 2 * confirmed.length <= topology.placementOf(shard).nodes.length;
    });
  }

  async #confirmChildren(merge: AnnouncedMerge): Promise<void> {
    const { shards, topology, member } = this.#options;
    const node = nodeOf(member);
    const known = merge.storedChildren?.filter((each) => each[1] === node).map(([child]) => child) ?? [];
    const news = this.#dependentsOf(merge).filter((child) => {
      const replica = shards.find(child);
      return !known.includes(child) && replica !== undefined && storedUpTo(replica) > 0;
    });
    if (news.length > 0)
      await topology.change({ type: "confirmChildren", id: merge.id, node, children: [...known, ...news] });
  }

  /** Starts `work` if this node leads the shard. It goes on if the leadership ends, until another node takes over. */
  #lead(shard: number, work: () => Promise<void>): void {
    const { logs, chainOf, shards } = this.#options;
    const leads = logs.has(shard) && chainOf(shard).isLeader && shards.find(shard)?.isServing === true;
    if (!leads || this.#busy.has(shard)) return;
    this.#busy.add(shard);
    void this.#loop.attempt(work, shard).finally(() => this.#busy.delete(shard));
  }

  async #asTarget(merge: AnnouncedMerge): Promise<void> {
    const { shards, topology, logs } = this.#options;
    const { machine, handler } = shards.of(merge.target);
    if (merge.phase === "cancelled") {
      for (let isDone = false; !isDone;) {
        const { outcome } = await submit(handler, { type: "merge", merge, step: { type: "cancel" } });
        isDone = outcome.type !== "integer";
      }
      await topology.change({ type: "dropMerge", id: merge.id });
    } else if (machine.epoch >= merge.targetEpoch) await topology.change({ type: "finishMerge", id: merge.id });
    else if (!this.#hasJumped(merge)) {
      const { log, segment } = logs.get(merge.target) ?? {};
      if (segment !== undefined) await log?.reconfigure(segment.engine, segment, lsn(merge.base));
    }
  }

  #hasJumped({ target, base }: AnnouncedMerge): boolean {
    const segment = this.#options.logs.get(target)?.segment;
    return (segment?.jumpsTo ?? segment?.base ?? 0) >= base;
  }

  async #asSource(merge: AnnouncedMerge): Promise<void> {
    const { shards, topology, random, store, clock, settings } = this.#options;
    const source = shards.of(merge.source);
    // This node may still be applying earlier splits and merges of the two shards.
    const isReady = source.machine.epoch >= merge.sourceEpoch - 1 && !source.machine.isSplitting;
    if (!isReady || shards.map.epochOf(merge.target) !== merge.targetEpoch - 1 || !this.#hasJumped(merge)) return;
    if (this.#dependentsOf(merge).length > 0) return;
    const isClosed = (): boolean => this.#loop.isClosed;
    const attempt = random.uint32() * 2 ** 20 + random.below(2 ** 20);
    try {
      await new MergeAttempt({ merge, attempt, source, shards, store, topology, clock, isClosed, ...settings }).run();
    } catch (error) {
      const failures = (this.#failures.get(merge.id) ?? 0) + 1;
      this.#failures.set(merge.id, failures);
      if (error instanceof MergeRefused || (error instanceof QuipuError && failures >= attemptsMax)) {
        const reason = error instanceof MergeRefused ? error.message : `it failed ${failures} times: ${error.message}`;
        await topology.change({ type: "cancelMerge", id: merge.id, reason });
      }
      throw error;
    }
    await topology.change({ type: "finishMerge", id: merge.id });
  }

  #mayDelete(shard: number): boolean {
    const { shards, clock, logs, settings } = this.#options;
    const endedMs = this.#endedMs.get(shard) ?? clock.monotonicMs();
    this.#endedMs.set(shard, endedMs);
    if (endedMs === Infinity) return false;
    const agoMs = clock.monotonicMs() - endedMs;
    const [replica, hasChangedOver] = [shards.find(shard), shards.map.hasEnded(shard)];
    // This has the end of the log archived at once. After a restart, the log is not opened again.
    const isArchived =
      replica === undefined || ((hasChangedOver || replica.machine.isFrozen) && shards.requestLeave(shard));
    if (!hasChangedOver) return agoMs >= unansweredMsMax;
    return isArchived && (!logs.has(shard) || agoMs >= (settings?.keepMs ?? keepMsDefault));
  }

  async #delete(shard: number): Promise<void> {
    const { shards, logs, chainOf, dropLog } = this.#options;
    // All nodes share a datastore. Only a replica that has waited for them and for the archive may delete anything there.
    const hasWaited = shards.map.endOf(shard) !== undefined && shards.find(shard)?.machine.isFrozen === true;
    const segments = (hasWaited ? logs.get(shard)?.log.chain().segments : undefined) ?? [];
    await shards.end(shard);
    await dropLog(shard);
    if (await shards.hasState(shard).catch(() => true)) await shards.removeState(shard);
    this.#endedMs.set(shard, Infinity);
    // Nothing waits for the datastore, which may be away.
    void this.#loop.attempt(async () => {
      for (const segment of segments) await chainOf(shard).emptySegment?.(segment);
    }, shard);
  }
}
