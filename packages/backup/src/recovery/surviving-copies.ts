/**
 * Replays the shards of surviving nodes, and chooses the best copy of each. In a cluster with more nodes than a shard has
 * replicas, no single node may have them all.
 */
import { lostData, nothingToRecover, type StoppedNode, type SurvivingLog } from "@quipu/cluster";
import { type Lsn, QuipuError } from "@quipu/core";
import { firstEpoch, type ShardMap, type ShardMerge, type ShardSplit, SlotSet } from "@quipu/routing";
import { CounterMachine } from "@quipu/state";
import { loadMachine, type StateStore } from "@quipu/store";
import { ChunkBuilder, type Chunks } from "../format/backup.ts";
import { mapOfCopies, type SlotClaim } from "../replay/map-of-copies.ts";
import { Replay, type ReplayOptions } from "../replay/replay.ts";

/** One node's copy of a shard, replayed to the end of its log. */
export interface ShardCopy extends Omit<SurvivingLog, "records" | "gap"> {
  readonly shard: number;
  /** The node that has it, and that node's store. */
  readonly node: number;
  readonly store: StateStore;
  /** The position of the stored state. Everything up to it is known to be committed. */
  readonly storedPosition: Lsn;
  /** The number of records above it. They are kept, although nobody knows whether a majority had them. */
  readonly keptRecords: number;
  /** The position of the last record. */
  readonly position: Lsn;
  readonly machine: CounterMachine;
  readonly claim: SlotClaim;
  /** The state hash at each replayed position. */
  readonly hashes: ReadonlyMap<Lsn, string>;
}

/** What is left of the shards of a cluster, on one node or on several. */
export interface SurvivingCopies {
  readonly map: ShardMap;
  /** The merges that are known to be certain. */
  readonly merges: readonly ShardMerge[];
  /** One copy of each shard that has any, sorted by number. */
  readonly shards: readonly ShardCopy[];
  /** The shards of which no copy is known to be complete, with the nodes of their replicas. */
  readonly elsewhere: readonly { readonly shard: number; readonly nodes: readonly number[] }[];
  /** The logs that do not fit their node's state. Each is an error, unless another copy reaches its `end`. */
  readonly detached: readonly { readonly shard: number; readonly end: Lsn; readonly error: unknown }[];
}

type Detached = SurvivingCopies["detached"][number];

/**
 * Replays all shards of a node in memory. Rejects with INVALID_CONFIGURATION if there is nothing to recover from it, and
 * with LOG_CORRUPT or STORE_CORRUPT if its data is damaged.
 */
export async function copiesOn(
  stopped: StoppedNode,
  store: StateStore,
  options: ReplayOptions,
): Promise<SurvivingCopies> {
  const { node } = stopped.identity;
  let { map } = stopped;
  const merges = [...map.merged, ...map.merges.filter(({ phase }) => phase === "certain")];
  const children = new Map<number, Replay<ShardSplit>>();
  const shards: ShardCopy[] = [];
  const elsewhere: SurvivingCopies["elsewhere"][number][] = [];
  const detached: Detached[] = [];
  const replayShard = async (shard: number): Promise<ShardCopy | Detached | undefined> => {
    const machine = new CounterMachine();
    await loadMachine(store, shard, machine).catch(withAdvice);
    const storedPosition = machine.appliedLsn;
    const replay = (storedPosition === 0 && children.get(shard)) || new Replay(shard, machine, undefined, options);
    // Every replica writes a record when it starts, so a node without any has not received the shard.
    // Or its log is lost, and the operator accepts the empty state with which the shard began.
    const beginsAgain = stopped.logLoss !== undefined && firstSlotsOf(map, shard).size > 0;
    const mayBeEmpty = replay.machine.appliedLsn === 0 && !children.has(shard) && !beginsAgain;
    if (mayBeEmpty && !stopped.hasLogOf(shard)) return undefined;
    const { records, gap, ...log } = await stopped.logOf(shard, replay.machine.appliedLsn);
    const end = records.at(-1)?.[0] ?? gap?.upTo ?? storedPosition;
    if (gap !== undefined) return { shard, end, error: gap.error };
    if (mayBeEmpty && records.length === 0) return undefined;
    try {
      const replayed = await replayAll(replay, records, merges, (child) => {
        children.set(child.shard, child);
        map = map.learn({ past: [], splits: [child.origin] });
      });
      const { doubt } = replay.machine.check;
      if (doubt !== undefined) options.warn?.(`Its copy of shard ${shard} may be wrong: ${doubt.difference}.`);
      return { shard, node, store, storedPosition, ...log, ...replayed, claim: claimIn(map, replay) };
    } catch (error) {
      if (!isDivergence(error)) throw error;
      options.warn?.(`Its copy of shard ${shard} does not match a hash in its log and is not used.`);
      return { shard, end, error };
    }
  };
  const after = (shard: number): number => Math.min(...[...map.remembered].filter((each) => each > shard));
  // Go in ascending order: the replay may reveal a split that the stored map lacks, and its child has a higher number.
  for (let shard = 0; shard < Infinity; shard = after(shard)) {
    const split = map.splits.find(({ child }) => child === shard);
    const isBorn = shards.some(({ claim }) => claim.shard === split?.shard && claim.epoch >= split.epoch);
    const isPresent = isBorn || map.shards.includes(shard);
    // The copy of a merged shard is needed if that of its target is from before the takeover.
    if (!isPresent && map.endOf(shard) === undefined) continue;
    const { nodes, isHere } = stopped.replicasOf(shard);
    const others = { shard, nodes: nodes.filter((each) => each !== node) };
    if (isPresent && !isHere) elsewhere.push(others);
    // If the shard was moving here and its data has arrived, this node has served it and may be ahead of all others.
    if (!isHere && !(isPresent && nodes.includes(node))) continue;
    const mayBeIncomplete = !isHere || !isPresent || map.mergeOf(shard)?.source === shard;
    try {
      const copy = await replayShard(shard);
      if (copy === undefined) elsewhere.push(...(isPresent && isHere ? [others] : []));
      else if ("error" in copy) detached.push(...(mayBeIncomplete && !isDivergence(copy.error) ? [] : [copy]));
      else if (map.endOf(shard) === undefined || copy.position > 0) shards.push(copy);
    } catch (error) {
      const isDamage = error instanceof QuipuError && ["LOG_CORRUPT", "STORE_CORRUPT"].includes(error.code);
      if (!isDamage || !mayBeIncomplete) throw error;
    }
  }
  if (detached.length > 0) return { map, merges, shards, elsewhere, detached };
  const isWhole = elsewhere.length === 0 && shards.every(({ lacksRest }) => !lacksRest);
  if (stopped.isOnlyVoter && isWhole && options.acceptsDivergence !== true)
    throw nothingToRecover("belongs to its cluster's only voter, which needs no other node: start it as usual");
  if (shards.every(({ position }) => position === 0))
    throw nothingToRecover(
      "contains no records: recover from another node's directory, and let this node join with an empty one",
    );
  return { map, merges, shards, elsewhere, detached };
}

/** Replays the records, and adds the merges that they show to be certain to `merges`. */
async function replayAll(
  replay: Replay,
  records: SurvivingLog["records"],
  merges: ShardMerge[],
  onChild: (child: Replay<ShardSplit>) => void,
): Promise<Pick<ShardCopy, "machine" | "position" | "hashes" | "keptRecords">> {
  const { machine } = replay;
  const hashes = new Map<Lsn, string>();
  const apply = (position: Lsn, record: Uint8Array): boolean => {
    hashes.set(machine.appliedLsn, machine.stateHash());
    machine.apply(position, record);
    return true;
  };
  for await (const change of replay.follow(chunksOf(records), apply)) {
    if (change.type === "takeover") merges.push(change.merge);
    else if (change.type === "split") onChild(change.child);
  }
  if (machine.frozenFor !== undefined) merges.push(machine.frozenFor);
  hashes.set(machine.appliedLsn, machine.stateHash());
  return { machine, position: machine.appliedLsn, hashes, keptRecords: records.length };
}

function withAdvice(cause: unknown): never {
  if (!(cause instanceof QuipuError) || cause.code !== "STORE_CORRUPT") throw cause;
  throw new QuipuError(cause.code, `${cause.message.replace(/\.$/, "")}. Recover another node instead.`, { cause });
}

function isDivergence(error: unknown): boolean {
  return error instanceof QuipuError && error.code === "STATE_DIVERGED";
}

async function* chunksOf(records: SurvivingLog["records"]): Chunks {
  const chunk = new ChunkBuilder();
  for (const [position, record] of records) {
    chunk.record(position, record);
    if (chunk.isFull) yield chunk.take();
  }
  yield chunk.take();
}

/** Returns the slots of a replayed shard. Throws LOG_CORRUPT if its state lacks a split that the map has. */
function claimIn(map: ShardMap, replay: Replay): SlotClaim {
  const { shard, machine } = replay;
  const claim = replay.claim(firstSlotsOf(map, shard));
  // The state and the map reach a node separately.
  const isBehind = map.past.some((split) => [split.shard, split.child].includes(shard) && split.epoch > claim.epoch);
  if (isBehind || (claim.slots.size === 0 && machine.slots === undefined))
    throw lostData(`this node has only part of a split of shard ${shard}`);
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

/**
 * Returns the best copy of each shard that no target has taken over. Unless some are `elsewhere`, `map` is that of these
 * copies. Throws LOG_CORRUPT if no copy has some slots, and STATE_DIVERGED if copies differ and no majority decides.
 */
export function bestCopies(ofNodes: readonly SurvivingCopies[], options: ReplayOptions): SurvivingCopies {
  const all = withoutDisputed(ofNodes, options).reduce(joined);
  for (const { shard, end, error } of all.detached)
    if (!all.shards.some((copy) => copy.shard === shard && copy.position >= end) && !isTakenOver(all, shard))
      throw error;
  const elsewhere = all.elsewhere.filter(({ shard }) => !isTakenOver(all, shard));
  const shards = all.shards.filter(({ shard }) => !isTakenOver(all, shard) && isComplete(all, shard));
  if (elsewhere.length > 0) return { ...all, shards, elsewhere };
  const claims = shards.map(({ claim }) => claim);
  const map = mapOfCopies(all.map, claims);
  if (map !== undefined)
    return { ...all, map, elsewhere, shards: shards.filter(({ shard }) => map.shards.includes(shard)) };
  const changed = claims.find(({ shard, epoch }) => epoch !== all.map.epochOf(shard));
  const what = `a split${changed === undefined ? "" : ` of shard ${changed.shard}`}, or of a merge`;
  const next = "Add another node's data directory to --from, or recover another node instead";
  throw new QuipuError("LOG_CORRUPT", `the data has only part of ${what}, so some keys are missing. ${next}.`);
}

/**
 * Detaches each copy whose state differs from another node's, unless more nodes agree with it. Their logs need not show
 * this: no hash is logged without a quorum, and a checkpoint may be newer than the last hash.
 */
function withoutDisputed(ofNodes: readonly SurvivingCopies[], options: ReplayOptions): readonly SurvivingCopies[] {
  const copies = ofNodes.flatMap(({ shards }) => shards);
  const rivalsOf = (copy: ShardCopy): readonly ShardCopy[] => copies.filter((other) => contradicts(copy, other));
  return ofNodes.map((ofNode) => {
    const detached = [...ofNode.detached];
    const shards = ofNode.shards.filter((copy) => {
      const rivals = rivalsOf(copy);
      const rival = rivals.find((other) => rivalsOf(other).length <= rivals.length);
      if (rival === undefined) return true;
      const what = `nodes ${copy.node} and ${rival.node} have different states of shard ${copy.shard} at the same position`;
      const isTie = rivalsOf(rival).length === rivals.length;
      if (isTie && options.acceptsDivergence === true) return (options.warn?.(`The copies of ${what}.`), true);
      options.warn?.(`The copy on node ${copy.node} is not used: ${what}.`);
      const next = "Add a third node to --from, or list the node you trust first and add --accept-divergence";
      detached.push({
        shard: copy.shard,
        end: copy.position,
        error: new QuipuError("STATE_DIVERGED", `${what}. ${next}`),
      });
      return false;
    });
    return { ...ofNode, shards, detached };
  });
}

/** True if two copies have applied the same records, and got different states. */
function contradicts(one: ShardCopy, other: ShardCopy): boolean {
  const position = one.storedPosition > other.storedPosition ? one.storedPosition : other.storedPosition;
  // Above its stored state, a copy may have records of a deposed leader.
  const haveOneLeader = one.leader.base === other.leader.base && one.leader.term === other.leader.term;
  if (one.shard !== other.shard || (one.storedPosition !== other.storedPosition && !haveOneLeader)) return false;
  const [ours, theirs] = [one.hashes.get(position), other.hashes.get(position)];
  return position > 0 && ours !== undefined && theirs !== undefined && ours !== theirs;
}

/** True if the slots of the shard have gone to a target of which there is a copy, perhaps through further merges. */
function isTakenOver(copies: SurvivingCopies, shard: number): boolean {
  const merge = copies.merges.find(({ source }) => source === shard);
  if (merge === undefined) return false;
  const { target, targetEpoch } = merge;
  const hasTarget = copies.shards.some(({ claim }) => claim.shard === target && claim.epoch >= targetEpoch);
  return hasTarget || isTakenOver(copies, target);
}

function isComplete({ shards, elsewhere }: SurvivingCopies, shard: number): boolean {
  return shards.some((each) => each.shard === shard) && !elsewhere.some((each) => each.shard === shard);
}

function joined(one: SurvivingCopies, other: SurvivingCopies): SurvivingCopies {
  const best = new Map<number, ShardCopy>();
  for (const copy of [...one.shards, ...other.shards]) {
    const present = best.get(copy.shard);
    if (present === undefined || isAhead(copy, present)) best.set(copy.shard, copy);
  }
  const elsewhere = new Map([...other.elsewhere, ...one.elsewhere].map((each) => [each.shard, each]));
  const map = other.map.epoch > one.map.epoch ? other.map : one.map;
  return {
    map: map.with({ nextShard: Math.max(one.map.nextShard, other.map.nextShard) }),
    merges: [...one.merges, ...other.merges],
    detached: [...one.detached, ...other.detached],
    shards: [...best.values()].toSorted((left, right) => left.shard - right.shard),
    elsewhere: [...elsewhere.values()].filter(({ shard }) => !isComplete(one, shard) && !isComplete(other, shard)),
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
