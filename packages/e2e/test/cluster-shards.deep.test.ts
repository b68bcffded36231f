/** A real cluster with several shards: what operators see, and that it survives kills. */
import { createConnection } from "node:net";
import type { ClusterShardStatus } from "@quipu/cluster";
import { LocalCluster, type LocalNode } from "@quipu/connectors/local-cluster/local-cluster";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { connect } from "quipudb-client";
import type { ConnectSocket } from "quipudb-client/internal";
import { afterEach, expect, test } from "vitest";

/** Long enough for a busy machine. */
const startTimeoutMs = 60_000;
const clusters: LocalCluster[] = [];
afterEach(() => {
  for (const cluster of clusters.splice(0)) cluster.killNow();
});

const ask = ({ server }: LocalNode, ...words: readonly string[]): Promise<unknown> =>
  RawConnection.askOnce(server.respPort, ...words);

/** Repeats `quipu shards` at this node until `holds` returns true. */
async function whenShards(
  { server }: LocalNode,
  holds: (shards: readonly ClusterShardStatus[]) => boolean,
): Promise<readonly ClusterShardStatus[]> {
  const endMs = performance.now() + startTimeoutMs;
  for (;;) {
    const { code, stdout, stderr } = await runCli(["shards", "--endpoint", server.httpUrl, "--output", "json"]);
    expect(code, stderr).toBe(0);
    const shards = JSON.parse(stdout) as readonly ClusterShardStatus[];
    if (holds(shards)) return shards;
    if (performance.now() > endMs) throw new Error(`waited in vain; last seen: ${stdout}`);
  }
}

/** True if this many nodes lead the same number of shards each. */
const isSpread =
  (nodes: number) =>
  (shards: readonly ClusterShardStatus[]): boolean => {
    const leaders = [...new Set(shards.map(({ leader }) => leader))];
    const counts = leaders.map((name) => shards.filter(({ leader }) => leader === name).length);
    return !leaders.includes(null) && leaders.length === nodes && new Set(counts).size === 1;
  };

test(
  "six shards on three nodes: leaders are spread, keys work everywhere, engines can be switched, kills lose nothing",
  {
    timeout: 400_000,
  },
  async () => {
    const cluster = await LocalCluster.prepare({
      directory: temporaryDirectory(),
      nodes: 3,
      startTimeoutMs,
      extraArguments: ["--shards", "6"],
    });
    clusters.push(cluster);
    await cluster.startNodes();
    const [first, second, third] = cluster.nodes as readonly [LocalNode, LocalNode, LocalNode];
    const shards = await whenShards(first, isSpread(3));
    expect(shards.map(({ shard, slots, replicas }) => ({ shard, slots, replicas }))[5]).toEqual({
      shard: 5,
      slots: [{ first: 13_654, last: 16_383 }],
      replicas: ["n1", "n2", "n3"],
    });
    const keys = Array.from({ length: 30 }, (_, i) => `key ${i}`);
    const addAll = (node: LocalNode): Promise<readonly unknown[]> =>
      Promise.all(keys.map((key) => ask(node, "INCR", key)));
    expect(await addAll(first)).toEqual(keys.map(() => 1));
    const switched = await runCli(["engine", "switch", "multi-paxos", "--endpoint", second.server.httpUrl]);
    expect(switched.stdout, switched.stderr).toContain("6 shards of 6 switched to multi-paxos");
    expect(await addAll(second)).toEqual(keys.map(() => 2));
    await third.server.stop("SIGKILL");
    await whenShards(first, isSpread(2));
    expect(await addAll(first)).toEqual(keys.map(() => 3));
    await third.server.restart();
    expect(await addAll(third)).toEqual(keys.map(() => 4));
    const status = await cluster.status([third]);
    expect(status?.shards).toHaveLength(6);
    expect(status?.shards.reduce((sum, each) => sum + each.keys, 0)).toBe(keys.length);
  },
);

test(
  "the SDK of a user with one prefix finds the leaders, and counts on when one is killed",
  { timeout: 200_000 },
  async () => {
    const secret = "the-secret-of-the-admin-0123456789abcdef";
    const cluster = await LocalCluster.prepare({
      ...{ directory: temporaryDirectory(), nodes: 4, startTimeoutMs },
      extraArguments: ["--shards", "4"],
      environment: { QUIPU_ADMIN_SECRET: secret },
    });
    clusters.push(cluster);
    await cluster.startNodes();
    const [first, second] = cluster.nodes as readonly [LocalNode, LocalNode];
    const asAdmin = async (...words: readonly string[]): Promise<unknown> => {
      const { stdout } = await runCli([...words, "--endpoint", first.server.httpUrl, "--output", "json"], {
        QUIPU_TOKEN: secret,
      });
      return JSON.parse(stdout);
    };
    const { token } = (await asAdmin("user", "add", "shop", "--write", "stock:")) as { readonly token: string };
    // One key in each shard.
    const keys = ["b", "c", "d", "a"].map((tag) => `stock:{${tag}}`);
    const receivers: (string | undefined)[] = [];
    const connectSocket: ConnectSocket = (endpoint, events) => {
      const socket = createConnection(endpoint, () => events.opened());
      socket
        .on("data", (bytes: Buffer) => events.received(bytes))
        .on("error", () => {})
        .on("close", () => events.closed(undefined));
      const node = cluster.nodes.find(({ server }) => server.respPort === endpoint.port);
      const write = (bytes: Uint8Array): void => {
        for (const [shard, key] of keys.entries()) if (Buffer.from(bytes).includes(key)) receivers[shard] = node?.name;
        socket.write(bytes);
      };
      return { write, destroy: () => void socket.destroy() };
    };
    const client = await connect(`quipu://shop:${token}@127.0.0.1:${first.server.respPort}`, {
      discover: true,
      ports: { connectSocket },
    });
    let rounds = 0n;
    const reachesLeaders = async (): Promise<boolean> => {
      rounds++;
      for (const key of keys) await client.counter(key).add();
      const shards = (await asAdmin("shards")) as readonly ClusterShardStatus[];
      return new Set(receivers).size > 1 && shards.every(({ shard, leader }) => leader === receivers[shard]);
    };
    await expect.poll(reachesLeaders, { timeout: startTimeoutMs }).toBe(true);
    await second.server.stop("SIGKILL");
    await expect.poll(reachesLeaders, { timeout: startTimeoutMs }).toBe(true);
    expect([...(await client.getMany(keys))]).toEqual(keys.map(() => rounds));
    await client.close();
  },
);

test(
  "a node that waits for its cluster returns an error instead of an empty list of transactions",
  { timeout: 90_000 },
  async () => {
    const directory = temporaryDirectory();
    const cluster = await LocalCluster.prepare({
      directory,
      nodes: 3,
      startTimeoutMs,
      extraArguments: ["--shards", "2"],
    });
    clusters.push(cluster);
    const [alone] = cluster.nodes as readonly [LocalNode];
    // Runs until the end of the test.
    alone.server.restart().catch(() => {});
    const transactions = async (...words: readonly string[]): Promise<string> => {
      const { stdout, stderr } = await runCli(["transactions", ...words, "--endpoint", alone.server.httpUrl]);
      return stdout + stderr;
    };
    await expect.poll(() => transactions(), { timeout: startTimeoutMs }).not.toContain("no server is listening");
    expect(await transactions()).toContain("this node is still starting");
    expect(await transactions("resolve", "1-2-3-4")).toContain("this node is still starting");
  },
);
