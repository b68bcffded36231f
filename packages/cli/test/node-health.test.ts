/**
 * The reports of `quipu status`, `/readyz` and `/metrics` about a cluster that lost nodes: a sentence, a code, an exit
 * code.
 */
import type { ClusterPeerStatus, ClusterShardStatus, ClusterStatus, NodeStatus, ShardStatus } from "@quipu/cluster";
import type { Replica } from "@quipu/shard";
import { testApplication, type TestApplication } from "@quipu/testkit/fixtures/http-application";
import { healthOf } from "quipudb/admin/node-health";
import { memoryReplica } from "quipudb/embedded/memory-replica";
import { Metrics } from "quipudb/metrics/metrics";
import { healthSection } from "quipudb/page/overviews";
import { afterAll, beforeAll, expect, test, vi } from "vitest";
import { runCommandLine } from "../src/command-line.ts";

const address = { host: "127.0.0.1", port: 1 };

function node(name: string, change: Partial<ClusterPeerStatus> = {}): ClusterPeerStatus {
  return {
    name,
    node: Number(name.slice(1)),
    member: Number(name.slice(1)),
    address: "127.0.0.1:7381",
    membership: "voter",
    isLeader: name === "n1",
    isReachable: true,
    through: null,
    isReady: true,
    phase: "serving",
    version: "1.2.3",
    appliedPosition: "5",
    lag: 0,
    roundTripMs: null,
    resp: address,
    http: address,
    problem: null,
    ...change,
  };
}

function shard(number: number, change: Partial<ClusterShardStatus> = {}): ClusterShardStatus {
  const followers = [{ name: "n2", lag: 3 }];
  const rest = {
    slots: [],
    leader: "n1",
    term: 1,
    replicas: [],
    commandsPerSecond: 0,
    divergences: 0,
    disputed: false,
    move: null,
    split: null,
    merge: null,
  };
  return { shard: number, ...rest, followers, ...change };
}

const away = { isReachable: false, isReady: false } as const;

function clusterOf(
  nodes: readonly ClusterPeerStatus[],
  shards: readonly ClusterShardStatus[] = [shard(0)],
): ClusterStatus {
  return {
    id: "1",
    name: "n1",
    waitingFor: null,
    role: "leader",
    term: 1,
    leader: "n1",
    committedPosition: "5",
    featureLevel: 2,
    featureLevelMax: 2,
    comparedPosition: "5",
    divergences: 0,
    nodes,
    shards,
    planning: { isPaused: false, remarks: [], draining: [], machines: [], autoscale: null, replicas: 2 },
  };
}

function statusOf(change: Partial<NodeStatus>): NodeStatus {
  return {
    version: "1.2.3",
    node: 1,
    incarnation: 1,
    uptimeSeconds: 1,
    ready: true,
    overloaded: false,
    endpoints: { resp: address, http: address, cluster: address },
    engine: "raft",
    chain: [],
    shards: [],
    cluster: null,
    limits: {},
    ...change,
  };
}

const notReady = { isReady: false, phase: "fetching" } as const;

/** A cluster with one log, which was on these engines. */
function growing(engines: readonly string[], cluster: ClusterStatus): NodeStatus {
  const chain = engines.map((engine, location) => ({ engine, base: String(1 + location * 10), end: null }));
  return statusOf({ cluster, engine: engines.at(-1) ?? "", chain, shards: [{ chain } as unknown as ShardStatus] });
}

function inDatastore(second: Partial<ClusterPeerStatus>, replicas: readonly string[] = ["n1", "n2"]): NodeStatus {
  const nodes = [node("n1", { membership: "member" }), node("n2", { membership: "member", ...second })];
  const cluster = clusterOf(nodes, [shard(0, { replicas: ["n1", "n2"] }), shard(1, { replicas })]);
  return statusOf({ engine: "postgresql", cluster: { ...cluster, datastore: "postgres://quipu@db/shop" } });
}

const suspected = { ...away, isSuspected: true } as const;

const hung = { isReady: false, sickness: { part: "disk", text: "has not finished a sync in 4 s" } } as const;

const out = { isReady: false, shortage: { resource: "disk", effect: "droppedOut", missingMebibytes: 27 } } as const;
const full = { shortage: { resource: "memory", effect: "refusesKeys" } } as const;
const ofFour = shard(0, { replicas: ["n1", "n2", "n3", "n4"] });

/** Five nodes, of which the last ones are down. The last three have shard 1. */
function ofFive(down: number, leader: string | null, change: Partial<ClusterShardStatus> = {}): NodeStatus {
  const nodes = [1, 2, 3, 4, 5].map((number) => node(`n${number}`, number > 5 - down ? away : {}));
  const placed = shard(1, { leader, replicas: ["n3", "n4", "n5"], ...change });
  return statusOf({ cluster: clusterOf(nodes, [shard(0), placed]) });
}

const lost = statusOf({ ready: false, cluster: clusterOf([node("n1"), node("n2", away), node("n3", away)]) });

test.each<[string, NodeStatus, boolean, RegExp]>([
  ...[true, false].map((ready): [string, NodeStatus, boolean, RegExp] => [
    `one replica has dropped out, and another is down (ready: ${ready})`,
    statusOf({
      ready,
      cluster: clusterOf(
        [node("n1"), node("n2", away), node("n3", out)],
        [shard(0, { leader: null, replicas: ["n1", "n2", "n3"] })],
      ),
    }),
    false,
    /shard 0 has no majority\. Start n2, or check the network\. Free up space on n3\./,
  ]),
  ["a single server", statusOf({ engine: "local" }), true, /^The server is healthy/],
  [
    "a shard in a datastore has lost its second replica",
    inDatastore({}, ["n2"]),
    true,
    /^The cluster is accepting writes, but shard 1 has only one replica/,
  ],
  [
    "the disk of a single server hangs",
    statusOf({ engine: "local", ready: false, cluster: clusterOf([node("n1", hung)]) }),
    false,
    /^The disk of this server has not finished a sync in 4 s\. Check/,
  ],
  [
    "a node stands aside, and only its own changes wait",
    statusOf({ cluster: clusterOf([node("n1"), node("n2", { ...hung, stalledShards: [0] }), node("n3")]) }),
    true,
    /^The cluster is accepting writes, but n2 is not ready: the disk of n2 has not .* If one more node fails/,
  ],
  [
    "a node has dropped out",
    statusOf({ cluster: clusterOf([node("n1"), node("n2"), node("n3", out)]) }),
    true,
    /n3 is not ready\. If one more node fails, .* n3 dropped out because its disk is full\. Free up 27 MiB on it/,
  ],
  [
    "a node has dropped out, and another has taken its vote",
    statusOf({
      cluster: clusterOf([node("n1"), node("n2"), node("n3", { ...out, membership: "learner" }), node("n4")], [ofFour]),
    }),
    true,
    /n3 is not ready\. n3 dropped out/,
  ],
  [
    "this node has dropped out",
    statusOf({ ready: false, cluster: clusterOf([node("n1", out), node("n2"), node("n3")]) }),
    false,
    /^This server dropped out because its disk is full\. Free up 27 MiB on it, [^.]*\. It will then rejoin automatically\.$/,
  ],
  [
    "other nodes are full, and cannot drop out",
    statusOf({ cluster: clusterOf([node("n1"), node("n2", full), node("n3", full)]) }),
    false,
    /^New keys are being rejected because the memory of n2, n3 is nearly full\. Delete keys/,
  ],
  [
    "refusals outlast a shortage",
    statusOf({ cluster: clusterOf([node("n1"), node("n2", { refusingShards: [0] }), node("n3")]) }),
    false,
    /^New keys will be rejected for a few more seconds/,
  ],
  [
    "the disks of both followers hang",
    statusOf({
      cluster: clusterOf(
        [node("n1", { stalledShards: [0] }), node("n2", hung), node("n3", hung)],
        [shard(0, { replicas: ["n1", "n2", "n3"] })],
      ),
    }),
    false,
    /^Some writes are waiting on n1 because shard 0 is making no progress: the disk of n2 has .*; the disk of n3 has/,
  ],
  [
    "two of five nodes had the same shard",
    ofFive(2, null),
    false,
    /^Some writes are being rejected because shard 1 has no majority\. Start n4, n5, .* permanently lost: quipu shards recover 1$/,
  ],
  [
    "they have returned with empty disks",
    ofFive(0, null, { isMajorityLost: true }),
    false,
    /no majority\. Too many nodes came back without their data\. .*: quipu shards recover 1$/,
  ],
  [
    "no replica is past a damaged batch",
    ofFive(0, "n3", { isLogDamaged: true }),
    false,
    /^Some writes are being rejected because shard 1 has a damaged log in the datastore, .* Undo the deletion or change/,
  ],
  ["the shard is being recovered", ofFive(2, null, { recoversFrom: "n3" }), false, /recovered from the copy on n3\.$/],
  [
    "the node with the copy is lost too",
    ofFive(2, null, { recoversFrom: "n4" }),
    false,
    /on n4, which is unreachable\. Start it, or use another copy: quipu shards recover 1$/,
  ],
  ["one of five nodes had a shard", ofFive(1, "n3"), true, /If one more node fails, some shards may not accept writes/],
  [
    "the datastore refuses writes",
    statusOf({
      controllers: [
        { name: "datastore writes", failures: 1, lastError: "read-only", failingMs: 0, needsAttention: true },
      ],
    }),
    false,
    /^The datastore rejected recent writes\..*: read-only\.$/,
  ],
  [
    "background work of this node keeps failing",
    statusOf({
      controllers: [
        { name: "rules", failures: 1, lastError: "no leader", failingMs: 0, needsAttention: false },
        {
          name: "splits",
          failures: 90,
          lastError: "shard 1: the disk is full",
          failingMs: 90_000,
          needsAttention: true,
        },
      ],
    }),
    true,
    /needs attention\. The controller "splits" has been failing for 90 s: shard 1: the disk is full\.$/,
  ],
  [
    "background work of another node keeps failing",
    statusOf({ cluster: clusterOf([node("n1"), node("n2", { failingControllers: ["planner"] }), node("n3")]) }),
    true,
    /needs attention\. The controller "planner" keeps failing on n2\. Run quipu status there for details\.$/,
  ],
  [
    "a new node waits for one with a damaged file",
    statusOf({ ready: false, cluster: clusterOf([node("n1"), node("n2", { failingControllers: ["state files"] })]) }),
    false,
    /"state files" keeps failing on n2\. Run quipu status there for details\.$/,
  ],
  [
    "a damaged file has stopped the only copy",
    statusOf({
      stoppedReplicas: [
        { node: "n1", shard: 0, position: "9", command: "9/0", what: "command 9/0", damage: "offset 7" },
      ],
    }),
    false,
    /^A damaged file stopped shard 0 .*: offset 7\. Restore a backup .* quipu shards void 0 9\/0$/,
  ],
  ["all nodes", statusOf({ cluster: clusterOf([node("n1"), node("n2"), node("n3")]) }), true, /all 3 nodes are ready/],
  [
    "the second node only follows",
    statusOf({ cluster: clusterOf([node("n1"), node("n2", { membership: "learner" })]) }),
    true,
    /both nodes are ready\. One node votes, and n2 follows it\. Add a third node to survive a failure\.$/,
  ],
  [
    "a third node has come, but the second one is drained",
    statusOf({
      cluster: {
        ...clusterOf([node("n1"), node("n2", { membership: "learner" }), node("n3", { membership: "learner" })]),
        planning: { isPaused: false, remarks: [], draining: ["n2"], machines: [], autoscale: null },
      },
    }),
    true,
    /However, only n1 votes, .* quipu cluster drain n2 --cancel\.$/,
  ],
  [
    "two nodes are left of three",
    statusOf({ cluster: clusterOf([node("n1"), node("n2")]) }),
    true,
    /Both nodes vote, so the cluster needs both\. Add a third node to survive a failure\.$/,
  ],
  [
    "one of three nodes is unreachable",
    statusOf({ cluster: clusterOf([node("n1"), node("n2", away), node("n3")]) }),
    true,
    /is accepting writes, but n2 is unreachable\. If one more node fails, the cluster cannot accept writes\.$/,
  ],
  [
    "one of five nodes is unreachable",
    statusOf({ cluster: clusterOf([node("n1"), node("n2", away), node("n3"), node("n4"), node("n5")]) }),
    true,
    /n2 is unreachable\.$/,
  ],
  [
    "two nodes cannot reach each other directly",
    statusOf({ cluster: clusterOf([node("n1"), node("n2", { through: "n3" }), node("n3")]) }),
    true,
    /is accepting writes, but n1 can reach n2 only through n3\. Check the network/,
  ],
  [
    "two of three nodes are unreachable",
    lost,
    false,
    /n1 can reach 1 of 3 voters, but needs 2\. Start n2, n3, or check the network/,
  ],
  [
    "this node was taken out of the cluster, so that no other one talks to it",
    { ...lost, cluster: { ...(lost.cluster as ClusterStatus), removal: "n1 was removed from the cluster" } },
    false,
    /^This server is not serving clients: n1 was removed from the cluster\. Stop it\. To rejoin, start it with an empty/,
  ],
  [
    "two of three nodes are unreachable, before this node stops serving",
    { ...lost, ready: true },
    false,
    /but needs 2/,
  ],
  [
    "a shard without a leader",
    statusOf({ cluster: clusterOf([node("n1")], [shard(0), shard(1, { leader: null })]) }),
    false,
    /shard 1 has no leader/,
  ],
  [
    "a single server grows: the log is still on its disk",
    growing(["local"], clusterOf([node("n1"), node("n2", notReady), node("n3", away)])),
    true,
    /until n2, n3 are ready, only n1 has all the data on disk\. Start n3, or check the network\.$/,
  ],
  [
    "the log has moved, but the other nodes still copy the state",
    growing(["local", "raft"], clusterOf([node("n1"), node("n2", notReady), node("n3", notReady)])),
    true,
    /until n2, n3 are ready, only n1 has all the data on disk\.$/,
  ],
  [
    "one of the other nodes has copied the state",
    growing(["local", "raft"], clusterOf([node("n1"), node("n2"), node("n3", notReady)])),
    true,
    /but n3 is not ready/,
  ],
  [
    "all nodes have copied the state",
    growing(["local", "raft"], clusterOf([node("n1"), node("n2"), node("n3")])),
    true,
    /^The cluster is healthy: all 3 nodes are ready/,
  ],
  ["a cluster of one node", growing(["local"], clusterOf([node("n1")])), true, /^The server is healthy/],
  ["two nodes in a datastore", inDatastore({}), true, /^The cluster is healthy: both nodes are ready\.$/],
  ["a suspected node", inDatastore(suspected), true, /^The cluster is accepting writes, but n2 is suspected [^.]*\.$/],
  [
    "a suspected node that loads",
    inDatastore({ ...suspected, state: "joining" }),
    true,
    /but n2 is starting but not responding: down, or short of CPU\.$/,
  ],
  [
    "a node that loads with little CPU",
    inDatastore({ isReady: false, state: "joining", sickness: { part: "process", text: "gets 6% of a core" } }),
    true,
    /but n2 is starting: the process of n2 gets 6% of a core\. .*CPU/,
  ],
  ["a node without a link", inDatastore(away), true, /but n2 is unreachable from n1: check the network/],
  ["a node that stops", inDatastore({ ...away, state: "stopping" }), true, /but n2 is stopping\.$/],
  [
    "a shard out of reach",
    inDatastore(suspected, ["n2"]),
    false,
    /n1 cannot reach any node that has shard 1: n2 is suspected/,
  ],
  ["a shard without a node", inDatastore({}, []), false, /no node has enough free memory for shard 1/],
  ["full queues", statusOf({ overloaded: true }), false, /is rejecting writes because they arrive faster/],
  [
    "full queues behind two hung disks, whose nodes cannot be replaced",
    statusOf({
      overloaded: true,
      cluster: clusterOf(
        [node("n1", { stalledShards: [0] }), node("n2", hung), node("n3", hung)],
        [shard(0, { replicas: ["n1", "n2", "n3"] })],
      ),
    }),
    false,
    /shard 0 is making no progress: the disk of n2 .*; the disk of n3 [^.]*\. Check that disk\.$/,
  ],
  [
    "the hung disk of a single server",
    statusOf({ cluster: clusterOf([node("n1", hung)]) }),
    false,
    /Check that disk\.$/,
  ],
  [
    "a warning after a command",
    statusOf({
      follows: { endpoint: "http://a", lagMs: null, problem: "it is down", isPromoting: false },
      settings: { values: {}, warnings: ["The setting archive is off."] },
    } as unknown as Partial<NodeStatus>),
    false,
    /promote-standby\. The setting archive is off\.$/,
  ],
])("%s", (_, status, acceptsChanges, sentence) => {
  expect(healthOf(status)).toMatchObject({ acceptsChanges, sentence: expect.stringMatching(sentence) });
});

let replica: Replica;
let http: TestApplication;
let status: NodeStatus = lost;

beforeAll(async () => {
  replica = await memoryReplica();
  http = await testApplication(replica, () => status);
  await http.application.listen({ host: "127.0.0.1", port: 0 });
});

afterAll(async () => {
  await http.application.close();
  replica.close();
});

test.each<[NodeStatus, string, RegExp]>([
  [lost, "NOQUORUM", /1 of 3 voters/],
  [statusOf({ ready: false, stopping: true }), "SHUTTING_DOWN", /is stopping/],
  [statusOf({ ready: false }), "NOT_READY", /is starting/],
  [statusOf({ ready: false, waitingFor: "etcd" }), "NOT_READY", /is waiting for etcd/],
])("/readyz tells why no requests are taken: %#", async (now, code, detail) => {
  status = now;
  const reply = await http.send("GET", "/readyz");
  expect(reply).toMatchObject({ status: 503, body: { code, detail: expect.stringMatching(detail) } });
});

test.each<[NodeStatus, number]>([
  [lost, 1],
  [statusOf({ cluster: clusterOf([node("n1"), node("n2", away), node("n3")]) }), 0],
])("quipu status begins with the sentence and ends with %#", async (now, code) => {
  status = now;
  const [printed, complained]: string[][] = [[], []];
  const { write } = process.stdout;
  process.stdout.write = (text) => (printed?.push(String(text)) ?? 0) > 0;
  const { port } = http.application.server.address() as { readonly port: number };
  try {
    const terminal = { stdout: () => undefined, stderr: (text: string): void => void complained?.push(text) };
    expect(await runCommandLine(["status", "--endpoint", `http://127.0.0.1:${port}`], terminal)).toBe(code);
  } finally {
    process.stdout.write = write;
  }
  expect(printed?.join("").split("\n")[0]).toBe(healthOf(now).sentence);
  expect(complained).toEqual([]);
});

const archived = {
  lagMs: 7_000,
  restorableUntilMs: 1e12,
  lastBackupMs: 1e12 - 60_000,
  readAgoMs: 2_000,
  problem: null,
};
const withArchive = { values: { archive: "/backups" }, warnings: [] };

test.each<[string, Partial<NodeStatus>, number, RegExp]>([
  [
    "an archive that goes on",
    { settings: withArchive, archive: archived },
    0,
    /^The server is healthy.*restorable +until 2001-09-09T01:46:40.000Z, as read .* 2 s ago\nlast backup +2001-09-09T01:45:40.000Z\nsettings +archive \/backups/s,
  ],
  [
    "an archive that stands still",
    { settings: withArchive, archive: { ...archived, lagMs: 61_000, problem: "the store is away" } },
    1,
    /^The server is accepting writes, but needs attention\. The archive is 61 s behind, .* 2001-09-09T01:46:40.000Z: the store is away/,
  ],
  [
    "an archive that has just got a problem",
    { settings: withArchive, archive: { ...archived, problem: "the cluster was set back" } },
    0,
    /^The server is accepting writes, but needs attention\. The archive is 7 s behind, .*: the cluster was set back/,
  ],
  [
    "a first backup in progress",
    { settings: withArchive, archive: { ...archived, restorableUntilMs: null, problem: "no backup" } },
    0,
    /^The server is healthy/,
  ],
  [
    "an archive that was never reached",
    {
      settings: withArchive,
      archive: { lagMs: 61_000, restorableUntilMs: null, lastBackupMs: null, readAgoMs: null, problem: "no bucket" },
    },
    1,
    /This node cannot read the archive: no bucket.*restorable +unknown: no bucket/s,
  ],
  ["a node that lacks the key of the archive", { settings: withArchive }, 1, /attention\. This node is not archiving/],
  ["no archive", { settings: { values: {}, warnings: [] } }, 0, /is healthy.*--archive is not set/s],
  [
    "another node with other settings",
    { cluster: clusterOf([node("n1"), node("n2", { differingSettings: ["login"] }), node("n3")]) },
    0,
    /^The cluster is accepting writes, but needs attention\. The cluster setting login conflicts with the configuration of n2/,
  ],
])("quipu status with %s", async (_, change, code, text) => {
  status = statusOf(change);
  const endpoint = http.application.listeningOrigin;
  const written = vi.spyOn(process.stdout, "write").mockImplementation(() => true);
  try {
    const terminal = { stdout: () => undefined, stderr: () => undefined };
    expect(await runCommandLine(["status", "--endpoint", endpoint], terminal)).toBe(code);
    expect(written.mock.calls.join("")).toMatch(text);
  } finally {
    written.mockRestore();
  }
});

test("/metrics shows leaders, unreachable nodes, lag and differing states, and drops nodes that left", async () => {
  const metrics = new Metrics();
  const shards = [shard(0, { divergences: 2 }), shard(1, { leader: null, followers: [], disputed: true })];
  let now = statusOf({ cluster: clusterOf([node("n1"), node("n2", away), node("n3")], shards) });
  metrics.watch(() => now);
  const text = await metrics.text();
  for (const line of [
    'quipu_shard_has_leader{shard="0"} 1',
    'quipu_shard_has_leader{shard="1"} 0',
    'quipu_shard_is_leader{shard="0"} 1',
    'quipu_follower_lag_records{shard="0",node="n2"} 3',
    'quipu_peer_reachable{node="n2"} 0',
    'quipu_peer_reachable{node="n3"} 1',
    'quipu_state_divergences_total{shard="0"} 2',
    'quipu_state_disputed{shard="1"} 1',
  ]) {
    expect(text.split("\n")).toContain(line);
  }
  now = statusOf({ cluster: clusterOf([node("n1"), node("n3")], [shard(0, { followers: [] })]) });
  expect(await metrics.text()).not.toMatch(/n2|shard="1"/);
});

test("quipu status and quipu shards name drained nodes, with a command that works as it is printed", async () => {
  const cluster = clusterOf([
    node("n1"),
    node("n2", { state: "draining" }),
    node("n3", { state: "draining", drainWaitsFor: "3 shards still need it" }),
  ]);
  status = statusOf({ cluster });
  const { port } = http.application.server.address() as { readonly port: number };
  const endpoint = `http://127.0.0.1:${port}`;
  const written = vi.spyOn(process.stdout, "write").mockReturnValue(true);
  try {
    const terminal = { stdout: () => undefined, stderr: () => undefined };
    for (const command of ["status", "shards"]) {
      written.mockClear();
      expect(await runCommandLine([command, "--endpoint", endpoint], terminal)).toBe(0);
      const line = `n2 is drained; to undo: quipu cluster drain n2 --cancel --endpoint ${endpoint}`;
      expect(written.mock.calls.join("").split("\n")).toContain(line);
      expect(written.mock.calls.join("")).toContain("n3 is draining: 3 shards still need it, so do not stop it yet");
    }
  } finally {
    written.mockRestore();
  }
});

test("in a datastore, metrics and the page name a suspected node, but no votes and no commands", async () => {
  const metrics = new Metrics();
  metrics.watch(() => inDatastore(suspected));
  const text = await metrics.text();
  expect(text.split("\n")).toEqual(expect.arrayContaining(['quipu_peer_suspected{node="n2"} 1', "quipu_nodes 2"]));
  expect(text).not.toMatch(/^quipu_(?:voters|shard_term)/m);
  expect(healthSection(inDatastore(suspected))).toMatchObject({ level: "warning", remedies: [] });
});
