/**
 * Measures how much of the replicated state each user has, and finds the users that have reached a limit
 * (docs/design/security.md#user-isolation).
 */
import { QuipuError } from "@quipu/core";
import { encodeUtf8 } from "@quipu/protocol";
import {
  machinesOf,
  readNow,
  type RulesPort,
  searchElsewhere,
  searchHere,
  type SearchResult,
  type ShardSearch,
  summariesOf,
} from "@quipu/shard";
import {
  type CountedUser,
  isWithinShare,
  type MachineLimits,
  type MachineStatistics,
  resourceBits,
  type StateResource,
  type Usage,
} from "@quipu/state";
import type { ListedUser } from "./users.ts";

export interface MeasuredUser {
  readonly name: string;
  /** The user's usage in the whole cluster, for the resources that were measured. */
  readonly usage: Readonly<Partial<Record<StateResource, number>>>;
  /**
   * The resources of which the user may take no more. The state machine refuses these only if the user's commands are
   * marked.
   */
  readonly exhausted: readonly StateResource[];
  /** The resources that some shard refuses on its own, because the user has used up its share. */
  readonly usedUpShares: readonly StateResource[];
}

type ByPrefix = "keys" | "bytes" | "holds" | "locks";
type ShardLimits = Pick<MachineLimits, "keysMax" | "storedBytesMax" | "holdsMax" | "lockContendersMax">;

export interface PoolLimits extends ShardLimits {
  /** Returns the bytes that this node has left. If absent, only the limits of shards count. */
  readonly roomOf?: (resource: "memory" | "disk") => number;
}

/** The resources that only the machine limits: where each is, and the most that one unit takes. */
const costs: Readonly<Partial<Record<StateResource, { on: "memory" | "disk"; bytes: number }>>> = {
  keys: { on: "memory", bytes: 300 },
  bytes: { on: "memory", bytes: 1 },
  holds: { on: "memory", bytes: 200 },
  idempotencyKeys: { on: "disk", bytes: 350 },
  replyBytes: { on: "disk", bytes: 1 },
};

/** Estimates how many more units fit into the cluster, if the other nodes are like this one. */
function unitsLeft({ replica }: RulesPort, { roomOf }: PoolLimits, resource: StateResource): number {
  const cost = costs[resource];
  if (cost === undefined || roomOf === undefined) return Infinity;
  return ((roomOf(cost.on) / cost.bytes) * summariesOf(replica).length) / Math.max(1, machinesOf(replica).length);
}

/**
 * The resources that have no owner, so that only a scan of all entries can attribute them.
 */
const pools: Readonly<Record<ByPrefix, { total: keyof MachineStatistics; max: keyof ShardLimits }>> = {
  keys: { total: "takenKeys", max: "keysMax" },
  bytes: { total: "takenBytes", max: "storedBytesMax" },
  holds: { total: "holdEntries", max: "holdsMax" },
  locks: { total: "lockContenders", max: "lockContendersMax" },
};

const isByPrefix = (resource: StateResource): resource is ByPrefix => resource in pools;

/** The resources that have an entry on every shard, and so are not summed. */
const onEveryShard: readonly StateResource[] = ["sessions", "scripts"];

/**
 * True if a user is limited to a share. One who may change all keys could delete the others' keys anyway, so a share
 * would protect nobody.
 */
const hasShare = ({ isAdmin, write }: ListedUser): boolean => !isAdmin && !write.includes("");

/** Searches all shards, wherever their replicas are. Rejects if one does not answer. */
export async function searchAllShards(port: RulesPort, search: ShardSearch): Promise<readonly SearchResult[]> {
  const { mapEpoch } = port.replica;
  const results = [...(await searchElsewhere(port.replica, search))];
  // This node hears of the split of a remote shard only when it sends it a request.
  if (results.length > 0) await catchUp(port);
  for (const machine of machinesOf(port.replica)) results.push(await searchHere(port, machine, search));
  if (mapEpoch === port.replica.mapEpoch && results.length === summariesOf(port.replica).length) return results;
  throw new QuipuError("OVERLOADED", "a shard was moved, split or merged during the search; retry");
}

/**
 * Resolves when this node's replicas have every change that was acknowledged before the call. Rejects if a shard does
 * not answer.
 */
export async function catchUp({ replica }: RulesPort): Promise<void> {
  await readNow(replica, { type: "databaseSize", database: 0 });
}

/**
 * Measures the usage of users. Keys, bytes, holds and locks need a scan of all entries; the other resources take no
 * time. Rejects if a shard does not answer.
 */
export async function measureUsers(
  port: RulesPort,
  users: readonly ListedUser[],
  limits: PoolLimits,
  resources: readonly StateResource[],
): Promise<readonly MeasuredUser[]> {
  const counted = users.map(({ name, isAdmin, write, rules }): CountedUser => {
    return {
      name,
      prefixes: resources.some(isByPrefix) ? (isAdmin ? [""] : [...write, ...rules]).map(encodeUtf8) : [],
    };
  });
  const bits = resources.reduce((all, resource) => all | resourceBits[resource], 0);
  const shards = (await searchAllShards(port, { type: "usage", users: counted, resources: bits })).map(
    ({ usage }) => usage,
  );
  return users.map((user, index) => {
    const ownIn = (shard: readonly Usage[], resource: StateResource): number => shard[index]?.[resource] ?? 0;
    const used = (resource: StateResource): number => {
      const each = shards.map((shard) => ownIn(shard, resource));
      return onEveryShard.includes(resource) ? Math.max(0, ...each) : each.reduce((sum, own) => sum + own, 0);
    };
    const hasShareLeft = (shard: readonly Usage[], resource: ByPrefix): boolean => {
      const own = ownIn(shard, resource);
      return own === 0 || isWithinShare(own, shard.at(-1)?.[resource] ?? 0, limits[pools[resource].max]);
    };
    const isExhausted = (resource: StateResource): boolean =>
      used(resource) >= (user.limits[resource] ?? Infinity) ||
      ((isByPrefix(resource) ? hasShare(user) : !user.isAdmin) &&
        fillsMachines(port, limits, resource, used(resource))) ||
      (isByPrefix(resource) && hasShare(user) && !shards.every((shard) => hasShareLeft(shard, resource)));
    const isUsedUp = (resource: StateResource): boolean =>
      shards.some((shard) => ((shard[index]?.usedUpShares ?? 0) & resourceBits[resource]) !== 0);
    return {
      name: user.name,
      usage: Object.fromEntries(resources.map((resource) => [resource, used(resource)])),
      exhausted: resources.filter(isExhausted),
      usedUpShares: resources.filter(isUsedUp),
    };
  });
}

/** True if a user with `own` units has its whole share of the machines. Full machines refuse everybody anyway. */
function fillsMachines(port: RulesPort, limits: PoolLimits, resource: StateResource, own: number): boolean {
  return own > 0 && !isWithinShare(own, 0, unitsLeft(port, limits, resource));
}

/** False if the limits and the shards' totals prove that no user has exhausted the resource. */
export function mayBeExhausted(
  port: RulesPort,
  users: readonly ListedUser[],
  limits: PoolLimits,
  resource: StateResource,
): boolean {
  if (!isByPrefix(resource)) {
    return users.some((user) => user.limits[resource] !== undefined || (resource in costs && !user.isAdmin));
  }
  const totals = totalsOf(port, resource);
  const sum = totals.reduce((all, each) => all + each, 0);
  if (users.some((user) => sum >= (user.limits[resource] ?? Infinity))) return true;
  const someHaveShares = users.some((user) => hasShare(user) && user.write.length + user.rules.length > 0);
  if (someHaveShares && fillsMachines(port, limits, resource, sum)) return true;
  return someHaveShares && totals.some((each) => !isWithinShare(each, each, limits[pools[resource].max]));
}

/** Returns the room left on the fullest shard, for each of these resources that has no owner. */
export function roomLeft(port: RulesPort, limits: PoolLimits, resources: readonly StateResource[]): readonly number[] {
  return resources
    .filter(isByPrefix)
    .map((resource) =>
      Math.min(
        unitsLeft(port, limits, resource),
        limits[pools[resource].max] - Math.max(0, ...totalsOf(port, resource)),
      ),
    );
}

function totalsOf({ replica }: RulesPort, resource: ByPrefix): readonly number[] {
  return summariesOf(replica).map(({ statistics }) => statistics[pools[resource].total]);
}
