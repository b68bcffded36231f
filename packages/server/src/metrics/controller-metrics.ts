/** Metrics of the background work of a node. */
import type { ControllerStatus } from "@quipu/shard";
import type { Family } from "./families.ts";

export const controllerMetrics: readonly Family<readonly ControllerStatus[]>[] = [
  {
    type: "counter",
    name: "quipu_controller_failures_total",
    help: "Failures of background work. A few are normal during elections and restarts.",
    labelNames: ["controller"],
    samples: (all) => all.map(({ name, failures }) => [{ controller: name }, failures]),
  },
  {
    type: "gauge",
    name: "quipu_controller_failing_seconds",
    help: "The time for which background work has been failing. 0 if it works.",
    labelNames: ["controller"],
    samples: (all) => all.map(({ name, failingMs }) => [{ controller: name }, failingMs / 1000]),
  },
];
