/** Metrics of the node as a whole. */
import { healthOf } from "../status/node-health.ts";
import type { NodeStatus } from "../status/node-status.ts";
import { type Family, single } from "./families.ts";

export const nodeMetrics: readonly Family<NodeStatus>[] = [
  {
    type: "gauge",
    name: "quipu_build_info",
    help: "The version, as a label; the value is 1.",
    labelNames: ["version"],
    samples: ({ version }) => [[{ version }, 1]],
  },
  single(
    "gauge",
    "quipu_node_incarnation",
    "Number of times that this node has started on its data.",
    ({ incarnation }) => incarnation,
  ),
  single("gauge", "quipu_node_ready", "1 while the node accepts requests.", ({ ready }) => Number(ready)),
  single(
    "gauge",
    "quipu_node_accepts_changes",
    "1 while the node accepts changes. 0: quipu status says why.",
    (status) => Number(healthOf(status).acceptsChanges),
  ),
  single(
    "gauge",
    "quipu_standby_lag_seconds",
    "Of a server that follows another cluster: how old its state may be.",
    ({ follows }) => (follows === undefined || follows.lagMs === null ? undefined : follows.lagMs / 1000),
  ),
  single(
    "gauge",
    "quipu_settings_warnings",
    "Settings of the cluster with which this node disagrees, or that a start has left off. quipu status names them.",
    ({ settings }) => settings?.warnings.length,
  ),
  single(
    "gauge",
    "quipu_node_overloaded",
    "1 while the node refuses changes because a limit is reached.",
    ({ overloaded }) => Number(overloaded),
  ),
];
