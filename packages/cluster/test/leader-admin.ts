/** Runs admin operations on a cluster of nodes that have no control plane. */
import type { TestCluster } from "@quipu/simulator/testing";
import { AdminContext } from "../src/admin/admin-context.ts";
import type { Draft } from "../src/planner/draft.ts";

/** Lists the hosts in the node registry as n1, n2 and so on, as the control plane would. */
export async function register(cluster: TestCluster): Promise<void> {
  const nodes = cluster.hosts.map(({ number: node }) => ({
    name: `n${node}`,
    node,
    address: { host: "h", port: node },
  }));
  await cluster.result(leaderAdmin(cluster).topology.initialize({ registry: { nodes, nextNode: nodes.length + 1 } }));
}

/** Returns the context of admin operations on the node that leads the cluster. */
export function leaderAdmin({ hosts, clock }: TestCluster, draft?: Draft): AdminContext {
  const node = hosts.find((host) => host.node?.metadataGroup?.leadership.role === "leader")?.node;
  if (node === undefined) throw new Error("the cluster has no leader");
  return new AdminContext({
    ...{ node, clock, kind: "cluster" },
    reports: () => hosts.flatMap((host) => (host.node?.openShards === undefined ? [] : [host.node])),
    draft: () => draft,
    askLeader: () => Promise.reject(new Error("these nodes forward no requests")),
    peers: { nameOf: () => undefined, ask: () => undefined },
  });
}
