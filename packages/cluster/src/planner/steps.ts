/** What the planner wants done. Each step may be repeated, and may be dropped: the next plan is made from what is there then. */
import type { SlotSpan } from "./cluster-picture.ts";

export type PlannerStep =
  /** The shard is to have its replicas on these nodes, and no others. The first one that is well leads. */
  | {
      readonly type: "place";
      readonly shard: number;
      readonly nodes: readonly number[];
      /** What it replaces; if the placement is another one by then, the step is void. */
      readonly was: readonly number[] | undefined;
      /** Nothing is wrong with the replica that moves, so the shard rests after it. */
      readonly isForBalance: boolean;
      readonly reason: string;
    }
  /** The node, which has a replica of the shard, is to lead it from now on: it comes first in the placement. */
  | { readonly type: "lead"; readonly shard: number; readonly node: number; readonly reason: string }
  /** These slots are to leave the shard, for a new one on the same nodes. */
  | { readonly type: "split"; readonly shard: number; readonly slots: readonly SlotSpan[]; readonly reason: string };

export interface Plan {
  /** At most one for each shard. */
  readonly steps: readonly PlannerStep[];
  /** What cannot be done now, or not as well as it was asked for, and why. For people. */
  readonly remarks: readonly string[];
}
