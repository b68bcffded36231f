/**
 * Real processes: shards move from node to node while clients write through all nodes, and nodes are killed meanwhile.
 */
import type { ClusterShardStatus } from "@quipu/cluster";
import { LocalCluster, type LocalNode } from "@quipu/connectors/local-cluster/local-cluster";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { afterEach, expect, test } from "vitest";

/** Long enough for a busy machine. */
const startTimeoutMs = 60_000;
const clusters: LocalCluster[] = [];
afterEach(() => {
  for (const cluster of clusters.splice(0)) cluster.killNow();
});

/** Repeats the command until it succeeds: a node may be down, or the cluster between two leaders. */
async function operate(cluster: LocalCluster, ...words: readonly string[]): Promise<string> {
  const endMs = performance.now() + 3 * startTimeoutMs;
  for (let attempt = 0; ; attempt++) {
    const { server } = cluster.nodes[attempt % cluster.nodes.length] as LocalNode;
    const { code, stdout, stderr } = await runCli([...words, "--endpoint", server.httpUrl]);
    if (code === 0) return stdout;
    if (performance.now() > endMs) throw new Error(stderr);
  }
}

const keys = Array.from({ length: 30 }, (_, number) => `stock:${number}`);

test(
  "every counter is exact after moves with kill -9, and after a node was drained and removed",
  { timeout: 600_000 },
  async () => {
    const extraArguments = ["--shards", "3"];
    const cluster = await LocalCluster.prepare({
      directory: temporaryDirectory(),
      nodes: 5,
      startTimeoutMs,
      extraArguments,
    });
    clusters.push(cluster);
    await cluster.startNodes();

    const wanted = new Map(keys.map((key) => [key, 0]));
    let isOver = false;
    // Each addition has an id and is repeated until it has a reply, at another node each time.
    const client = async (number: number): Promise<void> => {
      for (let request = 0, attempt = number; !isOver; request++) {
        const key = keys[(request * 7 + number) % keys.length] as string;
        for (let isDone = false; !isDone; attempt++) {
          const { server } = cluster.nodes[attempt % cluster.nodes.length] as LocalNode;
          const id = `${number}-${request}`;
          const reply = await RawConnection.askOnce(server.respPort, "Q.ONCE", id, "INCR", key).catch(() => undefined);
          isDone = typeof reply === "number";
        }
        wanted.set(key, (wanted.get(key) as number) + 1);
      }
    };
    const clients = Array.from({ length: 6 }, (_, number) => client(number));

    await operate(cluster, "shards", "move", "1", "--to", "n1,n2,n3");
    const moves = [
      ["1", "n4,n5,n3"],
      ["2", "n2,n4,n5"],
      ["1", "n1,n2,n5"],
    ] as const;
    for (const [turn, [shard, to]] of moves.entries()) {
      const moved = operate(cluster, "shards", "move", shard, "--to", to);
      const victim = cluster.nodes[(turn * 2) % 5] as LocalNode;
      await new Promise((resolve) => setTimeout(resolve, 300 * (turn + 1)));
      await victim.server.stop("SIGKILL");
      await victim.server.restart();
      await moved;
    }
    await operate(cluster, "cluster", "drain", "n5");
    const shards = JSON.parse(await operate(cluster, "shards", "--output", "json")) as readonly ClusterShardStatus[];
    for (const { shard, replicas, move } of shards.slice(1)) {
      expect({ shard, count: replicas.length }).toEqual({ shard, count: 3 });
      // The planner may have begun its next move already.
      expect([...replicas, ...(move?.from ?? [])]).not.toContain("n5");
    }
    isOver = true;
    await Promise.all(clients);
    expect(Math.min(...wanted.values())).toBeGreaterThan(0);
    const expected = keys.map((key) => String(wanted.get(key)));
    for (const { server } of cluster.nodes) {
      expect(await RawConnection.askOnce(server.respPort, "MGET", ...keys)).toEqual(expected);
    }
    await operate(cluster, "cluster", "remove", "n5");
    await (cluster.nodes[4] as LocalNode).server.stop("SIGKILL");
    for (const { server } of cluster.nodes.slice(0, 4)) {
      expect(await RawConnection.askOnce(server.respPort, "MGET", ...keys)).toEqual(expected);
    }
  },
);
