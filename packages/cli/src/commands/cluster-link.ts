/**
 * Reaches a cluster through any of its nodes. Long-running commands need this, because the node that they were given
 * may be removed.
 */
import type { ClusterAnswer, ClusterRequest, ClusterStatus, NodeStatus } from "@quipu/cluster";
import { nodesIn, requireCluster, urlOf, withoutParameters } from "@quipu/connectors/gateway/discovery";
import { ClusterPin, hasCode, QuipuError } from "@quipu/core";
import { askCluster, type ClientEnvironment, fetchStatus } from "quipudb/admin/endpoint";

export class ClusterLink {
  readonly #told: readonly string[];
  readonly #pin: ClusterPin;
  readonly #environment: ClientEnvironment;
  /** The HTTP addresses to try, starting with the one that answered last. */
  #known: readonly string[];

  /** `endpoints`: HTTP addresses of one or more nodes, separated by commas. */
  constructor(endpoints: string, environment: ClientEnvironment) {
    const told = endpoints.split(",").map((each) => each.trim());
    this.#pin = ClusterPin.ofAddresses(told);
    this.#told = told.map(withoutParameters);
    this.#known = this.#told;
    this.#environment = environment;
  }

  /**
   * Returns the status of a ready node if there is one. Other nodes, for example removed ones, may have a stale view of
   * the cluster.
   */
  async status(): Promise<NodeStatus> {
    let unready: NodeStatus | undefined;
    let failure: unknown;
    for (const endpoint of this.#known) {
      try {
        const status = await fetchStatus(endpoint, this.#environment);
        requireCluster(this.#pin, endpoint, status);
        if (status.ready) {
          const found = nodesIn(status, endpoint).map(urlOf);
          this.#known = [...new Set([endpoint, ...found, ...this.#told])];
          return status;
        }
        unready ??= status;
      } catch (error) {
        if (!hasCode(error, "CONNECTION_LOST")) throw error;
        failure ??= error;
      }
    }
    if (unready === undefined) throw failure;
    return unready;
  }

  async ask(request: ClusterRequest): Promise<ClusterAnswer> {
    let failure: unknown;
    for (const endpoint of this.#known) {
      try {
        const { id } = this.#pin;
        return await askCluster(id === undefined ? endpoint : `${endpoint}?cluster=${id}`, request, this.#environment);
      } catch (error) {
        // The caller decides whether to retry. A retry goes to another node.
        this.#known = [...this.#known.filter((each) => each !== endpoint), endpoint];
        if (!hasCode(error, "CONNECTION_LOST")) throw error;
        failure ??= error;
      }
    }
    throw failure;
  }
}

export async function clusterOf(link: ClusterLink): Promise<ClusterStatus> {
  const { cluster } = await link.status();
  if (cluster !== null) return cluster;
  throw new QuipuError("INVALID_ARGUMENT", "this server is a standby and does not belong to a cluster");
}
