/** Starts clusters with a control plane, and does what their operators do. */
import type { ClusterNodeOptions } from "@quipu/cluster";
import { OperatedCluster } from "@quipu/simulator/testing";
import { expect, onTestFinished } from "vitest";

interface Setup extends Partial<Pick<ClusterNodeOptions, "initialEngine">> {
  /** The number of initial members. */
  readonly nodes: number;
  /** The number of nodes that join next. A single one remains a learner. */
  readonly joined?: number;
}

/** Starts a cluster of two shards that node 1 leads. A key of shard 1 is counted once. Two more hosts may join later. */
export async function started({ nodes, joined = 0, ...options }: Setup): Promise<OperatedCluster> {
  const cluster = new OperatedCluster(nodes + joined + 2, options, nodes);
  onTestFinished(() => cluster.allFine());
  await cluster.startAll();
  await cluster.elect("metadata", 1);
  for (let number = nodes + 1; number <= nodes + joined; number++) await cluster.result(cluster.start(number));
  expect(await count(cluster, 1)).toBe("1:1");
  return cluster;
}

/** Adds 1 to a key of shard 1 through a node. */
export function count(cluster: OperatedCluster, through: number): Promise<string> {
  return cluster.count(through, cluster.keyOf(1));
}

/** Removes a node, and switches it off the moment that the answer allows it, together with the `failing` nodes. */
export async function remove(cluster: OperatedCluster, node: number, failing: readonly number[] = []): Promise<void> {
  expect(await cluster.request(1, { type: "remove", name: `n${node}` })).toContain("you can stop its process");
  for (const each of [node, ...failing]) cluster.crash(each);
}

/** Moves shard 1, and waits until the new nodes have it. The old ones may still have their data. */
export async function move(cluster: OperatedCluster, nodes: readonly number[]): Promise<void> {
  const to = nodes.map((node) => `n${node}`);
  expect(await cluster.operate(1, { type: "moveShard", shard: 1, to })).toContain(`has its replicas on ${to[0]}`);
}

/** Holds all frames of the log of shard 1 until it has no leader, so that its members cannot change. */
export async function stallLog(cluster: OperatedCluster): Promise<{ release(): void }> {
  await count(cluster, 1);
  const held = cluster.holdFrames({ log: 1 });
  await cluster.until(() => cluster.hosts.every(({ number }) => !cluster.leads(1, number)));
  return held;
}

export function restart(cluster: OperatedCluster, node: number): void {
  cluster.crash(node);
  void cluster.start(node);
}

/** True if node `number` knows `node` as a member of the cluster. */
export function isMember(cluster: OperatedCluster, node: number, number = 1): boolean {
  return cluster.members("metadata", number).all.includes(node);
}
