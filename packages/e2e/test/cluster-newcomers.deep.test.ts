/**
 * Real clusters whose leader is unknown to another node, because that node's settings and disk are older than the
 * leader's membership. The node must still find its way back to the cluster.
 */
import type { ClusterStatus } from "@quipu/cluster";
import { ChildServer, LocalCluster, type LocalNode } from "@quipu/connectors/local-cluster/local-cluster";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { afterEach, expect, test } from "vitest";

/** Long enough for a busy machine. */
const startTimeoutMs = 60_000;
const running: { killNow(): void }[] = [];
afterEach(() => {
  for (const each of running.splice(0)) each.killNow();
});

async function prepare(nodes: number, initialMembers: number): Promise<LocalCluster> {
  const cluster = await LocalCluster.prepare({
    directory: temporaryDirectory(),
    nodes,
    initialMembers,
    startTimeoutMs,
  });
  running.push(cluster);
  return cluster;
}

/** Repeats a request while the cluster has no leader, as an operator would. */
async function operate({ server }: LocalNode, ...words: readonly string[]): Promise<void> {
  const endMs = performance.now() + startTimeoutMs;
  for (;;) {
    const { code, stderr } = await runCli(["cluster", ...words, "--endpoint", server.httpUrl]);
    if (code === 0) return;
    if (performance.now() > endMs) throw new Error(stderr);
  }
}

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

/** Two nodes, which become voters together. */
async function join(cluster: LocalCluster, first: LocalNode, newcomers: readonly LocalNode[]): Promise<void> {
  for (const newcomer of newcomers) await add(first, newcomer);
  await Promise.all(newcomers.map(({ server }) => server.restart()));
  await whenStatus(cluster, first, ({ nodes }) => {
    const voters = nodes.filter(({ membership }) => membership === "voter").map(({ name }) => name);
    return newcomers.every(({ name }) => voters.includes(name));
  });
}

const add = (first: LocalNode, { name, peerPort }: LocalNode): Promise<void> =>
  operate(first, "add", `${name}=127.0.0.1:${peerPort}`);

test("a new node joins a cluster whose leader is not in its list", { timeout: 200_000 }, async () => {
  const cluster = await prepare(4, 1);
  await cluster.startNodes(1);
  const [one, two, three, four] = cluster.nodes as readonly [LocalNode, LocalNode, LocalNode, LocalNode];
  await add(one, two);
  await join(cluster, one, [three, four]);
  await operate(one, "transfer-leadership", three.name);
  // The list from the time when the node was added, before there were others.
  const list = [one, two].map(({ name, peerPort }) => `${name}=127.0.0.1:${peerPort}`).join(",");
  const secret = ["--cluster-secret-file", cluster.secretFile];
  const late = await ChildServer.prepare({
    dataDirectory: two.dataDirectory,
    startTimeoutMs,
    extraArguments: ["--name", two.name, "--peer-port", String(two.peerPort), "--cluster-peers", list, ...secret],
  });
  running.push(late);
  await late.restart();
  expect(await RawConnection.askOnce(late.respPort, "INCR", "a")).toBe(1);
});

test("a node that was down rejoins a cluster whose leader is newer", { timeout: 200_000 }, async () => {
  const cluster = await prepare(5, 3);
  await cluster.startNodes(3);
  const [one, two, , four, five] = cluster.nodes as readonly [LocalNode, LocalNode, LocalNode, LocalNode, LocalNode];
  // The node registry on its disk does not contain the newer node.
  await operate(one, "promote", two.name);
  await whenStatus(cluster, two, ({ nodes }) => nodes.length === 3 && nodes.every(({ node }) => node !== null));
  await two.server.stop("SIGTERM");
  await join(cluster, one, [four, five]);
  await operate(one, "transfer-leadership", four.name);
  await two.server.restart();
  expect(await RawConnection.askOnce(two.server.respPort, "INCR", "a")).toBe(1);
});
