/**
 * Recovery from a quorum, or a service with the log, that is lost for good: a node's directory becomes that of the only
 * initial member of a *new* cluster, which goes on from everything that this node has. Offline; an operator's decision, for it may
 * lose what others had.
 *
 *   begun      the register `recovery` names the new cluster: from here on the directory starts as no cluster's
 *   stored     the log, its uncommitted end included, is replayed into the state store, which says how a log goes on there
 *   recovered  the identity is that of the new cluster; the old log is put out of the way
 *
 * Each step may be begun again after a crash. The new cluster has another id, so nobody of the old one can speak to it; its
 * initial member has another generation, so it is another member and another writer than any before; its incarnations go on.
 *
 * Why the end of the log is kept, although it may not be committed: it may hold what was acknowledged (the leader needed
 * this node's copy and one that is lost), and nobody is left who could contradict it.
 */
import { type MemberId, memberOf } from "@quipu/consensus";
import { QuipuError, type Random } from "@quipu/core";
import { fileMetadataStore, setAside } from "@quipu/log";
import { ShardMap } from "@quipu/routing";
import { copyState, loadMachine } from "@quipu/shard";
import { CounterMachine } from "@quipu/state";
import { clusterMetadataDirectory } from "../backends/node-log.ts";
import { drawCluster } from "../bootstrap/protocol.ts";
import { clusterWalDirectory, isUsed } from "../logs/node-wal.ts";
import { storeState } from "../logs/stored-state.ts";
import {
  type ClusterIdentity,
  IdentityRegister,
  newGeneration,
  type RecoveredShards,
  startOf,
} from "../metadata/identity.ts";
import { type Recovery, RecoveryRegister } from "../metadata/recovery-register.ts";
import { fromStoredMap, toStoredMap } from "../metadata/stored-map.ts";
import { type OtherDirectory, withOthers } from "./left-copies.ts";
import {
  type LeftLogs,
  type LeftLogsOptions,
  type LeftShard,
  type ShardElsewhere,
  nothing,
  replayLeftLogs,
  storeLacks,
  storesOf,
} from "./left-logs.ts";

export interface RecoverClusterOptions extends LeftLogsOptions {
  /** False: only looks, and says what would be done. */
  readonly isMeant: boolean;
  /** Of other nodes that remain. */
  readonly others?: readonly OtherDirectory[];
}

export interface RecoveryReport {
  /** `would`: nothing was changed. `already`: an earlier call did it, and the node was not started since. */
  readonly outcome: "would" | "recovered" | "already";
  readonly node: number;
  readonly fromCluster: number;
  /** Undefined where nothing was changed. */
  readonly toCluster: number | undefined;
  /** In the order of their numbers. */
  readonly shards: readonly LeftShard[];
  /** Shards that no directory has. Only where nothing was changed. */
  readonly elsewhere: readonly ShardElsewhere[];
  /** Whose votes the old cluster needed. */
  readonly oldVoters: readonly MemberId[];
}

/** Rejects with INVALID_CONFIGURATION where there is nothing to recover, LOG_CORRUPT or STORE_CORRUPT where data are damaged. */
export async function recoverCluster(options: RecoverClusterOptions): Promise<RecoveryReport> {
  const { disk, clock, random, isMeant, onFatal } = options;
  if (!(await isUsed(disk, clusterMetadataDirectory))) throw nothing("is empty, or lacks its metadata/");
  const metadata = await fileMetadataStore(disk, clusterMetadataDirectory, onFatal);
  try {
    const identity = new IdentityRegister(metadata);
    const present = await identity.load();
    if (present === undefined) throw nothing("belongs to no cluster");
    const register = new RecoveryRegister(metadata);
    const last = await register.load();
    if (present.state === "new") {
      if (last?.cluster === present.cluster) return await alreadyRecovered(options, present, last);
      throw nothing(
        `is that of node ${present.node} of cluster ${hex(present.cluster)}, which it has never been a part of`,
      );
    }
    const own = await replayLeftLogs(options, metadata, present);
    const left = await withOthers(options, present, own, options.others ?? []);
    const { shards, elsewhere, voters } = left;
    const report = { node: present.node, fromCluster: present.cluster, shards, elsewhere, oldVoters: voters };
    if (!isMeant) return { outcome: "would", toCluster: undefined, ...report };
    if (elsewhere.length > 0) throw incomplete(elsewhere);
    let recovery = register.pendingFor(present);
    if (recovery === undefined) {
      const generation = newGeneration(random, present.generation);
      const atMs = clock.wallMs();
      recovery = { from: present.cluster, cluster: otherCluster(random, present.cluster), generation, atMs };
      await register.store(recovery);
    }
    await finish(options, identity, recovery, left);
    return { outcome: "recovered", toCluster: recovery.cluster, ...report };
  } finally {
    await metadata.close?.();
  }
}

async function finish(
  options: RecoverClusterOptions,
  identity: IdentityRegister,
  { cluster, generation }: Recovery,
  { map, shards }: LeftLogs,
): Promise<void> {
  const { present } = identity;
  const initialMember = memberOf(present.node, generation);
  const storeOf = storesOf(options.store, map);
  for (const { shard, machine, storedPosition: storedUpTo, store: from, isOwn } of shards) {
    const store = storeOf(shard);
    if (!isOwn) await copyState(from, store);
    await storeState({ ...options, shard, store, machine, storedUpTo, initialMember });
  }
  const { node, incarnation } = present;
  const fresh = { state: "new", attempt: present.attempt + 1, initialMembers: [node] } as const;
  await identity.store({ cluster, node, generation, incarnation, ...fresh, ...startsOf(map, shards) });
  // The next start would do it as well: a log under a new identity is never gone on with.
  await setAside(options.disk, clusterWalDirectory);
}

function startsOf(map: ShardMap, shards: readonly LeftShard[]): Pick<ClusterIdentity, "startsAfter" | "shards"> {
  const startsAfter = shards.find(({ shard }) => shard === 0)?.position ?? 0;
  if (shards.length === 1) return { startsAfter };
  const others = shards.filter(({ shard }) => shard !== 0);
  const recovered: RecoveredShards = {
    map: toStoredMap(map),
    startAfter: others.map(({ shard, position }) => [shard, position]),
  };
  return { startsAfter, shards: recovered };
}

/** A crash behind the last step but one, or a second call. */
async function alreadyRecovered(
  { disk, store, clock, isMeant }: RecoverClusterOptions,
  present: ClusterIdentity,
  { from }: Recovery,
): Promise<RecoveryReport> {
  const map = present.shards === undefined ? ShardMap.even(1) : fromStoredMap(present.shards.map);
  const storeOf = storesOf(store, map);
  const shards: LeftShard[] = [];
  for (const shard of map.shards) {
    const machine = new CounterMachine({});
    await loadMachine(storeOf(shard), machine, clock);
    const { appliedLsn: position } = machine;
    const start = startOf(present, shard);
    if (position !== start) throw storeLacks(position, start);
    const store = storeOf(shard);
    const rest = { keptRecords: 0, missing: undefined, isOwn: true } as const;
    shards.push({ shard, storedPosition: position, position, machine, store, ...rest });
  }
  if (isMeant && (await isUsed(disk, clusterWalDirectory))) await setAside(disk, clusterWalDirectory);
  return {
    outcome: "already",
    node: present.node,
    fromCluster: from,
    toCluster: present.cluster,
    shards,
    elsewhere: [],
    oldVoters: [],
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
