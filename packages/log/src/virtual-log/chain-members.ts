/** What a virtual log asks about the members of a cluster that keep it. */
import type { Configuration } from "@quipu/consensus";
import type { Lsn } from "@quipu/core";
import type { LogletName } from "../loglet.ts";

/** What the members of a cluster have agreed on outside the log. */
export interface ChainMembers {
  /** The members that keep the log. */
  configuration(): Configuration;
  /**
   * Reports that this node has the state up to `upTo` in a synced store. Returns the position up to which the log may
   * be trimmed.
   */
  agreed(upTo: Lsn): Lsn;
  /** Up to here at least one other live member has the state in a synced store. */
  storedElsewhere(): Lsn;
  /**
   * Whether all members that are to keep the log have the state up to `upTo` in a synced store. Then no segment below is needed, whatever
   * those have that kept it. Absent: they are the same.
   */
  haveAll?(upTo: Lsn): boolean;
  /** The register that says which members are to keep the log. A segment is not dropped if it has changed since this node looked. */
  readonly placementKey?: string;
  /** False: the records up to `upTo` are still needed for something else than the state, such as an archive. Absent: they are not. */
  mayDrop?(upTo: Lsn): boolean;
  /** Whether all members that a prepared loglet names may keep the log still. Absent: they may. */
  mayKeep?(next: LogletName): boolean;
}
