/** The operators' settings for the planner and the autoscaler, and the autoscaler's own state. */
import { clusterNodesMax, type Frozen, namePattern, nodeNumberMax } from "@quipu/core";
import { z } from "zod";
import type { Recommendation } from "../autoscaler/autoscaler.ts";
import { dayShapeSchema } from "../autoscaler/day-shape.ts";

export interface AutoscalePolicy {
  readonly min: number;
  readonly max: number;
  /** The time for which fewer nodes must suffice before the autoscaler gives one up. */
  readonly calmMs: number;
}

export const noPlanning: Planning = { isPaused: false, autoscale: null };

const nodes = z.number().int().min(1).max(clusterNodesMax);
const recommendationSchema: z.ZodType<Recommendation> = z.object({
  wanted: nodes,
  reason: z.string(),
  demand: z.number(),
  fewer: z.object({ sinceMs: z.number(), nodes }).nullable(),
  shape: dayShapeSchema,
});

/** The machine of a node that has left the cluster, or is about to. */
export type ReleasedMachine = Frozen<z.infer<typeof releasedMachineSchema>>;

export const releasedMachineSchema = z.object({
  name: z.string().regex(namePattern),
  /** The number of the node. A later node of the same name has another one. */
  node: z.number().int().min(1).max(nodeNumberMax),
});

export type Planning = Frozen<z.infer<typeof planningSchema>>;

export const planningSchema = z.object({
  isPaused: z.boolean(),
  /** The limits of the autoscaler and its last recommendation, or null if autoscaling is off. */
  autoscale: z
    .object({ min: nodes, max: nodes, calmMs: z.number(), recommendation: recommendationSchema.nullable() })
    .nullable(),
  /** The machines that a provider still has to take back. Absent if there are none. */
  machines: z.array(releasedMachineSchema).max(clusterNodesMax).optional(),
  /** The order for a machine whose node may not have joined yet. Absent if no machine was ordered. */
  order: z
    .object({
      id: z.string(),
      /**
       * The next unused node number at the time of the order. The order is fulfilled once that number has been assigned.
       */
      nextNode: z.number(),
      /** The Unix time at which the order expires, by the clock of the node that led the cluster. */
      untilMs: z.number(),
    })
    .optional(),
});
