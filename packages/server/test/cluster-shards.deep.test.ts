/** A real cluster with several shards: what operators see, and that it survives kills. */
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
    await cluster.startAll();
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
    await expect.poll(() => transactions(), { timeout: startTimeoutMs }).not.toContain("no server listens");
    expect(await transactions()).toContain("this node is still starting");
    expect(await transactions("resolve", "1-2-3-4")).toContain("this node is still starting");
  },
);
