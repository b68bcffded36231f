/**
 * Interprets the numbers of a cluster's consensus groups.
 *
 * The topology issues each number only once. Group 1 is the metadata group. Each shard has its own range of
 * numbers for the successive groups of its log, so a number identifies its shard, and a higher number in a range is a
 * later group. For each range, a node stores a floor: the highest group that it has discarded. A delayed message
 * therefore cannot make it rejoin a group whose state it has deleted.
 */
import { type LogIndex, logIndex, type MemberId } from "@quipu/consensus";
import { invariant } from "@quipu/core";
import {
  type Chain,
  decodeGroupParameters,
  encodeGroupParameters,
  type LogletName,
  type MetadataStore,
} from "@quipu/log";
import { type ShardMap, shardNumberMax } from "@quipu/routing";
import { OwnRegister } from "./own-register.ts";

/** The number of the group that stores the cluster's metadata. */
export const metadataGroup = 1;
/** The offset of the first group in each shard's range. It leaves room for the metadata group in the first range. */
const firstLogGroup = 2;
/** The size of a shard's range: two million segments for its log. The ranges of all shards end at 2^52. */
const groupsPerShard = 2 ** 21;

/** Returns the shard whose log a group stores. Not valid for the metadata group. */
export function shardOfGroup(group: number): number {
  return Math.floor(group / groupsPerShard);
}

/** Returns the highest number that a group of the shard can have. */
export function lastGroupOf(shard: number): number {
  return (shard + 1) * groupsPerShard - 1;
}

/** Returns the number of the group with which a shard of a new cluster begins. */
export function firstGroupOf(shard: number): number {
  invariant(shard >= 0 && shard <= shardNumberMax, `not a shard: ${shard}`);
  return shard * groupsPerShard + firstLogGroup;
}

/** True for the engines of an own log, and false for a datastore. */
export function isClusterEngine(engine: string): boolean {
  return engine === "raft" || engine === "multi-paxos" || engine === "local";
}

/**
 * Returns the first segment of a shard's log. It needs no preparation, and all initial members compute the same one.
 * The records up to `startsAfter` are already in the state of the only initial member.
 */
export function firstSegmentOf(
  shard: number,
  initialMembers: readonly MemberId[],
  startsAfter: number,
  engine: string,
): LogletName {
  const after: { readonly after?: LogIndex } = startsAfter === 0 ? {} : { after: logIndex(startsAfter) };
  return {
    engine,
    parameters: encodeGroupParameters({ group: firstGroupOf(shard), members: initialMembers, ...after }),
  };
}

/** Returns the number of the group that stores a loglet. Undefined in a datastore. */
export function groupOf({ engine, parameters }: LogletName): number | undefined {
  return isClusterEngine(engine) ? decodeGroupParameters(parameters).group : undefined;
}

/** Returns the voters of a loglet with fixed members (Multi-Paxos). Undefined for other engines. */
export function staticMembersOf({ engine, parameters }: LogletName): readonly MemberId[] | undefined {
  return engine === "multi-paxos" ? decodeGroupParameters(parameters).members : undefined;
}

/** Returns the learners of a loglet with fixed members (Multi-Paxos). Empty for other engines. */
export function staticLearnersOf({ engine, parameters }: LogletName): readonly MemberId[] {
  return engine === "multi-paxos" ? (decodeGroupParameters(parameters).learners ?? []) : [];
}

/** Returns the member that stores a loglet of the engine `local`. Undefined for other engines. */
export function onlyMemberOf({ engine, parameters }: LogletName): MemberId | undefined {
  return engine === "local" ? decodeGroupParameters(parameters).members[0] : undefined;
}

/** Returns the numbers of the groups in a chain, including an announced next one. */
export function groupsOf(chain: Chain): readonly number[] {
  return namesIn(chain)
    .map(groupOf)
    .filter((group) => group !== undefined);
}

/** Returns the initial voters of a group in the chain. Empty if the chain does not have the group. */
export function initialMembersIn(chain: Chain, group: number): readonly MemberId[] {
  const name = namesIn(chain).find((each) => groupOf(each) === group);
  return name === undefined ? [] : initialMembersOf(name);
}

/** Returns the initial voters of a loglet. Empty in a datastore. */
export function initialMembersOf({ engine, parameters }: LogletName): readonly MemberId[] {
  return isClusterEngine(engine) ? decodeGroupParameters(parameters).members : [];
}

function namesIn({ segments, next }: Chain): readonly LogletName[] {
  return next === undefined ? segments : [...segments, next];
}

/**
 * For each shard, the highest group that this node is finished with and must never create again. Stored in a register
 * of its metadata file. The node is finished with all groups of a shard that has no entry and is below `endedBelow`.
 */
export class GroupFloors extends OwnRegister<Readonly<Record<number, number> & { endedBelow?: number }>> {
  constructor(file: MetadataStore, key: string) {
    super(file, key, (floors) => Object.values(floors).every(Number.isSafeInteger));
  }

  /** Returns the shard's floor, or 0 if it has none. */
  of(shard: number): number {
    return this.value?.[shard] ?? (shard < (this.value?.endedBelow ?? 0) ? lastGroupOf(shard) : 0);
  }

  /** Durably finishes with the shards that the cluster's map has forgotten, and drops their entries. */
  forget(map: ShardMap): Promise<void> {
    return this.update((floors = {}) => {
      const shards = [
        ...map.remembered,
        ...Object.keys(floors)
          .map(Number)
          .filter((shard) => shard >= map.nextShard),
      ];
      return { ...Object.fromEntries(shards.map((shard) => [shard, this.of(shard)])), endedBelow: map.forgotten.below };
    });
  }

  /**
   * Durably raises the floor of the group's shard to `group`. Await it before discarding any group of that shard up to
   * `group`.
   */
  raise(group: number): Promise<void> {
    const shard = shardOfGroup(group);
    return this.update((floors) => ({ ...floors, [shard]: Math.max(group, this.of(shard)) }));
  }
}
