/**
 * The register in a node's metadata file for the bootstrap proposal that it has accepted. A single server that is
 * restarted with `--cluster-peers` stores that list here. Storing the node's identity commits the bootstrap.
 */
import type { MetadataStore } from "@quipu/log";
import { parseProposal, type Proposal } from "../metadata/bootstrap-messages.ts";
import { OwnRegister } from "../metadata/own-register.ts";

export class BootstrapRegister extends OwnRegister<Proposal> {
  constructor(file: MetadataStore) {
    super(file, "bootstrap", (value) => parseProposal(value) !== undefined);
  }
}
