/**
 * Carries out the splits that are stored in the topology (topology/shard-life.ts). Each pass derives the next step from
 * there, so another node continues if this one fails, and every announced split is completed.
 *
 *   1. copy in advance the data that will move to the new shard
 *   2. announce the split, which gives the new shard its number and its placement
 *   3. create its log, and let every replica open that
 *   4. append the split record to the shard's log
 *   5. update the shard map
 *
 * Every node copies the data, opens the logs of new shards, and learns the map. The leader of the shard's log does the
 * rest.
 */
import { QuipuError } from "@quipu/core";
import type { VirtualLog } from "@quipu/log";
import type { ShardMap, ShardSplit } from "@quipu/routing";
import { Controller, submit, longRestMs } from "@quipu/shard";
import { firstPositionAbove } from "../topology/log-beginning.ts";
import { newestBaseOf } from "../topology/chain-changes.ts";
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
      restMs: longRestMs,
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
    register.prune(this.#openedMs);
    shards.learn(register);
    if (shards.map.forgotten.merges === register.forgotten.merges) return register;
    // The node's own map follows change by change, and one of them is no longer known.
    this.close();
    const what = "this node has missed more shard merges than the cluster remembers";
    this.#options.onFatal(new QuipuError("ABORTED", `${what}. This process will exit and catch up at its next start.`));
    return undefined;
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
    const prepared = register.shards.filter((shard) => this.#prepare(register, shard));
    for (const shard of register.shards) {
      const split = register.splitOf(shard);
      const mayBegin = prepared.includes(shard) && this.#options.topology.placementOf(shard).split !== undefined;
      if ((split === undefined && !mayBegin) || !this.#leads(shard) || this.#loop.isClosed) continue;
      await this.#loop.attempt(async () => {
        if (split === undefined) await this.#options.topology.change({ type: "announceSplit", shard });
        else await this.#advance(register, split);
      }, shard);
    }
  }

  /**
   * Copies the data that the next split of this node's replica will move, or drops the copy if that split was cancelled.
   * Returns true once the replica has copied all but the latest changes.
   */
  #prepare(register: ShardMap, shard: number): boolean {
    const { shards, topology } = this.#options;
    const found = shards.find(shard);
    const replica = found?.isServing === true ? found.parts.replica : undefined;
    if (replica === undefined) return false;
    const { epoch } = replica.machine;
    const isNext = (split: ShardSplit): boolean => split.shard === shard && split.epoch === epoch + 1;
    const isCurrent = epoch === register.epochOf(shard);
    const split = isCurrent
      ? (register.splitOf(shard) ?? topology.placementOf(shard).split)
      : register.past.find(isNext);
    return replica.splitPreparer.prepare(split?.leaving);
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
      await topology.change({ type: "finishSplit", shard, child });
      return;
    }
    // The log may have jumped for a cancelled merge, and have no record there yet.
    const position = Math.max(replica.machine.appliedLsn, newestBaseOf(topology.state.chainOf(shard)));
    const { base } = await createLog(child, engine, firstPositionAbove(position));
    const openedMsAgo = clock.monotonicMs() - (this.#openedMs.get(child) ?? Infinity);
    if (openedMsAgo < openedMs || !this.#prepare(register, shard)) return;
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
    // ABORTED means that a transaction is changing a hold that the split would divide. It ends soon, and the next pass
    // retries.
    if (outcome.type === "error" && outcome.code !== "ABORTED") {
      throw new Error(`shard ${shard} cannot be split: ${outcome.code}`);
    }
  }
}
