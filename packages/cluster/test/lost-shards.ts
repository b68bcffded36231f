/** Starts five nodes with a shard on three of them, loses two, and recovers the shard as an operator does. */
import type { ClusterNodeOptions } from "@quipu/cluster";
import { submit } from "@quipu/shard";
import { OperatedCluster } from "@quipu/simulator/testing";
import type { Command, OutcomeValue } from "@quipu/state";
import { expect, onTestFinished } from "vitest";

/** Shard 1 is on n4, which leads it, n5 and n3. Any other shard is on all nodes. A sixth host may join later. */
export async function fiveNodes(options: Partial<ClusterNodeOptions> = {}): Promise<OperatedCluster> {
  const cluster = new OperatedCluster(6, options, 5);
  onTestFinished(() => cluster.allFine());
  await placeShard(cluster);
  return cluster;
}

/** Starts the nodes, and places shard 1 as {@link fiveNodes} describes. */
export async function placeShard(cluster: OperatedCluster): Promise<void> {
  await cluster.startAll();
  await cluster.elect("metadata", 1);
  await cluster.place(1, [4, 5, 3]);
  await cluster.untilMoved(1, [3, 4, 5]);
  await cluster.elect(1, 4);
}

/** Switches nodes off, and waits until the others have noticed. */
export async function lose(cluster: OperatedCluster, ...nodes: readonly number[]): Promise<void> {
  for (const node of nodes) cluster.crash(node);
  await cluster.run(3_000);
}

export function askToRecover(
  cluster: OperatedCluster,
  shard: number,
  acceptDataLoss: boolean,
): Promise<string | undefined> {
  return cluster.operate(2, { type: "recoverShard", shard, skip: 1_000, acceptDataLoss });
}

/** Recovers a shard, and waits until n3 serves it. */
export async function recover(cluster: OperatedCluster, shard: number = 1): Promise<void> {
  expect(await askToRecover(cluster, shard, true)).toContain(`shard ${shard} was recovered and has one replica, on n3`);
  await cluster.until(() => cluster.serving(shard).includes(3));
}

export async function write(
  cluster: OperatedCluster,
  through: number,
  shard: number,
  command: Command,
): Promise<OutcomeValue | undefined> {
  return (await cluster.result(submit(cluster.host(through).up.shards.handler(shard), command)))?.outcome;
}
