/**
 * Deliberate bugs of a cell, each with swarm settings that favour it, and whether the simulator sees them. The tables
 * are records over the unions of the packages, so that a new mutation without a line here does not compile.
 */
import type {
  BackupMutation,
  CellMutation,
  CheckpointerMutation,
  EventMutation,
  ReplicaMutation,
} from "@quipu/cluster";
import type { MultiPaxosMutation, RaftMutation } from "@quipu/consensus";
import type {
  CounterMutation,
  LockMutation,
  ScriptMutation,
  SplitMutation,
  TransactionMutation,
} from "@quipu/counters";
import type { ExternalMutation, GroupMutation, LogMutation, VirtualLogMutation } from "@quipu/log";
import type { CheckName } from "../failure.ts";
import { loneMutations } from "./lone-mutations.ts";
import type { CellMutationSet, LinkMutation } from "./mutation-set.ts";
import {
  changes,
  damage,
  disorder,
  elections,
  kills,
  lateEchoes,
  lateSwitching,
  moves,
  newLeaders,
  noOtherFaults,
  onlyChanges,
  plain,
  powerCuts,
  quietSwitching,
  readers,
  shrinks,
  splits,
  snapshots,
  switching,
  trims,
  type Favours,
} from "./mutation-swarms.ts";
import { losingSwarm } from "./service-loss.ts";
import { CellSimulation } from "./simulation.ts";
import { catchingSeeds } from "./catching-seeds.ts";

export interface CellMutationCase {
  readonly name: string;
  readonly mutations: CellMutationSet;
  readonly swarm: Favours;
}

export interface MutationResult {
  readonly name: string;
  /** The seed that caught it; undefined if none did. */
  readonly seeds: number | undefined;
  readonly caughtBy: CheckName | undefined;
  readonly message: string;
}

const core: Readonly<Record<RaftMutation, Favours>> = {
  "seal-not-final": switching,
  "vote-not-persisted": elections,
  "acknowledge-before-persist": powerCuts,
  "leader-counts-itself-early": elections,
  "commit-old-term-by-counting": elections,
  "truncate-matching-suffix": disorder,
  "vote-ignores-log": elections,
  "two-votes-per-term": { ...elections, goes: 100 },
  "read-before-own-term-commit": newLeaders,
  "read-without-quorum": readers,
  // Late echoes of a leadership that is over: a leader that is heard by nobody and hears what was sent long ago.
  "barrier-reused": { ...readers, ...lateEchoes },
  "joint-quorum-of-new-only": onlyChanges,
  "learner-counted": { ...changes, wipes: 800 },
  "configuration-kept-after-truncation": changes,
  // Writes that are still under way when another leader replaces what they hold.
  "stale-acknowledgement": { ...disorder, tickMs: 10, electionTicks: 5, ioLatencyUsMax: 30_000, slowIo: 300 },
  "restart-forgets-configuration": { ...changes, ...trims },
  "commit-beyond-match": disorder,
  "change-before-own-term-commit": changes,
};

/** No core accepts entries after a seal, so `reader-passes-seal` cannot show here; the conformance suite of loglets catches it. */
const engine: Readonly<Record<Exclude<GroupMutation, "reader-passes-seal">, Favours>> = {
  "send-after-ignored": powerCuts,
  "hard-state-not-written": elections,
  "append-acknowledged-when-proposed": elections,
  "trim-on-own-checkpoint-only": snapshots,
  "barrier-answer-cached": readers,
  "forward-order-ignored": { ...disorder, recordsInFlightMax: 4, pipelineMax: 8 },
  "sleeps-deaf": { ...elections, thinkUs: 500_000 },
  // Caught where neither of the two that cannot hear each other comes to lead.
  "no-detours": { ...noOtherFaults, linkStaysCut: "both ways", goes: 60 },
};

/** Almost every bit that changes is in a length, and nothing else ends the connection. */
const link: Readonly<Record<LinkMutation, Favours>> = {
  "length-unchecked": { ...noOtherFaults, streamDamaged: 200, kills: 0, partitions: 0, linkStaysCut: "none" },
};

/**
 * A log that a snapshot replaces although it reaches further: a leader that nobody hears gathers much, the others get a
 * little ahead of what they had in common, and trim. Nothing else goes wrong, or it would hardly ever come to that.
 */
const overtaken: Favours = {
  ...noOtherFaults,
  clients: 30,
  readers: 0,
  pipelineMax: 1,
  thinkUs: 60_000,
  goes: 600,
  patienceUs: 5_000_000,
  recordsInFlightMax: 32,
  checkpoints: 10_000,
  checkpointIntervalMs: 300,
  followerPinBytes: 0,
  chaosEveryUs: 20_000,
  partitions: 5_000,
  partitionUsMax: 300_000,
  kills: 100,
  restartUsMax: 100_000,
};

const onPaxos: Favours = { initialEngine: "multi-paxos", engines: ["multi-paxos"], wipes: 0, memberChanges: 0 };
const paxosElections: Favours = { ...elections, ...onPaxos };
const paxosDisorder: Favours = { ...disorder, ...onPaxos };
const paxosReaders: Favours = { ...readers, ...onPaxos };

/** Much in doubt, told in small messages. */
const inChunks: Favours = {
  ...paxosDisorder,
  messageBytesMax: 512,
  messagesInFlightMax: 2,
  recordBytesTarget: 1_000,
  recordsInFlightMax: 4,
  pipelineMax: 8,
  frameLost: 1_500,
  minorityStaysDead: false,
};

/** Many slots under way at once, of which the network loses some, and leaders that die meanwhile. */
const holes: Favours = {
  ...paxosDisorder,
  nodes: 3,
  founders: 3,
  minorityStaysDead: false,
  messageBytesMax: 512,
  messagesInFlightMax: 64,
  recordBytesTarget: 200,
  recordsInFlightMax: 4,
  forwardWindow: 64,
  pipelineMax: 8,
  thinkUs: 2_000,
  frameLost: 1_500,
  frameRepeated: 0,
  frameReplayed: 0,
};

/** Those that were seen caught; the others want a rarer order of messages, which the core's own tests bring about. */
const multiPaxos: Readonly<Partial<Record<MultiPaxosMutation, Favours>>> = {
  "own-value-although-one-was-reported": paxosElections,
  "no-noop-fill": holes,
  "promise-not-durable": { ...powerCuts, ...paxosElections },
  "accept-not-durable": { ...powerCuts, ...onPaxos },
  "leader-counts-itself-early": paxosElections,
  "trimmed-acceptor-says-empty": { ...snapshots, ...paxosElections, ...trims, wipes: 0 },
  "accepts-below-promise": paxosDisorder,
  "ballot-without-node": paxosElections,
  "barrier-without-quorum": paxosReaders,
  "barrier-reused": { ...paxosReaders, ...lateEchoes },
  "phase-1-quorum-too-small": paxosElections,
  "phase-1-takes-half-an-answer": inChunks,
  "reported-lower-ballot-wins": inChunks,
  "chosen-in-another-ballot": paxosDisorder,
  "install-forgets-accepted": { ...snapshots, ...paxosElections, ...trims, wipes: 0, frameLost: 1_500 },
};

const chain: Readonly<Record<VirtualLogMutation, Favours>> = {
  "tail-before-seal": quietSwitching,
  "extended-without-seal": quietSwitching,
  // Both have looked at the same chain.
  "chain-not-conditional": { ...quietSwitching, switches: 10_000, chaosEveryUs: 10_000, latencyUs: 5_000 },
  "reader-crosses-early": { ...switching, pauses: 600, pauseUsMax: 1_000_000, slowLinks: 1_000 },
  "dropped-on-own-checkpoint": lateSwitching,
};

/** The log is on the service from the beginning on. */
const onService: Favours = {
  ...quietSwitching,
  switches: 0,
  initialEngine: "external",
  engines: ["external"],
  isServiceHarsh: true,
  thinkUs: 20_000,
  goes: 500,
};

/** Nobody damages what the service has; ../external/simulation.ts does. */
const external: Readonly<Record<Exclude<ExternalMutation, "hole-passed">, Favours>> = {
  "unknown-taken-for-failure": onService,
  "unknown-taken-for-success": onService,
  "moved-batch-resent-without-check": onService,
  "hint-trusted": onService,
  "lost-batches-accepted": { ...onService, ...losingSwarm, losesBatches: true },
  "tail-from-cache": onService,
  "seal-ignored-in-append-condition": { ...onService, switches: 3_000 },
};

const cell: Readonly<Record<CellMutation, Favours>> = {
  "install-before-store-sync": { ...snapshots, crashAtEffect: 100 },
  "snapshot-chunk-unchecked": {
    ...snapshots,
    ...disorder,
    // Chunks of an earlier transfer, which come when there is another.
    frameReplayed: 6_000,
    snapshotChunkBytes: 256,
    coldKeys: 60,
    peerPatienceMs: 300,
    slowLinks: 1_000,
    chaosEveryUs: 50_000,
  },
  "snapshot-position-off-by-one": snapshots,
  "rejoin-under-old-identity": damage,
  "set-back-disk-believed": { ...kills, setBacks: 3_000 },
  "state-drifts-on-one-node": { nodes: 3, founders: 3, wipes: 0, kills: 0, crashEveryEvents: 0, goes: 400 },
  "incarnation-not-raised": kills,
  "forgets-while-it-votes": moves,
  "comes-back-without-memory": moves,
  "settles-too-early": moves,
  "moves-before-copied": { ...moves, initialEngine: "multi-paxos", engines: ["multi-paxos"] },
  // Other nodes would have what this one loses.
  "old-half-stored-first": {
    ...splits,
    ...{ nodes: 1, founders: 1, checkpointIntervalMs: 20, splits: 8_000, kills: 0, clients: 10, ioLatencyUsMax: 5_000 },
  },
  "leaves-with-its-shards": shrinks,
  "leaves-while-a-log-needs-it": shrinks,
  "drops-what-is-not-copied": { ...moves, switches: 2_000, engines: ["raft"] },
};

/** The log goes on in another segment several times before the power goes. A start syncs the directory, so it must not come between. */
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

/** A lost end of the log shows in the log's own tests (packages/log/test/write-ahead-log-lost-end.test.ts, write-ahead-log-power-cut.slow.test.ts). */
const log: Readonly<Record<Exclude<LogMutation, "synced-end-ignored" | "found-end-only-synced">, Favours>> = {
  // Seen only by a start after the replacement: many of them.
  "restart-keeps-old-records": { ...overtaken, kills: 800, chaosEveryUs: 8_000 },
  "acknowledge-before-sync": powerCuts,
  "torn-tail-rule-in-mid-file": damage,
  "fsync-error-retried": { ...kills, syncErrors: 100 },
  "directory-not-synced": fullSegments,
  "truncation-forgotten-at-recovery": elections,
  "overwritten-record-read": elections,
  "write-split-in-two-frames": powerCuts,
};

/** "wall-clock-believed" is caught on a node that is alone. */
const replica: Readonly<Record<Exclude<ReplicaMutation, CellMutation | "wall-clock-believed">, Favours>> = {
  "resubmit-with-new-number": disorder,
  "read-ignores-tail": readers,
};

/**
 * Members of a cell make up for most of what a store has lost, so only many checkpoints show it; a node that is alone shows
 * it at once (lone-mutations.ts).
 */
const checkpointer: Readonly<Record<Exclude<CheckpointerMutation, "no-state-hash">, Favours>> = {
  "position-not-atomic-with-state": {
    ...trims,
    kills: 300,
    setBacks: 0,
    nodes: 3,
    founders: 3,
    goes: 600,
    checkpoints: 10_000,
    checkpointIntervalMs: 20,
    crashAtEffect: 200,
    crashKeeps: "none",
  },
  "trim-before-store-sync": { ...trims, crashAtEffect: 100, crashKeeps: "none" },
};

/** Those that show between nodes; the others are caught on a single one (lone-mutations.ts). */
const counters: Readonly<Partial<Record<CounterMutation, Favours>>> = {
  "duplicate-record-applied": disorder,
  "writer-gap-accepted": disorder,
  "snapshot-without-sessions": snapshots,
  "snapshot-without-idempotency": snapshots,
  "expired-session-reregistered": {},
};

/** Transactions that meet on few keys. */
const crowd: Favours = {
  ...noOtherFaults,
  shards: 3,
  accounts: 3,
  registers: 2,
  clients: 10,
  thinkUs: 500,
  goes: 2_000,
  partitions: 0,
  setBacks: 0,
};
const killedCoordinators: Favours = { ...crowd, kills: 3_000, chaosEveryUs: 100_000, restartUsMax: 100_000 };

/**
 * Two are left to the tests of the state machine: nothing expires here ("reserved-key-expires"), and no client has two requests
 * under way whose order it could see ("line-overtaken").
 */
const transactions: Readonly<Record<Exclude<TransactionMutation, "reserved-key-expires" | "line-overtaken">, Favours>> =
  {
    "escrow-ignores-reservations": crowd,
    "finish-applied-twice": { ...killedCoordinators, frameLost: 500, frameRepeated: 1_000 },
    "participant-aborts-alone": { ...killedCoordinators, protocol: "two" },
    "snapshot-without-reservations": { ...killedCoordinators, checkpoints: 5_000, checkpointIntervalMs: 300 },
  };

/** Transfers between shards all the time, and one backup after another. */
const backedUp: Favours = { ...crowd, nodes: 3, founders: 3, backsUp: true };

const backups: Readonly<Record<BackupMutation, Favours>> = {
  // Shards whose leaders have different clocks reach the cut at different moments.
  "backup-reads-logs-once": { ...backedUp, driftPerThousand: 50, latencyUs: 5_000 },
  "restore-forgets-late-finishes": backedUp,
  "restore-without-logs": backedUp,
  "replica-complete-too-early": { ...backedUp, backsUp: false, isFollowed: true, driftPerThousand: 50 },
  "replica-finishes-behind": { ...backedUp, backsUp: false, isFollowed: true },
};

/** Clients that take turns, and are paused, on shards that are split. Nothing else goes wrong, so that many get their turn. */
const turns: Favours = {
  ...noOtherFaults,
  ...{ locks: true, shards: 2, clients: 6, thinkUs: 1_000, goes: 400, partitions: 0, setBacks: 0, wallJumps: 0 },
};

/**
 * Two are left to the tests of the state machine: nobody here notices a lock-delay ("no-lock-delay"), and no cell is restored
 * ("restore-repeats-tokens").
 */
const locks: Readonly<Record<Exclude<LockMutation, "no-lock-delay" | "restore-repeats-tokens">, Favours>> = {
  "lock-with-two-owners": turns,
  "last-waiter-first": turns,
  "token-given-twice": turns,
  "fence-accepts-any-token": turns,
  "fence-ignores-lost-leases": turns,
  "snapshot-without-tokens": {
    ...turns,
    kills: 600,
    chaosEveryUs: 100_000,
    checkpoints: 5_000,
    checkpointIntervalMs: 300,
  },
};

/** Clients that call scripts, and readers of events that go from node to node. */
const called: Favours = { ...turns, locks: false, runsScripts: true, shards: 1, kills: 300, chaosEveryUs: 100_000 };

const scripts: Readonly<Record<ScriptMutation, Favours>> = {
  "snapshot-without-scripts": { ...called, checkpoints: 5_000, checkpointIntervalMs: 300 },
  "split-forgets-scripts": { ...called, splits: 3_000 },
  "throttle-admits-one-more": called,
};

const events: Readonly<Record<EventMutation, Favours>> = {
  "missed-changes-not-told": called,
  "position-inside-record": called,
};

const splitting: Readonly<Record<SplitMutation, Favours>> = {
  "older-epoch-applied": splits,
  "split-forgets-requests": splits,
  "split-misses-changes": splits,
  "split-keeps-reservations": { ...splits, shards: 2 },
};

function casesOf<Name extends string>(
  table: Readonly<Partial<Record<Name, Favours>>>,
  mutations: (name: Name) => CellMutationSet,
  prefix: string = "",
): readonly CellMutationCase[] {
  return (Object.keys(table) as Name[]).map((name) => ({
    name: prefix + name,
    mutations: mutations(name),
    swarm: { ...plain, ...table[name], diskFull: 0 },
  }));
}

/** All of them; docs/testing.md has the table. */
export const cellMutationCases: readonly CellMutationCase[] = [
  ...casesOf(core, (name) => ({ core: name })),
  ...casesOf(engine, (name) => ({ engine: name })),
  ...casesOf(link, (name) => ({ link: name })),
  ...casesOf(multiPaxos, (name) => ({ multiPaxos: name }), "multi-paxos: "),
  ...casesOf(chain, (name) => ({ chain: name })),
  ...casesOf(external, (name) => ({ external: name }), "service: "),
  ...casesOf(cell, (name) => ({ cell: name })),
  ...casesOf(log, (name) => ({ log: name })),
  ...casesOf(replica, (name) => ({ replica: name })),
  ...casesOf(checkpointer, (name) => ({ checkpointer: name })),
  ...casesOf(counters, (name) => ({ counters: name })),
  ...casesOf(transactions, (name) => ({ counters: name }), "transactions: "),
  ...casesOf(backups, (name) => ({ backup: name })),
  ...casesOf(locks, (name) => ({ counters: name }), "locks: "),
  ...casesOf(splitting, (name) => ({ counters: name }), "splits: "),
  ...casesOf(scripts, (name) => ({ counters: name }), "scripts: "),
  ...casesOf(events, (name) => ({ events: name }), "events: "),
  ...loneMutations.map(([mutations, favours]) => ({
    name: `alone: ${Object.values(mutations).join()}`,
    mutations,
    swarm: { nodes: 1, ...favours },
  })),
];

/** `seedsMax` seeds from `firstSeed` on. */
export async function runCellMutation(
  test: CellMutationCase,
  seedsMax: number,
  firstSeed: number = catchingSeeds[test.name] ?? 1,
): Promise<MutationResult> {
  for (let seeds = 1; seeds <= seedsMax; seeds++) {
    const { name, mutations, swarm } = test;
    const seed = firstSeed + seeds - 1;
    const { failure } = await new CellSimulation({ seed, mutations, swarm }).run();
    if (failure !== undefined) return { name, seeds: seed, caughtBy: failure.check, message: failure.message };
  }
  return { name: test.name, seeds: undefined, caughtBy: undefined, message: "survived" };
}

/** A Markdown table: what docs/testing.md shows. */
export function mutationTable(results: readonly MutationResult[]): string {
  const rows = results.map(
    ({ name, seeds, caughtBy }) => `| ${name} | ${seeds ?? "none"} | ${caughtBy ?? "**survived**"} |`,
  );
  return ["| mutation | caught by seed number | check |", "|---|---|---|", ...rows].join("\n");
}
