/**
 * The division of the slots into shards, as a register of the cluster's metadata: written once, by whichever initial member comes first,
 * before any shard has a chain. Clusters of earlier versions have none, and one shard.
 */
import { QuipuError } from "@quipu/core";
import type { MetadataStore, Register } from "@quipu/log";
import { ShardMap } from "@quipu/routing";
import { chainKey } from "./register-names.ts";
import { fromStoredMap, type StoredMap, toStoredMap } from "./stored-map.ts";

export interface ShardMapOptions {
  readonly metadata: MetadataStore;
  /** What this node was told; undefined: nothing, and where it bootstraps the cluster, one shard. */
  readonly shards: number | undefined;
  /** Others wait until it is there. */
  readonly mayFound: boolean;
  /** The initial member brings the state of shards that are divided so: those of a recovered cluster. */
  readonly given: ShardMap | undefined;
}

const mapKey = "shards";

/** Rejects with INVALID_CONFIGURATION where the cluster has another number of shards than this node was told. */
export async function openShardMap(options: ShardMapOptions): Promise<ShardMap> {
  const map = knownMap(options.metadata) ?? (await storedMap(options));
  const { shards } = options;
  // A cluster whose division has changed since is not what its nodes were started with.
  if (shards === undefined || shards === map.shards.length || map.epoch > 1) return map;
  const text = `the cluster has ${count(map.shards.length)}, and this node was told ${shards}`;
  throw new QuipuError("INVALID_CONFIGURATION", `${text}: the number is fixed when a cluster is bootstrapped`);
}

/** What this node knows without a quorum. */
export function knownMap(metadata: MetadataStore): ShardMap | undefined {
  const stored = metadata.known?.(mapKey);
  if (stored !== undefined) return decode(stored);
  return metadata.known?.(chainKey(0)) === undefined ? undefined : ShardMap.even(1);
}

async function storedMap({ metadata, shards, mayFound, given }: ShardMapOptions): Promise<ShardMap> {
  const stored = await metadata.get(mapKey);
  // Everything acknowledged before is known by now: also a chain without a map.
  const known = stored === undefined ? knownMap(metadata) : decode(stored);
  if (known !== undefined) return known;
  if (!mayFound) return await appears(metadata);
  if (given?.epoch === 1 && shards !== undefined && shards !== given.shards.length) {
    const text = `the data that are there make a cluster of ${count(given.shards.length)}, not of ${shards}`;
    throw new QuipuError("INVALID_CONFIGURATION", `${text}: found the cluster empty, or leave --shards out`);
  }
  const map = given ?? ShardMap.even(shards ?? 1);
  if (await metadata.compareAndSet(mapKey, 0, encode(map))) return map;
  const others = await metadata.get(mapKey);
  if (others === undefined) throw new QuipuError("LOG_CORRUPT", `the register ${mapKey} was there and is gone`);
  return decode(others);
}

function appears(metadata: MetadataStore): Promise<ShardMap> {
  return new Promise((resolve) => {
    const look = (): void => {
      const map = knownMap(metadata);
      if (map === undefined) return;
      subscription?.close();
      resolve(map);
    };
    const subscription = metadata.watch?.(look);
    look();
  });
}

/** Attempts to be the next to change the register, among nodes that all want to. */
const attemptsMax = 20;

/**
 * Changes the map. `step` gets the present one, perhaps several times; it returns the same object if there is nothing to do. Resolves to what
 * is stored then. Rejects as the metadata store does without a quorum.
 */
export async function changeMap(metadata: MetadataStore, step: (present: ShardMap) => ShardMap): Promise<ShardMap> {
  for (let attempt = 0; attempt < attemptsMax; attempt++) {
    const stored = await metadata.get(mapKey);
    const present = stored === undefined ? ShardMap.even(1) : decode(stored);
    const next = step(present);
    if (next === present || (await metadata.compareAndSet(mapKey, stored?.version ?? 0, encode(next)))) return next;
  }
  throw new QuipuError("OVERLOADED", "the map of the shards was not changed: too many nodes change it at once");
}

/** Among the registers as a node has them on its disk. */
export function mapIn(registers: ReadonlyMap<string, Register>): ShardMap {
  const stored = registers.get(mapKey);
  return stored === undefined ? ShardMap.even(1) : decode(stored);
}

function encode(map: ShardMap): Uint8Array {
  return new TextEncoder().encode(JSON.stringify(toStoredMap(map)));
}

function decode({ value }: Register): ShardMap {
  try {
    return fromStoredMap(JSON.parse(new TextDecoder().decode(value)) as StoredMap);
  } catch (cause) {
    throw new QuipuError("LOG_CORRUPT", `the register ${mapKey} does not decode`, { cause });
  }
}

function count(shards: number): string {
  return shards === 1 ? "1 shard" : `${shards} shards`;
}
