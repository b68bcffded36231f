/**
 * Numbers of the groups of a cluster. They are given out by the metadata store, and never again: 1 is the metadata store's own
 * group. Each shard has a range of them for the groups that keep its log, one after another, so a number says whose it is: in a
 * shard's range a higher one is a later one. A node remembers up to which number groups have passed it by, in each range, so
 * that no late word makes it take part, without memory, in one that it has given back.
 */
import { type LogIndex, logIndex, type MemberId } from "@quipu/consensus";
import { invariant, QuipuError } from "@quipu/core";
import {
  type Chain,
  decodeGroupParameters,
  encodeGroupParameters,
  type LogletName,
  type MetadataStore,
} from "@quipu/log";
import { shardsMax } from "@quipu/routing";

export const metadataGroup = 1;
/** In the range of each shard; below it, in the first one, stands the metadata group. */
const firstLogGroup = 2;
/** Two million segments for the log of each shard; the ranges of all fill half of what 32 bits hold. */
const groupsPerShard = 2 ** 21;

/** Of any group but the metadata group. */
export function shardOfGroup(group: number): number {
  return Math.floor(group / groupsPerShard);
}

function firstGroupOf(shard: number): number {
  invariant(shard >= 0 && shard < shardsMax, `not a shard: ${shard}`);
  return shard * groupsPerShard + firstLogGroup;
}

/** The register that holds the next number of a shard. */
function numbersKey(shard: number): string {
  return shard === 0 ? "groups" : `groups/${shard}`;
}

/** Attempts to be the next one to take a number, among nodes that all want one. */
const attemptsMax = 20;

/** A number that no group has or had, for the log of `shard`. */
export async function takeGroupNumber(metadata: MetadataStore, shard: number): Promise<number> {
  for (let attempt = 0; attempt < attemptsMax; attempt++) {
    const stored = await metadata.get(numbersKey(shard));
    const next = stored === undefined ? firstGroupOf(shard) + 1 : Number(new TextDecoder().decode(stored.value));
    if (!Number.isSafeInteger(next) || shardOfGroup(next) !== shard) {
      throw new QuipuError("LOG_CORRUPT", `the number of the next group of shard ${shard} is none: ${next}`);
    }
    const value = new TextEncoder().encode(String(next + 1));
    if (await metadata.compareAndSet(numbersKey(shard), stored?.version ?? 0, value)) return next;
  }
  throw new QuipuError("OVERLOADED", "too many want the number of a new group");
}

/** Engines that every cluster has by itself: groups of its own nodes keep the log. */
export type ClusterEngine = "raft" | "multi-paxos" | "local";

export function isClusterEngine(engine: string): engine is ClusterEngine {
  return engine === "raft" || engine === "multi-paxos" || engine === "local";
}

/**
 * What the log of a shard is bootstrapped on that nobody has to prepare, the same for all initial members. `startsAfter`: the records up
 * to there are in the state that the only initial member has.
 */
export function firstSegmentOf(
  shard: number,
  initialMembers: readonly MemberId[],
  startsAfter: number,
  engine: ClusterEngine,
): LogletName {
  const after: { readonly after?: LogIndex } = startsAfter === 0 ? {} : { after: logIndex(startsAfter) };
  return {
    engine,
    parameters: encodeGroupParameters({ group: firstGroupOf(shard), members: initialMembers, ...after }),
  };
}

/** Of a loglet that a group of this cluster keeps; else undefined. */
export function groupOf({ engine, parameters }: LogletName): number | undefined {
  return isClusterEngine(engine) ? decodeGroupParameters(parameters).group : undefined;
}

/** The bootstrap voters of a loglet whose members never change. */
export function staticMembersOf({ engine, parameters }: LogletName): readonly MemberId[] | undefined {
  return engine === "multi-paxos" ? decodeGroupParameters(parameters).members : undefined;
}

/** The members of such a loglet that get the log without a vote. */
export function staticLearnersOf({ engine, parameters }: LogletName): readonly MemberId[] {
  return engine === "multi-paxos" ? (decodeGroupParameters(parameters).learners ?? []) : [];
}

/** Who keeps a loglet that is on one node. */
export function onlyMemberOf({ engine, parameters }: LogletName): MemberId | undefined {
  return engine === "local" ? decodeGroupParameters(parameters).members[0] : undefined;
}

/** Numbers that the chain names, the announced one too. */
export function groupsOf(chain: Chain): readonly number[] {
  return namesIn(chain)
    .map(groupOf)
    .filter((group) => group !== undefined);
}

/** The first voters of a group that the chain names. */
export function initialMembersIn(chain: Chain, group: number): readonly MemberId[] {
  const name = namesIn(chain).find((each) => groupOf(each) === group);
  return name === undefined ? [] : initialMembersOf(name);
}

/** None of a loglet that a service keeps. */
export function initialMembersOf({ engine, parameters }: LogletName): readonly MemberId[] {
  return isClusterEngine(engine) ? decodeGroupParameters(parameters).members : [];
}

function namesIn({ segments, next }: Chain): readonly LogletName[] {
  return next === undefined ? segments : [...segments, next];
}

/** The highest number of each shard that has passed this node by, in a register of its metadata file. */
export class GroupFloors {
  readonly #file: MetadataStore;
  readonly #key: string;
  #version = 0;
  #floors: ReadonlyMap<number, number> = new Map();
  /** Writes, one after another. */
  #raising: Promise<void> = Promise.resolve();

  constructor(file: MetadataStore, key: string) {
    this.#file = file;
    this.#key = key;
  }

  async load(): Promise<void> {
    const stored = await this.#file.get(this.#key);
    if (stored === undefined) return;
    this.#version = stored.version;
    const floors = new TextDecoder().decode(stored.value).split(" ").map(Number);
    if (!floors.every(Number.isSafeInteger)) throw new QuipuError("STORE_CORRUPT", `${this.#key} does not decode`);
    this.#floors = new Map(floors.map((floor) => [shardOfGroup(floor), floor]));
  }

  /** 0: none has. */
  of(shard: number): number {
    return this.#floors.get(shard) ?? 0;
  }

  /** Durable when it resolves; to be awaited before a group up to `group`, of the same shard, is given back. */
  raise(group: number): Promise<void> {
    const raised = this.#raising.then(() => this.#raise(group));
    this.#raising = raised.catch(() => undefined);
    return raised;
  }

  async #raise(group: number): Promise<void> {
    const shard = shardOfGroup(group);
    if (group <= this.of(shard)) return;
    const floors = new Map(this.#floors).set(shard, group);
    const value = new TextEncoder().encode([...floors.values()].join(" "));
    if (!(await this.#file.compareAndSet(this.#key, this.#version, value))) {
      throw new QuipuError("DATA_DIRECTORY_IN_USE", `another process changed the register ${this.#key}`);
    }
    this.#version += 1;
    this.#floors = floors;
  }
}
