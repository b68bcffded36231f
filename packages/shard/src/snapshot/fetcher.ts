/**
 * Fetches a state snapshot from another member, chunk by chunk. Requests missing chunks again, and turns to another
 * member if one stops answering. The transfer continues there if that member has the same snapshot (position, length
 * and checksum), otherwise it starts again, without the files that it has.
 *
 * Memory: the chunks of one window. They go to the state store as they arrive.
 */
import type { MemberId } from "@quipu/consensus";
import { type Clock, invariant, type Lsn, QuipuError, type Random } from "@quipu/core";
import { randomIdEnd, type SnapshotChunk, type SnapshotRefused } from "@quipu/protocol";
import { isDamage } from "../common/log-errors.ts";
import type { SnapshotLink, SnapshotSettings } from "./settings.ts";
import { isSameSnapshot, type SnapshotIdentity, type SnapshotSink } from "./stream.ts";

export interface FetchedSnapshot {
  readonly position: Lsn;
  /** The state of the log after the snapshot; opaque. */
  readonly logStart: Uint8Array;
}

export interface SnapshotFetcherOptions {
  readonly shard: number;
  readonly link: Omit<SnapshotLink, "handle">;
  readonly clock: Pick<Clock, "monotonicMs" | "setTimer">;
  readonly random: Random;
  readonly settings: SnapshotSettings;
  /** Called when a snapshot begins: returns the place for its chunks. Those of an earlier one are no longer needed. */
  readonly begin: (snapshot: SnapshotIdentity) => SnapshotSink;
}

export interface SnapshotFetcherStatistics {
  readonly fetched: number;
  /** Chunks that did not match a request. */
  readonly strayChunks: number;
  /** Snapshots with a manifest or a file that did not match its checksum. */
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
  readonly triesOnce: boolean;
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
  /** Members tried in all, including those whose snapshots were damaged. */
  membersFailed: number;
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
   * cancelled, or the chunks cannot be stored. If it `triesOnce`, it rejects with OVERLOADED once all members have failed.
   */
  fetch(source: MemberId, atLeast: number, triesOnce: boolean = false): Promise<FetchedSnapshot> {
    invariant(this.#fetch === undefined, "a second fetch started before the first one ended");
    return new Promise((resolve, reject) => {
      this.#fetch = {
        atLeast,
        triesOnce,
        resolve,
        reject,
        peer: source,
        transfer: this.#newTransfer(),
        silentSinceMs: this.#options.clock.monotonicMs(),
        assembly: undefined,
        peersLeft: 0,
        membersFailed: 0,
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
    const isSame = assembly !== undefined && isSameSnapshot(assembly.snapshot, identityOf(chunk));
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
    if (assembly.isComplete) return this.#succeed(fetch, assembly);
    for (const offset of fetch.asked.keys()) if (!assembly.lacks(offset)) fetch.asked.delete(offset);
    this.#askMore(fetch);
  }

  #onFailed(assembly: Assembly, error: unknown): void {
    const fetch = this.#fetch;
    if (fetch === undefined || fetch.assembly !== assembly) return;
    if (isDamage(error)) return this.#startOver(fetch);
    this.#end();
    fetch.reject(error);
  }

  onRefused(from: MemberId, refused: SnapshotRefused): void {
    const fetch = this.#fetch;
    if (fetch === undefined || !this.#isOf(fetch, refused) || from !== fetch.peer) return;
    // Do not try the next member at once: if all refuse, that would flood them with requests. The timer does it.
    fetch.silentSinceMs = Number.NEGATIVE_INFINITY;
  }

  #isOf(fetch: Fetch, message: { readonly shard: number; readonly transfer: number }): boolean {
    return message.transfer === fetch.transfer && message.shard === this.#options.shard;
  }

  /**
   * Starts with the first chunk that arrives, which determines the snapshot. Returns undefined if the chunk or its
   * snapshot is not usable.
   */
  #begin(fetch: Fetch, chunk: SnapshotChunk): Assembly | undefined {
    const { position, totalBytes, offset, data } = chunk;
    const isUsable = position >= fetch.atLeast && offset === 0;
    if (!isUsable || data.length === 0 || data.length > totalBytes) return undefined;
    const assembly: Assembly = new Assembly(chunk, {
      sink: this.#options.begin(identityOf(chunk)),
      windowChunks: this.#options.settings.windowChunks,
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
      if (this.#fetch !== undefined) this.#tickLater();
    });
  }

  #tick(fetch: Fetch): void {
    const { clock, settings } = this.#options;
    const nowMs = clock.monotonicMs();
    // The disk is slow, not the member.
    if (fetch.asked.size === 0) fetch.silentSinceMs = nowMs;
    if (nowMs - fetch.silentSinceMs >= settings.peerTimeoutMs) this.#nextPeer(fetch);
    if (fetch.triesOnce && fetch.membersFailed >= Math.max(this.#options.link.peers().length, 1))
      return this.cancel(new QuipuError("OVERLOADED", "no member has a snapshot"));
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
    fetch.membersFailed += 1;
    // No member has the same snapshot, or none answers: start again with any snapshot.
    if (fetch.peersLeft >= Math.max(peers.length, 1)) fetch.assembly = undefined;
    fetch.peer = peerAfter(peers, fetch.peer);
    fetch.silentSinceMs = this.#options.clock.monotonicMs();
    fetch.asked.clear();
  }

  /** The snapshot is damaged. Ignore all further chunks of this transfer, and ask another member at the next tick. */
  #startOver(fetch: Fetch): void {
    this.#counts.damaged += 1;
    this.#options.link.onDamaged?.(fetch.transfer);
    const fresh: Fetch = { ...fetch, transfer: this.#newTransfer(), assembly: undefined };
    this.#fetch = fresh;
    this.#nextPeer(fresh);
  }

  #succeed(fetch: Fetch, { snapshot, logStart }: Assembly): void {
    this.#counts.fetched += 1;
    this.#end();
    fetch.resolve({ position: snapshot.position, logStart });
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
  readonly sink: SnapshotSink;
  readonly windowChunks: number;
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

  /** `first` is the chunk at offset 0. The constructor does not add it. */
  constructor(first: SnapshotChunk, options: AssemblyOptions) {
    const { totalBytes, logStart, data } = first;
    this.snapshot = identityOf(first);
    this.logStart = logStart;
    this.chunks = Math.ceil(totalBytes / data.length);
    this.#chunkBytes = data.length;
    this.#options = options;
  }

  /** True if all chunks are stored. */
  get isComplete(): boolean {
    return this.#stored >= this.chunks;
  }

  /** Adds a chunk. Returns true if it was missing and has the right size. */
  add(offset: number, data: Uint8Array): boolean {
    const number = offset / this.#chunkBytes;
    const length = Math.min(this.#chunkBytes, this.snapshot.totalBytes - offset);
    if (!this.#isMissing(number) || data.length !== length) return false;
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

  lacks(offset: number): boolean {
    return this.#isMissing(offset / this.#chunkBytes);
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
      while (this.#waiting.has(this.#next)) {
        const [offset, chunks] = [this.#next * this.#chunkBytes, [] as Uint8Array[]];
        // A busy machine takes much longer to schedule a write than to do it, so all that has arrived goes into one.
        for (; this.#waiting.has(this.#next); this.#next++) chunks.push(this.#waiting.get(this.#next) as Uint8Array);
        const data = chunks.length === 1 ? (chunks[0] as Uint8Array) : Buffer.concat(chunks);
        const needed = await this.#options.sink.write(offset, data);
        this.#next = needed >= this.snapshot.totalBytes ? this.chunks : Math.floor(needed / this.#chunkBytes);
        for (const number of this.#waiting.keys()) if (number < this.#next) this.#waiting.delete(number);
        this.#stored = this.#next;
        this.#options.onStored();
      }
    } catch (error) {
      this.#options.onFailed(error);
    } finally {
      this.#isStoring = false;
    }
  }
}
