/**
 * Reconstructs the shards of a surviving node for a recovery: loads each shard's state from the store, and replays the
 * write-ahead log above it, committed or not.
 */
import { emptyConfiguration, type MemberId, memberOf, membersOf, nodeOf } from "@quipu/consensus";
import { type Clock, type Disk, lsn, type Lsn, QuipuError, type Random } from "@quipu/core";
import {
  type MetadataStore,
  positionInLog,
  positionInLoglet,
  type Register,
  restoreGroup,
  WriteAheadLog,
  type WriteAheadLogLimits,
} from "@quipu/log";
import { firstEpoch, ShardMap, type ShardMerge, SlotSet } from "@quipu/routing";
import { recordNotUnderstood, VoidedCommands } from "@quipu/shard";
import { CounterMachine, readRecordId } from "@quipu/state";
import { loadMachine, type StateStore } from "@quipu/store";
import { clusterMetadataDirectory } from "../backends/node-log.ts";
import { clusterWal, clusterWalDirectory, isUsed } from "../logs/node-wal.ts";
import { groupOf, metadataGroup, onlyMemberOf } from "../metadata/group-numbers.ts";
import type { ClusterIdentity } from "../metadata/identity.ts";
import type { Recovery } from "../metadata/recovery-register.ts";
import { chainsIn, metadataKey } from "../metadata/register-names.ts";
import { applyCommand, decodeCommand, decodeState, emptyState, type MetadataState } from "../metadata/registers.ts";
import { fromStoredMap } from "../metadata/stored-map.ts";
import type { TransactionalStore } from "../metadata/transaction.ts";
import { hasReplicaOn, type Placement, replicaNodes, staysOn } from "../topology/placement.ts";
import { type InitialTopology, Topology } from "../topology/topology.ts";
import { claimOf, type SlotClaim } from "./map-of-copies.ts";

export interface SurvivingLogsOptions {
  /** The disk, rooted in the data directory. This process has locked it, so no node runs on it. */
  readonly disk: Disk;
  readonly store: StateStore;
  readonly clock: Clock;
  readonly random: Random;
  readonly wal?: Partial<WriteAheadLogLimits>;
  readonly onFatal: (error: unknown) => void;
  /** Tests only: the log above the stored state is not replayed. */
  readonly failpoint?: "recovery-without-log" | undefined;
}

/** A part of the log that is neither on this node's disk nor included in its state. */
export interface MissingLog {
  /** The engine that stored the part. `local` means the disk of one other node. */
  readonly engine: string;
  /** The end of the part according to the chain. Undefined if it is the log's last segment. */
  readonly end: Lsn | undefined;
}

/** A shard as it was reconstructed from a surviving node's data directory. */
export interface SurvivingShard {
  readonly shard: number;
  /** The position of the stored state. Everything up to it is known to be committed. */
  readonly storedPosition: Lsn;
  /**
   * The number of records above `storedPosition`. They are kept, although this node cannot know whether a majority had
   * them.
   */
  readonly keptRecords: number;
  /** The position above which the new cluster's log continues. */
  readonly position: Lsn;
  /** The part of the log above `position` that this node lacks, if any. */
  readonly missing: MissingLog | undefined;
  /** The state at `position`. */
  readonly machine: CounterMachine;
  /** The store with the shard's last checkpoint. */
  readonly store: StateStore;
  /** True if this copy is in the data directory that is being recovered. */
  readonly isOwn: boolean;
}

/** One node's copy of a shard, with what is needed to compare it to those of other nodes. */
export interface ShardCopy extends SurvivingShard {
  readonly claim: SlotClaim;
  /** The state hash after each record above `storedPosition`. */
  readonly hashes: ReadonlyMap<Lsn, string>;
  /** The latest leader whose entries this copy has: the first position of its segment, and its term or ballot there. */
  readonly leader: { readonly base: number; readonly term: number };
}

/** A shard whose replicas are all on other nodes. */
export interface ShardElsewhere {
  readonly shard: number;
  /** The numbers of these nodes. */
  readonly nodes: readonly number[];
}

/** All shards that were reconstructed from the surviving nodes, and those that are missing. */
export interface SurvivingLogs {
  /** The map in the node's metadata. Once all directories are combined, it is that of the copies. */
  readonly map: ShardMap;
  /** The merges that are known to be certain. */
  readonly merges: readonly ShardMerge[];
  /** The shards of which there is a copy, sorted by number. */
  readonly shards: readonly ShardCopy[];
  /** The shards of which no copy is known to be complete. One that was still moving here may be in both lists. */
  readonly elsewhere: readonly ShardElsewhere[];
  /** The voters of the old cluster. */
  readonly voters: readonly MemberId[];
  /** The topology for the new cluster, as of the last entry in the log of the old metadata group. */
  readonly inherited: InitialTopology;
  readonly lastEntry: { readonly term: number; readonly index: number };
}

/**
 * Replays all shards of a stopped node in memory. Rejects with INVALID_CONFIGURATION if there is nothing to recover
 * from this node, and with LOG_CORRUPT or STORE_CORRUPT if its data is damaged. `interrupted` is an earlier attempt on
 * this directory.
 */
export async function replaySurvivingLogs(
  options: SurvivingLogsOptions,
  metadata: MetadataStore,
  present: ClusterIdentity,
  interrupted?: Recovery,
): Promise<SurvivingLogs> {
  if (!(await isUsed(options.disk, clusterWalDirectory))) throw damaged(`${clusterWalDirectory}/ is gone`);
  const { state, segmentsOf } = await readStoredMetadata(metadata, present);
  const wal = await WriteAheadLog.open(clusterWal(options));
  try {
    const { voters, isMember, isAlone } = await votersOf(wal, present);
    if (!isMember) throw notAMember(voters);
    const { map, merges, shards, elsewhere } = await replayShards(
      options,
      { state, segmentsOf, wal, present, voters },
      interrupted,
    );
    // If this node is the only voter, the cluster can have lost only a log in an external service.
    if (isAlone && elsewhere.length === 0 && shards.every(({ missing }) => missing === undefined)) {
      throw nothingToRecover("is that of its cluster's only voter, which needs no other node: start it as usual");
    }
    if (interrupted === undefined && shards.every(({ position }) => position === 0)) {
      throw nothingToRecover("holds no record: start its node empty instead");
    }
    return { map, merges, shards, elsewhere, voters, ...(await inheritedFrom(wal, state)) };
  } finally {
    await wal.close();
  }
}

interface OpenedDirectory extends StoredMetadata {
  readonly wal: WriteAheadLog;
  readonly present: ClusterIdentity;
  readonly voters: readonly MemberId[];
}

async function replayShards(
  options: SurvivingLogsOptions,
  { state, segmentsOf, wal, present, voters }: OpenedDirectory,
  interrupted: Recovery | undefined,
): Promise<Pick<SurvivingLogs, "map" | "merges" | "shards" | "elsewhere">> {
  const [topology, voided] = [topologyOf(state.registers), new VoidedCommands(readOnly(state.registers))];
  let map = topology.map ?? ShardMap.even(1);
  const planned = interrupted && fromStoredMap(interrupted.map);
  const merges = [...map.merged, ...map.merges.filter(({ phase }) => phase === "certain")];
  const splitChildren = new Map<number, CounterMachine>();
  const shards: ShardCopy[] = [];
  const elsewhere: ShardElsewhere[] = [];
  const replay = async (shard: number): Promise<ShardCopy> => {
    const segments = options.failpoint === "recovery-without-log" ? [] : segmentsOf(shard);
    if (segments === undefined) throw damaged(`${clusterMetadataDirectory}/ has no chain of shard ${shard} yet`);
    const { store } = options;
    let machine = new CounterMachine({ seed: options.random.uint32() });
    await loadMachine(store, shard, machine);
    const storedPosition = machine.appliedLsn;
    if (storedPosition === 0) machine = splitChildren.get(shard) ?? machine;
    const stateSplits: StateSplit[] = [];
    const hashes = new Map<Lsn, string>();
    const replayed = await replayShard(wal, segments, machine, (position, record) => {
      apply(machine, position, voided.mark(shard, position, record), stateSplits);
      hashes.set(position, machine.stateHash());
      if (machine.appliedMerge !== undefined) merges.push(machine.appliedMerge);
    });
    for (const { split, child } of stateSplits) splitChildren.set(split.child, child);
    const splits = stateSplits.map(({ split: { child, epoch, leaving } }) => ({ shard, child, epoch, leaving }));
    map = map.learn({ past: [], splits });
    const claim = claimIn(map, shard, machine);
    const kept = { keptRecords: hashes.size, position: machine.appliedLsn, hashes };
    return { shard, storedPosition, ...replayed, ...kept, claim, machine, store, isOwn: true };
  };
  const after = (shard: number): number =>
    Math.min(...[...map.remembered, ...(planned?.shards ?? [])].filter((each) => each > shard));
  // Go in ascending order: the replay may reveal a split that the stored map lacks, and its child has a higher number.
  for (let shard = 0; shard < Infinity; shard = after(shard)) {
    const split = map.splits.find(({ child }) => child === shard);
    const isBorn = shards.some(({ claim }) => claim.shard === split?.shard && claim.epoch >= split.epoch);
    const isPresent = isBorn || map.shards.includes(shard);
    // The copy of a merged shard is needed if that of its target is from before the takeover.
    if (!isPresent && map.endOf(shard) === undefined && planned?.shards.includes(shard) !== true) continue;
    const placement = topology.placementOf(shard);
    const nodes = placement.phase === "everywhere" ? voters.map(nodeOf) : replicaNodes(placement);
    const isOverwritten = interrupted?.copied.some(([each]) => each === shard) === true;
    const isHere = !isOverwritten && hasCopy(placement, present.node);
    if (isPresent && !isHere) elsewhere.push({ shard, nodes: nodes.filter((node) => node !== present.node) });
    // If the shard was moving here and its data has arrived, this node has served it and may be ahead of all others.
    if (!isHere && (isOverwritten || !isPresent || !nodes.includes(present.node))) continue;
    const mayBeDeleted =
      !isPresent || map.mergeOf(shard)?.source === shard || planned?.shards.includes(shard) === false;
    try {
      const copy = await replay(shard);
      if (map.endOf(shard) === undefined || copy.position > 0) shards.push(copy);
    } catch (error) {
      const isDamage = error instanceof QuipuError && ["LOG_CORRUPT", "STORE_CORRUPT"].includes(error.code);
      if (!isDamage || (isHere && !mayBeDeleted)) throw error;
    }
  }
  return { map, merges, shards, elsewhere };
}

/** Returns the slots of a replayed shard. Throws LOG_CORRUPT if its state lacks a split that the map has. */
function claimIn(map: ShardMap, shard: number, machine: CounterMachine): SlotClaim {
  const claim = claimOf(shard, machine, firstSlotsOf(map, shard));
  // The state and the map reach a node separately.
  const isBehind = map.past.some((split) => [split.shard, split.child].includes(shard) && split.epoch > claim.epoch);
  if (isBehind || (claim.slots.size === 0 && machine.slots === undefined))
    throw damaged(`this node has only a part of a split of shard ${shard}`);
  return claim;
}

/** Returns the slots that a shard had at bootstrap, or none if it has been split since or is a split child. */
function firstSlotsOf(map: ShardMap, shard: number): SlotSet {
  for (const merge of map.merged) {
    if (merge.source === shard && merge.sourceEpoch === firstEpoch + 1) return merge.sourceSlots;
    if (merge.target === shard && merge.targetEpoch === firstEpoch + 1) return merge.targetSlots;
  }
  return map.epochOf(shard) === firstEpoch ? map.slotsOf(shard) : SlotSet.of([]);
}

/** True if the node has a complete copy of the shard. One that was still copying may have only a part. */
function hasCopy(placement: Placement, node: number): boolean {
  return hasReplicaOn(placement, node) && (placement.phase !== "copying" || !staysOn(placement, node));
}

/** Applies the log's records above the machine's state, up to the first segment that this node lacks. */
async function replayShard(
  wal: WriteAheadLog,
  segments: readonly RecoverableSegment[],
  machine: CounterMachine,
  applyRecord: ApplyRecord,
): Promise<Pick<ShardCopy, "leader" | "missing">> {
  let leader = { base: 0, term: 0 };
  for (const { base, jumpsTo, end, engine, group } of segments) {
    // The state already includes this whole segment.
    if (end !== undefined && end - 1 <= machine.appliedLsn) continue;
    if (group === undefined) {
      // Later segments cannot be applied without this one.
      return { leader, missing: { engine, end: end === undefined ? undefined : lsn(end) } };
    }
    const replay = engine === "local" ? replayLocal : replaySegment;
    const { term, isWhole } = await replay(wal, { base, jumpsTo, end: end ?? Infinity, group }, machine, applyRecord);
    leader = { base, term };
    if (!isWhole) break;
  }
  return { leader, missing: undefined };
}

/** Returns the cluster's voters according to the last configuration in the metadata group's log, committed or not. */
async function votersOf(
  wal: WriteAheadLog,
  present: ClusterIdentity,
): Promise<{ readonly voters: readonly MemberId[]; readonly isMember: boolean; readonly isAlone: boolean }> {
  if (wal.hardState(metadataGroup) === undefined) throw damaged(`${clusterWalDirectory}/ lacks group ${metadataGroup}`);
  const { start, entries } = await restoreGroup(wal, metadataGroup);
  const changes = entries.filter((entry) => entry.kind === "configuration");
  const configuration = changes.at(-1)?.configuration ?? start.configuration;
  const self = memberOf(present.node, present.generation);
  const { voters, outgoing } = configuration;
  const isAlone = voters.length === 1 && voters[0] === self && outgoing.length === 0;
  return { voters, isMember: membersOf(configuration).includes(self), isAlone };
}

/** Applies this node's records of a group's segment, up to its end or the first gap. */
async function replaySegment(
  wal: WriteAheadLog,
  { end, group, ...segment }: KeptSegment,
  machine: CounterMachine,
  applyRecord: ApplyRecord,
): Promise<ReplayedSegment> {
  if (wal.hardState(group) === undefined) {
    throw damaged(`${clusterWalDirectory}/ lacks group ${group}, which the chain names`);
  }
  const { start, entries } = await restoreGroup(wal, group);
  const positionOf = (index: number): Lsn => positionInLog(segment, index);
  if (machine.appliedLsn < positionOf(start.index)) throw storeLacks(machine.appliedLsn, positionOf(start.index));
  let term: number = start.term;
  let next = start.index + 1;
  for (const entry of entries) {
    // Stop at a gap: an entry that was accepted out of order has predecessors that this node lacks.
    if (entry.index !== next) break;
    const position = positionOf(entry.index);
    term = Math.max(term, entry.term);
    if (entry.kind === "seal") return { term, isWhole: true };
    if (position >= end) break;
    if (entry.kind === "record" && position > machine.appliedLsn) applyRecord(position, entry.data);
    next += 1;
  }
  return { term, isWhole: positionOf(next - 1) + 1 >= end };
}

/** Applies the records of a segment of the engine `local`. */
async function replayLocal(
  wal: WriteAheadLog,
  { group, ...segment }: KeptSegment,
  machine: CounterMachine,
  applyRecord: ApplyRecord,
): Promise<ReplayedSegment> {
  const before = positionInLog(segment, wal.firstIndex(group) - 1);
  if (machine.appliedLsn < before) throw storeLacks(machine.appliedLsn, before);
  let next = positionInLoglet(segment, machine.appliedLsn) + 1;
  while (next < wal.nextIndex(group)) {
    const records = await wal.read(group, next);
    if (records === undefined) throw damaged(`${clusterWalDirectory}/ lacks record ${next} of group ${group}`);
    for (const record of records) applyRecord(positionInLog(segment, next++), record);
  }
  return { term: 0, isWhole: true };
}

type ApplyRecord = (position: Lsn, record: Uint8Array) => void;

/** A split that a record has caused, with the state of the new shard. */
type StateSplit = NonNullable<CounterMachine["stateSplit"]>;

function apply(machine: CounterMachine, position: Lsn, record: Uint8Array, stateSplits: StateSplit[]): void {
  if (readRecordId(record, machine.featureLevelMax) === undefined) {
    throw recordNotUnderstood(position, record, machine.featureLevelMax);
  }
  machine.apply(position, record);
  const { stateSplit } = machine;
  if (stateSplit === undefined) return;
  while (stateSplit.next(Infinity));
  stateSplits.push(stateSplit);
}

/** A segment that is stored in a group of this node's write-ahead log. */
interface KeptSegment {
  readonly base: number;
  readonly jumpsTo: number | undefined;
  /** The first position of the next segment, or Infinity. */
  readonly end: number;
  readonly group: number;
}

interface ReplayedSegment {
  /** The highest term or ballot of its entries. */
  readonly term: number;
  /** False if this node lacks its last entries, so that the next segment must not be applied. */
  readonly isWhole: boolean;
}

interface RecoverableSegment {
  readonly base: number;
  readonly jumpsTo: number | undefined;
  readonly end: number | undefined;
  readonly engine: string;
  /** The group that stores the segment. Undefined if this node has none of it. */
  readonly group: number | undefined;
}

interface StoredMetadata {
  readonly state: MetadataState;
  /** Returns the shard's segments, or undefined if this node never learned its chain. */
  readonly segmentsOf: (shard: number) => readonly RecoverableSegment[] | undefined;
}

async function readStoredMetadata(metadata: MetadataStore, present: ClusterIdentity): Promise<StoredMetadata> {
  const key = metadataKey(present);
  const stored = await metadata.get(key);
  const state = stored === undefined ? emptyState : decodeState(`the register ${key}`, stored.value);
  const chains = chainsIn(state.registers);
  const self = memberOf(present.node, present.generation);
  const segmentsOf = (shard: number): readonly RecoverableSegment[] | undefined =>
    chains.get(shard)?.segments.map((segment) => {
      const { base, jumpsTo, end, engine } = segment;
      const isElsewhere = engine === "local" && onlyMemberOf(segment) !== self;
      return { base, jumpsTo, end, engine, group: isElsewhere ? undefined : groupOf(segment) };
    });
  return { state, segmentsOf };
}

/**
 * Returns the topology for the new cluster. Like the shards, it includes the end of the log, which may have been
 * acknowledged. The chains and placements must not: this node has not acted on those changes.
 */
async function inheritedFrom(
  wal: WriteAheadLog,
  stored: MetadataState,
): Promise<Pick<SurvivingLogs, "inherited" | "lastEntry">> {
  const registers = new Map(stored.registers);
  const { start, entries } = await restoreGroup(wal, metadataGroup);
  for (const entry of entries) {
    if (entry.kind !== "record" || entry.index <= stored.position) continue;
    applyCommand(registers, decodeCommand(entry.index, entry.data));
  }
  return { inherited: topologyOf(registers).inherited, lastEntry: entries.at(-1) ?? start };
}

function topologyOf(registers: MetadataState["registers"]): Topology {
  return new Topology(readOnly(registers), () => emptyConfiguration);
}

function readOnly(registers: MetadataState["registers"]): TransactionalStore {
  const known = (key: string): Register | undefined => registers.get(key);
  const refuse = (): Promise<boolean> => Promise.resolve(false);
  const writes = { compareAndSet: refuse, commit: refuse, watch: () => ({ close: () => undefined }) };
  return { registers, known, get: (key) => Promise.resolve(known(key)), ...writes };
}

function damaged(what: string): QuipuError {
  return new QuipuError("LOG_CORRUPT", `${what}: this node may have lost data. Recover another one instead.`);
}

/**
 * Returns the error for a node whose log was recreated. Its stored state may be all that is left of what it once
 * acknowledged.
 */
function notAMember(voters: readonly MemberId[]): QuipuError {
  const who = voters.length === 0 ? "knows no voter" : "is no member of the configuration that its log has";
  const what = `this node ${who}: its former log was lost or damaged (see ${clusterWalDirectory}.damaged-*), and the cluster has not`;
  const advice = "Recover another node, or restore this data directory as a whole from before the damage";
  return new QuipuError("INVALID_CONFIGURATION", `${what} taken it back since. ${advice}.`);
}

/** Returns the error for a state store that is behind the position at which the log continues. */
export function storeLacks(found: number, needed: number): QuipuError {
  const what = `the state store is at position ${found}, but the log continues only after ${needed}`;
  return new QuipuError("STORE_CORRUPT", `${what}: was store/ removed? Recover another node instead.`);
}

/**
 * Returns the error for a data directory with nothing to recover. `what` completes the sentence "the data directory
 * ...".
 */
export function nothingToRecover(what: string): QuipuError {
  return new QuipuError("INVALID_CONFIGURATION", `there is nothing to recover: the data directory ${what}`);
}
