/** The keys of a cluster's registers, in a node's own metadata file and in the cluster's shared metadata. */
import { type Chain, decodeChain, type Register } from "@quipu/log";
import type { MetadataStore } from "@quipu/log";
import type { ClusterIdentity } from "./identity.ts";

/** Returns the key under which a node's own file holds this member's copy of the cluster's registers. */
export function metadataKey({ generation }: Pick<ClusterIdentity, "generation">): string {
  return `cluster-metadata/${generation}`;
}

/** Resolves to the generation whose metadata is the node's newest: its own, as soon as that has stored any. */
export async function newestWithMetadata(file: MetadataStore, identity: ClusterIdentity): Promise<number> {
  const hasOwn = (await file.get(metadataKey(identity))) !== undefined;
  return hasOwn ? identity.generation : (identity.formerGeneration ?? identity.generation);
}

/** True if a key of the node's own file belongs to another member than that of `identity`. */
export function isOfEarlierMember(key: string, { generation }: ClusterIdentity): boolean {
  return /^(?:cluster-metadata|group-\w+)\//.test(key) && !key.endsWith(`/${generation}`);
}

/** The key of the node registry. */
export const registryKey = "nodes";

/** The key of the shard map. */
export const mapKey = "shards";

/** The key of the cluster's feature level. */
export const featureLevelKey = "feature-level";

const chainKeys = "chain/";

/** Returns the key of a shard's chain in the cluster's metadata. */
export function chainKey(shard: number): string {
  return `${chainKeys}${shard}`;
}

/** Returns the key of a shard's placement. */
export function placementKey(shard: number): string {
  return `replicas/${shard}`;
}

/** Returns the key of the numbers that are reserved for new groups of a shard's log. */
export function groupsKey(shard: number): string {
  return `groups/${shard}`;
}

/** Returns the key of what a shard has published in a datastore. */
export function publishedKey(shard: number): string {
  return `published/${shard}`;
}

/** Decodes the chains, by shard, from a node's stored copy of the registers. */
export function chainsIn(registers: ReadonlyMap<string, Register>): ReadonlyMap<number, Chain> {
  const stored = [...registers].filter(([key]) => key.startsWith(chainKeys));
  return new Map(
    stored.map(([key, { version, value }]) => [Number(key.slice(chainKeys.length)), decodeChain(key, version, value)]),
  );
}
