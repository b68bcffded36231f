/**
 * `quipu dev --autoscale`: starts and stops processes on this machine to match the number of nodes that the cluster
 * wants.
 */
import type { ClusterRequest, ClusterStatus } from "@quipu/cluster";
import type { LocalCluster, LocalNode } from "@quipu/connectors/local-cluster/local-cluster";
import type { NodeProvider } from "@quipu/connectors/provisioner/node-provider";
import { Provisioner } from "@quipu/connectors/provisioner/provisioner";
import { QuipuError } from "@quipu/core";
import { NodeClock } from "@quipu/platform/ports/node-clock";
import { askCluster } from "quipudb-client/admin";

/**
 * Autoscaling limits that react fast enough to watch. A real cluster keeps a node for longer, because copying its
 * shards costs more.
 */
const limits = { min: 3, max: 7, calmSeconds: 20 };
const timeoutMs = 60_000;

export interface LocalProviderOptions {
  readonly cluster: LocalCluster;
  /** Called when a new node is running. The receiver must restart the node if it exits. */
  readonly started: (node: LocalNode) => void;
}

class LocalProvider implements NodeProvider {
  readonly name = "quipu dev";
  readonly #options: LocalProviderOptions;

  constructor(options: LocalProviderOptions) {
    this.#options = options;
  }

  async add(): Promise<string> {
    const node = await this.#options.cluster.prepareJoiner();
    await node.server.restart();
    this.#options.started(node);
    return node.name;
  }

  async remove(name: string): Promise<void> {
    await this.#options.cluster.discard(this.#options.cluster.node(name));
  }
}

export function localProvisioner(options: LocalProviderOptions, tell: (text: string) => void): Provisioner {
  const { cluster } = options;
  const ask = async (request: ClusterRequest): ReturnType<typeof askCluster> => {
    const node = cluster.nodes.find(({ server }) => server.isRunning);
    if (node === undefined) throw new QuipuError("OVERLOADED", "no node runs");
    return await askCluster(node.server.httpUrl, request, {});
  };
  const status = async (): Promise<ClusterStatus> => {
    const present = (await cluster.status())?.cluster;
    if (present === undefined || present === null) throw new QuipuError("OVERLOADED", "no node answers");
    if (present.planning.autoscale !== null) return present;
    await ask({ type: "autoscale", limits });
    return { ...present, planning: { ...present.planning, autoscale: { ...limits, wanted: null, reason: null } } };
  };
  const provider = new LocalProvider(options);
  const settings = { checkIntervalMs: 1_000, timeoutMs, lostMs: timeoutMs, pauseMsMin: 2_000 };
  return new Provisioner({ provider, status, ask, clock: new NodeClock(), tell, settings });
}
