/**
 * Recovers from the permanent loss of a quorum, or of the external service with the log. It turns one node's data
 * directory into the only initial member of a *new* cluster, which continues from everything that this node has. It
 * runs offline and only at an operator's request, because changes that only other nodes had are lost.
 *
 *   begun      the register `recovery` names the new cluster; no node can start on the directory
 *   stored     the log, with its uncommitted tail, is replayed into the state store, with the start of the new log
 *   recovered  the identity names the new cluster; the old log is moved aside
 *
 * Each step can be repeated after a crash. The new cluster has a new id, so nodes of the old one cannot talk to it. Its
 * initial member has a new generation, so it is a new member and a new writer. Its incarnation numbers continue.
 *
 * The uncommitted tail is kept because it may contain acknowledged changes (committed by this node's copy and a lost
 * one), and no node is left that could contradict it.
 */
import { type MemberId, memberOf } from "@quipu/consensus";
import { QuipuError, type Random } from "@quipu/core";
import { fileMetadataStore, setAside } from "@quipu/log";
import { firstEpoch, ShardMap } from "@quipu/routing";
import { CounterMachine } from "@quipu/state";
import { loadMachine, retainedFilesOf, writeCheckpoint } from "@quipu/store";
import { clusterMetadataDirectory } from "../backends/node-log.ts";
import { drawCluster } from "../bootstrap/protocol.ts";
import { clusterWalDirectory, isUsed } from "../logs/node-wal.ts";
import { logStartAbove } from "../logs/stored-state.ts";
import { type ClusterIdentity, IdentityRegister, newGeneration, startOf } from "../metadata/identity.ts";
import { type Recovery, RecoveryRegister } from "../metadata/recovery-register.ts";
import { fromStoredMap, toStoredMap } from "../metadata/stored-map.ts";
import type { InitialTopology } from "../topology/topology.ts";
import { type OtherDirectory, withOthers } from "./surviving-copies.ts";
import {
  nothingToRecover,
  replaySurvivingLogs,
  type ShardElsewhere,
  storeLacks,
  type SurvivingLogs,
  type SurvivingLogsOptions,
  type SurvivingShard,
} from "./surviving-logs.ts";

export interface RecoverClusterOptions extends SurvivingLogsOptions {
  /** False for a dry run, which only reports what would be done. */
  readonly isConfirmed: boolean;
  /** The data directories of other surviving nodes. */
  readonly others?: readonly OtherDirectory[];
}

export interface RecoveryReport {
  /**
   * `would`: a dry run, which changed nothing. `already`: an earlier call did the recovery, and the node has not been
   * started since.
   */
  readonly outcome: "would" | "recovered" | "already";
  readonly node: number;
  readonly fromCluster: number;
  /** The id of the new cluster. Undefined after a dry run. */
  readonly toCluster: number | undefined;
  /** The recovered shards, sorted by number. */
  readonly shards: readonly SurvivingShard[];
  /** The shards that none of the directories has. It can be non-empty only after a dry run. */
  readonly elsewhere: readonly ShardElsewhere[];
  /** The voters of the old cluster. */
  readonly oldVoters: readonly MemberId[];
  /** The nodes, and the settings of the planner, that the new cluster takes from the old one. */
  readonly inherited: InitialTopology;
}

/**
 * Turns a data directory into a new single-node cluster. Rejects with INVALID_CONFIGURATION if there is nothing to
 * recover or a shard is missing, and with LOG_CORRUPT or STORE_CORRUPT if the data is damaged.
 */
export async function recoverCluster(options: RecoverClusterOptions): Promise<RecoveryReport> {
  const { disk, clock, random, isConfirmed, onFatal } = options;
  if (!(await isUsed(disk, clusterMetadataDirectory))) throw nothingToRecover("is empty, or lacks its metadata/");
  const metadata = await fileMetadataStore(disk, clusterMetadataDirectory, onFatal);
  try {
    const identity = new IdentityRegister(metadata);
    const present = await identity.load();
    if (present === undefined) throw nothingToRecover("belongs to no cluster");
    const register = new RecoveryRegister(metadata);
    const last = await register.load();
    if (present.state === "new") {
      if (last?.cluster === present.cluster) return await alreadyRecovered(options, present, last);
      throw nothingToRecover(
        `is that of node ${present.node} of cluster ${hex(present.cluster)}, which it has never been a part of`,
      );
    }
    let recovery = register.pendingFor(present);
    const own = await replaySurvivingLogs(options, metadata, present, recovery);
    const left = await withOthers(options, present, own, options.others ?? [], recovery);
    const { shards, elsewhere, voters, inherited } = left;
    const report = {
      node: present.node,
      fromCluster: present.cluster,
      shards,
      elsewhere,
      oldVoters: voters,
      inherited,
    };
    if (!isConfirmed) return { outcome: "would", toCluster: undefined, ...report };
    if (elsewhere.length > 0) throw incomplete(elsewhere);
    if (recovery === undefined) {
      const generation = newGeneration(random, present.generation);
      const atMs = clock.wallMs();
      const cluster = otherCluster(random, present.cluster);
      recovery = { from: present.cluster, cluster, generation, atMs, map: toStoredMap(left.map), copied: [] };
      await register.store(recovery);
    }
    await finish(options, identity, register, recovery, left);
    return { outcome: "recovered", toCluster: recovery.cluster, ...report };
  } finally {
    await metadata.close?.();
  }
}

async function finish(
  options: RecoverClusterOptions,
  identity: IdentityRegister,
  register: RecoveryRegister,
  recovery: Recovery,
  { map, shards, inherited }: SurvivingLogs,
): Promise<void> {
  const { present } = identity;
  const { cluster, generation } = recovery;
  const copied = new Map(recovery.copied);
  const initialMember = memberOf(present.node, generation);
  const { store } = options;
  // Store split children first. A child may exist only in the replay of its parent's log, and once the parent is
  // stored, a recovery that is repeated after a crash no longer replays the split.
  for (const { shard, position, machine, store: from, isOwn } of shards.toReversed()) {
    const pins = store.pin();
    machine.abandonMerge();
    if (!isOwn) {
      await register.store({ ...recovery, copied: [...copied.set(shard, position)] });
      await store.import(
        retainedFilesOf(machine).map(({ file }) => file),
        (file) => from.chunksOf(file),
        pins,
      );
      machine.markUnstored();
    }
    // The old log stays until the store is complete.
    await writeCheckpoint(store, shard, machine, { logStart: logStartAbove(shard, initialMember, machine.appliedLsn) });
    pins.release();
  }
  const { node, incarnation } = present;
  const fresh = { state: "new", attempt: present.attempt + 1, initialMembers: [node] } as const;
  const starts = startsOf(map, (shard) => shards.find((each) => each.shard === shard)?.position ?? 0);
  // The states of merged shards go last, since their logs may have been needed for a split child.
  for (const shard of await store.shards()) if (!map.shards.includes(shard)) await store.remove(shard);
  await identity.store({ cluster, node, generation, incarnation, inherited, ...fresh, ...starts });
  // The next start would also do this, because a log under a new identity is never continued.
  await setAside(options.disk, clusterWalDirectory);
}

/** Returns the part of an identity that lets a new cluster continue above the stored states. */
export function startsOf(
  map: ShardMap,
  positionOf: (shard: number) => number,
): Pick<ClusterIdentity, "startsAfter" | "shards"> {
  const startsAfter = positionOf(0);
  if (map.shards.length === 1 && map.epochOf(0) === firstEpoch) return { startsAfter };
  const startAfter = map.shards.filter((shard) => shard !== 0).map((shard) => [shard, positionOf(shard)] as const);
  return { startsAfter, shards: { map: toStoredMap(map), startAfter } };
}

/** Handles a repeated call, or a crash after the new identity was stored. */
async function alreadyRecovered(
  { disk, store, isConfirmed }: RecoverClusterOptions,
  present: ClusterIdentity,
  { from }: Recovery,
): Promise<RecoveryReport> {
  const map = present.shards === undefined ? ShardMap.even(1) : fromStoredMap(present.shards.map);
  const shards: SurvivingShard[] = [];
  for (const shard of map.shards) {
    const machine = new CounterMachine({});
    await loadMachine(store, shard, machine);
    const { appliedLsn: position } = machine;
    const start = startOf(present, shard);
    if (position !== start) throw storeLacks(position, start);
    const rest = { keptRecords: 0, missing: undefined, isOwn: true } as const;
    shards.push({ shard, storedPosition: position, position, machine, store, ...rest });
  }
  if (isConfirmed && (await isUsed(disk, clusterWalDirectory))) await setAside(disk, clusterWalDirectory);
  return {
    outcome: "already",
    node: present.node,
    fromCluster: from,
    toCluster: present.cluster,
    shards,
    elsewhere: [],
    oldVoters: [],
    inherited: present.inherited ?? {},
  };
}

function otherCluster(random: Random, cluster: number): number {
  for (;;) {
    const drawn = drawCluster(random);
    if (drawn !== cluster) return drawn;
  }
}

function incomplete(elsewhere: readonly ShardElsewhere[]): QuipuError {
  const which = elsewhere.map(
    ({ shard, nodes }) => `shard ${shard} (on ${nodes.map((node) => `node ${node}`).join(", ")})`,
  );
  const what = `the data directory lacks ${which.join("; ")}`;
  return new QuipuError("INVALID_CONFIGURATION", `${what}. Add the data directory of a node that has it: --also DIR`);
}

function hex(cluster: number): string {
  return cluster.toString(16);
}
