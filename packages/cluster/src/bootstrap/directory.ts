/** What a data directory is, as far as bootstrap and joining have to know. */
import { type Disk, type KeyValueStore, QuipuError } from "@quipu/core";
import type { MetadataStore } from "@quipu/log";
import { loadLogStart, stateRange } from "@quipu/shard";
import { clusterMetadataDirectory } from "../backends/node-log.ts";
import { describeExternalLog, loadExternalLog } from "../backends/service-directory.ts";
import { clusterWalDirectory, isUsed } from "../logs/node-wal.ts";
import { IdentityRegister } from "../metadata/identity.ts";
import { BootstrapRegister } from "./register.ts";

/** Of a directory without a cluster's identity. */
export type DirectoryKind = "empty" | "damaged";

export async function kindOfDirectory(
  disk: Disk,
  store: KeyValueStore,
  metadata: MetadataStore,
  metadataDamage: string | undefined,
): Promise<DirectoryKind> {
  const externalLog = await loadExternalLog(metadata);
  if (externalLog !== undefined) {
    throw new QuipuError("INVALID_CONFIGURATION", `the data directory ${describeExternalLog(externalLog.identity)}`);
  }
  const hasState = await holdsState(store);
  // A cluster's state says how its log goes on; this one would be mistaken for a part of whatever cluster the node joins.
  if (hasState && (await loadLogStart(store)) === undefined) throw withoutIdentity("the state store holds counts");
  const hasLog = await isUsed(disk, clusterWalDirectory);
  return hasState || hasLog || metadataDamage !== undefined ? "damaged" : "empty";
}

/** In place of bootstrap a cluster on what is left of another. */
export function withoutIdentity(what: string): QuipuError {
  const text = `${what}, but ${clusterMetadataDirectory}/ does not say whose: was it removed?`;
  return new QuipuError("LOG_CORRUPT", `${text} Restore the data directory as a whole.`);
}

async function holdsState(store: KeyValueStore): Promise<boolean> {
  for await (const page of store.entries(...stateRange)) if (page.length > 0) return true;
  return false;
}

/**
 * Rejects with INVALID_CONFIGURATION where the directory is, or may any moment become, that of a cluster's node: a node in front of
 * a service must not write there.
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
