/**
 * The data directory of a node in a datastore. It has no data of its own: only the files of the running replicas, and
 * the id of their cluster, so that an emptied datastore is not taken for a new one.
 */
import { clusterText, type Disk, QuipuError } from "@quipu/core";
import { fileMetadataStore, type MetadataStore } from "@quipu/log";
import type { StateStore } from "@quipu/store";
import { clusterWalDirectory, isUsed } from "../logs/node-wal.ts";
import { clusterMetadataDirectory, IdentityRegister } from "../metadata/identity.ts";
import { OwnRegister } from "../metadata/own-register.ts";

/** The register that marks a directory as the cache of a cluster. */
export class CacheRegister extends OwnRegister<{ readonly cluster: number }> {
  constructor(file: MetadataStore) {
    super(file, "datastore", ({ cluster }) => Number.isSafeInteger(cluster));
  }
}

export interface CacheDirectory {
  /** The cluster for which the directory was used before, if any. */
  readonly cluster: number | undefined;
  /** Marks the directory as a cache of this cluster, and deletes the states of an earlier process. */
  claim(cluster: number): Promise<void>;
  close(): Promise<void>;
}

/** Rejects with INVALID_CONFIGURATION if the directory has data that is no cache. */
export async function openCacheDirectory(
  disk: Disk,
  store: StateStore,
  onFatal: (error: unknown) => void,
): Promise<CacheDirectory> {
  if (!(await disk.exists(clusterMetadataDirectory))) await disk.makeDirectory(clusterMetadataDirectory);
  await disk.syncDirectory(".");
  const file = await fileMetadataStore(disk, clusterMetadataDirectory, onFatal);
  const close = async (): Promise<void> => await file.close?.();
  try {
    const register = new CacheRegister(file);
    const [cached, identity] = [await register.load(), await new IdentityRegister(file).load()];
    const hasData = (await store.shards()).length > 0 || (await isUsed(disk, clusterWalDirectory));
    if (identity !== undefined || (hasData && cached === undefined)) {
      const what = identity === undefined ? "contains data" : `belongs to cluster ${clusterText(identity.cluster)}`;
      const how = "Start the node without --datastore. To move its data into a datastore, restore a backup there";
      throw new QuipuError("INVALID_CONFIGURATION", `the data directory ${what} and uses the built-in log. ${how}`);
    }
    const claim = async (cluster: number): Promise<void> => {
      await register.store({ cluster });
      for (const shard of await store.shards()) await store.remove(shard);
    };
    return { cluster: cached?.cluster, claim, close };
  } catch (error) {
    await close();
    throw error;
  }
}
