/** The planner's output. A step may safely be repeated or dropped, because each plan starts from the actual state. */
import type { SlotSpan } from "./cluster-picture.ts";

export type PlannerStep =
  /** Places the shard's replicas on exactly these nodes. The first healthy one leads. */
  | {
      readonly type: "place";
      readonly shard: number;
      readonly nodes: readonly number[];
      /** The placement that this step replaces. If the placement has changed meanwhile, the step is skipped. */
      readonly was: readonly number[] | undefined;
      /** True if the move is only for balance, so that the shard is not moved again soon. */
      readonly isForBalance: boolean;
      readonly reason: string;
    }
  /** Makes a node that has a replica the shard's leader, by putting it first in the placement. */
  | { readonly type: "lead"; readonly shard: number; readonly node: number; readonly reason: string }
  /** Splits these slots off into a new shard on the same nodes. */
  | { readonly type: "split"; readonly shard: number; readonly slots: readonly SlotSpan[]; readonly reason: string };

export interface Plan {
  /** The steps: at most one for each shard. */
  readonly steps: readonly PlannerStep[];
  /** Notes for operators on what cannot be done at present, or not as configured, and why. */
  readonly remarks: readonly string[];
}
