/**
 * Maintains the segment chains of a node's logs, once a second. It completes an engine switch whose initiator died, and
 * drops segments that no node needs any more. If a segment approaches a limit of its datastore, it
 * starts a new one on the same engine.
 */
import { Controller, type ControllerContext, longRestMs } from "@quipu/shard";
import type { LogView } from "../logs/log-view.ts";
import type { ShardLog } from "../logs/shard-log.ts";

export interface ChainControllerOptions extends ControllerContext {
  /** The logs, by shard. */
  readonly logs: ReadonlyMap<number, LogView>;
  readonly chainOf: (shard: number) => ShardLog;
}

/** The interval between two passes. */
const checkIntervalMs = 1_000;
/** A log's tail is checked only once in this many passes. Abandoned groups are searched as rarely. */
const passesPerTail = 5;

/** The background task that completes engine switches, drops trimmed segments and starts new ones. */
export class ChainController {
  readonly #options: ChainControllerOptions;
  readonly #loop: Controller;
  #passes = 0;

  constructor(options: ChainControllerOptions) {
    this.#options = options;
    this.#loop = new Controller(options, {
      name: "log chains",
      restMs: longRestMs,
      wokenBy: "load",
      intervalMs: checkIntervalMs,
      reconcile: () => this.#reconcile(),
    });
  }

  /** Stops the controller. It does not wait for a pass in progress, which ends when the logs are closed. */
  close(): void {
    void this.#loop.close();
  }

  /** Runs one pass. Shards are handled one at a time, because a switch of all shards is not urgent. */
  async #reconcile(): Promise<void> {
    this.#passes += 1;
    for (const [shard, view] of [...this.#options.logs]) {
      if (this.#loop.isClosed) return;
      const chain = this.#options.chainOf(shard);
      const hasPart = chain.hasReplica || (chain.groups?.groupsMade.length ?? 0) > 0;
      // Any node may complete a switch. The rest is up to the nodes that have a part of the log.
      if (hasPart || view.log.chain().next !== undefined)
        await this.#loop.attempt(() => this.#maintain(view, chain), shard);
    }
  }

  async #maintain(view: LogView, chain: ShardLog): Promise<void> {
    const { log } = view;
    // While the node rests, the next search is almost a minute away, and the group keeps a file of the log on disk.
    if (this.#passes % passesPerTail === 0 || chain.groups?.hasFoundUnused === true)
      await chain.groups?.dropAbandoned();
    if (log.chain().next !== undefined || this.#mayAskTail(view, chain)) await log.finishSealedChain();
    await log.dropTrimmed();
    // If another node was faster, passing `segment` makes this a no-op.
    const { segment } = view;
    if (segment === undefined || !log.needsRollover() || !chain.isLeader) return;
    await log.reconfigure(segment.engine, segment);
  }

  /**
   * True if this pass should check the tail for an unfinished switch. A node is told of new chains, so it checks rarely,
   * and only a single own log. The check would cost requests to a datastore, and the next caller notices the switch
   * anyway. A group that is quiesced is not sealed, and is left asleep.
   */
  #mayAskTail({ group }: LogView, chain: ShardLog): boolean {
    if (chain.groups === undefined || this.#options.logs.size > 1 || group?.isQuiesced === true) return false;
    return this.#passes % passesPerTail === 0;
  }
}
