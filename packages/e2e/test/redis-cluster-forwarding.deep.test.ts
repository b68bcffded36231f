/**
 * Redis Cluster clients with nodes that listen for clients on their own machine only, while the other nodes know them
 * by an address of the network. So a client learns of one node, which forwards the commands of shards that it has no
 * replica of.
 */
import { LocalCluster } from "@quipu/connectors/local-cluster/local-cluster";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { Cluster } from "ioredis";
import { createCluster } from "redis";
import { afterEach, expect, test } from "vitest";

/** Long enough for a busy machine. */
const startTimeoutMs = 60_000;
const clusters: LocalCluster[] = [];
afterEach(() => {
  for (const cluster of clusters.splice(0)) cluster.killNow();
});

const keys = Array.from({ length: 40 }, (_, number) => `stock:${number}`);

interface CountingClient {
  readonly incr: (key: string) => Promise<unknown>;
  readonly close: () => void;
}

async function clientsOf(port: number): Promise<readonly CountingClient[]> {
  const io = new Cluster([{ host: "127.0.0.1", port }], { slotsRefreshTimeout: 10_000, slotsRefreshInterval: 200 });
  io.on("error", () => {});
  await expect.poll(() => io.status, { timeout: startTimeoutMs }).toBe("ready");
  const node = createCluster({ rootNodes: [{ url: `redis://127.0.0.1:${port}` }] });
  node.on("error", () => {});
  await node.connect();
  return [
    { incr: (key) => io.incr(key), close: () => io.disconnect() },
    { incr: (key) => node.incr(key), close: () => node.destroy() },
  ];
}

test("clients of every node reach every key, also while shards move", { timeout: 400_000 }, async () => {
  const cluster = await LocalCluster.prepare({
    directory: temporaryDirectory(),
    nodes: 4,
    startTimeoutMs,
    extraArguments: ["--shards", "4", "--log-level", "error", "--peer-bind", "127.0.0.1"],
    // Spellings of 127.0.0.1 that Quipu takes for different machines: 127.01, 127.001 and so on.
    addressSeenBy: (_viewer, target, port) => `127.${"0".repeat(Number(target.slice(1)))}1:${port}`,
  });
  clusters.push(cluster);
  await cluster.startNodes();
  const move = async (shard: string, to: string): Promise<void> => {
    const words = ["shards", "move", shard, "--to", to, "--endpoint", cluster.node("n1").server.httpUrl];
    const moved = async (): Promise<string> => (await runCli(words)).stderr;
    await expect.poll(moved, { timeout: 2 * startTimeoutMs }).toBe("");
  };
  await move("1", "n1,n2,n3");
  await move("2", "n2,n3,n4");

  for (const { server } of cluster.nodes) {
    const info = (await RawConnection.askOnce(server.clusterPort, "CLUSTER", "INFO")) as string;
    expect(info).toContain("cluster_state:ok");
    expect(info).toContain("cluster_known_nodes:1");
  }
  const clients = (await Promise.all(cluster.nodes.map(({ server }) => clientsOf(server.clusterPort)))).flat();
  let isOver = false;
  const rounds = clients.map(async ({ incr }) => {
    let round = 0;
    for (; !isOver; round++) for (const key of keys) await incr(key);
    return round;
  });
  const counted = Promise.all(rounds);
  const moves = async (): Promise<void> => {
    await move("1", "n2,n3,n4");
    await move("2", "n1,n2,n4");
    await move("1", "n1,n3,n4");
  };
  await Promise.race([moves(), counted]);
  isOver = true;
  const total = (await counted).reduce((sum, each) => sum + each, 0);
  expect(total).toBeGreaterThan(clients.length);
  for (const { server } of cluster.nodes) {
    expect(await RawConnection.askOnce(server.respPort, "MGET", ...keys)).toEqual(keys.map(() => String(total)));
  }
  for (const client of clients) client.close();
});
