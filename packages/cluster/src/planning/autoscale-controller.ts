/**
 * Periodically asks the autoscaler how many nodes the cluster should have. It is active on the node that leads the
 * cluster, if an operator has turned autoscaling on. The result and the learned daily load pattern are stored in the
 * topology whenever the result changes, and at regular intervals.
 */
import type { Clock, Logger } from "@quipu/core";
import { Controller, type ControllerContext, longRestMs } from "@quipu/shard";
import { defaultAutoscaleSettings, recommend, type Recommendation } from "../autoscaler/autoscaler.ts";
import type { NodeReport } from "../peers/node-report.ts";
import type { AutoscalePolicy } from "../topology/planning.ts";
import type { Topology } from "../topology/topology.ts";

export interface AutoscaleControllerOptions extends ControllerContext {
  readonly topology: Topology;
  readonly isInCharge: () => boolean;
  readonly reports: () => ReadonlyMap<string, NodeReport>;
  /** Returns the number of nodes beyond which more would have nothing to do. */
  readonly usefulNodes: () => number;
  readonly clock: Pick<Clock, "setTimer" | "wallMs">;
  readonly log: Logger;
}

const checkIntervalMs = 2_000;
/** The interval at which the autoscaler's state is stored. If the leader dies, anything learned since then is lost. */
const storeMs = 600_000;
/** The number of passes that a new leader waits before it decides, so that it has reports from all nodes. */
const listenPasses = 5;

export class AutoscaleController {
  readonly #options: AutoscaleControllerOptions;
  readonly #loop: Controller;
  /** The latest result of the autoscaler. While it is undefined, the stored result applies. */
  #recommendation: Recommendation | undefined;
  #storedPolicy = "";
  #storedMs = 0;
  #passesInCharge = 0;

  constructor(options: AutoscaleControllerOptions) {
    this.#options = options;
    this.#loop = new Controller(options, {
      name: "autoscaler",
      restMs: longRestMs,
      wokenBy: "load",
      intervalMs: checkIntervalMs,
      reconcile: () => this.#reconcile(),
    });
  }

  /** The wanted number of nodes as of the last pass. Undefined on nodes that do not lead the cluster. */
  get recommendation(): Pick<Recommendation, "wanted" | "reason"> | undefined {
    return this.#recommendation && { wanted: this.#recommendation.wanted, reason: this.#recommendation.reason };
  }

  close(): Promise<void> {
    return this.#loop.close();
  }

  async #reconcile(): Promise<void> {
    const { topology, isInCharge, reports, clock, log } = this.#options;
    const policy = isInCharge() ? topology.planning.autoscale : null;
    this.#passesInCharge = policy === null ? 0 : this.#passesInCharge + 1;
    if (policy === null) this.#recommendation = undefined;
    if (policy === null || this.#passesInCharge < listenPasses) return;
    const nodes = [...reports().values()].flatMap(({ work }) => {
      if (work === undefined) return [];
      const { busyPercent, memoryMebibytes, memoryMebibytesMax } = work;
      return [{ busyShare: busyPercent / 100, memoryShare: memoryMebibytes / memoryMebibytesMax }];
    });
    const nowMs = clock.wallMs();
    const before = this.#recommendation ?? policy.recommendation ?? undefined;
    const limits = { min: policy.min, max: policy.max, useful: this.#options.usefulNodes() };
    const next = recommend(before, nowMs, nodes, limits, { ...defaultAutoscaleSettings, calmMs: policy.calmMs });
    this.#recommendation = next;
    const text = policyText(policy);
    const isNew = next.wanted !== policy.recommendation?.wanted || text !== this.#storedPolicy;
    if (!isNew && Math.abs(nowMs - this.#storedMs) < storeMs) return;
    if (isNew) log.info({ wanted: next.wanted, reason: next.reason }, "the autoscaler");
    await this.#store(next, text, nowMs).catch((error: unknown) => this.#loop.failed(error));
  }

  async #store(next: Recommendation, policy: string, nowMs: number): Promise<void> {
    await this.#options.topology.changePlanning((present) => {
      const { autoscale } = present;
      // An operator may have changed the autoscaler's limits meanwhile.
      if (autoscale === null || policyText(autoscale) !== policy) return present;
      return { ...present, autoscale: { ...autoscale, recommendation: next } };
    });
    this.#storedPolicy = policy;
    this.#storedMs = nowMs;
  }
}

function policyText({ min, max, calmMs }: AutoscalePolicy): string {
  return `${min} ${max} ${calmMs}`;
}
