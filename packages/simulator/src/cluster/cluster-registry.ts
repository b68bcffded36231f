/**
 * The node registry of a simulated cluster: the nodes that it admits, and the information that they exchange outside
 * the log. The real registry is part of the replicated state, so here too each node learns of a decommissioning with a
 * delay.
 */
import type { Random } from "@quipu/core";
import type { Scheduler } from "../scheduler.ts";

const lagUsMax = 300_000;

interface RegistryHost {
  readonly node: number;
  readonly hasLeft: boolean;
  readonly isRetired: boolean;
  readonly member: number | undefined;
  readonly isReachable: boolean;
  readonly process: { readonly chainVersionsReached: number | undefined } | undefined;
}

export interface ClusterRegistryOptions {
  readonly scheduler: Scheduler;
  readonly random: Random;
  readonly hosts: () => readonly RegistryHost[];
}

export class ClusterRegistry {
  readonly #options: ClusterRegistryOptions;
  /** For each decommissioned node, the time at which each other node learns of it. */
  readonly #decommissioned: Map<number, Map<number, number>> = new Map();

  constructor(options: ClusterRegistryOptions) {
    this.#options = options;
  }

  /** Decommissions `node`. The node `by` knows at once, the others after a random delay. */
  decommission(node: number, by: number): void {
    if (this.#decommissioned.has(node)) return;
    const { scheduler, random, hosts } = this.#options;
    const known = hosts().map((host): readonly [number, number] => {
      return [host.node, scheduler.nowUs + (host.node === by ? 0 : random.below(lagUsMax))];
    });
    this.#decommissioned.set(node, new Map(known));
  }

  /**
   * Models a linearizable read by the node `by`: once `answer` resolves, it knows of every decommissioning before the
   * call.
   */
  async read(by: number, answer: Promise<unknown>): Promise<void> {
    const decommissioned = [...this.#decommissioned.values()];
    await answer;
    const { nowUs } = this.#options.scheduler;
    for (const known of decommissioned) known.set(by, Math.min(nowUs, known.get(by) ?? nowUs));
  }

  /** True if the node `by` would admit `node`. */
  admits(node: number, by: number): boolean {
    const fromUs = this.#decommissioned.get(node)?.get(by);
    return fromUs === undefined || this.#options.scheduler.nowUs < fromUs;
  }

  /** Nodes that are or may be in the cluster. */
  get nodes(): readonly number[] {
    const present = this.#options
      .hosts()
      .filter(({ isRetired, node }) => !isRetired && !this.#decommissioned.has(node));
    return present.map(({ node }) => node);
  }

  /** Returns the `chainVersionsReached` that a member reports, or undefined if it is unreachable. */
  reachedBy(member: number): number | undefined {
    const host = this.#options.hosts().find((each) => each.member === member);
    return host?.isReachable === true ? host.process?.chainVersionsReached : undefined;
  }
}
