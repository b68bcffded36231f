/** The part of a {@link NodeReport} that describes the node's load, for the planner and the autoscaler. */
import { shardsMax } from "@quipu/routing";
import { z } from "zod";

export interface WorkReport {
  /** The node's processor usage over the last few seconds. */
  readonly busyPercent: number;
  readonly memoryMebibytes: number;
  /** The memory limit of the node's process. */
  readonly memoryMebibytesMax: number;
  /** The memory usage of each shard that the node leads. */
  readonly led: readonly (readonly [shard: number, kibibytes: number])[];
  /** The slots that get a large share of their shard's changes, with that share in percent. */
  readonly busiest: readonly (readonly [shard: number, slot: number, percent: number])[];
  /** The things that the planner cannot do, with the reasons. Only the leader of the cluster reports them. */
  readonly remarks: readonly string[];
  /** The number of nodes that the autoscaler wants, and the reason. Only the leader of the cluster reports it. */
  readonly wish?: { readonly wanted: number; readonly reason: string } | undefined;
}

/**
 * The maximum number of remarks in a report. Reports are sent a few times per second, and a person would not read more.
 */
const remarksMax = 10;
const remarkLengthMax = 300;

const count = z.number().int().min(0);

export const workReportSchema: z.ZodType<WorkReport> = z.object({
  busyPercent: count,
  memoryMebibytes: count,
  memoryMebibytesMax: count,
  led: z.array(z.tuple([count, count])).max(shardsMax),
  busiest: z.array(z.tuple([count, count, count])).max(shardsMax),
  remarks: z.array(z.string().max(remarkLengthMax)).max(remarksMax),
  wish: z.object({ wanted: count, reason: z.string().max(remarkLengthMax) }).optional(),
});

export function cutRemarks(remarks: readonly string[]): readonly string[] {
  return remarks.slice(0, remarksMax).map((remark) => remark.slice(0, remarkLengthMax));
}
