/**
 * What a node remembers of its cluster, in a register of its metadata file: its own name, and where all nodes were last. With that, a later
 * start needs neither a list of nodes nor the address of one.
 */
import type { MetadataStore } from "@quipu/log";
import { isKnownNode, type KnownNode } from "./bootstrap-messages.ts";

export interface KnownCluster {
  /** Of this node. */
  readonly name: string;
  /** This node included. */
  readonly nodes: readonly KnownNode[];
}

const key = "neighbours";

export class KnownClusterRegister {
  readonly #metadata: MetadataStore;
  /** Changes, one after another. */
  #storing: Promise<void> = Promise.resolve();

  constructor(metadata: MetadataStore) {
    this.#metadata = metadata;
  }

  async load(): Promise<KnownCluster | undefined> {
    const stored = await this.#metadata.get(key);
    return stored === undefined ? undefined : decode(stored.value);
  }

  /** Durable when it resolves. */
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

/** Undefined: it is not valid. The node can learn all of it again from any other one. */
function decode(value: Uint8Array): KnownCluster | undefined {
  let cluster: unknown;
  try {
    cluster = JSON.parse(new TextDecoder("utf8", { fatal: true }).decode(value));
  } catch {
    return undefined;
  }
  const { name, nodes } = (cluster ?? {}) as Partial<KnownCluster>;
  const isValid = typeof name === "string" && Array.isArray(nodes) && nodes.every(isKnownNode);
  return isValid ? { name, nodes } : undefined;
}
