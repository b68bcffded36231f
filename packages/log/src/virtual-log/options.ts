/** The ports and settings of a virtual log. */
import type { Chain, LogletEngine, LogletName, MetadataStore } from "../loglet.ts";
import type { ChainMembers } from "./chain-members.ts";
import type { VirtualLogFailpoint } from "./failpoint.ts";

export interface VirtualLogOptions {
  readonly metadata: MetadataStore;
  /** The register that holds the chain. */
  readonly key: string;
  readonly engines: Readonly<Record<string, LogletEngine>>;
  /** Engine of the first segment, if there is no chain yet. */
  readonly initialEngine: string;
  /**
   * For a log that several nodes bootstrap: the first segment, which is the same on all of them and needs no `prepare`.
   * With "waits", other nodes bootstrap the log, and this one waits until they have.
   */
  readonly bootstrap?: LogletName | "waits";
  /** Set if the members of a cluster store the log, whatever its engines. */
  readonly members?: ChainMembers;
  /** Called when this node has adopted a new chain. */
  readonly onChain?: (chain: Chain) => void;
  /** Tests only. */
  readonly failpoint?: VirtualLogFailpoint;
}
