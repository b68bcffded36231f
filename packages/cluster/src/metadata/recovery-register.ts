/**
 * The register in a node's metadata file that records a recovery from a lost quorum, finished or in progress.
 *
 * A recovery is in progress while the node's identity still names the old cluster. The state store may then be ahead of
 * what the old cluster committed, so a node that started under the old identity could diverge from the others.
 */
import { QuipuError } from "@quipu/core";
import type { MetadataStore } from "@quipu/log";
import type { ClusterIdentity } from "./identity.ts";
import { OwnRegister } from "./own-register.ts";
import { isStoredMap, type StoredMap } from "./stored-map.ts";

export interface Recovery {
  /** The id of the old cluster, which has lost its quorum. */
  readonly from: number;
  /** The id of the new cluster. `generation` is that of its initial member. */
  readonly cluster: number;
  readonly generation: number;
  /** The time at which the recovery began, in ms since the Unix epoch by this machine's clock. */
  readonly atMs: number;
  /** The shard map of the new cluster. It may have splits that only the first replay of the logs shows. */
  readonly map: StoredMap;
  /**
   * The shards whose state is being replaced by that of another directory, so that this one's may be incomplete. Each
   * has the position of the copy that replaces it.
   */
  readonly copied: readonly (readonly [shard: number, position: number])[];
}

export class RecoveryRegister extends OwnRegister<Recovery> {
  constructor(file: MetadataStore) {
    super(file, "recovery", isRecovery);
  }

  /** Returns the unfinished recovery of this identity, or undefined if there is none. */
  pendingFor(identity: ClusterIdentity): Recovery | undefined {
    return this.value?.from === identity.cluster ? this.value : undefined;
  }
}

/** Rejects with INVALID_CONFIGURATION while a recovery is in progress. Called when a node starts. */
export async function requireNoRecovery(metadata: MetadataStore, identity: ClusterIdentity): Promise<void> {
  const register = new RecoveryRegister(metadata);
  await register.load();
  const pending = register.pendingFor(identity);
  if (pending === undefined) return;
  const what = `the recovery of this data directory from cluster ${pending.from.toString(16)} is not finished`;
  throw new QuipuError("INVALID_CONFIGURATION", `${what}. Finish it: quipu cluster recover --data DIR --yes`);
}

function isRecovery({ from, cluster, generation, atMs, map, copied }: Partial<Recovery>): boolean {
  if (!isStoredMap(map) || !Array.isArray(copied)) return false;
  return [from, cluster, generation].every((number) => Number.isSafeInteger(number)) && typeof atMs === "number";
}
