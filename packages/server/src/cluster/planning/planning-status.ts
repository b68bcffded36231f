/** Builds the status of the planner and the autoscaler, on any node of the cluster. */
import type { ClusterNode } from "@quipu/cluster";
import type { NodeReport } from "../../api/node-report.ts";
import { noPlanning, planningOf } from "../../api/planning-entry.ts";
import type { ClusterNodeStatus, PlanningStatus } from "../../status/node-status.ts";

/** Returns the planning status. `node` is undefined until its logs are open. */
export function planningStatus(
  node: ClusterNode | undefined,
  nodes: readonly ClusterNodeStatus[],
  reports: readonly NodeReport[],
): PlanningStatus {
  const { isPaused, autoscale, machines = [] } = node === undefined ? noPlanning : planningOf(node.machine);
  // Prefer the leader's report, because the stored result may date from its last change.
  const wish = reports.find(({ work }) => work?.wish !== undefined)?.work?.wish ?? autoscale?.wish;
  const draining = node?.placements?.draining ?? [];
  return {
    isPaused,
    // Only the leader of the cluster has remarks.
    remarks: reports.flatMap(({ work }) => work?.remarks ?? []),
    draining: nodes.filter((each) => each.node !== null && draining.includes(each.node)).map(({ name }) => name),
    machines,
    autoscale:
      autoscale === null
        ? null
        : { min: autoscale.min, max: autoscale.max, wanted: wish?.wanted ?? null, reason: wish?.reason ?? null },
  };
}
