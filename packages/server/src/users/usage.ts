/** Measures what users have of the replicated state, and finds who has reached a limit (decision 0077). */
import { machinesOf, searchElsewhere, type SearchResult, type ShardSearch, summariesOf } from "@quipu/cluster";
import {
  type CountedUser,
  isWithinShare,
  type MachineLimits,
  type MachineStatistics,
  type StateResource,
  stateResources,
  type Usage,
} from "@quipu/counters";
import { encodeUtf8 } from "@quipu/protocol";
import { type RulesPort, searchHere } from "../rules/finish-rules.ts";
import type { ListedUser } from "./users.ts";

export type UsagePort = RulesPort;

export interface MeasuredUser {
  readonly name: string;
  /** In the whole cell. */
  readonly usage: Usage;
  /** Resources of which it may take no more. */
  readonly exhausted: readonly StateResource[];
}

type ByPrefix = "keys" | "bytes" | "holds" | "locks";
export type PoolLimits = Pick<MachineLimits, "keysMax" | "storedBytesMax" | "holdsMax" | "lockPlacesMax">;

/** These have no owner, so only a look at all entries tells who has them. The state machine keeps users within their share of the others. */
const pools: Readonly<Record<ByPrefix, { total: keyof MachineStatistics; max: keyof PoolLimits }>> = {
  keys: { total: "keys", max: "keysMax" },
  bytes: { total: "storedBytes", max: "storedBytesMax" },
  holds: { total: "holds", max: "holdsMax" },
  locks: { total: "lockPlaces", max: "lockPlacesMax" },
};

const byPrefix = Object.keys(pools) as readonly ByPrefix[];
const isByPrefix = (resource: StateResource): resource is ByPrefix => resource in pools;

/** Every shard has an entry for each of these. */
const onEveryShard: readonly StateResource[] = ["sessions", "scripts"];

/** Who may change all keys can delete those of the others anyway, so a share would protect nobody. */
const hasShare = ({ isAdmin, write }: ListedUser): boolean => !isAdmin && !write.includes("");

/** In all shards, wherever their replicas are. Rejects if one does not answer. */
export async function searchAllShards(port: UsagePort, search: ShardSearch): Promise<readonly SearchResult[]> {
  const results = [...(await searchElsewhere(port.replica, search))];
  for (const machine of machinesOf(port.replica)) results.push(await searchHere(port, machine, search));
  return results;
}

/** `looksAtKeys` false: keys, bytes, holds and locks are 0, and it takes no time. Rejects if a shard does not answer. */
export async function measureUsers(
  port: UsagePort,
  users: readonly ListedUser[],
  limits: PoolLimits,
  looksAtKeys: boolean,
): Promise<readonly MeasuredUser[]> {
  const counted = users.map(({ name, isAdmin, write }): CountedUser => {
    return { name, prefixes: looksAtKeys ? (isAdmin ? [""] : write).map(encodeUtf8) : [] };
  });
  const shards = (await searchAllShards(port, { type: "usage", users: counted })).map(({ usage }) => usage);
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
      (isByPrefix(resource) && hasShare(user) && !shards.every((shard) => hasShareLeft(shard, resource)));
    const usage = Object.fromEntries(stateResources.map((resource) => [resource, used(resource)])) as Usage;
    return { name: user.name, usage, exhausted: stateResources.filter(isExhausted) };
  });
}

/** False if the figures of the shards show that no user can have too many keys, bytes, holds or locks. */
export function mayBeExhaustedByPrefix(port: UsagePort, users: readonly ListedUser[], limits: PoolLimits): boolean {
  const shards = summariesOf(port.replica);
  const someHaveShares = users.some((user) => hasShare(user) && user.write.length > 0);
  return byPrefix.some((resource) => {
    const { total, max } = pools[resource];
    const totals = shards.map(({ statistics }) => statistics[total]);
    const sum = totals.reduce((all, each) => all + each, 0);
    if (users.some((user) => sum >= (user.limits[resource] ?? Infinity))) return true;
    return someHaveShares && totals.some((each) => !isWithinShare(each, each, limits[max]));
  });
}

/** For each of the resources without an owner, how much the fullest shard has left. */
export function roomLeft(port: UsagePort, limits: PoolLimits): readonly number[] {
  const shards = summariesOf(port.replica);
  return Object.values(pools).map(
    ({ total, max }) => limits[max] - Math.max(0, ...shards.map(({ statistics }) => statistics[total])),
  );
}
