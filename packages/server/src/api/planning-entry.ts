/** What operators have told the planner and the autoscaler, and what the autoscaler remembers: a document of the cluster. */
import { slotsPerDay, type Wish } from "@quipu/cluster";
import { nodeNumberMax } from "@quipu/consensus";
import type { RequestHandler } from "@quipu/shard";
import type { CounterMachine } from "@quipu/state";
import { z } from "zod";
import { SystemEntry } from "../common/system-entry.ts";
import { clusterNodesMax, namePattern } from "../config/cluster-settings.ts";
import type { LeftMachine } from "./planning-requests.ts";

export interface AutoscaleOrder {
  readonly min: number;
  readonly max: number;
  /** How long fewer nodes have to do before one is given back. */
  readonly calmMs: number;
}

export interface Planning {
  readonly isPaused: boolean;
  /** Null: nobody has asked how many nodes are wanted. */
  readonly autoscale: (AutoscaleOrder & { readonly wish: Wish | null }) | null;
  /** What a provider still has to take back. Absent: nothing. */
  readonly machines?: readonly LeftMachine[] | undefined;
  /** A provider was asked for a machine, whose node may not have joined yet. Absent: none was. */
  readonly order?: OpenOrder | undefined;
}

export interface OpenOrder {
  readonly id: string;
  /** The number that the next node was to get. Since it was given out, the order is done. */
  readonly nextNode: number;
  /** Unix time, by the clock of the node that led the cluster. */
  readonly untilMs: number;
}

export const noPlanning: Planning = { isPaused: false, autoscale: null };

const nodes = z.number().int().min(1).max(clusterNodesMax);
const wishSchema: z.ZodType<Wish> = z.object({
  wanted: nodes,
  reason: z.string(),
  demand: z.number(),
  fewer: z.object({ sinceMs: z.number(), nodes }).nullable(),
  shape: z.object({
    averages: z.array(z.number().nullable()).length(slotsPerDay),
    present: z.object({ slot: z.number(), sum: z.number(), count: z.number() }),
    level: z.number(),
    atMs: z.number(),
  }),
});

export const leftMachineSchema: z.ZodType<LeftMachine, LeftMachine> = z.object({
  name: z.string().regex(namePattern),
  node: z.number().int().min(1).max(nodeNumberMax),
});

const planningSchema: z.ZodType<Planning> = z.object({
  isPaused: z.boolean(),
  autoscale: z.object({ min: nodes, max: nodes, calmMs: z.number(), wish: wishSchema.nullable() }).nullable(),
  machines: z.array(leftMachineSchema).max(clusterNodesMax).optional(),
  order: z.object({ id: z.string(), nextNode: z.number(), untilMs: z.number() }).optional(),
});

const entry = new SystemEntry("planning", planningSchema);

/** As of the state of this replica, which may be behind. */
export function planningOf(machine: CounterMachine): Planning {
  return entry.knownTo(machine) ?? noPlanning;
}

export function changePlanning(handler: RequestHandler, change: (planning: Planning) => Planning): Promise<Planning> {
  return entry.change(handler, change, noPlanning);
}
