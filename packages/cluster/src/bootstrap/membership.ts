/** What a node knows of its cell before its log is open. */
import type { CellBootstrap } from "../backends/node-log.ts";
import type { Proposal } from "../metadata/founding-messages.ts";
import type { CellIdentity } from "../metadata/identity.ts";

export interface CellMembership {
  readonly cell: number;
  readonly node: number;
  readonly bootstrap: CellBootstrap;
  /** `member`: its disk said so. */
  readonly origin: "member" | "founded" | "joined";
  /**
   * All that were listed when the cell was founded, or opened by the node that was alone in it, in the order of their numbers;
   * undefined on nodes that joined, and on one that is alone.
   */
  readonly foundedWith: readonly string[] | undefined;
}

export function membershipOf(
  { cell, node, founders }: CellIdentity,
  origin: CellMembership["origin"],
  accepted: Proposal | undefined,
): CellMembership {
  const bootstrap: CellBootstrap = founders.length > 0 ? { type: "found", founders } : { type: "join" };
  return {
    cell,
    node,
    bootstrap,
    origin,
    foundedWith: accepted?.cell === cell ? numbered(accepted, founders) : undefined,
  };
}

/** Where one node was there before the others, it has the first number. */
function numbered({ names, coordinator }: Proposal, founders: readonly number[]): readonly string[] {
  return founders.length === names.length ? names : [coordinator, ...names.filter((name) => name !== coordinator)];
}
