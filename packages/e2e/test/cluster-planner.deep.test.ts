/**
 * The planner in a cluster of real processes: joining nodes get their share of the shards automatically, and a dead
 * node is replaced. Meanwhile clients count through every node, and each count is exact.
 */
import type { ClusterShardStatus, ClusterStatus } from "@quipu/cluster";
import { LocalCluster, type LocalNode } from "@quipu/connectors/local-cluster/local-cluster";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { afterEach, expect, test } from "vitest";

/** Long enough for a busy machine. */
const startTimeoutMs = 90_000;
const clusters: LocalCluster[] = [];
afterEach(() => {
  for (const cluster of clusters.splice(0)) cluster.killNow();
});

async function until(cluster: LocalCluster, holds: (status: ClusterStatus) => boolean): Promise<ClusterStatus> {
  const endMs = performance.now() + 2 * startTimeoutMs;
  for (;;) {
    const status = (await cluster.status())?.cluster ?? undefined;
    if (status !== undefined && holds(status)) return status;
    if (performance.now() > endMs) throw new Error(`waited in vain; last seen: ${JSON.stringify(status)}`);
    await new Promise((resolve) => setTimeout(resolve, 200));
  }
}

/** Shards that are not on every node have three replicas each, and every node has about as many. */
const areEven =
  (nodes: number) =>
  ({ shards }: Pick<ClusterStatus, "shards">): boolean => {
    const placed = shards.filter(({ shard }) => shard !== 0);
    if (placed.some(({ replicas, move }) => replicas.length !== 3 || move !== null)) return false;
    const counts = Array.from({ length: nodes }, (_, index) => replicasOn(`n${index + 1}`, placed));
    return Math.max(...counts) - Math.min(...counts) <= 2;
  };

function replicasOn(name: string, shards: readonly ClusterShardStatus[]): number {
  return shards.filter(({ replicas }) => replicas.includes(name)).length;
}

/** Counts on some keys, one command after another. Any error or wrong reply fails the test. */
async function count(node: LocalNode, isOver: () => boolean): Promise<void> {
  const connection = await RawConnection.open(node.server.respPort);
  for (let value = 1; !isOver(); value++) {
    for (let key = 0; key < 16; key++) {
      const name = `${node.name}:${key}`;
      expect(await connection.ask("INCR", name), name).toBe(value);
    }
  }
  connection.close();
}

test("nodes that join get their part of the shards while clients count", { timeout: 400_000 }, async () => {
  const extraArguments = ["--shards", "9"];
  const cluster = await LocalCluster.prepare({
    directory: temporaryDirectory(),
    nodes: 3,
    startTimeoutMs,
    extraArguments,
  });
  clusters.push(cluster);
  await cluster.startNodes();
  let isOver = false;
  const clients = cluster.nodes.map((node) => count(node, () => isOver));
  for (const joins of [4, 5]) {
    const node = await cluster.prepareJoiner();
    await node.server.restart();
    clients.push(count(node, () => isOver));
    await until(cluster, areEven(joins));
  }
  isOver = true;
  await Promise.all(clients);
  const { stdout } = await runCli(["shards", "--endpoint", (cluster.nodes[4] as LocalNode).server.httpUrl]);
  expect(stdout).toMatch(/^ +8 +14564-16383 +n\d +\d+ +n\d, n\d, n\d /m);
});
