/**
 * The register in a node's metadata file with its own name and the last known addresses of all nodes. With it, a
 * restart needs neither a list of nodes nor a join address.
 */
import type { MetadataStore } from "@quipu/log";
import { z } from "zod";
import { type KnownNode, knownNodeSchema } from "./bootstrap-messages.ts";

export interface KnownCluster {
  /** The name of this node. */
  readonly name: string;
  /** The nodes of the cluster, including this one. */
  readonly nodes: readonly KnownNode[];
}

const key = "neighbours";
const schema = z.object({ name: z.string(), nodes: z.array(knownNodeSchema) });

export class KnownClusterRegister {
  readonly #metadata: MetadataStore;
  /** The last write. Writes run one at a time. */
  #storing: Promise<void> = Promise.resolve();

  constructor(metadata: MetadataStore) {
    this.#metadata = metadata;
  }

  async load(): Promise<KnownCluster | undefined> {
    const stored = await this.#metadata.get(key);
    return stored === undefined ? undefined : decode(stored.value);
  }

  /** Stores the name and addresses. They are durable when the promise resolves. */
  store(cluster: KnownCluster): Promise<void> {
    const stored = this.#storing.then(async () => {
      const present = await this.#metadata.get(key);
      const value = new TextEncoder().encode(JSON.stringify(cluster));
      await this.#metadata.compareAndSet(key, present?.version ?? 0, value);
    });
    this.#storing = stored.catch(() => undefined);
    return stored;
  }
}

/**
 * Returns undefined for an invalid value. That is harmless, because the node can learn everything again from any peer.
 */
function decode(value: Uint8Array): KnownCluster | undefined {
  try {
    return schema.parse(JSON.parse(new TextDecoder("utf8", { fatal: true }).decode(value)));
  } catch {
    return undefined;
  }
}
