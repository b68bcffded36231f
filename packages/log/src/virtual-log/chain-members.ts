/** The interface through which a virtual log asks about the cluster members that store it. */
import type { Configuration } from "@quipu/consensus";
import type { Lsn } from "@quipu/core";

/** The facts that the members of a cluster have agreed on outside the log. */
export interface ChainMembers {
  /** Returns the members that store the log. */
  configuration(): Configuration;
  /**
   * Reports that this node has the state up to `upTo` in a synced store. Returns the position up to which the log may
   * be trimmed.
   */
  agreed(upTo: Lsn): Lsn;
  /** Returns the position up to which at least one other live member has the state in a synced store. */
  storedElsewhere(): Lsn;
  /**
   * True if the current members of the log have the state up to `upTo` in a synced store. Then no segment below is
   * needed, even if its own members have left. Absent if the members never differ between segments.
   */
  haveAll?(upTo: Lsn): boolean;
  /**
   * False if the records up to `upTo` are still needed for something other than the state, such as an archive. If
   * absent, they may be dropped.
   */
  mayDrop?(upTo: Lsn): boolean;
}
