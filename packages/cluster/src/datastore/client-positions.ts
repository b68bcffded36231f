/**
 * Lets clients witness a rewind of the datastore (docs/design/datastore.md#rewinds-and-copies). They learn how far each log is, and
 * name those positions when they connect again. A client may lie, so its word causes a warning and nothing else.
 */
import type { ControllerMonitor } from "@quipu/shard";
import type { NodeShards } from "../shards/node-shards.ts";
import type { Datastore } from "./datastore.ts";
import { storedEnd } from "./stored-logs.ts";

export interface ClientPositionsOptions {
  readonly datastore: Datastore;
  readonly node: () => { readonly openShards: NodeShards | undefined } | undefined;
  readonly monitor?: ControllerMonitor | undefined;
}

/** Long enough for an operator to see it after a night. */
const warningMs = 24 * 3_600_000;

export class ClientPositions {
  readonly #options: ClientPositionsOptions;
  /** The ends of the logs, as the datastore has last confirmed them. */
  #ends: ReadonlyMap<number, number> = new Map();
  /** The shards to read in the round that has not begun yet. */
  #next: { readonly shards: Set<number>; readonly done: Promise<void> } | undefined;
  #last: Promise<unknown> = Promise.resolve();

  constructor(options: ClientPositionsOptions) {
    this.#options = options;
  }

  /** The positions of all shards. They cover every reply that this node has sent. */
  get seen(): ReadonlyMap<number, number> {
    const { map } = this.#options.datastore.topology;
    return new Map(map?.shards.map((shard) => [shard, this.#seenOf(shard)]));
  }

  /**
   * Resolves to the evidence of a rewind if the datastore lacks one of the positions that `client` has seen. Rejects with the
   * errors of the datastore.
   */
  async check(claimed: ReadonlyMap<number, number>, client: string): Promise<string | undefined> {
    const { datastore, monitor } = this.#options;
    const isAhead = ([shard, position]: readonly [number, number]): boolean => position > this.#endOf(shard);
    const doubtful = [...claimed].filter(isAhead);
    if (doubtful.length > 0) await this.#read(doubtful.map(([shard]) => shard));
    const lost = doubtful.find(isAhead);
    if (lost === undefined) return undefined;
    const [shard, position] = lost;
    const evidence = `position ${position} of shard ${shard}, but its log ends at ${this.#endOf(shard)}`;
    const warning =
      `${datastore.service.description} may have gone back in time: ${client} has seen ${evidence}. ` +
      "If the datastore was restored or failed over, see docs/operate/datastore.md#a-database-that-went-back-in-time";
    monitor?.healthOf("rewind check").failed(warning, warningMs, true);
    return evidence;
  }

  /** Returns the last position of a shard that this node has applied, or has heard of from a replica. */
  #seenOf(shard: number): number {
    const shards = this.#options.node()?.openShards;
    const replica = shards?.hasReplica(shard) === true ? shards.find(shard)?.parts.replica : undefined;
    return Math.max(replica?.machine.appliedLsn ?? 0, shards?.events?.peers.seenOf(shard) ?? 0);
  }

  /** The log of a shard that has ended may be gone, and that of an announced one may not exist yet. Neither is evidence. */
  #endOf(shard: number): number {
    const { datastore } = this.#options;
    const { map } = datastore.topology;
    if (map === undefined || shard >= map.nextShard) return 0;
    const hasLog = !map.hasEnded(shard) && datastore.topology.state.chainOf(shard) !== undefined;
    return hasLog ? Math.max(this.#seenOf(shard), this.#ends.get(shard) ?? 0) : Infinity;
  }

  /** Only one round runs at a time, and all waiting clients share the next, so that they cannot flood the datastore. */
  #read(shards: readonly number[]): Promise<void> {
    if (this.#next === undefined) {
      const wanted = new Set<number>();
      const done = this.#last.then(() => this.#round(wanted));
      this.#next = { shards: wanted, done };
      this.#last = done.catch(() => undefined);
    }
    for (const shard of shards) this.#next.shards.add(shard);
    return this.#next.done;
  }

  async #round(wanted: ReadonlySet<number>): Promise<void> {
    const { datastore } = this.#options;
    this.#next = undefined;
    await datastore.topology.sync();
    const live = [...(datastore.topology.map?.remembered ?? [])].filter((shard) => this.#endOf(shard) < Infinity);
    const ends = live.map(async (shard): Promise<readonly [number, number]> => {
      return [shard, wanted.has(shard) ? await storedEnd(datastore, shard) : (this.#ends.get(shard) ?? 0)];
    });
    this.#ends = new Map(await Promise.all(ends));
  }
}
