/**
 * The failpoints of a cluster, each with the check that must catch it and the settings that favour it. Most tables are
 * records over the packages' union types, so that a new failpoint without a line here does not compile.
 */
import type { MultiPaxosFailpoint, RaftFailpoint } from "@quipu/consensus";
import type { ExternalFailpoint, GroupFailpoint, LogFailpoint, VirtualLogFailpoint } from "@quipu/log";
import type { ClusterFailpoint } from "@quipu/shard";
import type { CounterFailpoint } from "@quipu/state";
import type { StoreFailpoint } from "@quipu/store";
import type { CheckName } from "../failure.ts";
import { loneFailpoints } from "./lone-failpoints.ts";
import type { ClusterFailpointSet, CopyFailpoint } from "./failpoint-set.ts";
import {
  calm,
  changes,
  disorder,
  elections,
  type Favours,
  kills,
  merges,
  moves,
  noOtherFaults,
  plain,
  powerCuts,
  quietSwitching,
  readers,
  splits,
  switching,
  type Trap,
} from "./failpoint-swarms.ts";
import { losingSwarm } from "./service-loss.ts";
import { noFeatures } from "./swarm.ts";

export interface ClusterFailpointCase {
  readonly name: string;
  readonly failpoints: ClusterFailpointSet;
  readonly swarm: Favours;
  /** The check that must catch the failpoint. A failure of any other check does not count. */
  readonly check: CheckName;
}

type CounterTraps = Readonly<Partial<Record<CounterFailpoint, Trap>>>;

const core: Readonly<Record<RaftFailpoint, Trap>> = {
  "seal-not-final": ["seal", switching],
  "acknowledge-before-persist": ["promise-not-durable", powerCuts],
  "leader-counts-itself-early": ["committed-without-quorum", elections],
  "commit-old-term-by-counting": ["committed-old-term", elections],
  "vote-ignores-log": ["leader-completeness", elections],
  "two-votes-per-term": ["went-back", { ...elections, goes: 100 }],
  "read-without-quorum": ["read-stale", readers],
  "change-before-own-term-commit": ["configuration", changes],
};

const engine: Readonly<Record<GroupFailpoint, Trap>> = {
  "append-acknowledged-when-proposed": ["acknowledged-lost", elections],
  "forward-order-ignored": ["log-order", { ...disorder, recordsInFlightMax: 4, pipelineMax: 8 }],
};

const onPaxos: Favours = { initialEngine: "multi-paxos", engines: ["multi-paxos"], wipes: 0, memberChanges: 0 };
const paxosElections: Favours = { ...elections, ...onPaxos };

const multiPaxos: Readonly<Record<MultiPaxosFailpoint, Trap>> = {
  "own-value-although-one-was-reported": ["committed-changed", paxosElections],
  "accept-not-durable": ["promise-not-durable", { ...powerCuts, ...onPaxos }],
  "leader-counts-itself-early": ["committed-without-quorum", paxosElections],
  "ballot-without-node": ["election-safety", paxosElections],
};

const chain: Readonly<Record<VirtualLogFailpoint, Trap>> = {
  // Needs two switches that have read the same version of the chain.
  "chain-not-conditional": ["chain", { ...quietSwitching, switches: 10_000, chaosEveryUs: 10_000, latencyUs: 5_000 }],
};

/** The cluster is in a datastore that loses and delays many requests. */
const onService: Favours = {
  ...quietSwitching,
  switches: 0,
  isInDatastore: true,
  losesAllNodes: false,
  isOverLimit: false,
  serviceFaultPercent: 100,
  isServiceHarsh: true,
  thinkUs: 20_000,
  goes: 500,
};

const external: Readonly<Record<ExternalFailpoint, Trap>> = {
  "unknown-taken-for-failure": ["applied-too-often", onService],
  "moved-batch-resent-without-check": [
    "applied-too-often",
    { ...onService, ...calm, goes: 1_500, thinkUs: 100_000, pipelineMax: 1 },
  ],
  "lost-batches-accepted": ["record-changed", { ...onService, ...losingSwarm, losesBatches: true }],
  "seal-ignored-in-append-condition": [
    "log-order",
    {
      ...onService,
      ...calm,
      serviceFaultPercent: 0,
      goes: 200,
      clients: 10,
      thinkUs: 2_000,
      switches: 10_000,
      chaosEveryUs: 10_000,
    },
  ],
};

/** Shards move without faults, so that many moves are completed. */
const calmMoves: Favours = { ...moves, ...calm, plans: false, clients: 3, thinkUs: 100_000, goes: 200 };

/** Shards soon leave some nodes, which then forward many commands over a network that loses and repeats them. */
const forwarded: Favours = {
  ...noOtherFaults,
  ...calmMoves,
  ...{ workloads: ["pipelines"], placements: 1_000, clients: 20, thinkUs: 100_000, goes: 1_000, timeoutUs: 5_000_000 },
  ...{ tickMs: 50, frameLost: 300, frameRepeated: 1_000, frameReordered: 5_000, jitterUs: 10_000, checkpoints: 0 },
};

/** Nodes lose power and messages while they bootstrap. */
const bootstraps: Favours = {
  ...noOtherFaults,
  ...{ disturbsBootstrap: true, frameLost: 1_500, kills: 2_000, chaosEveryUs: 50_000, restartUsMax: 50_000 },
  ...{ partitions: 0, tickMs: 50, chaosMsMax: 3_000 },
};

/**
 * The write-ahead log starts several new segments before the power fails. A start of the node syncs the directory, so
 * none may come in between.
 */
const fullSegments: Favours = {
  ...noOtherFaults,
  segmentBytes: 216 * 512,
  frameBytesMax: 72 * 512,
  messageBytesMax: 4_096,
  recordBytesTarget: 3_000,
  clients: 5,
  readers: 0,
  thinkUs: 2_000,
  goes: 3_000,
  tickMs: 50,
  chaosEveryUs: 100_000,
  kills: 800,
  restartUsMax: 50_000,
  crashKeeps: "none",
  crashAtSend: 0,
  checkpoints: 0,
  partitions: 0,
  setBacks: 0,
};

const log: Readonly<Record<LogFailpoint, Trap>> = {
  "acknowledge-before-sync": ["promise-not-durable", powerCuts],
  "directory-not-synced": ["durable-lost", fullSegments],
};

/**
 * The failpoints of the state machine that show between nodes. The others are caught on a single node
 * (lone-failpoints.ts).
 */
const counters: CounterTraps = {
  "writer-gap-accepted": ["reply-order", disorder],
};

/** Transactions that contend for a few keys. */
const crowd: Favours = {
  ...noOtherFaults,
  workloads: ["bank", "registers"],
  shards: 3,
  accounts: 3,
  registers: 2,
  clients: 10,
  thinkUs: 500,
  goes: 2_000,
  partitions: 0,
  setBacks: 0,
};

const transactions: CounterTraps = {
  "escrow-ignores-reservations": ["bounds", crowd],
};

/** Transfers between shards all the time, and few faults. */
const transferring: Favours = {
  ...crowd,
  ...{
    workloads: ["bank"],
    clients: 4,
    accounts: 6,
    tickMs: 50,
    latencyUs: 5_000,
    driftPerThousand: 150,
  },
  ...{
    kills: 0,
    orderlyStops: 0,
    crashAtSend: 0,
    lateEchoes: 0,
    streamDamaged: 0,
    storeErrors: 0,
    linkStaysCut: "none",
  },
};

const copies: Readonly<Record<CopyFailpoint, Trap>> = {
  "recovery-without-log": ["recovery", { ...noOtherFaults, recovers: true, tickMs: 50, goes: 60 }],
  "history-of-another-database": ["history", { ...transferring, archives: true, goes: 60 }],
};

/**
 * No disk is lost and no node stays dead, so nothing excuses a gap. With few other faults, moves are
 * faster than a round of the archiver.
 */
const archived: Favours = {
  ...calmMoves,
  archives: true,
};

/**
 * Clients that take turns with locks and are paused, on two shards. Few other faults, so that many clients get their
 * turn.
 */
const turns: Favours = {
  ...noOtherFaults,
  ...{
    workloads: ["locks"],
    shards: 2,
    clients: 6,
    thinkUs: 1_000,
    goes: 400,
    partitions: 0,
    setBacks: 0,
    wallJumps: 0,
  },
};

const locks: CounterTraps = {
  "lock-with-two-owners": ["lock", turns],
};

/** Disks are slow and coordinators are paused, so a transaction often finishes long after it was decided. */
const lateFinishes: Favours = {
  ...turns,
  ...{ shards: 3, registers: 4, tickMs: 50, ioLatencyUsMax: 5_000, protocol: "two", kills: 0, crashAtSend: 0 },
  ...{ pauses: 5_000, pauseUsMax: 200_000, chaosEveryUs: 50_000 },
};

const scans: Readonly<Record<"scan-skips-slots", Trap>> = {
  "scan-skips-slots": ["scan", { ...merges, workloads: ["scans"] }],
};

const reads: Readonly<Record<string, Trap>> = {
  "half a transaction is seen": ["serializability", { ...lateFinishes, workloads: ["registers"] }],
};

/** Clients that call scripts, and readers of events that go from node to node. */
const called: Favours = { ...turns, workloads: ["scripts"], coldKeys: 6, shards: 1, kills: 300, chaosEveryUs: 100_000 };

const scripts: CounterTraps = {
  "stale-image-accepted": ["transaction-torn", { ...crowd, workloads: ["bank", "scripts"] }],
  "split-forgets-scripts": ["script-forgotten", { ...called, splits: 3_000 }],
  "prepare-publishes": ["messages", { ...crowd, workloads: ["channels"] }],
};

const splitting: CounterTraps = {
  "older-epoch-applied": ["fatal-without-fault", splits],
};

const budgeted: Favours = { ...splits, workloads: ["quotas", "budgets"], goes: 60 };

const budgets: CounterTraps = {
  "grant-id-forgotten": ["applied-too-often", budgeted],
};

const passing: Favours = { ...splits, workloads: ["passes"], shards: 3, goes: 30 };

const passes: CounterTraps = {
  "admission-ignores-estimates": ["plan-limit", passing],
  "report-books-total-again": ["applied-too-often", passing],
  "lost-follow-not-recovered": ["shared-limit", { ...passing, kills: 1_000 }],
};

const leasing: Trap = ["plan-limit", { ...splits, workloads: ["leases"], goes: 30 }];

const users: CounterTraps = {
  "waiting-command-loses-limits": ["bounds", { ...splits, workloads: ["users"], shards: 3 }],
};

/** The SDK retries after faults of its sockets, and relies on the nodes to recognize that. */
const sdk: CounterTraps = {
  "once-entry-not-stored": ["applied-too-often", { ...splits, workloads: ["sdk"], splits: 0 }],
};

const badBlocks: Favours = {
  ...turns,
  workloads: ["tallies", "repeats"],
  badBlocks: 5_000,
  thinkUs: 60_000,
  shards: 1,
  tickMs: 50,
  checkpointIntervalMs: 300,
};

const repairs: Readonly<Partial<Record<StoreFailpoint, Trap>>> = {
  "damaged-block-counts-as-absent": ["retry-differs", badBlocks],
};

/** "wall-clock-believed" is caught on a single node. */
const cluster: Readonly<Record<Exclude<ClusterFailpoint, "wall-clock-believed">, Trap>> = {
  "rolled-back-disk-trusted": ["disk-rollback", { ...kills, setBacks: 3_000 }],
  "state-drifts-on-one-node": [
    "state-diverged",
    { nodes: 3, initialMembers: 3, wipes: 0, kills: 0, crashEveryEvents: 0, goes: 400 },
  ],
  "settles-too-early": ["placement", moves],
  "merge-without-jump": ["merge", { ...merges, shards: 1, splits: 3_000 }],
  "new-service-gets-no-record": ["not-live", { ...forwarded, workloads: ["tallies"] }],
  "commit-before-all-accepted": ["bootstrap", bootstraps],
  "own-shortage-decides": ["state-hash", { ...splits, workloads: ["sale", "tallies"], shortages: 2 }],
  "segment-dropped-before-archived": [
    "archive",
    { ...archived, initialEngine: "multi-paxos", engines: ["multi-paxos"] },
  ],
  "missed-changes-not-told": ["events", called],
};

function casesOf<Name extends string>(
  table: Readonly<Partial<Record<Name, Trap>>>,
  failpoints: (name: Name) => ClusterFailpointSet,
  prefix: string = "",
): readonly ClusterFailpointCase[] {
  return (Object.entries(table) as [Name, Trap][]).map(([name, [check, favours]]) => ({
    name: prefix + name,
    failpoints: failpoints(name),
    swarm: { ...plain, ...favours, diskFull: 0 },
    check,
  }));
}

/** All failpoint cases. `npm run sim -- --failpoints` lists them with their checks and seeds. */
export const clusterFailpointCases: readonly ClusterFailpointCase[] = [
  ...casesOf(core, (name) => ({ core: name })),
  ...casesOf(engine, (name) => ({ engine: name })),
  ...casesOf(multiPaxos, (name) => ({ multiPaxos: name }), "multi-paxos: "),
  ...casesOf(chain, (name) => ({ chain: name })),
  ...casesOf(external, (name) => ({ external: name }), "service: "),
  ...casesOf(cluster, (name) => ({ cluster: name })),
  ...casesOf(log, (name) => ({ log: name })),
  ...casesOf(repairs, (name) => ({ store: name })),
  ...casesOf(counters, (name) => ({ counters: name })),
  ...casesOf(transactions, (name) => ({ counters: name }), "transactions: "),
  ...casesOf(copies, (name) => ({ copies: name }), "copies: "),
  ...casesOf(locks, (name) => ({ counters: name }), "locks: "),
  ...casesOf(reads, () => ({ read: "read-ignores-transactions" }), "read-ignores-transactions: "),
  ...casesOf(scans, (scan) => ({ scan })),
  ...casesOf(splitting, (name) => ({ counters: name }), "splits: "),
  ...casesOf(scripts, (name) => ({ counters: name }), "scripts: "),
  ...casesOf(budgets, (counters) => ({ counters }), "budgets: "),
  ...casesOf(passes, (counters) => ({ counters }), "plans: "),
  ...casesOf({ "lapsed-lease-released": leasing }, (counters) => ({ counters }), "leases: "),
  ...casesOf({ "client-stops-late": leasing }, (client) => ({ client }), "leases: "),
  ...casesOf(users, (name) => ({ counters: name }), "users: "),
  ...casesOf(sdk, (name) => ({ counters: name }), "sdk: "),
  ...loneFailpoints.map(([failpoints, check, favours]) => ({
    name: `alone: ${Object.values(failpoints).join()}`,
    failpoints,
    swarm: { ...noFeatures, nodes: 1, ...favours },
    check,
  })),
];
