/**
 * The register of the cluster's metadata with the shard map, which assigns slots to shards. The first initial member
 * creates it before any shard has a chain, and splits change it.
 */
import { QuipuError } from "@quipu/core";
import type { MetadataStore, Register } from "@quipu/log";
import { ShardMap } from "@quipu/routing";
import { fromStoredMap, type StoredMap, toStoredMap } from "./stored-map.ts";

export interface ShardMapOptions {
  readonly metadata: MetadataStore;
  /** The configured number of shards. If undefined, any number is accepted, and a new cluster gets one shard. */
  readonly shards: number | undefined;
  /** True if this node may create the map. Other nodes wait until it exists. */
  readonly mayCreate: boolean;
  /** The map of the state that the initial member of a recovered cluster brings. Undefined if it brings none. */
  readonly given: ShardMap | undefined;
}

const mapKey = "shards";

/**
 * Reads the shard map, creating it if necessary. Rejects with INVALID_CONFIGURATION if the cluster has another number
 * of shards than this node is configured with.
 */
export async function openShardMap(options: ShardMapOptions): Promise<ShardMap> {
  const map = knownMap(options.metadata) ?? (await storedMap(options));
  const { shards } = options;
  // After a split, the number of shards no longer has to match the configuration.
  if (shards === undefined || shards === map.shards.length || map.epoch > 1) return map;
  const text = `the cluster has ${count(map.shards.length)}, and this node is configured for ${shards}`;
  throw new QuipuError("INVALID_CONFIGURATION", `${text}: the number is fixed when a cluster is bootstrapped`);
}

/** Returns this node's copy of the map, without asking a quorum. Undefined if it has none. */
export function knownMap(metadata: MetadataStore): ShardMap | undefined {
  const stored = metadata.known?.(mapKey);
  return stored === undefined ? undefined : decode(stored);
}

async function storedMap({ metadata, shards, mayCreate, given }: ShardMapOptions): Promise<ShardMap> {
  const stored = await metadata.get(mapKey);
  if (stored !== undefined) return decode(stored);
  if (!mayCreate) return await appears(metadata);
  if (given?.epoch === 1 && shards !== undefined && shards !== given.shards.length) {
    const text = `the existing data is that of a cluster of ${count(given.shards.length)}, not of ${shards}`;
    throw new QuipuError("INVALID_CONFIGURATION", `${text}: bootstrap an empty cluster, or leave --shards out`);
  }
  const map = given ?? ShardMap.even(shards ?? 1);
  if (await metadata.compareAndSet(mapKey, 0, encode(map))) return map;
  const others = await metadata.get(mapKey);
  if (others === undefined) throw new QuipuError("LOG_CORRUPT", `the register ${mapKey} was there and is gone`);
  return decode(others);
}

function appears(metadata: MetadataStore): Promise<ShardMap> {
  return new Promise((resolve) => {
    const check = (): void => {
      const map = knownMap(metadata);
      if (map === undefined) return;
      subscription?.close();
      resolve(map);
    };
    const subscription = metadata.watch?.(check);
    check();
  });
}

/** The limit on compare-and-set attempts while other nodes also change the map. */
const attemptsMax = 20;

/**
 * Changes the map by compare-and-set, and resolves to the result. `step` gets the current map, possibly several times,
 * and returns the same object if there is nothing to do. Rejects with the metadata store's error if there is no quorum.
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

/** Decodes the map from a node's stored copy of the registers. */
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
