/**
 * Decides what is placed where in a cluster, and which shard is divided: from how the cluster is now to the next few steps. A pure function: it
 * remembers nothing, so any node can make the next plan, and a step that was lost is in that one again.
 *
 * In this order, and at most one step for each shard: replicas that are lost or missing, shards that are too large, replicas in
 * different zones, work evenly over the nodes, leaders evenly over the nodes (decision 0043).
 */
import type { ClusterPicture } from "./cluster-picture.ts";
import { Draft } from "./draft.ts";
import { planLeaders } from "./leaders.ts";
import { defaultPlannerSettings, type PlannerSettings } from "./planner-settings.ts";
import { repairReplicas, spreadReplicas } from "./replicas.ts";
import { planSplit } from "./splits.ts";
import type { Plan } from "./steps.ts";
import { remarkWishes } from "./wishes.ts";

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
