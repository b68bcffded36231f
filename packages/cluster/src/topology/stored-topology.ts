/** Converts between the topology and the registers of the cluster's metadata, in which it is stored. */
import { decodeChain, encodeChain, type Register } from "@quipu/log";
import { z } from "zod";
import {
  chainKey,
  featureLevelKey,
  groupsKey,
  mapKey,
  placementKey,
  publishedKey,
  registryKey,
} from "../metadata/register-names.ts";
import { decodeRegister, encodeRegister } from "../metadata/shared-register.ts";
import { fromStoredMap, type StoredMap, toStoredMap } from "../metadata/stored-map.ts";
import { noGroupsOf } from "./chain-changes.ts";
import { registrySchema } from "./node-registry.ts";
import { everywhere, fromStoredPlacement, toStoredPlacement } from "./placement.ts";
import { nothingPublished, publishedSchema } from "./published.ts";
import type { TopologyState, TopologyWrites } from "./state.ts";

const mapFormat = { parse: (json: unknown) => fromStoredMap(json as StoredMap) };
const placementFormat = { parse: fromStoredPlacement };
const levelFormat = z.number().int().min(1);
const groupsFormat = z.object({ from: z.number().int(), to: z.number().int() });

/**
 * Returns the topology in the registers that `read` returns. It decodes each on demand, and throws LOG_CORRUPT then if
 * that fails. A value is the same object until its register changes. `members` stands in for a missing registry.
 */
export function topologyIn(
  read: (key: string) => Register | undefined,
  members: () => readonly number[],
  isInDatastore: boolean = false,
): TopologyState {
  const get = <Value>(key: string, format: { parse(json: unknown): Value }): Value | undefined =>
    decodeRegister(key, read(key), format);
  const publishedOf = (shard: number) => get(publishedKey(shard), publishedSchema) ?? nothingPublished;
  return {
    datastore: isInDatastore ? { publishedOf } : undefined,
    get registry() {
      return get(registryKey, registrySchema);
    },
    get map() {
      return get(mapKey, mapFormat);
    },
    get featureLevel() {
      return get(featureLevelKey, levelFormat);
    },
    get nodes() {
      return this.registry?.nodes.map(({ node }) => node) ?? members();
    },
    placementOf: (shard) => get(placementKey(shard), placementFormat) ?? everywhere,
    groupsOf: (shard) => get(groupsKey(shard), groupsFormat) ?? noGroupsOf(shard),
    chainOf(shard) {
      const stored = read(chainKey(shard));
      return stored && decodeChain(chainKey(shard), stored.version, stored.value);
    },
  };
}

/**
 * Returns the new value of each register that the writes concern, or undefined for one that is deleted. Throws
 * INVALID_ARGUMENT if a value would not decode.
 */
export function registersOf(
  before: TopologyState,
  writes: TopologyWrites,
): ReadonlyMap<string, Uint8Array | undefined> {
  const { registry, map, featureLevel, placements = [], chains = [], groups = [], published = [] } = writes;
  const values = new Map<string, Uint8Array | undefined>();
  const set = (key: string, json: unknown, format: { parse(json: unknown): unknown }): unknown =>
    values.set(key, encodeRegister(key, json, format));
  if (registry !== undefined) set(registryKey, registry, registrySchema);
  if (featureLevel !== undefined) set(featureLevelKey, featureLevel, levelFormat);
  for (const [shard, placement] of placements) set(placementKey(shard), toStoredPlacement(placement), placementFormat);
  for (const [shard, reserved] of groups) set(groupsKey(shard), reserved, groupsFormat);
  for (const [shard, each] of published) set(publishedKey(shard), each, publishedSchema);
  for (const [shard, chain] of chains) values.set(chainKey(shard), encodeChain(chain));
  if (map === undefined || map === before.map) return values;
  set(mapKey, toStoredMap(map), mapFormat);
  for (const { source } of before.map?.merged ?? []) {
    if (map.isForgotten(source))
      for (const key of [placementKey, groupsKey, chainKey, publishedKey]) values.set(key(source), undefined);
  }
  return values;
}
