/**
 * Sends state snapshots to members that need one. Each request gets one chunk, so the receiver sets the pace. A
 * snapshot is created when a member asks and no existing one fits, and is deleted some time after its last use.
 */
import type { MemberId } from "@quipu/consensus";
import type { Clock } from "@quipu/core";
import type { SnapshotChunk, SnapshotRefused, SnapshotRequest } from "@quipu/protocol";
import { isSameSnapshot, type SnapshotBytes } from "./stream.ts";
import type { ShardLink, SnapshotSettings } from "./settings.ts";

/** A snapshot with the log start that belongs to it. */
export interface OfferedSnapshot {
  readonly bytes: SnapshotBytes;
  readonly logStart: Uint8Array;
  /** Total size of the records applied before the snapshot; shows how much log was added since. */
  readonly recordBytesBefore: number;
}

export interface SnapshotSourceOptions {
  readonly shard: number;
  readonly link: Pick<ShardLink, "send" | "peers">;
  readonly clock: Pick<Clock, "monotonicMs" | "setTimer">;
  readonly settings: SnapshotSettings;
  /** Creates a snapshot at this position or later; undefined if that is not possible at the moment. Never rejects. */
  readonly make: (atLeast: number) => Promise<OfferedSnapshot | undefined>;
  /** Returns whether the log still contains all records after this position. Otherwise, a snapshot at it is useless. */
  readonly isUseful: (position: number) => boolean;
  /** Called if a snapshot cannot be read any more. The member that asked turns to another one. */
  readonly onUnreadable: (error: unknown) => void;
}

interface Transfer {
  /** The id in the last request. */
  id?: number;
  lastMs: number;
  /** The snapshot that this member is receiving. */
  snapshot: OfferedSnapshot | undefined;
  /** The position that the member has applied, as far as it has reported one since its last request; otherwise 0. */
  appliedUpTo: number;
  /** A request that waits until a snapshot is created. */
  waiting: SnapshotRequest | undefined;
  /** Offsets of the chunks that are being read from the store. At most `windowChunks`. */
  readonly reading: Set<number>;
}

export class SnapshotSource {
  readonly #options: SnapshotSourceOptions;
  /** Oldest first. */
  #kept: OfferedSnapshot[] = [];
  readonly #transfers: Map<MemberId, Transfer> = new Map();
  #isMaking = false;
  #isVerifying = false;
  #cancelSweep: (() => void) | undefined;
  #closed = false;
  #made = 0;
  #chunksSent = 0;

  constructor(options: SnapshotSourceOptions) {
    this.#options = options;
  }

  get statistics(): { readonly made: number; readonly chunksSent: number; readonly kept: number } {
    return { made: this.#made, chunksSent: this.#chunksSent, kept: this.#kept.length };
  }

  /** The parts of the log that members need to continue after their snapshots, unless they have died or left the shard. */
  get logHolds(): readonly LogHold[] {
    const { link, clock, settings } = this.#options;
    const [peers, activeSinceMs] = [link.peers(), clock.monotonicMs() - settings.peerTimeoutMs];
    return [...this.#transfers].flatMap(([member, { snapshot, appliedUpTo, lastMs }]) =>
      snapshot === undefined || (lastMs <= activeSinceMs && !peers.includes(member))
        ? []
        : { position: Math.max(snapshot.bytes.position, appliedUpTo), recordBytesBefore: snapshot.recordBytesBefore },
    );
  }

  /** Called when a member reports that it has applied the log up to `position`. It no longer needs that part. */
  onProgress(from: MemberId, position: number): void {
    const transfer = this.#transfers.get(from);
    if (transfer !== undefined) transfer.appliedUpTo = Math.max(transfer.appliedUpTo, position);
  }

  onRequest(from: MemberId, request: SnapshotRequest): void {
    if (request.shard !== this.#options.shard || this.#closed) return;
    const transfer = this.#admit(from);
    if (transfer === undefined) {
      this.#refuse(from, request, "busy");
      return;
    }
    if (transfer.snapshot !== undefined && transfer.id !== request.transfer) this.#verify(transfer.snapshot);
    transfer.id = request.transfer;
    const snapshot = this.#find(request, transfer);
    if (snapshot !== undefined) void this.#sendChunk(from, request, transfer, snapshot);
    else if (request.totalBytes > 0) this.#refuse(from, request, "unavailable");
    else {
      transfer.waiting = request;
      this.#make(request.atLeast);
    }
  }

  /** Deletes all snapshots, because the state that they were created from is wrong. */
  forget(): void {
    this.#drop(this.#kept);
    this.#transfers.clear();
  }

  /** Deletes everything. Later requests get no answer, so the other members turn to another source. */
  close(): void {
    this.#closed = true;
    this.forget();
    this.#cancelSweep?.();
  }

  #drop(snapshots: readonly OfferedSnapshot[]): void {
    this.#kept = this.#kept.filter((kept) => !snapshots.includes(kept));
    for (const transfer of this.#transfers.values()) {
      if (transfer.snapshot !== undefined && snapshots.includes(transfer.snapshot)) transfer.snapshot = undefined;
    }
    for (const { bytes } of snapshots) bytes.close();
  }

  #admit(from: MemberId): Transfer | undefined {
    const lastMs = this.#options.clock.monotonicMs();
    const known = this.#transfers.get(from);
    if (known !== undefined) {
      known.lastMs = lastMs;
      known.appliedUpTo = 0;
      return known;
    }
    if (this.#transfers.size >= this.#options.settings.transfersMax) return undefined;
    const transfer: Transfer = { lastMs, snapshot: undefined, appliedUpTo: 0, waiting: undefined, reading: new Set() };
    this.#transfers.set(from, transfer);
    this.#sweepLater();
    return transfer;
  }

  /** Returns the snapshot that the request continues, or for a new transfer the newest useful one. */
  #find(request: SnapshotRequest, transfer: Transfer): OfferedSnapshot | undefined {
    if (request.totalBytes === 0) {
      return this.#kept.findLast(
        ({ bytes }) => bytes.position >= request.atLeast && this.#options.isUseful(bytes.position),
      );
    }
    const wanted = { ...request, position: request.position as SnapshotBytes["position"] };
    const candidates = transfer.snapshot === undefined ? this.#kept : [transfer.snapshot, ...this.#kept];
    return candidates.find(({ bytes }) => isSameSnapshot(bytes, wanted));
  }

  /** Reads and sends the requested chunk. Never rejects. */
  async #sendChunk(
    from: MemberId,
    request: SnapshotRequest,
    transfer: Transfer,
    snapshot: OfferedSnapshot,
  ): Promise<void> {
    const { bytes, logStart } = snapshot;
    if (request.offset >= bytes.totalBytes) return; // Quipu's own fetcher never requests this.
    transfer.snapshot = snapshot;
    transfer.waiting = undefined;
    const { reading } = transfer;
    const { chunkBytes, windowChunks } = this.#options.settings;
    // The member repeats requests that got no answer.
    if (reading.has(request.offset) || reading.size >= windowChunks) return;
    reading.add(request.offset);
    let data: Uint8Array;
    try {
      data = await bytes.read(request.offset, chunkBytes);
    } catch (error) {
      this.#lose(snapshot, error);
      if (!this.#closed) this.#refuse(from, request, "unavailable");
      return;
    } finally {
      reading.delete(request.offset);
    }
    if (this.#transfers.get(from)?.snapshot !== snapshot) return;
    this.#chunksSent += 1;
    const chunk: SnapshotChunk = {
      type: "snapshotChunk",
      shard: request.shard,
      transfer: request.transfer,
      position: bytes.position,
      totalBytes: bytes.totalBytes,
      checksum: bytes.checksum,
      logStart,
      offset: request.offset,
      data,
    };
    this.#options.link.send(from, chunk);
  }

  /** Checks a snapshot with which a member starts over. If it has found damage, it would get the same again for ever. */
  #verify(snapshot: OfferedSnapshot): void {
    if (this.#isVerifying) return;
    this.#isVerifying = true;
    void snapshot.bytes
      .verify()
      .catch((error: unknown) => this.#lose(snapshot, error))
      .finally(() => (this.#isVerifying = false));
  }

  /**
   * Drops a snapshot that cannot be read, because one of its files is damaged. Does nothing if it was deleted
   * in the meantime.
   */
  #lose(snapshot: OfferedSnapshot, error: unknown): void {
    if (!this.#kept.includes(snapshot)) return;
    this.#drop([snapshot]);
    this.#options.onUnreadable(error);
  }

  #refuse(from: MemberId, request: SnapshotRequest, reason: SnapshotRefused["reason"]): void {
    const { shard, transfer } = request;
    this.#options.link.send(from, { type: "snapshotRefused", shard, transfer, reason });
  }

  #make(atLeast: number): void {
    if (this.#isMaking) return;
    this.#isMaking = true;
    void this.#options.make(atLeast).then((snapshot) => {
      this.#isMaking = false;
      if (this.#closed) {
        if (snapshot !== undefined) this.#drop([snapshot]);
        return;
      }
      if (snapshot !== undefined) this.#made += 1;
      const isKept = snapshot !== undefined && this.#keep(snapshot);
      for (const [from, transfer] of this.#transfers) {
        const request = transfer.waiting;
        if (request === undefined) continue;
        transfer.waiting = undefined;
        if (snapshot === undefined || snapshot.bytes.position < request.atLeast) {
          this.#refuse(from, request, "unavailable");
        } else if (isKept) void this.#sendChunk(from, request, transfer, snapshot);
        else this.#refuse(from, request, "busy");
      }
    });
  }

  /**
   * Keeps a snapshot, and deletes unused ones if there are too many. Returns false if all existing ones are in use. A
   * member does not say when it has finished, so a snapshot is in use only while it keeps asking for chunks.
   */
  #keep(snapshot: OfferedSnapshot): boolean {
    const { clock, settings } = this.#options;
    const activeSinceMs = clock.monotonicMs() - settings.peerTimeoutMs;
    // A member that waits for a new snapshot has no use for its old one.
    const fetching = [...this.#transfers.values()].filter(({ waiting }) => waiting === undefined);
    const served = new Set(fetching.map((transfer) => transfer.snapshot));
    const inUse = new Set(fetching.filter(({ lastMs }) => lastMs > activeSinceMs).map((transfer) => transfer.snapshot));
    while (this.#kept.length >= settings.snapshotsMax) {
      const unused = this.#kept.filter((kept) => !inUse.has(kept));
      // A silent member may only have a slow disk, so its snapshot goes last.
      const victim = unused.find((kept) => !served.has(kept)) ?? unused[0];
      this.#drop([victim ?? snapshot]);
      if (victim === undefined) return false;
    }
    this.#kept.push(snapshot);
    // Start the timer here too: if the member that asked is gone and no other comes, nothing else would delete the
    // snapshot.
    this.#sweepLater();
    return true;
  }

  #sweepLater(): void {
    this.#cancelSweep ??= this.#options.clock.setTimer(this.#options.settings.idleMs / 2, () => {
      this.#cancelSweep = undefined;
      this.#sweep();
    });
  }

  #sweep(): void {
    const { clock, settings } = this.#options;
    const idleSinceMs = clock.monotonicMs() - settings.idleMs;
    for (const [from, transfer] of this.#transfers) {
      if (transfer.lastMs <= idleSinceMs) this.#transfers.delete(from);
    }
    if (this.#transfers.size > 0) this.#sweepLater();
    else this.#drop(this.#kept);
  }
}

// Keeps the log after a snapshot for a while when a member fetches that snapshot, so that the member can continue from
// there.

/** A snapshot that is being created or fetched, and so needs the log that follows it. */
interface LogHold {
  /** The records after this position are kept. */
  readonly position: number;
  /** Total size of the records applied before the snapshot; shows how much log was added since. */
  readonly recordBytesBefore: number;
}

export interface HeldLog {
  readonly holds: readonly LogHold[];
  readonly recordBytesApplied: number;
  /** See {@link SnapshotSettings.heldLogBytesMax}. */
  readonly heldLogBytesMax: number;
  /** The trim limit that applies regardless of snapshots. */
  readonly limit: number;
}

/** Returns the highest position to which the log may be trimmed. */
export function trimLimitOf({ holds, recordBytesApplied, heldLogBytesMax, limit }: HeldLog): number {
  const since = recordBytesApplied - heldLogBytesMax;
  return holds
    .filter(({ recordBytesBefore }) => recordBytesBefore >= since)
    .reduce((lowest, { position }) => Math.min(lowest, position), limit);
}
