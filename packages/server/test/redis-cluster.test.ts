/** Tests the view of a cluster that Redis Cluster clients get from the reports of its nodes. */
import type { NodeReport } from "@quipu/cluster";
import { memberOf } from "@quipu/consensus";
import type { PeerStatus } from "@quipu/core";
import { ShardMap } from "@quipu/routing";
import { expect, test } from "vitest";
import { mastersOf, redisClusterOf, type RedisClusterParts } from "../src/cluster/redis-cluster.ts";
import { RedisClusterRoles, type RedisClusterView } from "../src/resp/base/cluster-view.ts";

function report(node: number, changes: Partial<NodeReport> = {}): NodeReport {
  const address = { host: "127.0.0.1", port: node };
  return {
    version: "1",
    member: memberOf(node, 1),
    incarnation: 1,
    ready: true,
    phase: "serving",
    role: "follower",
    term: 1,
    leader: null,
    members: [],
    appliedPosition: 5,
    committedPosition: 5,
    resp: address,
    http: address,
    cluster: address,
    ...changes,
  };
}

function view(
  others: Readonly<Record<string, NodeReport>>,
  changes: Partial<PeerStatus> = {},
  { own = report(1), forwarded = [] as readonly number[], numbers = [0, 1] } = {},
): RedisClusterView {
  const address = { host: "127.0.0.1", port: 1 };
  const peers = Object.keys(others).map((name) => ({ name, address, reachable: true, ...changes }) as PeerStatus);
  const parts: RedisClusterParts = {
    name: "n1",
    cluster: 0xabc,
    own,
    peerHost: "10.0.0.1",
    peers,
    reports: new Map(Object.entries(others)),
    shards: numbers.map((shard, at) => ({
      shard,
      ranges: [{ first: at * 8192, last: at * 8192 + 8191 }],
      leader: memberOf(2, 1),
      term: 3,
      isForwarded: forwarded.includes(shard),
    })),
  };
  return redisClusterOf(parts);
}

const servers = ({ shards }: RedisClusterView): readonly string[] => shards.map(({ servedBy }) => servedBy.join());

test("a node that fetches one shard serves the others; an unreachable node serves none", () => {
  expect(servers(view({ n2: report(2) }))).toEqual(["n1,n2", "n1,n2"]);
  expect(servers(view({ n2: report(2, { ready: false, unserved: [1] }) }))).toEqual(["n1,n2", "n1"]);
  for (const unserved of [[], [0, 1], undefined]) {
    expect(servers(view({ n2: report(2, { ready: false, unserved }) }))).toEqual(["n1", "n1"]);
  }
  expect(servers(view({ n2: report(2) }, { reachable: false }))).toEqual(["n1", "n1"]);
});

test("leaders are identified by name, ids contain cluster and node; nodes without a cluster port are left out", () => {
  const { nodes, shards, self } = view({ n2: report(2), n3: report(3, { cluster: undefined }) });
  expect([self, shards[0]?.leader]).toEqual(["n1", "n2"]);
  expect(nodes.map(({ name, port }) => [name, port])).toEqual([
    ["n1", 1],
    ["n2", 2],
  ]);
  expect(nodes[1]?.id).toBe(`${"abc".padStart(12, "0")}${"2".padStart(28, "0")}`);
});

test("a node that has only shard 0, which has no slots, is online", () => {
  const online = (reachable: boolean): readonly boolean[] =>
    view({ n2: report(2, { unserved: [1, 2] }) }, { reachable }, { numbers: [1, 2] }).nodes.map(
      ({ isOnline }) => isOnline,
    );
  expect(online(true)).toEqual([true, true]);
  expect(online(false)).toEqual([true, false]);
});

test("masters have the right shard numbers if shard 0 has no slots", () => {
  const ranges = ShardMap.even(2).ranges.map((range) => ({ ...range, shard: range.shard + 1 }));
  const masters = mastersOf(view({ n2: report(2) }, {}, { numbers: [1, 2] }), new ShardMap(3, ranges));
  expect(masters.map(({ shard }) => shard)).toEqual([1, 2]);
});

test("a loopback address of another machine is not announced", () => {
  const { nodes } = view({ n2: report(2) }, { address: { host: "10.0.0.2", port: 7381 } });
  expect(nodes.map(({ name }) => name)).toEqual(["n1"]);
});

test("a loopback address of the same machine is announced, whatever address its nodes use among themselves", () => {
  const { nodes } = view({ n2: report(2) }, { address: { host: "10.0.0.1", port: 7381 } });
  expect(nodes.map(({ name }) => name)).toEqual(["n1", "n2"]);
});

test("where no port of the nodes with replicas can be announced, the node that forwards the commands is the master", () => {
  const elsewhere = { address: { host: "10.0.0.2", port: 7381 } };
  const forwarding = (ready: boolean): RedisClusterView =>
    view({ n2: report(2) }, elsewhere, { own: report(1, { ready, unserved: [0, 1] }), forwarded: [1] });
  expect(servers(forwarding(true))).toEqual(["", "n1"]);
  expect(new RedisClusterRoles(forwarding(true)).shards[1]?.master?.name).toBe("n1");
  // Without a majority it forwards nothing.
  expect(servers(forwarding(false))).toEqual(["", ""]);
});

test("a node whose disk is sick serves no shard, even if it lacks some of them anyway", () => {
  const sick = report(2, { ready: false, unserved: [1], sickness: { part: "disk", text: "takes 150 ms for a sync" } });
  expect(view({ n2: sick }).shards.map(({ servedBy }) => servedBy)).toEqual([["n1"], ["n1"]]);
});
