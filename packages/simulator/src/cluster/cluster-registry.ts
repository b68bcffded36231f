/**
 * Which nodes a simulated cluster lets in, and what they tell each other beside the log; in place of the servers' list, which is a part of
 * the replicated state. So each node learns a little later that another one was struck off.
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
  /** By the number of a node that was struck off: from when on each other one knows. */
  readonly #decommissioned: Map<number, Map<number, number>> = new Map();

  constructor(options: ClusterRegistryOptions) {
    this.#options = options;
  }

  /** The node `by` knows at once. */
  decommission(node: number, by: number): void {
    if (this.#decommissioned.has(node)) return;
    const { scheduler, random, hosts } = this.#options;
    const known = hosts().map((host): readonly [number, number] => {
      return [host.node, scheduler.nowUs + (host.node === by ? 0 : random.below(lagUsMax))];
    });
    this.#decommissioned.set(node, new Map(known));
  }

  /** The node `by` asks the others: from the moment at which `answer` resolves, it knows what was so when it asked. */
  async read(by: number, answer: Promise<unknown>): Promise<void> {
    const decommissioned = [...this.#decommissioned.values()];
    await answer;
    const { nowUs } = this.#options.scheduler;
    for (const known of decommissioned) known.set(by, Math.min(nowUs, known.get(by) ?? nowUs));
  }

  /** Whether `by` would let the node in. */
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

  /** As the members say it. */
  reachedBy(member: number): number | undefined {
    const host = this.#options.hosts().find((each) => each.member === member);
    return host?.isReachable === true ? host.process?.chainVersionsReached : undefined;
  }
}
