/**
 * Makes a primary cluster refuse changes after its standby was promoted (docs/design/backup.md#standby). The standby
 * sends a notice, which is stored in the replicated state, so that every node knows of it, even after a restart.
 */
import { type ClusterAnswer, type ClusterRequest, SystemEntry } from "@quipu/cluster";
import { type Clock, QuipuError } from "@quipu/core";
import type { Closers } from "@quipu/platform/process/closers";
import { machinesOf, type WriteGate } from "@quipu/shard";
import { z } from "zod";
import type { NodeRuntime } from "../runtime/node-runtime.ts";

interface Successor {
  /**
   * The id of the cluster that was replaced. A restored copy of its state has another id, so the notice does not apply
   * to it.
   */
  readonly cluster: string;
  /** The time of the promotion. Null if this cluster accepts changes again. */
  readonly sinceMs: number | null;
  /** The id of the standby that was promoted. Only one standby may be promoted. */
  readonly by?: string | undefined;
}

const entry = new SystemEntry<Successor>(
  "successor",
  z.object({ cluster: z.string(), sinceMs: z.number().nullable(), by: z.string().optional() }),
);

/** The interval at which each node checks for a notice. */
const checkIntervalMs = 100;
/** The time within which every node that can commit learns of the notice. */
const knownToAllMs = 1_000;
/** The longest time that a node waits for the changes that it had already accepted. */
const drainMsMax = 4_000;

export class PromotionWatch {
  readonly #runtime: NodeRuntime;
  readonly #gate: WriteGate;
  readonly #clock: Pick<Clock, "setTimer" | "monotonicMs">;
  #sinceMs: number | undefined;

  constructor(runtime: NodeRuntime, gate: WriteGate, clock: Pick<Clock, "setTimer" | "monotonicMs">) {
    this.#clock = clock;
    this.#runtime = runtime;
    this.#gate = gate;
  }

  /** The wall-clock time at which the standby was promoted. Undefined if none was. */
  get sinceMs(): number | undefined {
    return this.#sinceMs;
  }

  /** The time after which clients have changed nothing. Infinity while they still can. */
  get lastChangeMs(): number {
    return (this.#sinceMs ?? Infinity) + knownToAllMs;
  }

  /** Starts the periodic check. Call it when the node serves, before its ports accept commands. */
  follow(closers: Closers): void {
    const look = (): void => {
      cancel = this.#clock.setTimer(checkIntervalMs, look);
      this.#look();
    };
    let cancel = (): void => undefined;
    look();
    closers.add("the watch for a successor", () => cancel());
  }

  #look(): void {
    const [first] = machinesOf(this.#runtime.handler);
    const successor = first === undefined ? undefined : entry.knownTo(first);
    const isReplaced = (successor?.sinceMs ?? null) !== null && successor?.cluster === this.#runtime.backup?.clusterId;
    if (isReplaced === (this.#gate.replaced !== undefined)) return;
    this.#sinceMs = isReplaced ? (successor?.sinceMs ?? 0) : undefined;
    this.#gate.replaced = this.#sinceMs === undefined ? undefined : replaced(this.#sinceMs);
  }

  /** Executes a request that concerns a promotion. Returns undefined for other requests, which go to the runtime. */
  operate(request: ClusterRequest): Promise<ClusterAnswer> | undefined {
    if (request.type === "retire") return this.#retire(request.cluster, request.by);
    if (request.type === "promoteStandby" && this.#gate.replaced !== undefined) return this.#resume(request.force);
    return undefined;
  }

  async #retire(cluster: string, by: string | undefined): Promise<ClusterAnswer> {
    const own = this.#runtime.backup?.clusterId ?? undefined;
    if (own === undefined) throw new QuipuError("OVERLOADED", "this node does not serve at present");
    if (own !== cluster) throw new QuipuError("CONFLICT", `this node belongs to cluster ${own}, not to ${cluster}`);
    const first = (present: Successor): Successor => {
      if (present.cluster !== cluster || present.sinceMs === null) return { cluster, sinceMs: Date.now(), by };
      if (present.by === undefined || present.by === by) return present;
      const since = new Date(present.sinceMs).toISOString();
      throw new QuipuError("CONFLICT", `another standby has taken over from it at ${since}`);
    };
    await entry.change(this.#runtime.handler, first, { cluster, sinceMs: null });
    await this.#until(() => this.#gate.replaced !== undefined, "this node has not applied the notice yet");
    const closedMs = this.#clock.monotonicMs();
    await this.#until(
      () => this.#gate.hasAnsweredUntil(closedMs),
      "this node still works on changes that it had accepted",
    );
    return { text: "this cluster accepts no changes any more, because another one has taken over" };
  }

  /** Waits until `holds` is true. Rejects with OVERLOADED and `text` after {@link drainMsMax}. */
  async #until(holds: () => boolean, text: string): Promise<void> {
    const deadlineMs = this.#clock.monotonicMs() + drainMsMax;
    for (this.#look(); !holds(); this.#look()) {
      if (this.#clock.monotonicMs() > deadlineMs) throw new QuipuError("OVERLOADED", text);
      await new Promise<void>((resolve) => void this.#clock.setTimer(checkIntervalMs / 10, resolve));
    }
  }

  async #resume(force: boolean): Promise<ClusterAnswer> {
    if (!force) throw this.#gate.replaced ?? new QuipuError("OVERLOADED", "retry");
    const none = { cluster: this.#runtime.backup?.clusterId ?? "", sinceMs: null };
    await entry.change(this.#runtime.handler, () => none, none);
    this.#look();
    return { text: "this cluster accepts changes again; make sure that the other one does not" };
  }
}

function replaced(sinceMs: number): QuipuError {
  const since = new Date(sinceMs).toISOString();
  const text = `another cluster has taken over from this one at ${since}: send changes there`;
  return new QuipuError("READ_ONLY", `${text}. If that was a mistake: quipu cluster promote-standby --force`);
}
