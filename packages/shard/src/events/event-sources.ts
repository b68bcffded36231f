/** The replicas of a node as sources of events. They are watched only while somebody wants keys. */
import type { Clock } from "@quipu/core";
import type { ShardMap } from "@quipu/routing";
import type { CounterMachine } from "@quipu/state";
import type { ClusterFailpoint } from "../common/failpoint.ts";
import { Interest, type Watcher } from "./interest.ts";
import { ShardEvents } from "./shard-events.ts";

/** The number of recent events that all replicas of a node remember together: some 15 MB. */
const journaledMax = 50_000;

export interface EventSourcesOptions {
  readonly clock: Pick<Clock, "setTimer">;
  readonly map: () => ShardMap;
  /** Returns the machine of each local replica by shard, also of those that do not serve. */
  readonly machines: () => ReadonlyMap<number, CounterMachine>;
  /** True if the shard has a local replica that keeps up with its log, as far as this node knows. */
  readonly isServing: (shard: number) => boolean;
  /** See {@link WatchedShards.isStandby}. */
  readonly isStandby?: boolean | undefined;
  readonly failpoint?: ClusterFailpoint | undefined;
}

export class EventSources {
  readonly #options: EventSourcesOptions;
  readonly #interest = new Interest();
  readonly #shards = new Map<number, ShardEvents>();

  constructor(options: EventSourcesOptions) {
    this.#options = options;
  }

  get map(): ShardMap {
    return this.#options.map();
  }

  /** Makes all replicas watch the keys. A reader must also join the source of each shard. */
  add(watcher: Watcher): void {
    const audience = this.#interest.add(watcher);
    this.refresh();
    if (audience.watchers.size === 1) for (const source of this.#shards.values()) source.widen(audience);
  }

  delete(watcher: Watcher): void {
    this.#interest.delete(watcher);
    for (const source of this.#shards.values()) source.leave(watcher);
    if (this.#interest.isEmpty) this.refresh();
  }

  /** Watches the present machines. If this is called before a new one applies a record, none of its events is missed. */
  refresh(): void {
    const { clock, isStandby, failpoint } = this.#options;
    const interest = this.#interest;
    const machines = interest.isEmpty ? undefined : this.#options.machines();
    for (const [shard, source] of this.#shards) {
      if (machines?.get(shard) === source.machine) continue;
      source.close();
      this.#shards.delete(shard);
    }
    const journalRoom = (): number => journaledMax / this.#shards.size;
    for (const [shard, machine] of machines ?? []) {
      if (this.#shards.has(shard)) continue;
      this.#shards.set(shard, new ShardEvents({ shard, machine, interest, clock, journalRoom, isStandby, failpoint }));
    }
  }

  /** Returns the source of the shard, if readers can rely on it. Otherwise its readers have to find another. */
  serving(shard: number): ShardEvents | undefined {
    const source = this.#shards.get(shard);
    // A frozen replica lacks no change, even if its log has no leader any more.
    const isComplete = source?.machine.isFrozen === true && !source.machine.isDiscarded;
    if (source === undefined || isComplete || this.#options.isServing(shard)) return source;
    source.dismiss();
    return undefined;
  }
}
