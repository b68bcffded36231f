/**
 * What a cluster's node that is left alone has of the cluster's logs: the state of each shard in its store, and above that what its
 * write-ahead log holds, committed or not.
 */
import { type LogIndex, type MemberId, memberOf, membersOf } from "@quipu/consensus";
import { type Clock, type Disk, type KeyValueStore, lsn, type Lsn, QuipuError, type Random } from "@quipu/core";
import {
  type Chain,
  decodeChain,
  decodeGroupParameters,
  type MetadataStore,
  restoreGroup,
  WriteAheadLog,
  type WriteAheadLogLimits,
} from "@quipu/log";
import { ShardMap } from "@quipu/routing";
import { loadMachine, recordNotUnderstood, ShardStores, VoidedCommands } from "@quipu/shard";
import { CounterMachine, readRecordId } from "@quipu/state";
import { clusterMetadataDirectory, formerChainKey } from "../backends/node-log.ts";
import { clusterWal, clusterWalDirectory, isUsed } from "../logs/node-wal.ts";
import { groupOf, metadataGroup, onlyMemberOf } from "../metadata/group-numbers.ts";
import type { ClusterIdentity } from "../metadata/identity.ts";
import { chainsIn, metadataKey, placementKey } from "../metadata/register-names.ts";
import { decodeState } from "../metadata/registers.ts";
import { mapIn } from "../metadata/shard-map-register.ts";
import { decodePlacement, type Placement, replicaNodes } from "../placement/placement.ts";

export interface LeftLogsOptions {
  /** Rooted in the data directory, which this process holds: no node runs on it. */
  readonly disk: Disk;
  readonly store: KeyValueStore;
  readonly clock: Clock;
  readonly random: Random;
  readonly wal?: Partial<WriteAheadLogLimits>;
  readonly onFatal: (error: unknown) => void;
}

/** A part of the log that is not on this node's disk, and not in its state. */
export interface MissingLog {
  /** `local`: another node alone. */
  readonly engine: string;
  /** Up to where the chain says that it went; undefined: the log went on there. */
  readonly end: Lsn | undefined;
}

export interface LeftShard {
  readonly shard: number;
  /** Up to here the cluster had decided for sure, as far as this node knew. */
  readonly storedPosition: Lsn;
  /** Records above that, of which this node cannot know whether a majority had them: they are kept. */
  readonly keptRecords: number;
  /** Where the new cluster's log goes on. */
  readonly position: Lsn;
  /** Who kept what comes above that: this node has nothing of it. */
  readonly missing: MissingLog | undefined;
  /** The state at `position`. */
  readonly machine: CounterMachine;
  /** Where its last checkpoint is. */
  readonly store: KeyValueStore;
  /** It is in the data directory that is recovered. */
  readonly isOwn: boolean;
}

/** A shard that has its replicas on other nodes. */
export interface ShardElsewhere {
  readonly shard: number;
  /** Their numbers. */
  readonly nodes: readonly number[];
}

export interface LeftLogs {
  readonly map: ShardMap;
  /** In the order of their numbers. */
  readonly shards: readonly LeftShard[];
  /** Shards of which this node has nothing. */
  readonly elsewhere: readonly ShardElsewhere[];
  /** Whose votes the cluster needed. */
  readonly voters: readonly MemberId[];
}

/** The part of the state store that each shard has. One shard has all of it. */
export function storesOf(store: KeyValueStore, { shards }: ShardMap): (shard: number) => KeyValueStore {
  if (shards.length === 1 && shards[0] === 0) return () => store;
  const stores = new ShardStores(store);
  return (shard) => stores.of(shard);
}

/** Rejects with INVALID_CONFIGURATION where the cluster needs no recovery from here, LOG_CORRUPT, STORE_CORRUPT where data are damaged. */
export async function replayLeftLogs(
  options: LeftLogsOptions,
  metadata: MetadataStore,
  present: ClusterIdentity,
): Promise<LeftLogs> {
  if (!(await isUsed(options.disk, clusterWalDirectory))) throw damaged(`${clusterWalDirectory}/ is gone`);
  const { map: stored, segmentsOf, placementOf, decidingGroup, voided } = await chainsOf(metadata, present);
  const wal = await WriteAheadLog.open(clusterWal(options));
  try {
    const { voters, isMember, isAlone } = await decidersOf(wal, decidingGroup, present);
    if (!isMember) throw outsider(voters);
    let map = stored;
    const stores = new ShardStores(options.store);
    const splitChildren = new Map<number, CounterMachine>();
    const shards: LeftShard[] = [];
    const elsewhere: ShardElsewhere[] = [];
    // A split gives the new shard a higher number, and may have been applied after this node has heard of the map.
    for (let shard = 0; shard < map.nextShard; shard++) {
      if (!map.shards.includes(shard)) continue;
      const segments = segmentsOf(shard);
      const placement = placementOf(shard);
      if (placement !== undefined && !hasCopy(placement, present.node)) {
        elsewhere.push({ shard, nodes: replicaNodes(placement).filter((node) => node !== present.node) });
        continue;
      }
      if (segments === undefined) throw damaged(`${clusterMetadataDirectory}/ has no chain of shard ${shard} yet`);
      const store = stores.of(shard);
      let machine = new CounterMachine({ seed: options.random.uint32() });
      await loadMachine(store, machine, options.clock);
      const storedPosition = machine.appliedLsn;
      if (storedPosition === 0) machine = splitChildren.get(shard) ?? machine;
      const stateSplits: StateSplit[] = [];
      const replayed = await replayShard(wal, segments, machine, (position, record) =>
        apply(machine, position, voided.mark(shard, position, record), stateSplits),
      );
      for (const { split, child } of stateSplits) splitChildren.set(split.child, child);
      map = map.learn({
        past: [],
        splits: stateSplits.map(({ split: { child, epoch, leaving } }) => ({ shard, child, epoch, leaving })),
      });
      for (
        let next = map.splitOf(shard);
        next !== undefined && next.epoch <= machine.epoch;
        next = map.splitOf(shard)
      ) {
        map = map.divide(next.child);
      }
      shards.push({ shard, storedPosition, ...replayed, position: machine.appliedLsn, machine, store, isOwn: true });
    }
    // A cluster that this node alone decides for has lost nothing but what a service kept for it.
    if (isAlone && elsewhere.length === 0 && shards.every(({ missing }) => missing === undefined)) {
      throw nothing("is that of its cluster's only voter, which needs nobody else: start it, as ever");
    }
    if (shards.every(({ position }) => position === 0)) {
      throw nothing("holds no record: start its node empty instead");
    }
    return { map, shards, elsewhere, voters };
  } finally {
    await wal.close();
  }
}

/** A node that was still copying the data of a shard may have a part of them only. */
function hasCopy({ nodes, leaving, drained, isCopied }: Placement, node: number): boolean {
  return leaving.includes(node) || drained.includes(node) || (isCopied && nodes.includes(node));
}

/** Applies to the machine what the log has above its state. */
async function replayShard(
  wal: WriteAheadLog,
  segments: readonly RecoverableSegment[],
  machine: CounterMachine,
  applyRecord: ApplyRecord,
): Promise<Pick<LeftShard, "keptRecords" | "missing">> {
  let keptRecords = 0;
  for (const { base, end, engine, group } of segments) {
    // The state has all of it.
    if (end !== undefined && end - 1 <= machine.appliedLsn) continue;
    if (group === undefined) {
      // Nothing behind it can be applied, either.
      return { keptRecords, missing: { engine, end: end === undefined ? undefined : lsn(end) } };
    }
    const replay = engine === "local" ? replayLocal : replaySegment;
    keptRecords += await replay(wal, { base, group }, machine, applyRecord);
  }
  return { keptRecords, missing: undefined };
}

/** Who decides for the cluster, as the log of this group has it, committed or not. */
async function decidersOf(
  wal: WriteAheadLog,
  group: number,
  present: ClusterIdentity,
): Promise<{ readonly voters: readonly MemberId[]; readonly isMember: boolean; readonly isAlone: boolean }> {
  if (wal.hardState(group) === undefined) throw damaged(`${clusterWalDirectory}/ lacks group ${group}`);
  const { start, entries } = await restoreGroup(wal, group);
  const changes = entries.filter((entry) => entry.kind === "configuration");
  const configuration = changes.at(-1)?.configuration ?? start.configuration;
  const self = memberOf(present.node, present.generation);
  const { voters, outgoing } = configuration;
  const isAlone = voters.length === 1 && voters[0] === self && outgoing.length === 0;
  return { voters, isMember: membersOf(configuration).includes(self), isAlone };
}

/** Applies what this node has of the segment, up to its seal, or up to what it lacks. Returns how many records. */
async function replaySegment(
  wal: WriteAheadLog,
  { base, group }: KeptSegment,
  machine: CounterMachine,
  applyRecord: ApplyRecord,
): Promise<number> {
  if (wal.hardState(group) === undefined) {
    throw damaged(`${clusterWalDirectory}/ lacks group ${group}, which the chain names`);
  }
  const { start, entries } = await restoreGroup(wal, group);
  const positionOf = (index: LogIndex): Lsn => lsn(base - 1 + index);
  if (machine.appliedLsn < positionOf(start.index)) throw storeLacks(machine.appliedLsn, positionOf(start.index));
  let kept = 0;
  let next = start.index + 1;
  for (const entry of entries) {
    // Accepted out of order: what came before is not known here.
    if (entry.index !== next++ || entry.kind === "seal") break;
    const position = positionOf(entry.index);
    if (entry.kind !== "record" || position <= machine.appliedLsn) continue;
    applyRecord(position, entry.data);
    kept += 1;
  }
  return kept;
}

/** The same of a segment that this node kept alone. */
async function replayLocal(
  wal: WriteAheadLog,
  { base, group }: KeptSegment,
  machine: CounterMachine,
  applyRecord: ApplyRecord,
): Promise<number> {
  const before = base - 1 + wal.firstIndex(group) - 1;
  if (machine.appliedLsn < before) throw storeLacks(machine.appliedLsn, lsn(before));
  let kept = 0;
  let next = machine.appliedLsn + 1 - (base - 1);
  while (next < wal.nextIndex(group)) {
    const records = await wal.read(group, next);
    if (records === undefined) throw damaged(`${clusterWalDirectory}/ lacks record ${next} of group ${group}`);
    for (const record of records) applyRecord(lsn(base - 1 + next++), record);
    kept += records.length;
  }
  return kept;
}

type ApplyRecord = (position: Lsn, record: Uint8Array) => void;

/** The record has split the shard: of its state, and of that of the new one. */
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

/** In a group of this node's write-ahead log. */
interface KeptSegment {
  readonly base: number;
  readonly group: number;
}

interface RecoverableSegment {
  readonly base: number;
  readonly end: number | undefined;
  readonly engine: string;
  /** Undefined: nothing of it is on this node. */
  readonly group: number | undefined;
}

interface LeftChains {
  readonly voided: VoidedCommands;
  readonly map: ShardMap;
  /** Undefined: this node never heard of its chain. */
  readonly segmentsOf: (shard: number) => readonly RecoverableSegment[] | undefined;
  /** Undefined: the shard has a replica on every node. */
  readonly placementOf: (shard: number) => Placement | undefined;
  /** Its configuration says who decides for the cluster. */
  readonly decidingGroup: number;
}

async function chainsOf(metadata: MetadataStore, present: ClusterIdentity): Promise<LeftChains> {
  const key = metadataKey(present);
  const stored = await metadata.get(key);
  const former = await metadata.get(formerChainKey(present));
  if (former !== undefined) return formerChainOf(decodeChain(formerChainKey(present), former.version, former.value));
  const registers = stored === undefined ? new Map() : decodeState(`the register ${key}`, stored.value).registers;
  const chains = chainsIn(registers);
  const self = memberOf(present.node, present.generation);
  const segmentsOf = (shard: number): readonly RecoverableSegment[] | undefined =>
    chains.get(shard)?.segments.map((segment) => {
      const { base, end, engine } = segment;
      const isElsewhere = engine === "local" && onlyMemberOf(segment) !== self;
      return { base, end, engine, group: isElsewhere ? undefined : groupOf(segment) };
    });
  const placementOf = (shard: number): Placement | undefined => {
    const register = registers.get(placementKey(shard));
    return register === undefined ? undefined : decodePlacement(placementKey(shard), register.value);
  };
  const voided = new VoidedCommands({ known: (name) => registers.get(name) });
  return { map: mapIn(registers), segmentsOf, placementOf, decidingGroup: metadataGroup, voided };
}

/** Of the first version of clusters: one Raft group, and its chain in the node's own file. */
function formerChainOf({ segments }: Chain): LeftChains {
  const [segment] = segments;
  if (segments.length !== 1 || segment?.engine !== "raft") throw damaged("the chain is not that of one Raft group");
  // A number alone in the first days, later the group's parameters.
  const { base, parameters } = segment;
  const group = /^\d+$/.test(parameters) ? Number(parameters) : decodeGroupParameters(parameters).group;
  const segmentsOf = (): readonly RecoverableSegment[] => [{ base, end: undefined, engine: "raft", group }];
  const voided = new VoidedCommands(undefined);
  return { map: ShardMap.even(1), segmentsOf, placementOf: () => undefined, decidingGroup: group, voided };
}

function damaged(what: string): QuipuError {
  return new QuipuError("LOG_CORRUPT", `${what}: this node cannot vouch for what it had. Recover another one instead.`);
}

/** Its log was begun anew: the state in the store may be all that it has of what it once acknowledged. */
function outsider(voters: readonly MemberId[]): QuipuError {
  const who = voters.length === 0 ? "knows no voter" : "is no member of the configuration that its log has";
  const what = `this node ${who}: its former log was lost or damaged (see ${clusterWalDirectory}.damaged-*), and the cluster has not`;
  const advice = "Recover another node, or restore this data directory as a whole from before the damage";
  return new QuipuError("INVALID_CONFIGURATION", `${what} taken it back since. ${advice}.`);
}

export function storeLacks(found: number, needed: number): QuipuError {
  const what = `the state store stands at position ${found}, the log goes on only after ${needed}`;
  return new QuipuError("STORE_CORRUPT", `${what}: was store/ removed? Recover another node instead.`);
}

export function nothing(what: string): QuipuError {
  return new QuipuError("INVALID_CONFIGURATION", `there is nothing to recover: the data directory ${what}`);
}
