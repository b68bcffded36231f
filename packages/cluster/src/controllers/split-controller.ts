/**
 * Executes the splits that are announced in the cluster's metadata (docs/design/sharding.md#splits). Each pass derives
 * the next step from the metadata, so another node continues if this one fails, and every announced split is completed.
 *
 *   1. pin the shard, so that it does not move
 *   2. give the new shard a placement and a log
 *   3. let every replica open that log
 *   4. append the split record to the shard's log
 *   5. update the shard map
 *   6. unpin the shard
 *
 * Every node opens the logs of new shards, learns the map, and copies in advance the data that will move to the new
 * shard. The leader of the shard's log does the rest.
 */
import { QuipuError } from "@quipu/core";
import type { VirtualLog } from "@quipu/log";
import type { ShardMap, ShardSplit } from "@quipu/routing";
import { Controller, submit } from "@quipu/shard";
import { firstPositionAbove } from "../logs/log-beginning.ts";
import { everywhere, isMoving, type Placement } from "../topology/placement.ts";
import type { ClusterControllerContext } from "./controller-context.ts";

export interface SplitControllerOptions extends ClusterControllerContext {
  /**
   * Creates the log of a new shard with `base` as its first position, unless it exists. Resolves to its actual first
   * position.
   */
  readonly createLog: (shard: number, engine: string, base: number) => Promise<{ readonly base: number }>;
  /** Opens the log of a shard. Returns undefined if the shard has no log yet. */
  readonly open: (shard: number) => Promise<VirtualLog> | undefined;
  readonly onLog: (shard: number, log: VirtualLog) => void;
}

const checkIntervalMs = 100;
/**
 * The delay between opening the new shard's log and splitting. The other replicas open the log meanwhile, which
 * shortens the pause for clients.
 */
const openedMs = 500;

/** The background task that executes announced splits. */
export class SplitController {
  readonly #options: SplitControllerOptions;
  readonly #loop: Controller;
  readonly #watch: { close(): void };
  /** The shards whose logs are being opened. */
  readonly #opening = new Set<number>();
  /** The time at which this node opened the log of each new shard. */
  readonly #openedMs = new Map<number, number>();

  constructor(options: SplitControllerOptions) {
    this.#options = options;
    this.#loop = new Controller(options, {
      name: "splits",
      intervalMs: checkIntervalMs,
      reconcile: () => this.#reconcile(),
    });
    this.#watch = options.topology.watch(() => this.#learn());
    this.#learn();
  }

  /** Stops the controller. It does not wait for a pass in progress, which ends when the logs are closed. */
  close(): void {
    this.#watch.close();
    void this.#loop.close();
  }

  /**
   * Passes the cluster's shard map to this node's shards, and opens the logs of new shards. Returns the map, if it is
   * known.
   */
  #learn(): ShardMap | undefined {
    const { topology, shards, logs } = this.#options;
    const register = topology.map;
    if (register === undefined) return undefined;
    for (const { child } of [...register.past, ...register.splits]) if (!logs.has(child)) this.#open(child);
    shards.learn(register);
    if (shards.map.forgotten.merges === register.forgotten.merges) return register;
    // The node's own map follows change by change, and one of them is no longer known.
    this.close();
    const what = "this node has missed more merges of shards than the cluster remembers";
    this.#options.onFatal(new QuipuError("CONFLICT", `${what}. This process ends; at its next start it catches up.`));
    return undefined;
  }

  #hasLog(shard: number): boolean {
    const { logs } = this.#options;
    if (!logs.has(shard)) this.#open(shard);
    return logs.has(shard) || this.#opening.has(shard);
  }

  #open(shard: number): void {
    const { open, onLog, shards, chainOf, clock, topology } = this.#options;
    const hasEnded = (): boolean => topology.map?.hasEnded(shard) === true;
    if (this.#opening.has(shard) || this.#loop?.isClosed === true || hasEnded()) return;
    const opened = open(shard);
    if (opened === undefined) return;
    this.#opening.add(shard);
    opened
      .then(
        (log) => {
          if (hasEnded()) return;
          onLog(shard, log);
          this.#openedMs.set(shard, clock.monotonicMs());
          const chain = chainOf(shard);
          if (this.#loop.isClosed || !chain.hasReplica) return;
          shards.expect(shard, log);
          chain.follow(shards.find(shard));
        },
        (error: unknown) =>
          error instanceof QuipuError ? this.#loop.failed(error, shard) : this.#options.onFatal(error),
      )
      .finally(() => this.#opening.delete(shard));
  }

  async #reconcile(): Promise<void> {
    const register = this.#learn();
    if (register === undefined) return;
    for (const split of register.splits) this.#prepare(split);
    for (const split of register.splits) {
      if (this.#loop.isClosed) return;
      if (this.#leads(split.shard)) await this.#loop.attempt(() => this.#advance(register, split), split.shard);
    }
    for (const shard of register.shards) {
      const { topology } = this.#options;
      const { pinnedFor } = topology.placementOf(shard);
      const isDone = register.shards.includes(pinnedFor) || register.hasEnded(pinnedFor);
      if (pinnedFor === 0 || !isDone || !this.#leads(shard)) continue;
      const unpin = (now: Placement): Placement => (now.pinnedFor === pinnedFor ? { ...now, pinnedFor: 0 } : now);
      await this.#loop.attempt(() => topology.changePlacement(shard, unpin), shard);
    }
  }

  /**
   * Starts copying the data that will move. Returns true once this node's replica has copied all but the latest
   * changes.
   */
  #prepare(split: ShardSplit): boolean {
    const shard = this.#options.shards.find(split.shard);
    return shard?.isServing === true && shard.parts.replica?.splitPreparer.prepare(split) === true;
  }

  #leads(shard: number): boolean {
    return this.#options.logs.has(shard) && this.#options.chainOf(shard).isLeader;
  }

  /** Takes the next step of a split. */
  async #advance(register: ShardMap, split: ShardSplit): Promise<void> {
    const { topology, shards, logs, clock, createLog } = this.#options;
    const { shard, child, epoch } = split;
    const replica = shards.find(shard);
    const engine = logs.get(shard)?.segment?.engine;
    if (replica?.isServing !== true || engine === undefined) return;
    if (replica.machine.epoch >= epoch) {
      await topology.changeMap((present) => present.divide(child));
      return;
    }
    const placement = topology.placementOf(shard);
    if (isMoving(placement)) return;
    if (placement.pinnedFor !== child || !this.#hasLog(child)) {
      const inherited = childPlacement(await this.#pin(shard, child), shard);
      // Another node may have completed the split meanwhile, and the new shard may have moved.
      await topology.changePlacement(child, (present) => (this.#hasLog(child) ? present : inherited));
    }
    const { base } = await createLog(child, engine, firstPositionAbove(replica.machine.appliedLsn));
    const openedMsAgo = clock.monotonicMs() - (this.#openedMs.get(child) ?? Infinity);
    if (openedMsAgo < openedMs || !this.#prepare(split)) return;
    const { leaving, isPlanned } = split;
    const staying = register.slotsOf(shard).without(leaving);
    const { outcome } = await submit(replica.handler, {
      type: "split",
      child,
      epoch,
      base: base - 1,
      leaving,
      staying,
      isPlanned,
    });
    // CONFLICT means that a transaction is changing a hold that the split would divide. It ends soon, and the next pass
    // retries.
    if (outcome.type === "error" && outcome.code !== "CONFLICT") {
      throw new Error(`shard ${shard} cannot be split: ${outcome.code}`);
    }
  }

  /** Pins the shard for a split, and resolves to its placement. Rejects with OVERLOADED if a move has begun first. */
  #pin(shard: number, child: number): Promise<Placement> {
    const { topology } = this.#options;
    return topology.changePlacement(shard, (present) => {
      // Another node may have completed this split meanwhile.
      if (topology.map?.splitOf(shard)?.child !== child) return present;
      if (!isMoving(present)) return { ...present, pinnedFor: child };
      throw new QuipuError("OVERLOADED", `shard ${shard} is being moved, and is split afterwards`);
    });
  }
}

/** Returns the placement of a split child: the same nodes as its parent. */
function childPlacement({ isEverywhere, nodes, sinceMs }: Placement, parent: number): Placement {
  return { ...everywhere, isEverywhere, nodes, sinceMs, reason: `it was split from shard ${parent}` };
}
