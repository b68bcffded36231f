/**
 * The planner: computes the next few moves, splits and leader changes from the current state of the cluster. It is a
 * pure function without memory, so any node can make the next plan, and a step that was lost is simply planned again.
 *
 * Each shard gets at most one step. In order of priority (docs/design/sharding.md#planner):
 *
 *   1. replace lost or missing replicas
 *   2. split shards that are too large
 *   3. spread replicas over zones
 *   4. balance the load over the nodes
 *   5. balance the leaders over the nodes
 */
import type { ClusterPicture } from "./cluster-picture.ts";
import { Draft } from "./draft.ts";
import { planLeaders } from "./leaders.ts";
import { defaultPlannerSettings, type PlannerSettings } from "./planner-settings.ts";
import { repairReplicas, spreadReplicas } from "./replicas.ts";
import { planSplit } from "./splits.ts";
import type { Plan } from "./steps.ts";
import { remarkWishes } from "./wishes.ts";

/** Returns the next steps for a cluster. Plans none unless a majority of its nodes is reachable. */
export function planCluster(picture: ClusterPicture, settings: PlannerSettings = defaultPlannerSettings): Plan {
  const alive = picture.nodes.filter(({ isAlive }) => isAlive).length;
  if (alive * 2 <= picture.nodes.length) {
    const text = `only ${alive} of ${picture.nodes.length} nodes can be reached`;
    return { steps: [], remarks: [`nothing is moved, because ${text}: the others may have lost their network only`] };
  }
  const draft = new Draft(picture, settings);
  remarkWishes(draft, picture.replicas);
  repairReplicas(draft);
  planSplit(draft);
  spreadReplicas(draft);
  planLeaders(draft);
  return { steps: draft.steps, remarks: draft.remarks };
}
