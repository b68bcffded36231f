/**
 * Removes nodes that joined the cluster but never served, because their start failed or was interrupted. The leader
 * removes such a node once it has been unreachable for a while. Otherwise it would count as a lost node forever.
 */
import type { Clock, Logger } from "@quipu/core";
import type { ClusterAnswer } from "../admin/answer.ts";
import type { LeaderRequest } from "../admin/execute.ts";
import { hasNeverServed, type NodeRegistry } from "../topology/node-registry.ts";

export interface AbandonedJoinsOptions {
  readonly clock: Pick<Clock, "monotonicMs">;
  readonly log: Logger;
  /** Executes a request on this node, which leads the cluster. */
  readonly operate: (request: LeaderRequest) => Promise<ClusterAnswer>;
}

/**
 * The time after which an unreachable new node is removed. It is longer than a supervisor or a person needs to restart
 * a process.
 */
export const abandonedMs = 120_000;

export class AbandonedJoins {
  readonly #options: AbandonedJoinsOptions;
  /** The time since which each node that never served has been unreachable, by name. */
  readonly #awayMs: Map<string, number> = new Map();

  constructor(options: AbandonedJoinsOptions) {
    this.#options = options;
  }

  /**
   * Removes a node that has been away for too long. Rejects if that fails, and tries again only after another wait.
   * `nodeRegistry` is undefined on nodes that do not lead the cluster.
   */
  async reconcile(nodeRegistry: NodeRegistry | undefined, isReachable: (name: string) => boolean): Promise<void> {
    const nowMs = this.#options.clock.monotonicMs();
    const away = (nodeRegistry?.nodes ?? []).filter((node) => hasNeverServed(node) && !isReachable(node.name));
    for (const name of this.#awayMs.keys()) if (!away.some((node) => node.name === name)) this.#awayMs.delete(name);
    for (const { name } of away) if (!this.#awayMs.has(name)) this.#awayMs.set(name, nowMs);
    // One node per pass, since the others may come back while it is removed.
    const [name] = [...this.#awayMs].find(([, sinceMs]) => nowMs - sinceMs >= abandonedMs) ?? [];
    if (name !== undefined) await this.#remove(name);
  }

  async #remove(name: string): Promise<void> {
    const { operate, log, clock } = this.#options;
    try {
      await operate({ type: "drain", name, isCancelled: false });
      await operate({ type: "remove", name });
      const advice = "to rejoin, start it with an empty data directory";
      log.warn({ node: name }, `${name} joined but never became ready, so it was removed from the cluster; ${advice}`);
    } catch (error) {
      log.info({ node: name, error: String(error) }, `${name} joined but never became ready; it will be removed later`);
      throw error;
    } finally {
      // Restart the wait, since the local copy of the node registry may still list the node.
      this.#awayMs.set(name, clock.monotonicMs());
    }
  }
}
