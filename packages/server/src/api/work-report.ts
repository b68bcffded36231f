/** What a node tells the others about its work, for the planner and the autoscaler; a part of its {@link NodeReport}. */
import { shardsMax } from "@quipu/routing";
import { z } from "zod";

export interface WorkReport {
  /** Of its processor time, over the last seconds. */
  readonly busyPercent: number;
  readonly memoryMebibytes: number;
  /** What its process may use. */
  readonly memoryMebibytesMax: number;
  /** Memory of the shards that it leads. */
  readonly led: readonly (readonly [shard: number, kibibytes: number])[];
  /** Slots that get many of the changes of their shard, in percent. */
  readonly busiest: readonly (readonly [shard: number, slot: number, percent: number])[];
  /** What the planner cannot do, and why; only from the node that leads the cluster. */
  readonly remarks: readonly string[];
  /** How many nodes the autoscaler wants now, and why; only from the node that leads the cluster. */
  readonly wish?: { readonly wanted: number; readonly reason: string } | undefined;
}

/** A report is sent some times a second, and a person reads no more. */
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
