/** Classifies a data directory before a node bootstraps or joins a cluster. */
import { type Disk, QuipuError } from "@quipu/core";
import { fileMetadataStore, type MetadataStore } from "@quipu/log";
import type { StateStore } from "@quipu/store";
import {
  describeExternalLog,
  type ExternalLogBackend,
  ExternalLogRegister,
  requireSameService,
} from "../backends/service-directory.ts";
import { CacheRegister } from "../datastore/cache-directory.ts";
import { clusterWalDirectory, isUsed } from "../logs/node-wal.ts";
import { clusterMetadataDirectory, IdentityRegister } from "../metadata/identity.ts";
import { BootstrapRegister } from "./register.ts";

/** The condition of a data directory that has no cluster identity. */
export type DirectoryKind = "empty" | "damaged";

/**
 * Classifies a directory that has no cluster identity. Rejects with INVALID_CONFIGURATION if it belongs to an
 * external-log node, and with LOG_CORRUPT if it has state of unknown origin.
 */
export async function kindOfDirectory(
  disk: Disk,
  store: StateStore,
  metadata: MetadataStore,
  metadataDamage: string | undefined,
): Promise<DirectoryKind> {
  const externalLog = await new ExternalLogRegister(metadata).load();
  if (externalLog !== undefined) {
    throw new QuipuError("INVALID_CONFIGURATION", `the data directory ${describeExternalLog(externalLog)}`);
  }
  if ((await new CacheRegister(metadata).load()) !== undefined) {
    const how = "Start it with the --datastore of that cluster, or use another --data";
    throw new QuipuError(
      "INVALID_CONFIGURATION",
      `the data directory is the cache of a cluster in a datastore. ${how}`,
    );
  }
  const hasState = await store.has(0);
  // A damaged manifest is never loaded.
  const manifest = await store.manifest(0).catch(() => undefined);
  // A cluster's state records where its log continues. A state without that record would be mistaken for data of
  // whichever cluster the node joins.
  if (manifest !== undefined && manifest.position > 0 && manifest.logStart === undefined)
    throw withoutIdentity("the state store holds counts");
  const hasLog = await isUsed(disk, clusterWalDirectory);
  return hasState || hasLog || metadataDamage !== undefined ? "damaged" : "empty";
}

/**
 * Returns the error for a directory that has data but no identity. No cluster may be bootstrapped on the remains of
 * another.
 */
export function withoutIdentity(what: string): QuipuError {
  const text = `${what}, but ${clusterMetadataDirectory}/ has no identity of the node: was it removed?`;
  return new QuipuError("LOG_CORRUPT", `${text} Restore the data directory as a whole.`);
}

/**
 * Checks that an external-log node may use the directory. Rejects with INVALID_CONFIGURATION if it belongs to a cluster
 * node, or has agreed to become one.
 */
export async function requireExternalLog(metadata: MetadataStore): Promise<void> {
  const identity = await new IdentityRegister(metadata).load();
  const accepted = await new BootstrapRegister(metadata).load();
  if (identity === undefined && accepted === undefined) return;
  const what =
    identity === undefined
      ? `has agreed to become part of cluster ${accepted?.cluster}, which may exist by now`
      : `is that of node ${identity.node} of cluster ${identity.cluster}, which has a log of its own`;
  const how = "Start it without --engine (its log can be moved: quipu engine switch), or use another --data.";
  throw new QuipuError("INVALID_CONFIGURATION", `the data directory ${what}. ${how}`);
}

/**
 * Prepares the data directory of an external-log node, and opens its metadata file, which the caller must close. Rejects
 * with INVALID_CONFIGURATION if the directory belongs to another kind of node, or to another service.
 */
export async function openExternalLogDirectory(
  disk: Disk,
  store: StateStore,
  backend: ExternalLogBackend,
  onFatal: (error: unknown) => void,
): Promise<MetadataStore> {
  if (!(await disk.exists(clusterMetadataDirectory))) await disk.makeDirectory(clusterMetadataDirectory);
  // Make the names of all directories so far, including the store's, durable before relying on their contents.
  await disk.syncDirectory(".");
  const metadata = await fileMetadataStore(disk, clusterMetadataDirectory, onFatal);
  try {
    await requireExternalLog(metadata);
    await requireSameService(metadata, store, backend);
    return metadata;
  } catch (error) {
    await metadata.close?.();
    throw error;
  }
}
