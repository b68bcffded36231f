/**
 * The metadata store of a cluster: registers that every member replicates through a small consensus group of their own.
 * They cannot be on a virtual log, because virtual logs keep their chains here.
 *
 * After each change, the registers are written to this node's metadata file, and only then become visible. So a node
 * never forgets a value that it has acted on, and the group's log stays short. A member that lacks trimmed records gets
 * the whole state, which is small, in one message.
 */
import { crc32 } from "node:zlib";
import type { MemberId } from "@quipu/consensus";
import { type Clock, hasCode, isVersionError, lsn, QuipuError, sleep } from "@quipu/core";
import type { LogGap, MetadataStore } from "@quipu/log";
import type { SnapshotChunk, SnapshotRequest } from "@quipu/protocol";
import type { ControllerMonitor, ShardLink } from "@quipu/shard";
import { MetadataLog, type MetadataLogOptions } from "./metadata-log.ts";
import { decodeState, emptyState, encodeState, type MetadataState } from "./registers.ts";

/** `log` is that of the metadata group. */
export interface ClusterMetadataOptions extends MetadataLogOptions {
  /** This node's own metadata file. */
  readonly file: MetadataStore;
  /** The key under which the file holds the registers. Each member id of this node has its own key. */
  readonly key: string;
  readonly link: Pick<ShardLink, "send" | "handle">;
  readonly clock: Pick<Clock, "setTimer">;
  /** Gets the failures of writes to a full disk. */
  readonly monitor?: ControllerMonitor | undefined;
}

/** The pseudo shard number under which the registers are sent in snapshot messages. */
export const metadataShard = 0xffff_ffff;

/** The pause before retrying a write to a full disk. */
const retryMs = 500;

/** The registers that all nodes of a cluster share. Only the state that is in the file is visible to callers. */
export class ClusterMetadata extends MetadataLog {
  readonly #options: ClusterMetadataOptions;
  #fileVersion: number;
  #isStoring = false;
  /** True while a full disk keeps this node from storing a change, and so from seeing it or any later one. */
  isStalled: boolean = false;
  /** The id of the state transfer that this node is waiting for, if any. */
  #transfer: number | undefined;

  private constructor(options: ClusterMetadataOptions, state: MetadataState, fileVersion: number) {
    super(options, state);
    this.#options = options;
    this.#fileVersion = fileVersion;
  }

  /**
   * Opens the store from the node's file, without a quorum. Rejects with LOG_CORRUPT if the stored state does not
   * decode.
   */
  static async open(options: ClusterMetadataOptions): Promise<ClusterMetadata> {
    const { file, key, log } = options;
    const found = await file.get(key);
    const state = found === undefined ? emptyState : decodeState(`the register ${key}`, found.value);
    const metadata = new ClusterMetadata(options, state, found?.version ?? 0);
    // Complete the installation of a state if a crash came between the writes to the file and to the log.
    if (state.logStart.length > 0) await log.replication?.installed(state.logStart);
    metadata.#start();
    return metadata;
  }

  #start(): void {
    const { log, link } = this.#options;
    link.handle("snapshotRequest", (from, message) => this.#onRequest(from, message));
    link.handle("snapshotChunk", (_from, message) => this.#onState(message));
    log.replication?.onSnapshotNeeded((source, atLeast) => this.#fetch(source as MemberId, atLeast));
    this.follow();
  }

  protected override onApplied(): void {
    void this.#storeApplied();
  }

  protected override onGap({ trimmedUpTo }: LogGap): void {
    const what = `the metadata log starts after ${trimmedUpTo}, but the registers are at ${this.applied}`;
    throw new QuipuError("LOG_CORRUPT", `${what}: was ${this.#options.key} removed?`);
  }

  /** Writes the applied state to the file. Records that are applied meanwhile go into the next write. */
  async #storeApplied(): Promise<void> {
    if (this.#isStoring) return;
    this.#isStoring = true;
    const { log } = this.#options;
    while (this.position < this.applied && !this.isClosed) {
      const position = lsn(this.applied);
      const logStart = log.replication?.startAt(position) ?? new Uint8Array();
      if (!(await this.#store({ ...this.snapshot(), logStart }))) break;
      await log.trim(position);
    }
    this.#isStoring = false;
  }

  /**
   * Writes a state to the file and makes it visible. Resolves to false if the disk fails permanently or the store is
   * closed.
   */
  async #store(state: MetadataState): Promise<boolean> {
    const { file, key, onFatal } = this.#options;
    for (;;) {
      try {
        if (!(await file.compareAndSet(key, this.#fileVersion, encodeState(state)))) {
          throw new QuipuError("DATA_DIRECTORY_IN_USE", `another process changed the register ${key}`);
        }
        break;
      } catch (error) {
        if (this.isClosed) return false;
        if (!hasCode(error, "DISK_FULL")) {
          onFatal(error);
          return false;
        }
        this.isStalled = true;
        this.#options.monitor?.healthOf("metadata file").failed(error.message, 0);
        await sleep(this.#options.clock, retryMs);
      }
    }
    this.isStalled = false;
    this.#fileVersion += 1;
    this.show(state);
    return true;
  }

  // Transfer of the whole state to members that lack a part of the log

  #fetch(source: MemberId, atLeast: number): void {
    const { link, random } = this.#options;
    // Requests and replies may be lost, so the request is repeated each time the group asks for a snapshot.
    this.#transfer ??= random.uint32();
    const nothing = { position: 0, totalBytes: 0, checksum: 0, offset: 0 };
    link.send(source, { type: "snapshotRequest", shard: metadataShard, transfer: this.#transfer, atLeast, ...nothing });
  }

  #onRequest(from: MemberId, { transfer, atLeast }: SnapshotRequest): void {
    const { log, link } = this.#options;
    const { position, registers } = this;
    const logStart = log.replication?.startAt(lsn(position));
    if (position < atLeast || logStart === undefined) {
      link.send(from, { type: "snapshotRefused", shard: metadataShard, transfer, reason: "unavailable" });
      return;
    }
    const data = encodeState({ position, logStart, registers });
    const whole = { totalBytes: data.length, checksum: crc32(data), offset: 0, data };
    link.send(from, { type: "snapshotChunk", shard: metadataShard, transfer, position, logStart, ...whole });
  }

  #onState({ transfer, data, checksum }: SnapshotChunk): void {
    if (transfer !== this.#transfer || crc32(data) !== checksum || this.#isStoring) return;
    let state: MetadataState;
    try {
      state = decodeState("the metadata of another member", data);
    } catch (error) {
      if (isVersionError(error)) this.#options.onFatal(error);
      return; // Otherwise, the state will be requested again.
    }
    if (state.position <= this.applied) return;
    this.#transfer = undefined;
    void this.#install(state);
  }

  /**
   * Installs a received state in the file first, then in the log. In the other order, a crash in between would leave a
   * log that begins above the registers.
   */
  async #install(state: MetadataState): Promise<void> {
    this.#isStoring = true;
    const isStored = await this.#store(state);
    this.#isStoring = false;
    if (!isStored) return;
    this.skipTo(state);
    await this.#options.log.replication?.installed(state.logStart).catch((error: unknown) => {
      if (!this.isClosed) this.#options.onFatal(error);
    });
    void this.#storeApplied();
  }
}
