/** The answer to an admin request. */
import { z } from "zod";
import type { NodeLevels } from "../controllers/feature-level-controller.ts";
import { type KnownNode, joinReplyNodesMax } from "../metadata/bootstrap-messages.ts";
import { type StoppedReplica, stoppedReplicaSchema } from "../peers/node-report.ts";
import { type ShardCopy, shardCopySchema } from "../shards/shard-copy.ts";

/** The answer to a cluster request. `text` is one sentence for the operator. */
export interface ClusterAnswer {
  readonly text: string;
  /** Only in the answer to `replicaProgress`. */
  readonly progress?: ReplicaProgress | undefined;
  /** Only in the answer to `shardCopy`. */
  readonly copy?: ShardCopy | undefined;
  /** Only in the answer to `featureLevels`. */
  readonly levels?: (NodeLevels & { readonly risk?: string | undefined }) | undefined;
  /** Only in the answer to `admit`. */
  readonly admitted?:
    | { readonly name: string; readonly node: number; readonly nodes: readonly KnownNode[] }
    | undefined;
}

export interface ReplicaProgress {
  /** The phase of the replica, or "none" if the node has no replica of the shard. */
  readonly phase: string;
  /** The position of the last record that the replica has begun to apply. */
  readonly position: number;
  readonly stopped?: StoppedReplica | undefined;
  /** The first key of the command at which the replica has stopped. */
  readonly key?: string | undefined;
}

const knownNode = z.object({ name: z.string(), node: z.number().int(), host: z.string(), port: z.number().int() });

/** The schema of an answer from another node. */
export const leaderAnswerSchema: z.ZodType<ClusterAnswer> = z.object({
  text: z.string(),
  progress: z
    .object({
      phase: z.string(),
      position: z.number().int(),
      stopped: stoppedReplicaSchema.optional(),
      key: z.string().optional(),
    })
    .optional(),
  copy: shardCopySchema.optional(),
  levels: z.object({ max: z.number().int(), inForce: z.number().int(), risk: z.string().optional() }).optional(),
  admitted: z
    .object({ name: z.string(), node: z.number().int(), nodes: z.array(knownNode).max(joinReplyNodesMax) })
    .optional(),
});
