/** Classifies a data directory before a node bootstraps or joins a cluster. */
import { AdvisedError, type Disk, QuipuError } from "@quipu/core";
import type { MetadataStore } from "@quipu/log";
import type { StateStore } from "@quipu/store";
import { CacheRegister } from "../datastore/cache-directory.ts";
import { clusterWalDirectory, isUsed } from "../logs/node-wal.ts";
import { clusterMetadataDirectory } from "../metadata/identity.ts";

/** The condition of a data directory that has no cluster identity. */
export type DirectoryKind = "empty" | "damaged";

/**
 * Classifies a directory that has no cluster identity. Rejects with INVALID_CONFIGURATION if it belongs to a
 * datastore, and with LOG_CORRUPT if it has state of unknown origin.
 */
export async function kindOfDirectory(
  disk: Disk,
  store: StateStore,
  metadata: MetadataStore,
  metadataDamage: string | undefined,
): Promise<DirectoryKind> {
  if ((await new CacheRegister(metadata).load()) !== undefined) {
    const how = "Start the node with that cluster's --datastore, or use a different --data";
    throw new QuipuError(
      "INVALID_CONFIGURATION",
      `the data directory is the cache of a cluster that runs on a datastore. ${how}`,
    );
  }
  const hasState = await store.has(0);
  // A damaged manifest is never loaded.
  const manifest = await store.manifest(0).catch(() => undefined);
  // A cluster's state records where its log continues. A state without that record would be mistaken for data of
  // whichever cluster the node joins.
  if (manifest !== undefined && manifest.position > 0 && manifest.logStart === undefined)
    throw withoutIdentity("the state store contains counters");
  const hasLog = await isUsed(disk, clusterWalDirectory);
  return hasState || hasLog || metadataDamage !== undefined ? "damaged" : "empty";
}

/**
 * Returns the error for a directory that has data but no identity. No cluster may be bootstrapped on the remains of
 * another.
 */
export function withoutIdentity(what: string): QuipuError {
  const text = `${what}, but the node identity is missing from ${clusterMetadataDirectory}/: was it removed?`;
  return new AdvisedError("LOG_CORRUPT", `${text} Restore the entire data directory.`);
}
