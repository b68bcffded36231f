/** What a data directory says about its node before anything is opened: whether it belongs to a cluster, under which name, and where the others are. */
import { type Disk, QuipuError } from "@quipu/core";
import { fileMetadataStore, type MetadataStore } from "@quipu/log";
import { clusterMetadataDirectory } from "../backends/node-log.ts";
import { isDamage } from "../logs/node-wal.ts";
import { type ClusterIdentity, IdentityRegister } from "../metadata/identity.ts";
import { type KnownCluster, KnownClusterRegister } from "../metadata/known-cluster.ts";
import { membershipOf } from "./membership.ts";
import { BootstrapRegister } from "./register.ts";

export interface KnownDirectory {
  readonly identity: ClusterIdentity | undefined;
  /** Of the node; undefined: it has none yet. */
  readonly name: string | undefined;
  readonly cluster: KnownCluster | undefined;
}

/** Nothing of a directory that is empty, or whose metadata is damaged: whoever opens it next deals with that. */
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
    if (isDamage(error) || (error instanceof QuipuError && error.code === "STORE_CORRUPT")) return nothing;
    throw error;
  } finally {
    await metadata?.close?.();
  }
}
