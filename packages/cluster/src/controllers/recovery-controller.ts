/**
 * Carries out the recoveries that are stored in the topology (docs/design/shard-recovery.md). Each pass derives its work from
 * there and from the store, so it goes on after a crash.
 *
 *   every node     stops its replicas of these shards, and keeps their files
 *   the survivor   stores the new states (recovered-state.ts), and gives each shard a new log
 *
 * The replica controller then starts the survivor's replicas, and deletes the others.
 */
import { Controller, longRestMs } from "@quipu/shard";
import { liveShards } from "../topology/state.ts";
import { type RecoveredStateOptions, storeRecoveredStates } from "./recovered-state.ts";

export interface RecoveryControllerOptions extends Omit<RecoveredStateOptions, "isClosed"> {
  /** Called when the topology may have changed. */
  readonly onChange: () => void;
}

/** The interval at which a failed recovery is tried again. A new request is handled immediately. */
const retryMs = 2_000;

/** The background task that recovers shards from this node's copies. */
export class RecoveryController {
  readonly #options: RecoveryControllerOptions;
  readonly #loop: Controller;
  readonly #watch: { close(): void };
  /** The pass in progress. */
  #running: Promise<unknown> | undefined;
  /** The part of it that uses the disk. */
  #storing: Promise<unknown> = Promise.resolve();

  constructor(options: RecoveryControllerOptions) {
    this.#options = options;
    this.#loop = new Controller(options, {
      name: "shard recovery",
      restMs: longRestMs,
      intervalMs: retryMs,
      reconcile: () => this.#begin(),
    });
    this.#watch = options.topology.watch(() => {
      options.onChange();
      this.#begin();
    });
  }

  /** Stops the controller. It waits only for work on the disk. */
  async close(): Promise<void> {
    this.#watch.close();
    void this.#loop.close();
    await this.#storing.catch(() => undefined);
  }

  #begin(): void {
    if (this.#running !== undefined || this.#loop.isClosed) return;
    const { state } = this.#options.topology;
    // A parent comes before its children. Once their replicas have stopped, it could be stored without their keys.
    const recovering = liveShards(state)
      .filter((shard) => state.placementOf(shard).recovery !== undefined)
      .sort((left, right) => left - right);
    if (recovering.length === 0) return;
    this.#running = this.#loop.attempt(() => this.#reconcile(recovering)).finally(() => (this.#running = undefined));
  }

  async #reconcile(recovering: readonly number[]): Promise<void> {
    const { topology, member, clock } = this.#options;
    const own = recovering.filter((shard) => topology.placementOf(shard).recovery?.survivor === member);
    for (const shard of recovering) await (this.#storing = this.#stopReplica(shard, own.includes(shard)));
    const options = { ...this.#options, isClosed: () => this.#loop.isClosed };
    for (const shard of own) {
      // A child is recovered together with its parent.
      if (own.includes(topology.map?.originOf(shard)?.shard ?? 0) || this.#loop.isClosed) continue;
      await this.#loop.attempt(async () => {
        const storing = (this.#storing = storeRecoveredStates(shard, own, options));
        await topology.change({
          type: "finishRecovery",
          survivor: member,
          states: await storing,
          nowMs: clock.wallMs(),
        });
      }, shard);
    }
  }

  async #stopReplica(shard: number, isSurvivor: boolean): Promise<void> {
    const { shards, chainOf, topology } = this.#options;
    const replica = shards.find(shard);
    if (replica === undefined || this.#loop.isClosed || topology.placementOf(shard).recovery === undefined) return;
    // The new state is made from the files, and only a running replica can write them again.
    if (isSurvivor) await replica.parts.checkpointer?.verifyCounters().catch(() => undefined);
    // The replica may have applied segments that the others have dropped since. If this fails, the log has the rest.
    if (isSurvivor) await replica.parts.checkpointer?.lastCheckpoint().catch(() => undefined);
    chainOf(shard).follow(undefined);
    await shards.close(shard, "is being recovered; retry");
  }
}
