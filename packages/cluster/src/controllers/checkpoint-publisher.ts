/**
 * Publishes checkpoints of the shards that this node leads in the datastore, one upload at a time, and removes the blobs
 * that no checkpoint needs any more. It also scrubs the newest checkpoint and the log, and publishes again if one is
 * damaged. topology/publishing.ts has the rules, which hold whoever leads.
 */
import { nodeOf } from "@quipu/consensus";
import { QuipuError } from "@quipu/core";
import { type BlobCheckpoints, Controller, type Shard } from "@quipu/shard";
import type { Scrubber } from "@quipu/store";
import type { Datastore } from "../datastore/datastore.ts";
import { storedRecords } from "../datastore/stored-logs.ts";
import { nodeNumbered } from "../topology/node-registry.ts";
import type { Published } from "../topology/published.ts";
import {
  mayPublish,
  needsRepair,
  publishedOf,
  reportLogDamage,
  trimLimitOf,
  uploadsInUse,
} from "../topology/publishing.ts";
import { liveShards, noWrites } from "../topology/state.ts";
import type { ClusterControllerContext } from "./controller-context.ts";

export interface PublishingSettings {
  /** A checkpoint is published after this many bytes of records, or after a share of the last one if that is more. */
  readonly logBytesMin: number;
  /** It is also published after this many records, because many small ones take long to read. It grows in the same way. */
  readonly logRecordsMin: number;
  readonly checkIntervalMs: number;
}

export interface CheckpointPublisherOptions extends ClusterControllerContext {
  readonly datastore: Datastore;
  readonly scrubber: Scrubber;
  readonly settings?: Partial<PublishingSettings> | undefined;
}

const defaultSettings: PublishingSettings = {
  // A new node reads this much log in a second or two. ZooKeeper holds all of it in memory, twice.
  logBytesMin: 8 * 1024 * 1024,
  logRecordsMin: 20_000,
  checkIntervalMs: 250,
};

/** The interval while the node rests. It is short, because no event announces the damage that a scrub has found. */
const restMs = 1_000;
/**
 * The log after which a large checkpoint is replaced, as a share of its size. The node that has published it uploads only
 * its new files. Another node has other files, and may have to upload all of them.
 */
const ownLogShare = 1 / 8;
const otherLogShare = 1 / 2;
/** The pause between two checkpoints while the datastore is nearly full. Only they free the room of logs and deleted keys. */
const nearlyFullPauseMs = 30_000;
/** The same while it is over its limit, and writes are slow or refused. */
const fullPauseMs = 5_000;
/** The time after which the leader takes over from a former one that is still uploading. */
const uploadMsMax = 600_000;
/** A byte from the datastore costs about this many times as much as one from the node's disk, so it is scrubbed less often. */
const scrubCostFactor = 4;
/** The requests for the checkpoint of a shard cost as much as reading so many bytes. */
const shardScrubBytes = 1024 * 1024;
/** The same for a record of the log, which may be a row of its own. */
const recordScrubBytes = 256;

/** What this node remembers about one of its replicas. */
interface Tracked {
  readonly blobs: BlobCheckpoints;
  /** The shard's register at the last check, and the time since which it has had this value. */
  seen: Published | undefined;
  seenMs: number;
  /** The bytes of records that the replica had applied when the upload of the newest checkpoint began. */
  recordBytesBefore: number;
  /** The same for the latest upload, which may not be published yet. */
  begun: { readonly upload: number; readonly recordBytes: number } | undefined;
  /** The last upload of this node. */
  ownUpload: number | undefined;
  /** The register for which the blobs were last collected. */
  collected: Published | undefined;
  /** The end of the last scrub. It is infinite while one waits or runs. */
  scrubbedMs: number;
  /** The upload that a scrub has found damaged. */
  damagedUpload: number | undefined;
  /** The size of the log at the last scrub. */
  logBytes: number;
}

export class CheckpointPublisher {
  readonly #options: CheckpointPublisherOptions;
  readonly #settings: PublishingSettings;
  readonly #loop: Controller;
  readonly #tracked = new WeakMap<Shard, Tracked>();
  /** The merged shards whose checkpoints this node has removed. */
  #cleared: readonly number[] = [];
  /** The time between two scrubs of a shard. It is computed again whenever it has passed. */
  #scrubIntervalMs = 0;
  readonly #closed = new AbortController();

  constructor(options: CheckpointPublisherOptions) {
    this.#options = options;
    this.#settings = { ...defaultSettings, ...options.settings };
    this.#loop = new Controller(options, {
      name: "publishing",
      intervalMs: this.#settings.checkIntervalMs,
      restMs,
      wokenBy: "load",
      reconcile: () => this.#reconcile(),
    });
  }

  /** Stops the controller. It does not wait for the datastore, which may be away. */
  close(): void {
    this.#closed.abort(new QuipuError("SHUTTING_DOWN", "the node is stopping"));
    void this.#loop.close();
  }

  async #reconcile(): Promise<void> {
    const { shards, topology, datastore, member } = this.#options;
    for (const shard of liveShards(topology.state)) {
      const { uploader: node, lastUpload: upload } = publishedOf(topology.state, shard);
      // No upload runs between two passes, so this one has failed, or its replica has moved away.
      if (node === nodeOf(member))
        await this.#loop.attempt(() => topology.change({ type: "abandonUpload", shard, node, upload }), shard);
    }
    for (const [shard, replica] of shards.entries()) {
      if (this.#loop.isClosed) return;
      if (topology.map?.hasEnded(shard) === false && shards.find(shard) === replica)
        await this.#loop.attempt(() => this.#maintain(shard, replica), shard);
    }
    const isDamaged = ([shard, replica]: readonly [number, Shard]): boolean => {
      const upload = this.#tracked.get(replica)?.damagedUpload;
      return upload !== undefined && upload === publishedOf(topology.state, shard).checkpoints.at(-1)?.upload;
    };
    this.#options.scrubber.otherDamaged = [...shards.entries()].filter(isDamaged).length;
    if (topology.clusterLeader !== member) return;
    const ended = topology.map?.merged.map(({ source }) => source) ?? [];
    for (const shard of ended)
      if (!this.#cleared.includes(shard)) await datastore.checkpointsOf(shard).collect([], Infinity);
    this.#cleared = ended;
  }

  async #maintain(shard: number, replica: Shard): Promise<void> {
    const { topology, member, clock } = this.#options;
    const published = publishedOf(topology.state, shard);
    const tracked = this.#track(shard, replica, published);
    const { uploader, lastUpload: upload } = published;
    if (uploader === nodeOf(member)) return;
    const damage = replica.parts.replica?.logDamage;
    if (damage !== undefined) return await this.#reportDamage(shard, damage.upTo, damage.text);
    if (topology.leaderOf(shard) === member) {
      // This comes first, because a full datastore may need the room.
      if (tracked.collected !== published && upload > 0) {
        const { kept, below } = uploadsInUse(published);
        await tracked.blobs.collect(kept, below);
        tracked.collected = published;
      }
      this.#scrubIfDue(shard, published, tracked);
    } else if (!this.#helpsRepair(published)) return;
    // The disk of a node that stands aside may hang.
    const isGoingOn = uploader !== undefined && nodeNumbered(topology.registry, uploader)?.process?.isAside !== true;
    const isTaken = isGoingOn && clock.monotonicMs() - tracked.seenMs < uploadMsMax;
    if (!isTaken && this.#isDue(replica, published, tracked)) await this.#publish(shard, replica, upload + 1, tracked);
  }

  /**
   * True if any replica may publish, because the leader may be the one that waits before damage. A tied child has to
   * publish before its parent can.
   */
  #helpsRepair(published: Published): boolean {
    const { parent } = published;
    return (
      needsRepair(published) || (parent !== undefined && needsRepair(publishedOf(this.#options.topology.state, parent)))
    );
  }

  /** Tells the operator, and asks the replicas that are past the damage for a checkpoint. */
  async #reportDamage(shard: number, upTo: number, text: string): Promise<void> {
    const { topology } = this.#options;
    const change = { type: "reportLogDamage", shard, upTo } as const;
    if (reportLogDamage(topology.state, change) !== noWrites) await topology.change(change);
    const next = "A replica that is past the damage will publish its state: keep the nodes running until then";
    const isCured = (): boolean => !needsRepair(publishedOf(topology.state, shard));
    this.#loop.alarm(`shard ${shard}: its log is damaged (${text}). ${next}`, isCured);
  }

  /** Starts to read the newest checkpoint and the log. No pass waits for that. */
  #scrubIfDue(shard: number, { checkpoints }: Published, tracked: Tracked): void {
    const { topology, shards, scrubber, clock } = this.#options;
    const upload = checkpoints.at(-1)?.upload;
    if (upload !== undefined && upload === tracked.damagedUpload) {
      const next = "This node will replace it with its own state: keep the node running until then";
      return this.#loop.alarm(`shard ${shard}: checkpoint ${upload} in the datastore is damaged. ${next}`);
    }
    if (clock.monotonicMs() - tracked.scrubbedMs < this.#scrubIntervalMs) return;
    const sizes = [...shards.entries()].map(
      ([each, replica]) =>
        (publishedOf(topology.state, each).checkpoints.at(-1)?.bytes ?? 0) +
        (this.#tracked.get(replica)?.logBytes ?? 0),
    );
    const bytes = sizes.reduce((sum, size) => sum + size + shardScrubBytes, 0);
    this.#scrubIntervalMs = scrubber.intervalMsFor(scrubCostFactor * bytes);
    if (clock.monotonicMs() - tracked.scrubbedMs < this.#scrubIntervalMs) return;
    tracked.scrubbedMs = Infinity;
    void scrubber.run(clock, async (pace) => {
      await this.#loop.attempt(() => this.#scrub(shard, tracked, pace), shard);
      tracked.scrubbedMs = clock.monotonicMs();
    });
  }

  async #scrub(shard: number, tracked: Tracked, pace: (bytes: number) => Promise<void>): Promise<void> {
    const { topology, member } = this.#options;
    // The wait for the turn may have been long.
    if (this.#loop.isClosed || topology.map?.hasEnded(shard) !== false || topology.leaderOf(shard) !== member) return;
    const { checkpoints, damagedUpTo = 0 } = publishedOf(topology.state, shard);
    const upload = checkpoints.at(-1)?.upload;
    const paced = (count: number): Promise<void> => pace(count).then(() => this.#closed.signal.throwIfAborted());
    if (upload !== undefined && !(await tracked.blobs.isIntact(upload, paced))) tracked.damagedUpload = upload;
    tracked.logBytes = await this.#scrubLog(shard, Math.max(checkpoints[0]?.position ?? 0, damagedUpTo), paced);
  }

  /** Reads the log above a position from the datastore, and not from this node's cache. Resolves to its size. */
  async #scrubLog(shard: number, after: number, pace: (bytes: number) => Promise<void>): Promise<number> {
    const { datastore, clock } = this.#options;
    let total = 0;
    for await (const delivery of storedRecords(datastore, shard, after, clock)) {
      if (delivery.type === "records") {
        const bytes = delivery.records.reduce((sum, { length }) => sum + length + recordScrubBytes, 0);
        total += bytes;
        await pace(bytes);
      } else if (delivery.damage !== undefined) await this.#reportDamage(shard, delivery.trimmedUpTo, delivery.damage);
    }
    return total;
  }

  #track(shard: number, replica: Shard, published: Published): Tracked {
    const { datastore, clock } = this.#options;
    const tracked = this.#tracked.get(replica) ?? {
      blobs: datastore.checkpointsOf(shard),
      seen: published,
      seenMs: clock.monotonicMs(),
      recordBytesBefore: 0,
      begun: undefined,
      ownUpload: undefined,
      collected: undefined,
      scrubbedMs: clock.monotonicMs(),
      damagedUpload: undefined,
      logBytes: 0,
    };
    this.#tracked.set(replica, tracked);
    const recordBytes = replica.applied?.recordBytes ?? 0;
    const newest = published.checkpoints.at(-1)?.upload;
    const { begun } = tracked;
    if (newest !== tracked.seen?.checkpoints.at(-1)?.upload)
      tracked.recordBytesBefore = begun !== undefined && begun.upload === newest ? begun.recordBytes : recordBytes;
    if (begun?.upload !== published.lastUpload) tracked.begun = { upload: published.lastUpload, recordBytes };
    // A replica that has started again counts from 0.
    tracked.recordBytesBefore = Math.min(tracked.recordBytesBefore, recordBytes);
    if (published !== tracked.seen) [tracked.seen, tracked.seenMs] = [published, clock.monotonicMs()];
    return tracked;
  }

  #isDue({ applied, machine }: Shard, published: Published, tracked: Tracked): boolean {
    const { epoch, isFrozen, isSplitting } = machine;
    if (applied === undefined || isSplitting || !mayPublish(published, { ...applied, epoch })) return false;
    const newest = published.checkpoints.at(-1);
    // The first checkpoint past the damage repairs the shard. The second one lets the log be trimmed.
    if (applied.position >= (published.damagedUpTo ?? Infinity) && applied.position !== newest?.position) return true;
    if (isFrozen) return false;
    if (newest !== undefined && newest.upload === tracked.damagedUpload) return true;
    const { datastore, clock } = this.#options;
    const { usedBytes = 0, bytesMax = Infinity } = datastore.service.room ?? {};
    const pauseMs = clock.monotonicMs() - tracked.seenMs;
    // A full datastore may take no more records. Then only a second checkpoint at the same position frees its log.
    if (usedBytes >= bytesMax && pauseMs >= fullPauseMs && trimLimitOf(published) < applied.position) return true;
    if (applied.position === newest?.position) return false;
    // After a split or a merge, a new node should not have to repeat it.
    if (published.parent !== undefined || epoch > (newest?.epoch ?? 1)) return true;
    // A later version may no longer read a state of the previous level.
    if (machine.featureLevel > (newest?.featureLevel ?? Infinity)) return true;
    if (datastore.isNearlyFull && pauseMs >= nearlyFullPauseMs) return true;
    const { logBytesMin, logRecordsMin } = this.#settings;
    const share = tracked.ownUpload === newest?.upload ? ownLogShare : otherLogShare;
    const factor = Math.max(1, (share * (newest?.bytes ?? 0)) / logBytesMin);
    const bytes = applied.recordBytes - tracked.recordBytesBefore;
    const records = applied.position - (newest?.position ?? 0);
    return bytes >= logBytesMin * factor || records >= logRecordsMin * factor;
  }

  async #publish(shard: number, replica: Shard, upload: number, tracked: Tracked): Promise<void> {
    const { topology, member } = this.#options;
    const own = { shard, node: nodeOf(member), upload };
    const { machine } = replica;
    const { epoch, featureLevel } = machine;
    const snapshot = await replica.makeSnapshot(0);
    if (snapshot === undefined) return;
    try {
      if (replica.machine !== machine || machine.epoch !== epoch) return;
      const begun = publishedOf(await topology.change({ type: "beginUpload", ...own }), shard);
      if (begun.lastUpload !== upload || begun.uploader !== own.node) return;
      tracked.begun = { upload, recordBytes: snapshot.recordBytesBefore };
      await tracked.blobs.write(upload, snapshot, begun.checkpoints.at(-1)?.upload, this.#closed.signal);
      // Its peers may have found meanwhile that this state is wrong.
      if (replica.machine !== machine || !replica.isServing) return;
      const { position, totalBytes: bytes } = snapshot.bytes;
      const memoryBytes = Math.ceil(machine.memoryBytes + machine.filterBytes);
      tracked.ownUpload = upload;
      const isRepair = (begun.checkpoints.at(-1)?.upload ?? 0) === tracked.damagedUpload;
      const checkpoint = { position, epoch, featureLevel, bytes, memoryBytes };
      await topology.change({ type: "publishCheckpoint", ...own, ...checkpoint, isRepair });
      if (isRepair) this.#options.scrubber.countRepair();
    } finally {
      snapshot.bytes.close();
    }
    // A checkpoint trims the log, so that a full datastore takes writes again as soon as possible.
    await replica.checkpoint();
  }
}
