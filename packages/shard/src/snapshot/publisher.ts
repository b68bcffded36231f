/**
 * Publishes state snapshots in a repository as the log grows. Several nodes may do this. Each node checks the existing
 * snapshots, waits while another node is publishing, and only then creates its own.
 */
import { type Clock, lsn, type Lsn, QuipuError, type Random } from "@quipu/core";
import { Controller, type ControllerMonitor } from "../common/controller.ts";
import type { SnapshotRepository } from "./repository.ts";
import type { OfferedSnapshot } from "./source.ts";

export interface PublisherSettings {
  /**
   * Publish a new snapshot after this many bytes of records. If a share of the last snapshot is larger, that size
   * counts instead.
   */
  readonly logBytesMin: number;
  /**
   * Also publish after this many records, because many small records take long to read. Grows with the snapshot, like
   * `logBytesMin`.
   */
  readonly logRecordsMin: number;
  /** Interval between two checks; the real pause is at least half of it. */
  readonly checkIntervalMs: number;
}

const mebibyte = 1024 * 1024;
/**
 * The log after which a large snapshot is replaced, as a share of its size. The node that has published it goes first,
 * because it uploads only its new files. Other nodes have other files, and would upload all of them.
 */
const ownLogShare = 1 / 8;
const otherLogShare = 1 / 2;

export const defaultPublisherSettings: PublisherSettings = {
  // A new node reads this much log in a second or two. ZooKeeper holds all of it in memory, twice.
  logBytesMin: 8 * mebibyte,
  logRecordsMin: 20_000,
  checkIntervalMs: 2_000,
};

export interface PublisherOptions {
  readonly repository: SnapshotRepository;
  readonly clock: Pick<Clock, "setTimer">;
  readonly random: Random;
  /**
   * Position of this node's state, and the total size of the records that it has applied. Undefined if it has no state
   * at the moment.
   */
  readonly applied: () => { readonly position: Lsn; readonly recordBytes: number } | undefined;
  /** Creates a snapshot; undefined if that is not possible at the moment. Never rejects. */
  readonly make: () => Promise<OfferedSnapshot | undefined>;
  /** Called when a snapshot at `position` is published, by any node. Only the log after it is still needed. */
  readonly onPublished: (position: Lsn) => Promise<void>;
  /** Called when publishing fails temporarily. */
  readonly onFailure?: (error: QuipuError) => void;
  /** Called for a broken invariant. */
  readonly onFatal: (error: unknown) => void;
  readonly settings?: Partial<PublisherSettings> | undefined;
  /** Gets the failures of the background work. */
  readonly monitor?: ControllerMonitor | undefined;
}

export class SnapshotPublisher {
  readonly #options: PublisherOptions;
  readonly #settings: PublisherSettings;
  /** Position of the newest published snapshot that this node knows; never decreases. */
  #publishedUpTo: Lsn = lsn(0);
  /** Total size of the applied records when this node found that snapshot. */
  #recordBytesThen = 0;
  /** Position of the last snapshot that this node has published. */
  #ownPosition: Lsn | undefined;
  readonly #loop: Controller;

  constructor(options: PublisherOptions) {
    this.#options = options;
    this.#settings = { ...defaultPublisherSettings, ...options.settings };
    this.#loop = new Controller(options, {
      name: "service snapshots",
      intervalMs: this.#settings.checkIntervalMs,
      reconcile: () => this.#reconcile(),
    });
  }

  get publishedUpTo(): Lsn {
    return this.#publishedUpTo;
  }

  close(): Promise<void> {
    return this.#loop.close();
  }

  async #reconcile(): Promise<void> {
    try {
      const stored = await this.#options.repository.survey();
      const newest = stored.findLast(({ isPublished }) => isPublished);
      await this.#seen(newest?.position ?? lsn(0));
      if (stored.some((each) => this.#options.repository.isAbandoned(each))) await this.#options.repository.tidy();
      if (!this.#isDue(0)) return;
      const manifest = newest && (await this.#options.repository.readableManifest(newest.id));
      if (this.#loop.isClosed || !this.#isDue(manifest?.totalBytes ?? 0)) return;
      if (stored.some((each) => this.#options.repository.isGrowing(each))) return;
      await this.#publish();
    } catch (error) {
      if (error instanceof QuipuError) this.#options.onFailure?.(error);
      throw error;
    }
  }

  #isDue(snapshotBytes: number): boolean {
    const applied = this.#options.applied();
    if (applied === undefined || applied.position <= this.#publishedUpTo) return false;
    const { logBytesMin, logRecordsMin } = this.#settings;
    const bytes = applied.recordBytes - this.#recordBytesThen;
    const records = applied.position - this.#publishedUpTo;
    const share = this.#ownPosition === this.#publishedUpTo ? ownLogShare : otherLogShare;
    const factor = Math.max(1, (share * snapshotBytes) / logBytesMin);
    return bytes >= logBytesMin * factor || records >= logRecordsMin * factor;
  }

  async #publish(): Promise<void> {
    const { repository, make } = this.#options;
    // What an interrupted removal has left may take the room that this snapshot needs.
    await repository.tidy();
    const snapshot = await make();
    if (snapshot === undefined) return;
    try {
      if (this.#loop.isClosed || !(await repository.publish(snapshot))) return;
    } finally {
      snapshot.bytes.close();
    }
    this.#ownPosition = snapshot.bytes.position;
    await this.#seen(snapshot.bytes.position);
    await repository.tidy();
  }

  async #seen(position: Lsn): Promise<void> {
    if (position <= this.#publishedUpTo) return;
    this.#publishedUpTo = position;
    this.#recordBytesThen = this.#options.applied()?.recordBytes ?? 0;
    await this.#options.onPublished(position);
  }
}
