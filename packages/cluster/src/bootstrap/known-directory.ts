/** Reads a node's identity, its name and the addresses of its peers from the data directory, before the node starts. */
import { type Disk, hasCode } from "@quipu/core";
import { fileMetadataStore, type MetadataStore } from "@quipu/log";
import { isLogDamage } from "../logs/node-wal.ts";
import { clusterMetadataDirectory, type ClusterIdentity, IdentityRegister } from "../metadata/identity.ts";
import { type KnownCluster, KnownClusterRegister } from "../metadata/known-cluster.ts";
import { membershipOf } from "./membership.ts";
import { BootstrapRegister } from "./register.ts";

export interface KnownDirectory {
  readonly identity: ClusterIdentity | undefined;
  /** The name of the node. Undefined if it has none yet. */
  readonly name: string | undefined;
  readonly cluster: KnownCluster | undefined;
}

/**
 * Reads the node's identity, name and peers. All are undefined if the directory is empty or its metadata is damaged;
 * the code that opens the directory next handles that.
 */
export async function readKnownDirectory(disk: Disk): Promise<KnownDirectory> {
  const nothing = { identity: undefined, name: undefined, cluster: undefined };
  if (!(await disk.exists(clusterMetadataDirectory))) return nothing;
  let metadata: MetadataStore | undefined;
  try {
    metadata = await fileMetadataStore(disk, clusterMetadataDirectory);
    const identity = await new IdentityRegister(metadata).load();
    const bootstrap = await new BootstrapRegister(metadata).load();
    const cluster = await new KnownClusterRegister(metadata).load();
    const bootstrappedWith =
      identity === undefined ? undefined : membershipOf(identity, "member", bootstrap).bootstrappedWith;
    return { identity, cluster, name: cluster?.name ?? bootstrappedWith?.[(identity?.node ?? 0) - 1] };
  } catch (error) {
    if (isLogDamage(error) || hasCode(error, "STORE_CORRUPT")) return nothing;
    throw error;
  } finally {
    await metadata?.close?.();
  }
}
