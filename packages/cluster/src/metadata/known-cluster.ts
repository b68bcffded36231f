/**
 * The register in a node's metadata file with its own name and the last known addresses of all nodes. With it, a
 * restart needs neither a list of nodes nor a join address.
 */
import { type Frozen, ignoring } from "@quipu/core";
import type { MetadataStore } from "@quipu/log";
import { z } from "zod";
import { knownNodeSchema } from "./bootstrap-messages.ts";
import { OwnRegister } from "./own-register.ts";

export type KnownCluster = Frozen<z.infer<typeof schema>>;

const schema = z.object({
  /** The name of this node. */
  name: z.string(),
  /** The nodes of the cluster, including this one. */
  nodes: z.array(knownNodeSchema),
});

export class KnownClusterRegister extends OwnRegister<KnownCluster> {
  constructor(file: MetadataStore) {
    super(file, "known-cluster", (value) => schema.safeParse(value).success);
  }

  /** An invalid value counts as none, because the node can learn everything again from any peer. */
  override load(): Promise<KnownCluster | undefined> {
    return super.load().catch(ignoring("STORE_CORRUPT"));
  }
}
