/**
 * The port for Redis Cluster clients: the replies of Redis 7, MOVED, and the view of a node with some of the shards.
 */
import { freePort } from "@quipu/processes";
import { keySlot, slotCount } from "@quipu/routing";
import { hasRedis, startRedis } from "@quipu/testkit/fixtures/real-redis";
import type { RawClient } from "@quipu/testkit/fixtures/resp-client";
import { openTestServer } from "@quipu/testkit/fixtures/resp-server";
import { describe, expect, test } from "vitest";
import type { RedisClusterNode, RedisClusterShard, RedisClusterView } from "../src/resp/base/cluster-view.ts";

const everySlot = [{ first: 0, last: slotCount - 1 }];

function node(name: string, port: number, isOnline = true): RedisClusterNode {
  return { name, id: name.repeat(20), host: "127.0.0.1", port, isOnline, position: 7 };
}

function shard(
  leader: string | undefined,
  servedBy: readonly string[],
  ranges = everySlot,
  term = 1,
): RedisClusterShard {
  return { ranges, leader, term, servedBy };
}

async function openRedisClusterHandler(view: () => RedisClusterView): Promise<RawClient> {
  const { client } = await openTestServer({ cluster: view });
  return client();
}

function slotOf(key: string): number {
  return keySlot(new TextEncoder().encode(key));
}

describe("a cluster of one", () => {
  /** Replaces values that differ between any two servers. */
  const anonymous = (reply: string): string =>
    reply
      .replaceAll(/[0-9a-f]{40}/g, "ID")
      .replaceAll(/127\.0\.0\.1:\d+@\d+/g, "ADDRESS")
      .replaceAll(/(127\.0\.0\.1\r\n:|port\r\n:|offset\r\n:|id\r\n:)\d+/g, "$1N")
      .replaceAll(/cluster_stats_messages_(ping|pong|meet)_\w+:\d+\r\n/g, "")
      // The length of a text that contains addresses; the times and epochs in it.
      .replaceAll(/^[$=]\d+/g, "LENGTH")
      .replaceAll(/(master -) \d+ \d+ \d+/g, "$1 N N N")
      .replaceAll(/(epoch|_sent|_received):\d+/g, "$1:N");

  const questions = [
    ...["CLUSTER SLOTS", "CLUSTER SHARDS", "CLUSTER NODES", "CLUSTER INFO", "CLUSTER MYID", "CLUSTER"],
    ...["CLUSTER KEYSLOT foo", "CLUSTER KEYSLOT", "CLUSTER KEYSLOT {foo}bar", "CLUSTER NOPE", "CLUSTER REPLICAS x"],
    ...["SET {foo}2 1", "SET foo 1", "CLUSTER COUNTKEYSINSLOT 12182", "CLUSTER COUNTKEYSINSLOT 12181"],
    ...["CLUSTER COUNTKEYSINSLOT 16384", "CLUSTER COUNTKEYSINSLOT -1", "CLUSTER COUNTKEYSINSLOT x"],
    ...["CLUSTER GETKEYSINSLOT 12182 1000", "CLUSTER GETKEYSINSLOT 12182 0", "CLUSTER GETKEYSINSLOT 5 10"],
    ...["CLUSTER GETKEYSINSLOT 99999 1", "CLUSTER GETKEYSINSLOT 1 -1", "CLUSTER GETKEYSINSLOT 1 x"],
    ...["SELECT 0", "SELECT 1", "SELECT 99", "SELECT x", "READONLY", "READWRITE", "ASKING", "READONLY 1"],
    ...["INFO cluster", "HELLO", "COMMAND INFO readonly asking readwrite cluster|keyslot cluster|myid"],
  ];

  async function interview(client: RawClient): Promise<readonly (readonly string[])[]> {
    const said: (readonly string[])[] = [];
    for (const protocol of ["HELLO 2", "HELLO 3"]) {
      await client.ask(protocol);
      await client.ask("FLUSHALL");
      for (const question of questions) said.push([question, anonymous(await client.ask(question))]);
    }
    return said;
  }

  test.skipIf(!hasRedis())("answers as a Redis of one (skipped where redis-server 7.0 is not installed)", async () => {
    // Otherwise its bus port is the port + 10000, which may be in use.
    const busPort = await freePort();
    const redis = await startRedis("--cluster-enabled", "yes", "--cluster-port", `${busPort}`);
    expect(await redis.ask(`CLUSTER ADDSLOTSRANGE 0 ${slotCount - 1}`)).toBe("+OK\r\n");
    while (!(await redis.ask("CLUSTER INFO")).includes("cluster_state:ok"));
    // A Redis node knows its own address only after it has met another node.
    const [, port = ""] = /tcp_port:(\d+)/.exec(await redis.ask("INFO server")) ?? [];
    await redis.ask(`CLUSTER MEET 127.0.0.1 ${port} ${busPort}`);
    const hasMetItself = (nodes: string): boolean =>
      / 127\.0\.0\.1:\S+ myself/.test(nodes) && !nodes.includes("handshake");
    while (!hasMetItself(await redis.ask("CLUSTER NODES")));
    const ours = await openRedisClusterHandler(() => ({
      self: "ab",
      nodes: [node("ab", 7382)],
      shards: [shard("ab", ["ab"])],
    }));
    expect(await interview(ours)).toEqual(await interview(redis));
  });

  test("the ordinary port reports that cluster mode is off", async () => {
    const { client } = await openTestServer();
    const plain = await client();
    for (const command of ["CLUSTER SLOTS", "CLUSTER COUNTKEYSINSLOT 1", "READONLY"]) {
      expect(await plain.ask(command)).toBe("-ERR This instance has cluster support disabled\r\n");
    }
    expect(await plain.ask("INFO cluster")).toContain("cluster_enabled:0");
    expect(await plain.ask("SELECT 1")).toBe("+OK\r\n");
  });
});

describe("several nodes", () => {
  const low = [{ first: 0, last: 8191 }];
  const high = [{ first: 8192, last: slotCount - 1 }];
  const all = ["aa", "bb", "cc"];
  const nodes = [node("aa", 1), node("bb", 2), node("cc", 3)];

  test("nodes that lead a shard are masters; the others are replicas", async () => {
    const shards = [shard("aa", all, low, 3), shard("bb", all, high, 5)];
    const client = await openRedisClusterHandler(() => ({ self: "cc", nodes, shards }));
    const [aa, bb, cc] = all.map((name) => name.repeat(20));
    const lines = [
      `${aa} 127.0.0.1:1@0 master - 0 0 3 connected 0-8191`,
      `${bb} 127.0.0.1:2@0 master - 0 0 5 connected 8192-16383`,
      `${cc} 127.0.0.1:3@0 myself,slave ${aa} 0 0 3 connected`,
    ];
    const text = lines.map((line) => `${line}\n`).join("");
    expect(await client.ask("CLUSTER NODES")).toBe(`$${text.length}\r\n${text}\r\n`);
    const entry = (name: string, port: number): string =>
      `*4\r\n$9\r\n127.0.0.1\r\n:${port}\r\n$40\r\n${name}\r\n*0\r\n`;
    expect(await client.ask("CLUSTER SLOTS")).toBe(
      `*2\r\n*4\r\n:0\r\n:8191\r\n${entry(aa as string, 1)}${entry(cc as string, 3)}` +
        `*4\r\n:8192\r\n:16383\r\n${entry(bb as string, 2)}${entry(cc as string, 3)}`,
    );
    expect(await client.ask(`CLUSTER REPLICAS ${aa}`)).toContain(lines[2]);
    expect(await client.ask(`CLUSTER REPLICAS ${cc}`)).toBe("-ERR The specified node is not a master\r\n");
  });

  test("during an election, all nodes name the same serving node as master", async () => {
    const without = [node("aa", 1, false), ...nodes.slice(1)];
    for (const self of ["bb", "cc"]) {
      const shards = [shard("aa", ["cc", "bb"])];
      const client = await openRedisClusterHandler(() => ({ self, nodes: without, shards }));
      const text = await client.ask("CLUSTER NODES");
      expect(text).toMatch(/:1@0 master,fail - 0 0 0 disconnected\n/);
      expect(text).toMatch(/:2@0 (myself,)?master - 0 0 1 connected 0-16383\n/);
      expect(await client.ask("CLUSTER INFO")).toContain("cluster_state:ok");
    }
  });

  test("only commands for slots that this node does not serve get MOVED", async () => {
    let servedBy: readonly string[] = ["aa", "bb"];
    const view = (): RedisClusterView => ({
      self: "cc",
      nodes,
      shards: [shard("aa", all, low), shard("bb", servedBy, high)],
    });
    const client = await openRedisClusterHandler(view);
    const [here, there] = ["b", "a"];
    expect([slotOf(here) < 8192, slotOf(there) >= 8192]).toEqual([true, true]);
    const moved = `-MOVED ${slotOf(there)} 127.0.0.1:2\r\n`;
    expect(await client.ask(`INCR ${here}`)).toBe(":1\r\n");
    for (const command of [`INCR ${there}`, `GET ${there}`, `MGET ${here} ${there}`, `Q.ONCE id INCR ${there}`]) {
      expect(await client.ask(command)).toBe(moved);
    }
    client.lines("MULTI", `INCR ${here}`, `INCR ${there}`, "EXEC");
    const aborted = "-EXECABORT Transaction discarded because of previous errors.\r\n";
    const expected = `+OK\r\n+QUEUED\r\n${moved}${aborted}`;
    expect(await client.take(expected)).toBe(expected);
    servedBy = [];
    const down = "-CLUSTERDOWN Hash slot not served\r\n";
    await expect.poll(() => client.ask(`INCR ${there}`)).toBe(down);
    expect(await client.ask("CLUSTER INFO")).toContain(
      "cluster_state:fail\r\ncluster_slots_assigned:16384\r\ncluster_slots_ok:8192",
    );
    servedBy = all;
    await expect.poll(() => client.ask(`GET ${there}`)).toBe("$-1\r\n");
    // Commands that got MOVED were not executed here; and the reply is never CROSSSLOT.
    expect(await client.ask(`MGET ${here} ${there}`)).toBe("*2\r\n$1\r\n1\r\n$-1\r\n");
  });

  test("a node that listens on every address announces the one that the client used", async () => {
    const self: RedisClusterNode = { ...node("aa", 1), host: "0.0.0.0" };
    const client = await openRedisClusterHandler(() => ({ self: "aa", nodes: [self], shards: [shard("aa", ["aa"])] }));
    expect(await client.ask("CLUSTER NODES")).toContain(" 127.0.0.1:1@0 myself,master ");
  });
});
