/**
 * Real clusters whose nodes have different addresses from those in the node registry, and a node that was replaced
 * while it was down.
 */
import { rmSync } from "node:fs";
import type { ClusterStatus } from "@quipu/cluster";
import { isWhole, LocalCluster, type LocalNode } from "@quipu/connectors/local-cluster/local-cluster";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { copyWithoutLock, temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { afterEach, expect, test } from "vitest";

/** Long enough for a busy machine. */
const startTimeoutMs = 60_000;
const clusters: LocalCluster[] = [];
afterEach(() => {
  for (const cluster of clusters.splice(0)) cluster.killNow();
});

async function prepare(directory: string): Promise<LocalCluster> {
  const cluster = await LocalCluster.prepare({ directory, nodes: 3, startTimeoutMs });
  clusters.push(cluster);
  return cluster;
}

const ask = ({ server }: LocalNode, ...words: readonly string[]): Promise<unknown> =>
  RawConnection.askOnce(server.respPort, ...words);

/** Polls the status of the cluster at `from`. After the timeout, fails with the last status. */
async function whenStatus(
  cluster: LocalCluster,
  from: LocalNode,
  holds: (status: ClusterStatus) => boolean,
): Promise<void> {
  const endMs = performance.now() + startTimeoutMs;
  for (;;) {
    const status = (await cluster.status([from]))?.cluster ?? undefined;
    if (status !== undefined && holds(status)) return;
    if (performance.now() > endMs) throw new Error(`${from.name} says ${JSON.stringify(status)}`);
    await new Promise((resolve) => setTimeout(resolve, 100));
  }
}

/**
 * The leader of a new cluster stores the node registry shortly after it starts to serve; until then, operators are told
 * that there is none.
 */
async function whenRegistryIsWritten({ name, server }: LocalNode): Promise<void> {
  await operate(server.httpUrl, "promote", name);
}

/** Repeats a request while the cluster has no leader, as an operator would. */
async function operate(endpoint: string, ...words: readonly string[]): Promise<void> {
  const endMs = performance.now() + startTimeoutMs;
  for (;;) {
    const { code, stderr } = await runCli(["cluster", ...words, "--endpoint", endpoint]);
    if (code === 0) return;
    if (performance.now() > endMs) throw new Error(stderr);
  }
}

test(
  "a cluster whose nodes all have new addresses continues, and stores the new addresses",
  { timeout: 200_000 },
  async () => {
    const directory = temporaryDirectory();
    const before = await prepare(directory);
    await before.startNodes();
    expect(await ask(before.nodes[0] as LocalNode, "INCRBY", "kept", "5")).toBe(5);
    await whenRegistryIsWritten(before.nodes[0] as LocalNode);
    await before.stop();
    const after = await prepare(directory);
    const [first] = after.nodes as readonly [LocalNode];
    const old = before.nodes.map(({ peerPort }) => `127.0.0.1:${peerPort}`);
    const started: Promise<void>[] = [];
    // Start the nodes one after another, while each still has the old registry. Once the last one runs, the cluster may
    // store the new addresses at any moment.
    for (const node of after.nodes) {
      started.push(node.server.restart());
      if (node === after.nodes.at(-1)) break;
      await whenStatus(
        after,
        node,
        (cluster) =>
          cluster.id !== null && cluster.nodes.some(({ address }) => address !== null && old.includes(address)),
      );
    }
    await Promise.all(started);
    const expected = after.nodes.map(({ peerPort }) => `127.0.0.1:${peerPort}`);
    await whenStatus(after, first, (cluster) => {
      return isWhole(cluster, 3) && expected.every((address) => cluster.nodes.some((node) => node.address === address));
    });
    for (const node of after.nodes) expect(await ask(node, "GET", "kept")).toBe("5");
  },
);

test("set-address changes the address of a stopped node", async () => {
  const cluster = await prepare(temporaryDirectory());
  await cluster.startNodes();
  const [first, , moved] = cluster.nodes as readonly [LocalNode, LocalNode, LocalNode];
  await whenRegistryIsWritten(first);
  await moved.server.stop("SIGTERM");
  const address = `127.0.0.2:${moved.peerPort}`;
  await operate(first.server.httpUrl, "set-address", `${moved.name}=${address}`);
  await whenStatus(cluster, first, ({ nodes }) => nodes.find(({ name }) => name === moved.name)?.address === address);
});

test(
  "a replaced node with its old disk reports the reason, and joins with an empty disk",
  { timeout: 200_000 },
  async () => {
    const cluster = await prepare(temporaryDirectory());
    await cluster.startNodes();
    const [first] = cluster.nodes as readonly [LocalNode];
    await whenStatus(cluster, first, (status) => isWhole(status, 3));
    const leader = (await cluster.leader()) as LocalNode;
    const node = cluster.nodes.find((each) => each !== leader) as LocalNode;
    await node.server.stop("SIGKILL");
    copyWithoutLock(node.dataDirectory, `${node.dataDirectory}.old`);
    // It may have been the leader of the cluster, even if it did not lead the log.
    await operate(leader.server.httpUrl, "replace", node.name, "--force");
    const restarted = node.server.restart();
    restarted.catch(() => undefined);
    await whenStatus(cluster, node, ({ waitingFor }) => waitingFor?.includes("was replaced or removed") === true);
    await node.server.stop("SIGKILL");
    await expect(restarted).rejects.toThrow("exited");
    rmSync(node.dataDirectory, { recursive: true });
    await node.server.restart();
    await whenStatus(cluster, leader, (status) => isWhole(status, 3));
  },
);
