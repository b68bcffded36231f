/**
 * Combines the data of several surviving nodes for a recovery. In a cluster with more nodes than a shard has replicas,
 * no single node may have every shard. If several have a shard, the most advanced copy is used.
 */
import { QuipuError } from "@quipu/core";
import { fileMetadataStore } from "@quipu/log";
import { clusterMetadataDirectory } from "../backends/node-log.ts";
import { isUsed } from "../logs/node-wal.ts";
import { type ClusterIdentity, IdentityRegister } from "../metadata/identity.ts";
import type { Recovery } from "../metadata/recovery-register.ts";
import { fromStoredMap } from "../metadata/stored-map.ts";
import { mapOfCopies } from "./map-of-copies.ts";
import {
  nothingToRecover,
  replaySurvivingLogs,
  type ShardCopy,
  type SurvivingLogs,
  type SurvivingLogsOptions,
} from "./surviving-logs.ts";

/** The data directory of another stopped node of the same cluster. It is only read. */
export type OtherDirectory = Pick<SurvivingLogsOptions, "disk" | "store">;

/**
 * Adds the shards of the other directories to `own`, and leaves out those whose targets have taken over. Rejects with
 * INVALID_CONFIGURATION if a directory belongs to another cluster, and with LOG_CORRUPT if no copy has some slots.
 */
export async function withOthers(
  options: SurvivingLogsOptions,
  present: ClusterIdentity,
  own: SurvivingLogs,
  others: readonly OtherDirectory[],
  interrupted: Recovery | undefined,
): Promise<SurvivingLogs> {
  let all = own;
  for (const { disk, store } of others)
    all = joined(all, await leftOf({ ...options, disk, store }, present), present.node);
  // An earlier attempt may have stored a target, whose log then shows no takeover any more.
  const earlier = interrupted && fromStoredMap(interrupted.map).shards;
  const isPresent = ({ shard }: { readonly shard: number }): boolean =>
    earlier?.includes(shard) ?? !isTakenOver(all, shard);
  // The copy that an earlier attempt has chosen is complete. The own one, which may have proved that, is overwritten.
  const copied = new Map(interrupted?.copied);
  const chosen = all.shards.filter(({ shard, position }) => position >= (copied.get(shard) ?? Infinity));
  const elsewhere = all.elsewhere.filter(
    (each) => isPresent(each) && !chosen.some(({ shard }) => shard === each.shard),
  );
  const shards = all.shards.filter((copy) => isPresent(copy) && isComplete({ ...all, elsewhere }, copy.shard));
  if (elsewhere.length > 0) return { ...all, shards, elsewhere };
  const claims = shards.map(({ claim }) => claim);
  const map = mapOfCopies(all.map, claims);
  if (map !== undefined)
    return { ...all, map, elsewhere, shards: shards.filter(({ shard }) => map.shards.includes(shard)) };
  const changed = claims.find(({ shard, epoch }) => epoch !== all.map.epochOf(shard));
  const what = `a split${changed === undefined ? "" : ` of shard ${changed.shard}`}, or of a merge`;
  const next = "Add the data directory of another node (--also DIR), or recover another one instead";
  throw new QuipuError("LOG_CORRUPT", `the data has only a part of ${what}, so some keys are missing. ${next}.`);
}

/** True if the slots of the shard have gone to a target of which there is a copy, perhaps through further merges. */
function isTakenOver(logs: SurvivingLogs, shard: number): boolean {
  const merge = logs.merges.find(({ source }) => source === shard);
  if (merge === undefined) return false;
  const { target, targetEpoch } = merge;
  return (
    logs.shards.some(({ claim }) => claim.shard === target && claim.epoch >= targetEpoch) || isTakenOver(logs, target)
  );
}

function isComplete({ shards, elsewhere }: SurvivingLogs, shard: number): boolean {
  return shards.some((each) => each.shard === shard) && !elsewhere.some((each) => each.shard === shard);
}

async function leftOf(options: SurvivingLogsOptions, { cluster, node }: ClusterIdentity): Promise<SurvivingLogs> {
  const { disk, onFatal } = options;
  if (!(await isUsed(disk, clusterMetadataDirectory))) throw nothingToRecover("of another node lacks its metadata/");
  const metadata = await fileMetadataStore(disk, clusterMetadataDirectory, onFatal);
  try {
    const other = await new IdentityRegister(metadata).load();
    if (other === undefined || other.cluster !== cluster || other.node === node) {
      const whose = other === undefined ? "no node" : `node ${other.node} of cluster ${other.cluster.toString(16)}`;
      const needed = `another node of cluster ${cluster.toString(16)}`;
      throw new QuipuError("INVALID_CONFIGURATION", `a data directory is that of ${whose}, not of ${needed}`);
    }
    return await replaySurvivingLogs(options, metadata, other);
  } finally {
    await metadata.close?.();
  }
}

function joined(own: SurvivingLogs, other: SurvivingLogs, node: number): SurvivingLogs {
  const best = new Map<number, ShardCopy>();
  const copies = other.shards.map((left) => ({ ...left, isOwn: false }));
  for (const left of [...own.shards, ...copies]) {
    const present = best.get(left.shard);
    if (present === undefined || isAhead(left, present)) best.set(left.shard, left);
  }
  // As in an election, the later term counts first: a deposed leader may have a longer log.
  const isNewer = (other.lastEntry.term - own.lastEntry.term || other.lastEntry.index - own.lastEntry.index) > 0;
  // A newer registry is of no use if this node has been removed from it.
  const isListed = other.inherited.registry?.nodes.some((each) => each.node === node) === true;
  const elsewhere = new Map([...other.elsewhere, ...own.elsewhere].map((each) => [each.shard, each]));
  const map = other.map.epoch > own.map.epoch ? other.map : own.map;
  return {
    ...(isListed && isNewer ? other : own),
    voters: own.voters,
    map: map.with({ nextShard: Math.max(own.map.nextShard, other.map.nextShard) }),
    merges: [...own.merges, ...other.merges],
    shards: [...best.values()].toSorted((left, right) => left.shard - right.shard),
    elsewhere: [...elsewhere.values()].filter(({ shard }) => !isComplete(own, shard) && !isComplete(other, shard)),
  };
}

/**
 * True if `copy` is the better one. Usually one log continues the other. If they differ, one ends with records of a
 * deposed leader, which were never acknowledged: then the later leader wins, as in an election (Raft paper, §5.4.1).
 */
function isAhead(copy: ShardCopy, other: ShardCopy): boolean {
  if (continues(other, copy)) return false;
  if (continues(copy, other)) return true;
  const later = copy.leader.base - other.leader.base || copy.leader.term - other.leader.term;
  return (later || copy.position - other.position) > 0;
}

/** True if `copy` has every record of `other` that can be committed. */
function continues(copy: ShardCopy, other: ShardCopy): boolean {
  return other.position <= copy.storedPosition || copy.hashes.get(other.position) === other.machine.stateHash();
}
