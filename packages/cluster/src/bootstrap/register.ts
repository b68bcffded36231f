/**
 * The register in a node's metadata file for the bootstrap proposal that it has accepted, or for the cluster that it
 * has opened to others. Storing the node's identity commits the bootstrap.
 */
import { QuipuError } from "@quipu/core";
import type { MetadataStore } from "@quipu/log";
import { parseProposal, type Proposal } from "../metadata/bootstrap-messages.ts";

const bootstrapKey = "bootstrap";

export class BootstrapRegister {
  readonly #metadata: MetadataStore;
  #proposal: Proposal | undefined;
  #version = 0;

  constructor(metadata: MetadataStore) {
    this.#metadata = metadata;
  }

  get present(): Proposal | undefined {
    return this.#proposal;
  }

  async load(): Promise<Proposal | undefined> {
    const stored = await this.#metadata.get(bootstrapKey);
    if (stored === undefined) return undefined;
    this.#version = stored.version;
    this.#proposal = decode(stored.value);
    return this.#proposal;
  }

  /** Stores the proposal. It is durable when the promise resolves. */
  async store(proposal: Proposal): Promise<void> {
    const value = new TextEncoder().encode(JSON.stringify(proposal));
    if (!(await this.#metadata.compareAndSet(bootstrapKey, this.#version, value))) {
      throw new QuipuError("DATA_DIRECTORY_IN_USE", "another process changed the node's bootstrap at the same time");
    }
    this.#version += 1;
    this.#proposal = proposal;
  }

  /** Tests only: accepts a proposal without storing it, so that the next start forgets it. */
  pretend(proposal: Proposal): void {
    this.#proposal = proposal;
  }
}

function decode(value: Uint8Array): Proposal {
  let proposal: Proposal | undefined;
  try {
    proposal = parseProposal(JSON.parse(new TextDecoder("utf8", { fatal: true }).decode(value)));
  } catch (cause) {
    throw new QuipuError("STORE_CORRUPT", "the bootstrap of the node does not decode", { cause });
  }
  if (proposal === undefined) throw new QuipuError("STORE_CORRUPT", "the stored bootstrap of the node is invalid");
  return proposal;
}
