/**
 * The register in a node's metadata file that records a recovery from a lost quorum, finished or in progress.
 *
 * A recovery is in progress while the node's identity still names the old cluster. The state store may then be ahead of
 * what the old cluster committed, so a node that started under the old identity could diverge from the others.
 */
import { QuipuError } from "@quipu/core";
import type { MetadataStore } from "@quipu/log";
import type { ClusterIdentity } from "./identity.ts";

export interface Recovery {
  /** The id of the old cluster, which has lost its quorum. */
  readonly from: number;
  /** The id of the new cluster. `generation` is that of its initial member. */
  readonly cluster: number;
  readonly generation: number;
  /** The time at which the recovery began, in ms since the Unix epoch by this machine's clock. */
  readonly atMs: number;
}

const recoveryKey = "recovery";

export class RecoveryRegister {
  readonly #metadata: MetadataStore;
  #recovery: Recovery | undefined;
  #version = 0;

  constructor(metadata: MetadataStore) {
    this.#metadata = metadata;
  }

  async load(): Promise<Recovery | undefined> {
    const stored = await this.#metadata.get(recoveryKey);
    if (stored === undefined) return undefined;
    this.#version = stored.version;
    this.#recovery = decode(stored.value);
    return this.#recovery;
  }

  /** Returns the unfinished recovery of this identity, or undefined if there is none. */
  pendingFor(identity: ClusterIdentity): Recovery | undefined {
    return this.#recovery?.from === identity.cluster ? this.#recovery : undefined;
  }

  /** Stores the recovery. It is durable when the promise resolves. */
  async store(recovery: Recovery): Promise<void> {
    const value = new TextEncoder().encode(JSON.stringify(recovery));
    if (!(await this.#metadata.compareAndSet(recoveryKey, this.#version, value))) {
      throw new QuipuError("DATA_DIRECTORY_IN_USE", "another process recovers this node at the same time");
    }
    this.#version += 1;
    this.#recovery = recovery;
  }
}

/** Rejects with INVALID_CONFIGURATION while a recovery is in progress. Called when a node starts. */
export async function requireNoRecovery(metadata: MetadataStore, identity: ClusterIdentity): Promise<void> {
  const register = new RecoveryRegister(metadata);
  await register.load();
  const pending = register.pendingFor(identity);
  if (pending === undefined) return;
  const what = `the recovery of this data directory from cluster ${pending.from.toString(16)} is not through`;
  throw new QuipuError("INVALID_CONFIGURATION", `${what}. Finish it: quipu cluster recover --data DIR --yes`);
}

function decode(value: Uint8Array): Recovery {
  try {
    const stored = JSON.parse(new TextDecoder("utf8", { fatal: true }).decode(value)) as Partial<Recovery> | null;
    const { from, cluster, generation, atMs } = stored ?? {};
    const isWhole = [from, cluster, generation].every((number) => Number.isSafeInteger(number));
    if (isWhole && typeof atMs === "number") return stored as Recovery;
  } catch (cause) {
    throw new QuipuError("STORE_CORRUPT", "the recovery of the node does not decode", { cause });
  }
  throw new QuipuError("STORE_CORRUPT", "the recovery of the node is not one");
}
