/** Registers of a cluster: what they are called, in a node's own file and in the metadata that the cluster shares. */
import { type Chain, decodeChain, type Register } from "@quipu/log";
import type { ClusterIdentity } from "./identity.ts";

/** In this node's file: the cluster's registers as this member has them. */
export function metadataKey({ generation, attempt }: ClusterIdentity): string {
  return `cluster-metadata/${generation}.${attempt}`;
}

const chainKeys = "chain/";

/** Register of a shard's chain, in the cluster's metadata. */
export function chainKey(shard: number): string {
  return `${chainKeys}${shard}`;
}

/** Register of a shard's placement. Absent: every node of the cluster has a replica. */
export function placementKey(shard: number): string {
  return `replicas/${shard}`;
}

/** Register with the number of replicas that a shard has by default. */
export const replicasKey = "replicas";

/** Register with the numbers of the nodes that are to be switched off. */
export const drainingKey = "draining";

/** By shard, among the registers as a node has them on its disk. */
export function chainsIn(registers: ReadonlyMap<string, Register>): ReadonlyMap<number, Chain> {
  const stored = [...registers].filter(([key]) => key.startsWith(chainKeys));
  return new Map(
    stored.map(([key, { version, value }]) => [Number(key.slice(chainKeys.length)), decodeChain(key, version, value)]),
  );
}
