/**
 * Fetches a state snapshot from another member, chunk by chunk. Requests missing chunks again, and turns to another
 * member if one stops answering. The transfer continues there if that member has the same snapshot (position, length
 * and checksum), otherwise it starts again.
 *
 * Memory: the chunks of one window. They go to the state store as they arrive.
 */
import { crc32 } from "node:zlib";
import type { MemberId } from "@quipu/consensus";
import { type Clock, invariant, type Lsn, QuipuError, type Random } from "@quipu/core";
import { randomIdEnd, type SnapshotChunk, type SnapshotRefused } from "@quipu/protocol";
import { isSameSnapshot, type SnapshotIdentity } from "../checkpoint/snapshot-format.ts";
import type { ChunkSink } from "./received-chunks.ts";
import type { SnapshotLink, SnapshotSettings } from "./settings.ts";

/** Maximum number of chunks of a snapshot, so that a sender cannot make the receiver store millions of tiny ones. */
const chunksMax = 1024 * 1024;

export interface FetchedSnapshot {
  readonly position: Lsn;
  /** The number of chunks. They are in the sink that `begin` returned. */
  readonly chunks: number;
  /** The state of the log after the snapshot; opaque. */
  readonly logStart: Uint8Array;
}

export interface SnapshotFetcherOptions {
  readonly shard: number;
  readonly link: Pick<SnapshotLink, "member" | "peers" | "send">;
  readonly clock: Pick<Clock, "monotonicMs" | "setTimer">;
  readonly random: Random;
  readonly settings: SnapshotSettings;
  /** Called when a snapshot begins: returns the place for its chunks. Those of an earlier one are no longer needed. */
  readonly begin: () => ChunkSink;
  /** For tests only: ignore checksums and offsets. */
  readonly isUnchecked?: boolean;
}

export interface SnapshotFetcherStatistics {
  readonly fetched: number;
  /** Chunks that did not match a request. */
  readonly strayChunks: number;
  /** Complete snapshots whose checksum did not match. */
  readonly damaged: number;
  readonly peersLeft: number;
  /** Chunks that were requested again. */
  readonly repeats: number;
}

interface Asked {
  readonly atMs: number;
  /** Number of earlier requests for this chunk. Each doubles the timeout, up to a limit. */
  readonly times: number;
}

/** Maximum factor by which repeated requests extend the timeout of a chunk. */
const timeoutFactorMax = 4;

interface Fetch {
  readonly atLeast: number;
  readonly resolve: (snapshot: FetchedSnapshot) => void;
  readonly reject: (error: unknown) => void;
  peer: MemberId;
  /**
   * Id of the whole transfer. It stays the same when the fetcher turns to another member, so late chunks of a slow
   * member are still useful.
   */
  readonly transfer: number;
  /** The time at which this member last sent a useful chunk. */
  silentSinceMs: number;
  assembly: Assembly | undefined;
  /** Members tried since the last useful chunk. After a full round, the received part is discarded. */
  peersLeft: number;
  /** Requested chunks, by offset. Before the first chunk has arrived, 0 stands for the first chunk of any snapshot. */
  readonly asked: Map<number, Asked>;
}

export class SnapshotFetcher {
  readonly #options: SnapshotFetcherOptions;
  #fetch: Fetch | undefined;
  #cancelTimer: (() => void) | undefined;
  readonly #counts = { fetched: 0, strayChunks: 0, damaged: 0, peersLeft: 0, repeats: 0 };

  constructor(options: SnapshotFetcherOptions) {
    this.#options = options;
  }

  get statistics(): SnapshotFetcherStatistics {
    return { ...this.#counts };
  }

  /**
   * Fetches a snapshot at `atLeast` or later, first from `source`. Only one fetch at a time. Rejects if it is
   * cancelled, or the chunks cannot be stored.
   */
  fetch(source: MemberId, atLeast: number): Promise<FetchedSnapshot> {
    invariant(this.#fetch === undefined, "a second fetch started before the first one ended");
    return new Promise((resolve, reject) => {
      this.#fetch = {
        atLeast,
        resolve,
        reject,
        peer: source,
        transfer: this.#newTransfer(),
        silentSinceMs: this.#options.clock.monotonicMs(),
        assembly: undefined,
        peersLeft: 0,
        asked: new Map(),
      };
      this.#askMore(this.#fetch);
      this.#tickLater();
    });
  }

  cancel(reason: QuipuError): void {
    const fetch = this.#fetch;
    this.#end();
    fetch?.reject(reason);
  }

  onChunk(from: MemberId, chunk: SnapshotChunk): void {
    const fetch = this.#fetch;
    if (fetch === undefined || !this.#isOf(fetch, chunk)) return;
    fetch.assembly ??= this.#begin(fetch, chunk);
    const { assembly } = fetch;
    const isSame =
      assembly !== undefined && (this.#isUnchecked || isSameSnapshot(assembly.snapshot, identityOf(chunk)));
    if (!isSame || !assembly.add(chunk.offset, chunk.data)) {
      this.#counts.strayChunks += 1;
      return;
    }
    fetch.asked.delete(chunk.offset);
    fetch.peer = from;
    fetch.silentSinceMs = this.#options.clock.monotonicMs();
    fetch.peersLeft = 0;
    this.#askMore(fetch);
  }

  #onStored(assembly: Assembly): void {
    const fetch = this.#fetch;
    if (fetch === undefined || fetch.assembly !== assembly) return;
    if (!assembly.isComplete) this.#askMore(fetch);
    else if (assembly.isSound) this.#succeed(fetch, assembly);
    else this.#startOver(fetch);
  }

  #onFailed(assembly: Assembly, error: unknown): void {
    const fetch = this.#fetch;
    if (fetch === undefined || fetch.assembly !== assembly) return;
    this.#end();
    fetch.reject(error);
  }

  onRefused(from: MemberId, refused: SnapshotRefused): void {
    const fetch = this.#fetch;
    if (fetch === undefined || !this.#isOf(fetch, refused) || from !== fetch.peer) return;
    // Do not try the next member at once: if all refuse, that would flood them with requests. The timer does it.
    fetch.silentSinceMs = Number.NEGATIVE_INFINITY;
  }

  get #isUnchecked(): boolean {
    return this.#options.isUnchecked === true;
  }

  #isOf(fetch: Fetch, message: { readonly shard: number; readonly transfer: number }): boolean {
    const isOurs = message.transfer === fetch.transfer || this.#isUnchecked;
    return isOurs && message.shard === this.#options.shard;
  }

  /**
   * Starts with the first chunk that arrives, which determines the snapshot. Returns undefined if the chunk or its
   * snapshot is not usable.
   */
  #begin(fetch: Fetch, chunk: SnapshotChunk): Assembly | undefined {
    const { snapshotBytesMax } = this.#options.settings;
    const { position, totalBytes, offset, data } = chunk;
    const isUsable = position >= fetch.atLeast && totalBytes <= snapshotBytesMax && offset === 0;
    if (!isUsable || data.length === 0 || data.length > totalBytes) return undefined;
    if (totalBytes / data.length > chunksMax) return undefined;
    const assembly: Assembly = new Assembly(chunk, {
      sink: this.#options.begin(),
      windowChunks: this.#options.settings.windowChunks,
      isUnchecked: this.#isUnchecked,
      onStored: () => this.#onStored(assembly),
      onFailed: (error) => this.#onFailed(assembly, error),
    });
    return assembly;
  }

  #askMore(fetch: Fetch): void {
    const { assembly, asked } = fetch;
    if (assembly === undefined) {
      if (!asked.has(0)) this.#ask(fetch, 0);
      return;
    }
    const room = this.#options.settings.windowChunks - asked.size;
    for (const offset of assembly.missing(room, (at) => asked.has(at))) this.#ask(fetch, offset);
  }

  #ask(fetch: Fetch, offset: number): void {
    const times = (fetch.asked.get(offset)?.times ?? -1) + 1;
    fetch.asked.set(offset, { atMs: this.#options.clock.monotonicMs(), times });
    const { position, totalBytes, checksum } = fetch.assembly?.snapshot ?? { position: 0, totalBytes: 0, checksum: 0 };
    const { transfer, atLeast } = fetch;
    this.#options.link.send(fetch.peer, {
      type: "snapshotRequest",
      shard: this.#options.shard,
      transfer,
      atLeast,
      position,
      totalBytes,
      checksum,
      offset,
    });
  }

  #tickLater(): void {
    const { clock, settings } = this.#options;
    this.#cancelTimer = clock.setTimer(settings.chunkTimeoutMs / 2, () => {
      const fetch = this.#fetch;
      if (fetch === undefined) return;
      this.#tick(fetch);
      this.#tickLater();
    });
  }

  #tick(fetch: Fetch): void {
    const { clock, settings } = this.#options;
    const nowMs = clock.monotonicMs();
    // The disk is slow, not the member.
    if (fetch.asked.size === 0) fetch.silentSinceMs = nowMs;
    if (nowMs - fetch.silentSinceMs >= settings.peerTimeoutMs) this.#nextPeer(fetch);
    for (const [offset, { atMs, times }] of fetch.asked) {
      if (nowMs - atMs < settings.chunkTimeoutMs * Math.min(2 ** times, timeoutFactorMax)) continue;
      this.#counts.repeats += 1;
      this.#ask(fetch, offset);
    }
    this.#askMore(fetch);
  }

  #nextPeer(fetch: Fetch): void {
    const peers = this.#options.link.peers().filter((peer) => peer !== this.#options.link.member);
    this.#counts.peersLeft += 1;
    fetch.peersLeft += 1;
    // No member has the same snapshot, or none answers: start again with any snapshot.
    if (fetch.peersLeft >= Math.max(peers.length, 1)) fetch.assembly = undefined;
    fetch.peer = peerAfter(peers, fetch.peer);
    fetch.silentSinceMs = this.#options.clock.monotonicMs();
    fetch.asked.clear();
  }

  /** The snapshot is complete but damaged. Discard it, and ignore all further chunks of this transfer. */
  #startOver(fetch: Fetch): void {
    this.#counts.damaged += 1;
    const fresh: Fetch = { ...fetch, transfer: this.#newTransfer(), assembly: undefined };
    this.#fetch = fresh;
    this.#nextPeer(fresh);
    this.#askMore(fresh);
  }

  #succeed(fetch: Fetch, { snapshot, chunks, logStart }: Assembly): void {
    this.#counts.fetched += 1;
    this.#end();
    fetch.resolve({ position: snapshot.position, chunks, logStart });
  }

  #end(): void {
    this.#fetch = undefined;
    this.#cancelTimer?.();
  }

  #newTransfer(): number {
    const { random } = this.#options;
    return random.below(randomIdEnd / 2 ** 32) * 2 ** 32 + random.uint32();
  }
}

/** Returns the member to ask after `source`, which would only send the same snapshot again. */
export function peerAfter(peers: readonly MemberId[], source: MemberId): MemberId {
  return peers.find((peer) => peer > source) ?? peers[0] ?? source;
}

function identityOf(chunk: SnapshotChunk): SnapshotIdentity {
  const { position, totalBytes, checksum } = chunk;
  return { position: position as Lsn, totalBytes, checksum };
}

export interface AssemblyOptions {
  readonly sink: ChunkSink;
  readonly windowChunks: number;
  /**
   * For tests only: count every chunk as one that was missing, whatever snapshot it belongs to. If one comes twice,
   * another one is missing at the end.
   */
  readonly isUnchecked: boolean;
  /** Called after chunks were stored, so that there is room for more. */
  readonly onStored: () => void;
  readonly onFailed: (error: unknown) => void;
}

/**
 * A snapshot that is being received. Chunks may arrive in any order and more than once. They are stored in order, so
 * only those of one window are in memory.
 */
class Assembly {
  readonly snapshot: SnapshotIdentity;
  readonly logStart: Uint8Array;
  readonly chunks: number;
  readonly #options: AssemblyOptions;
  /** Size of every chunk except the last; the first chunk determines it. */
  readonly #chunkBytes: number;
  /** Chunks that arrived, and are not being stored yet. */
  readonly #waiting: Map<number, Uint8Array> = new Map();
  /** All chunks before this one are stored, or are being stored. */
  #next = 0;
  #stored = 0;
  #isStoring = false;
  #checksum = 0;
  /** For tests only: chunks that were counted although they were not missing. */
  #miscounted = 0;

  /** `first` is the chunk at offset 0. The constructor does not add it. */
  constructor(first: SnapshotChunk, options: AssemblyOptions) {
    const { position, totalBytes, checksum, logStart, data } = first;
    this.snapshot = { position: position as SnapshotIdentity["position"], totalBytes, checksum };
    this.logStart = logStart;
    this.chunks = Math.ceil(totalBytes / data.length);
    this.#chunkBytes = data.length;
    this.#options = options;
  }

  /** True if all chunks are stored. */
  get isComplete(): boolean {
    return this.#stored + this.#miscounted >= this.chunks;
  }

  get isSound(): boolean {
    return this.#options.isUnchecked || this.#checksum === this.snapshot.checksum;
  }

  /** Adds a chunk. Returns true if it was missing and has the right size. */
  add(offset: number, data: Uint8Array): boolean {
    const { isUnchecked } = this.#options;
    const number = offset / this.#chunkBytes;
    const length = Math.min(this.#chunkBytes, this.snapshot.totalBytes - offset);
    if (!this.#isMissing(number) || (data.length !== length && !isUnchecked)) {
      if (isUnchecked) this.#miscounted += 1;
      return isUnchecked;
    }
    this.#waiting.set(number, data);
    if (!this.#isStoring) void this.#store();
    return true;
  }

  /**
   * Returns the offsets of at most `count` missing chunks, in order, without those that are already requested
   * (`isAsked`).
   */
  missing(count: number, isAsked: (offset: number) => boolean): number[] {
    const offsets: number[] = [];
    for (let number = this.#next; number < this.#windowEnd && offsets.length < count; number++) {
      const offset = number * this.#chunkBytes;
      if (this.#isMissing(number) && !isAsked(offset)) offsets.push(offset);
    }
    return offsets;
  }

  get #windowEnd(): number {
    return Math.min(this.#stored + this.#options.windowChunks, this.chunks);
  }

  #isMissing(number: number): boolean {
    return (
      Number.isSafeInteger(number) && number >= this.#next && number < this.#windowEnd && !this.#waiting.has(number)
    );
  }

  /** Stores the chunks that are next in order. Never rejects. */
  async #store(): Promise<void> {
    this.#isStoring = true;
    try {
      for (let ready = this.#take(); ready.length > 0; ready = this.#take()) {
        await this.#options.sink.write(this.#stored, ready);
        this.#stored = this.#next;
        this.#options.onStored();
      }
    } catch (error) {
      this.#options.onFailed(error);
    } finally {
      this.#isStoring = false;
    }
  }

  /** Removes and returns the waiting chunks that directly follow the stored ones. */
  #take(): Uint8Array[] {
    const ready: Uint8Array[] = [];
    for (let data = this.#waiting.get(this.#next); data !== undefined; data = this.#waiting.get(this.#next)) {
      this.#waiting.delete(this.#next);
      this.#checksum = crc32(data, this.#checksum);
      this.#next += 1;
      ready.push(data);
    }
    return ready;
  }
}
