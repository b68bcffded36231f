/** Runs admin operations on a cluster of nodes that have no control plane. */
import type { TestCluster } from "@quipu/simulator/testing";
import { AdminContext } from "../src/admin/admin-context.ts";
import { execute, type LeaderRequest } from "../src/admin/execute.ts";
import type { Draft } from "../src/planner/draft.ts";
import type { NodeRegistry } from "../src/topology/node-registry.ts";

/** Returns a node registry of active nodes with these numbers, named n1, n2 and so on. */
export function registryOf(numbers: readonly number[]): NodeRegistry {
  const nodes = numbers.map((node) => ({ name: `n${node}`, node, address: { host: "h", port: node } }));
  return { nodes: nodes.map((node) => ({ ...node, state: "active" })), nextNode: Math.max(...numbers) + 1 };
}

/** Lists the hosts in the node registry, as the control plane would. */
export async function register(cluster: TestCluster): Promise<void> {
  const registry = registryOf(cluster.hosts.map(({ number }) => number));
  await cluster.result(leaderAdmin(cluster).topology.initialize({ registry }));
}

/** Returns the context of admin operations on the node that leads the cluster. */
export function leaderAdmin(cluster: TestCluster, draft?: Draft): AdminContext {
  const node = cluster.hosts.find((host) => host.node?.metadataGroup?.leadership.role === "leader")?.node;
  if (node === undefined) throw new Error("the cluster currently has no leader");
  return new AdminContext({
    ...{ node, clock: cluster.clock, kind: "cluster" },
    planning: () => ({ draft: () => draft, prepareForNode: () => Promise.resolve() }),
    askLeader: (request) => execute(request as LeaderRequest, leaderAdmin(cluster, draft)),
    peers: { nameOf: () => undefined, ask: () => undefined },
  });
}

/** Sends a request to the leader. Resolves to the text of its answer, or to its error. */
export function request(cluster: TestCluster, asked: LeaderRequest): Promise<string> {
  return execute(asked, leaderAdmin(cluster)).then(({ text }) => text, String);
}

/** Like {@link request}, and runs the cluster until the answer has come. */
export function operate(cluster: TestCluster, asked: LeaderRequest): Promise<string | undefined> {
  return cluster.result(request(cluster, asked));
}
