/**
 * Makes a primary cluster refuse changes and linearizable reads after its standby was promoted (docs/design/backup.md#standby). The standby
 * sends a notice, which is stored in the replicated state, so that every node knows of it, even after a restart.
 */
import { SystemEntry } from "@quipu/cluster";
import { type Clock, type Lineage, QuipuError, sleep } from "@quipu/core";
import {
  Controller,
  type ControllerMonitor,
  machinesOf,
  type RequestHandler,
  type WriteGate,
  longRestMs,
} from "@quipu/shard";
import type { CounterMachine } from "@quipu/state";
import { z } from "zod";
import { timeText } from "../common/context.ts";
import { predecessorsOf } from "../format/backup.ts";

type Successor = z.infer<typeof successorSchema>;

const successorSchema = z.object({
  /**
   * The id of the cluster that was replaced. A restored copy of its state has another id, so the notice does not apply
   * to it.
   */
  cluster: z.string(),
  /** The time of the promotion. Null if this cluster accepts changes again. */
  sinceMs: z.number().nullable(),
  /** The id of the standby that was promoted. Only one standby may be promoted. */
  by: z.string().optional(),
});

/** The entry of the system database that has the notice. */
const entry = new SystemEntry("successor", successorSchema);

/** Returns the time at which the cluster was replaced, if it was. `first` is the state of its first shard. */
function replacedSinceMs(cluster: string, first: CounterMachine): number | undefined {
  const successor = entry.knownTo(first);
  return successor?.cluster === cluster ? (successor.sinceMs ?? undefined) : undefined;
}

/** Returns the lineage of a cluster. `first` is the state of its first shard, or undefined while that is loading. */
export function lineageOf(id: string, first: CounterMachine | undefined): Lineage {
  if (first === undefined) return { id, complete: [], partial: [], isReplaced: false };
  return { id, ...predecessorsOf(first), isReplaced: replacedSinceMs(id, first) !== undefined };
}

/** Returns the error for the clients of a cluster that was replaced, otherwise undefined. */
export function refusalIfReplaced(cluster: string, first: CounterMachine): QuipuError | undefined {
  const sinceMs = replacedSinceMs(cluster, first);
  return sinceMs === undefined ? undefined : replaced(sinceMs);
}

export interface PromotionWatchOptions {
  readonly node: {
    readonly handler: RequestHandler;
    /** Undefined while the node does not serve. */
    readonly backup?: { readonly clusterId: string } | undefined;
  };
  readonly gate: WriteGate;
  readonly clock: Clock;
  readonly monitor?: ControllerMonitor | undefined;
}

/** The interval at which each node checks for a notice. */
const checkIntervalMs = 100;
/** The time within which every node that can commit learns of the notice. */
const knownToAllMs = 1_000;
/** The longest time that a node waits for the changes that it had already accepted. */
const drainMsMax = 4_000;

export class PromotionWatch {
  readonly #options: PromotionWatchOptions;
  #sinceMs: number | undefined;

  constructor(options: PromotionWatchOptions) {
    this.#options = options;
  }

  /** The wall-clock time at which the standby was promoted. Undefined if none was. */
  get sinceMs(): number | undefined {
    return this.#sinceMs;
  }

  /** The time after which clients have changed nothing. Infinity while they still can. */
  get lastChangeMs(): number {
    return (this.#sinceMs ?? Infinity) + knownToAllMs;
  }

  /** Starts the periodic check, and returns a function that stops it. Call it before the ports accept commands. */
  follow(): () => Promise<void> {
    const reconcile = (): void => this.#updateGate();
    reconcile();
    const controller = new Controller(this.#options, {
      name: "promotion watch",
      restMs: longRestMs,
      intervalMs: checkIntervalMs,
      reconcile,
    });
    return () => controller.close();
  }

  #updateGate(): void {
    const [first] = machinesOf(this.#options.node.handler);
    const { node, gate } = this.#options;
    const cluster = node.backup?.clusterId;
    // While one shard is loading, the others may serve, so the gate stays as it is.
    if (first === undefined || cluster === undefined) return;
    const sinceMs = replacedSinceMs(cluster, first);
    if (sinceMs === this.#sinceMs) return;
    this.#sinceMs = sinceMs;
    if (sinceMs === undefined) gate.open("replaced");
    else gate.close("replaced", replaced(sinceMs));
  }

  /**
   * Stores the notice that the standby `by` replaces `cluster`. Resolves to a text for the operator when this node
   * acknowledges no more changes. Rejects with ABORTED if this is another cluster, or another standby was promoted.
   */
  async retire(cluster: string, by: string | undefined): Promise<string> {
    const own = this.#options.node.backup?.clusterId ?? undefined;
    if (own === undefined) throw new QuipuError("OVERLOADED", "this node is not currently serving");
    if (own !== cluster) throw new QuipuError("ABORTED", `this node belongs to cluster ${own}, not to ${cluster}`);
    const first = (present: Successor): Successor => {
      if (present.cluster !== cluster || present.sinceMs === null)
        return { cluster, sinceMs: Math.round(this.#options.clock.wallMs()), by };
      if (present.by === undefined || present.by === by) return present;
      const since = timeText(present.sinceMs);
      throw new QuipuError("ABORTED", `another standby has taken over from it at ${since}`);
    };
    await entry.change(this.#options.node.handler, first, { cluster, sinceMs: null });
    await this.#until(
      () => this.#options.gate.errorOf("replaced") !== undefined,
      "this node has not applied the notice yet",
    );
    const closedMs = this.#options.clock.monotonicMs();
    await this.#until(
      () => this.#options.gate.hasAnsweredUntil(closedMs),
      "this node is still processing writes that it had accepted",
    );
    return "this cluster no longer accepts writes because another cluster has taken over";
  }

  /** Waits until `holds` is true. Rejects with OVERLOADED and `text` after {@link drainMsMax}. */
  async #until(holds: () => boolean, text: string): Promise<void> {
    const deadlineMs = this.#options.clock.monotonicMs() + drainMsMax;
    for (this.#updateGate(); !holds(); this.#updateGate()) {
      if (this.#options.clock.monotonicMs() > deadlineMs) throw new QuipuError("OVERLOADED", text);
      await sleep(this.#options.clock, checkIntervalMs / 10);
    }
  }

  /** Lets a replaced cluster accept changes again. Without `force`, it rejects with READ_ONLY. */
  async resume(force: boolean): Promise<string> {
    if (!force) throw this.#options.gate.errorOf("replaced") ?? new QuipuError("OVERLOADED", "retry");
    const none = { cluster: this.#options.node.backup?.clusterId ?? "", sinceMs: null };
    await entry.change(this.#options.node.handler, () => none, none);
    this.#updateGate();
    return "this cluster is accepting writes again; make sure that the other one is not";
  }
}

function replaced(sinceMs: number): QuipuError {
  const since = timeText(sinceMs);
  const text = `another cluster took over from this one at ${since}: send requests there, or read old values with Q.READMODE stale`;
  return new QuipuError("READ_ONLY", `${text}. If that was a mistake, run: quipu cluster promote-standby --force`);
}
