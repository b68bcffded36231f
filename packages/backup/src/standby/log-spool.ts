/**
 * Collects the logs of the primary cluster on disk while a standby copies and loads a state. That takes minutes for a
 * large state, and the primary cluster does not keep its logs for so long. No start and no promotion needs these files.
 */
import { fromStoredMap } from "@quipu/cluster";
import { hasCode, QuipuError } from "@quipu/core";
import { Controller } from "@quipu/shard";
import type { BackupLocation } from "../common/context.ts";
import {
  type BackupSource,
  ChunkBuilder,
  type Chunks,
  type FollowedCluster,
  lastPositionOf,
  recordsOf,
} from "../format/backup.ts";
import { chunksOfPart, putPart } from "../format/part-format.ts";

const prefix = "spool/";
/** Much shorter than the pause between two checkpoints, which trim the log. */
const pollMs = 500;

interface Piece {
  readonly name: string;
  readonly after: number;
  readonly end: number;
}

interface SpooledLog {
  /** Oldest first, without gaps. */
  readonly pieces: Piece[];
  end: number;
  readonly polling: Controller;
}

export class LogSpool {
  readonly #location: BackupLocation;
  readonly #sourceOf: (cluster: string) => FollowedCluster;
  readonly #logs = new Map<number, SpooledLog>();
  /** The removal of the files that an earlier spool has left. */
  #clearing: Promise<void> | undefined;
  #isClosed = false;

  /** A location has one open spool at a time. `sourceOf` returns a source that reads only from the given cluster. */
  constructor(location: BackupLocation, sourceOf: (cluster: string) => FollowedCluster) {
    this.#location = location;
    this.#sourceOf = sourceOf;
  }

  /** Begins to collect the shard's records above position `after`, unless they are being collected already. */
  collect(cluster: string, shard: number, after: number): void {
    if (this.#isClosed || this.#logs.has(shard)) return;
    const source = this.#sourceOf(cluster);
    const fetch = async (): Promise<void> => {
      await (this.#clearing ??= this.#clear().catch(() => undefined));
      for await (const chunk of source.readApplied(shard, log.end)) {
        if (polling.isClosed) return;
        const end = lastPositionOf(chunk);
        const name = `${prefix}${cluster}-${shard}-${log.end}-${end}`;
        await putPart(this.#location, name, [chunk]);
        log.pieces.push({ name, after: log.end, end });
        log.end = end;
      }
    };
    const reconcile = (): Promise<void> =>
      fetch().catch(async (error: unknown) => {
        if (!hasCode(error, "NOT_FOUND")) throw error;
        // A merge ends the log. One that this node has trimmed may still be on another.
        const { map } = await source.cluster();
        if (!fromStoredMap(map).hasEnded(shard)) throw error;
        void polling.close();
      });
    const polling = new Controller(
      { clock: this.#location.clock },
      { name: "log spool", intervalMs: pollMs, reconcile },
    );
    const log: SpooledLog = { pieces: [], end: after, polling };
    this.#logs.set(shard, log);
  }

  /** Returns a source like `source`, which also collects the log above each state that it opens. */
  forCopy(source: BackupSource): BackupSource {
    let cluster: string | undefined;
    return {
      cluster: async () => {
        const found = await source.cluster();
        cluster ??= found.cluster;
        return found;
      },
      openState: async (shard, known) => {
        const state = await source.openState(shard, known);
        if (cluster !== undefined) this.collect(cluster, shard, state.position);
        // The spool may ask for the log only after the copy has read it, so the node releases it by time.
        return { ...state, releaseLog: () => undefined };
      },
      readLog: (shard, after, pastMs) => source.readLog(shard, after, pastMs),
    };
  }

  /** Returns a source that has the collected records too. Collecting ends when its reader has caught up. */
  forFollower(cluster: string): Omit<FollowedCluster, "openState"> {
    const source = this.#sourceOf(cluster);
    return {
      cluster: () => source.cluster(),
      readApplied: (shard, after) => this.#read(shard, after, (from) => source.readApplied(shard, from)),
      readLog: (shard, after, pastMs) => this.#read(shard, after, (from) => source.readLog(shard, from, pastMs)),
    };
  }

  /** Stops collecting. It does not wait for a request in progress, which may never be answered. */
  close(): void {
    this.#isClosed = true;
    for (const { polling } of this.#logs.values()) void polling.close();
  }

  async *#read(shard: number, after: number, readRest: (after: number) => Chunks): Chunks {
    const log = this.#logs.get(shard);
    const pieces = log?.pieces ?? [];
    while ((pieces[0]?.end ?? Infinity) <= after) await this.#location.blobs.remove((pieces.shift() as Piece).name);
    let position = after;
    // This loop also sees the pieces that arrive while it runs.
    for (const piece of pieces) {
      const chunk = piece.after <= position ? await this.#recordsAbove(position, piece) : undefined;
      if (chunk === undefined) break;
      position = piece.end;
      yield chunk;
    }
    void log?.polling.close();
    yield* readRest(position);
  }

  /** Resolves to undefined if the piece has no such records or cannot be read. The primary cluster may still have them. */
  async #recordsAbove(after: number, { name }: Piece): Promise<Uint8Array | undefined> {
    const { blobs, key } = this.#location;
    const above = new ChunkBuilder();
    try {
      for (const chunk of chunksOfPart(name, (await blobs.get(name)) ?? new Uint8Array(0), key)) {
        for (const [position, record] of recordsOf(chunk)) if (position > after) above.record(position, record);
      }
    } catch (error) {
      if (error instanceof QuipuError) return undefined;
      throw error;
    }
    return above.isEmpty ? undefined : above.take();
  }

  async #clear(): Promise<void> {
    for (const name of await this.#location.blobs.list(prefix)) await this.#location.blobs.remove(name);
  }
}
