/**
 * Reads the data directory of a stopped node for a recovery (docs/design/backup.md#recovery): who the node was, what it
 * knew of its cluster, and its part of each shard's log, committed or not.
 */
import { type Configuration, type MemberId, memberOf, membersOf, nodeOf } from "@quipu/consensus";
import { type Disk, type Lsn, QuipuError } from "@quipu/core";
import {
  type ChainSegment,
  fileMetadataStore,
  joiningStart,
  positionInLog,
  readStoredLog,
  type Register,
  type RestoredGroup,
  restoreGroup,
  type StoredLog,
} from "@quipu/log";
import { ShardMap } from "@quipu/routing";
import { VoidedCommands } from "@quipu/shard";
import { clusterWalDirectory, isUsed } from "../logs/node-wal.ts";
import {
  type PlacedRecord,
  readChain,
  segmentIn,
  type StoredSegment,
  type SurvivingLog,
} from "../logs/surviving-log.ts";
import { groupOf, metadataGroup, onlyMemberOf } from "../metadata/group-numbers.ts";
import { clusterMetadataDirectory, type ClusterIdentity, IdentityRegister } from "../metadata/identity.ts";
import { type KnownCluster, KnownClusterRegister } from "../metadata/known-cluster.ts";
import { metadataKey, newestWithMetadata } from "../metadata/register-names.ts";
import { applyCommand, decodeCommand, decodeState, emptyState, type MetadataState } from "../metadata/registers.ts";
import { hasReplicaOn, replicaNodes, staysOn } from "../topology/placement.ts";
import { topologyIn } from "../topology/stored-topology.ts";
import { inheritedFrom, type InitialTopology } from "../topology/topology.ts";

export interface StoppedNode {
  readonly identity: ClusterIdentity;
  /** Its name, and the addresses of the other nodes. */
  readonly known: KnownCluster | undefined;
  /** The cluster's voters according to the last configuration in the log of the metadata group, committed or not. */
  readonly voters: readonly MemberId[];
  readonly isOnlyVoter: boolean;
  /** Why the node has no log. It then knows no voters, and has only its stored states. */
  readonly logLoss: string | undefined;
  readonly map: ShardMap;
  /** The topology for a new cluster, as of `lastEntry` in the log of the metadata group. */
  readonly inherited: InitialTopology;
  readonly lastEntry: { readonly term: number; readonly index: number };
  /**
   * Returns the nodes with a replica of the shard, and whether this node is one of them. A replica that was arriving in
   * a move does not count. Nodes that join a shard on all nodes do, even if they have received nothing yet.
   */
  replicasOf(shard: number): { readonly nodes: readonly number[]; readonly isHere: boolean };
  /** False if the node has joined no group of the shard's log. */
  hasLogOf(shard: number): boolean;
  /** Reads the log above a state, with its voided commands marked. Rejects with LOG_CORRUPT. */
  logOf(shard: number, after: Lsn): Promise<SurvivingLog>;
}

/**
 * Rejects with INVALID_CONFIGURATION if the node was no member of a cluster, and with LOG_CORRUPT if its log is damaged.
 * With `acceptsLogLoss`, a node whose log is damaged, gone or moved aside counts as one with an empty log.
 */
export async function readStoppedNode(disk: Disk, acceptsLogLoss: boolean = false): Promise<StoppedNode> {
  const { identity, known, state, isOwn } = await readMetadata(disk);
  const self = memberOf(identity.node, identity.generation);
  const { wal, start, entries, logLoss } = await readLog(disk, identity, isOwn).catch((error: unknown): NodeLog => {
    if (!(error instanceof QuipuError)) throw error;
    const logLoss = error.message.replace(/\.$/, "");
    if (acceptsLogLoss && state !== emptyState) return { start: joiningStart, entries: [], logLoss };
    const next = state === emptyState ? "" : `. ${withoutLog}`;
    throw new QuipuError(error.code, `${logLoss}. Recover another node${next}.`, { cause: error });
  });
  const { voters, outgoing } = configurationOf({ start, entries });
  // What is inherited includes the end of the log, which may have been acknowledged. The chains and placements must
  // not: the node has not acted on those changes.
  const latest = new Map(state.registers);
  for (const entry of entries) {
    if (entry.kind === "record" && entry.index > state.position)
      applyCommand(latest, decodeCommand(entry.index, entry.data));
  }
  const read = (key: string): Register | undefined => state.registers.get(key);
  const [topology, voided] = [topologyIn(read, () => voters.map(nodeOf)), new VoidedCommands({ known: read })];
  return {
    ...{
      identity,
      known,
      voters,
      logLoss,
      lastEntry: entries.at(-1) ?? { ...start, index: wal === undefined ? state.position : start.index },
    },
    isOnlyVoter: voters.length === 1 && voters[0] === self && outgoing.length === 0,
    map: topology.map ?? ShardMap.even(1),
    inherited: inheritedFrom(latest),
    replicasOf(shard) {
      const placement = topology.placementOf(shard);
      const { phase, origin } = placement;
      const isNew = origin.length > 0 && !origin.includes(identity.node);
      const isArriving = phase === "copying" && staysOn(placement, identity.node) && isNew;
      const nodes = phase === "everywhere" ? voters.map(nodeOf) : replicaNodes(placement);
      return { nodes, isHere: hasReplicaOn(placement, identity.node) && !isArriving };
    },
    hasLogOf(shard) {
      return (topology.chainOf(shard)?.segments ?? []).some((segment) => {
        const group = groupOf(segment);
        return segment.engine === "local" || (group !== undefined && wal?.hardState(group) !== undefined);
      });
    },
    async logOf(shard, after) {
      if (wal === undefined) return { records: [], leader: { base: 0, term: 0 }, lacksRest: false, gap: undefined };
      const chain = topology.chainOf(shard);
      if (chain === undefined) throw lostData(`${clusterMetadataDirectory}/ has no chain for shard ${shard} yet`);
      const log = await readChain(chain.segments, after, (segment) => readSegment(wal, self, segment));
      return { ...log, records: log.records.map(([at, record]) => [at, voided.mark(shard, at, record)]) };
    },
  };
}

const withoutLog =
  "If none has an intact log, add --accept-log-loss, which keeps the stored state and loses the writes since its checkpoint";

/** The write-ahead log and the metadata group in it, or the reason why it is lost. */
interface NodeLog extends Pick<RestoredGroup, "start" | "entries"> {
  readonly wal?: StoredLog;
  readonly logLoss?: string;
}

async function readLog(disk: Disk, identity: ClusterIdentity, hasOwnMetadata: boolean): Promise<NodeLog> {
  if (identity.state === "new" || !hasOwnMetadata) throw notAMember([]);
  if (!(await isUsed(disk, clusterWalDirectory)))
    throw new QuipuError("LOG_CORRUPT", `${clusterWalDirectory}/ is gone`);
  const wal = await readStoredLog(disk, clusterWalDirectory);
  if (wal.hardState(metadataGroup) === undefined)
    throw new QuipuError("LOG_CORRUPT", `${clusterWalDirectory}/ is empty`);
  const { start, entries } = await restoreGroup(wal, metadataGroup);
  const configuration = configurationOf({ start, entries });
  if (membersOf(configuration).includes(memberOf(identity.node, identity.generation))) return { wal, start, entries };
  throw notAMember(configuration.voters);
}

function configurationOf({ start, entries }: NodeLog): Configuration {
  return (entries.findLast((entry) => entry.kind === "configuration") ?? start).configuration;
}

async function readMetadata(
  disk: Disk,
): Promise<Pick<StoppedNode, "identity" | "known"> & { readonly state: MetadataState; readonly isOwn: boolean }> {
  if (!(await isUsed(disk, clusterMetadataDirectory))) throw nothingToRecover("is empty or has no metadata/");
  const metadata = await fileMetadataStore(disk, clusterMetadataDirectory);
  const identity = await new IdentityRegister(metadata).load();
  if (identity === undefined) throw nothingToRecover("does not belong to a cluster");
  if (identity.state === "new" && identity.formerGeneration === undefined) {
    const whose = `node ${identity.node} of cluster ${identity.cluster.toString(16)}`;
    throw nothingToRecover(`belongs to ${whose}, but never joined that cluster`);
  }
  const key = metadataKey({ generation: await newestWithMetadata(metadata, identity) });
  const stored = await metadata.get(key);
  const state = stored === undefined ? emptyState : decodeState(`the register ${key}`, stored.value);
  return {
    identity,
    known: await new KnownClusterRegister(metadata).load(),
    state,
    isOwn: key === metadataKey(identity),
  };
}

function readSegment(wal: StoredLog, self: MemberId, segment: ChainSegment): Promise<StoredSegment> | undefined {
  const group = groupOf(segment);
  if (group === undefined) return undefined;
  if (segment.engine !== "local") return readGroup(wal, group).then((restored) => segmentIn(restored, segment));
  return onlyMemberOf(segment) === self ? readLocalSegment(wal, group, segment) : undefined;
}

async function readLocalSegment(wal: StoredLog, group: number, segment: ChainSegment): Promise<StoredSegment> {
  const records: PlacedRecord[] = [];
  await wal.readAll(group, (first, read) => {
    for (const [index, record] of read.entries()) records.push([positionInLog(segment, first + index), record]);
  });
  return { after: positionInLog(segment, wal.firstIndex(group) - 1), records, term: 0, isWhole: true };
}

function readGroup(wal: StoredLog, group: number): Promise<RestoredGroup> {
  if (wal.hardState(group) === undefined) throw lostData(`${clusterWalDirectory}/ lacks group ${group}`);
  return restoreGroup(wal, group);
}

export function lostData(what: string): QuipuError {
  return new QuipuError("LOG_CORRUPT", `${what}: this node may have lost data. Recover another node instead.`);
}

/**
 * Returns the error for a node whose log was recreated. Its stored state may be all that is left of what it once
 * acknowledged.
 */
function notAMember(voters: readonly MemberId[]): QuipuError {
  const who = voters.length === 0 ? "knows of no voters" : "is not a member of the configuration in its log";
  const what = `this node ${who}: its previous log was lost or damaged (see ${clusterWalDirectory}.damaged-*), and the cluster has not`;
  return new QuipuError("INVALID_CONFIGURATION", `${what} readmitted it since`);
}

/** `what` completes the sentence "the data directory ...". */
export function nothingToRecover(what: string): QuipuError {
  return new QuipuError("INVALID_CONFIGURATION", `there is nothing to recover: the data directory ${what}`);
}
