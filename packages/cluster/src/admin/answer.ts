/** The answer to an admin request. */
import { type Frozen } from "@quipu/core";
import { z } from "zod";
import { joinReplyNodesMax } from "../metadata/bootstrap-messages.ts";
import { stoppedReplicaSchema } from "../peers/node-report.ts";
import { shardCopySchema } from "../shards/shard-copy.ts";

export type ReplicaProgress = Frozen<z.infer<typeof progressSchema>>;

const progressSchema = z.object({
  /** The phase of the replica, or "none" if the node has no replica of the shard. */
  phase: z.string(),
  /** The position of the last record that the replica has begun to apply. */
  position: z.number().int(),
  stopped: stoppedReplicaSchema.optional(),
  /** The first key of the command at which the replica has stopped. */
  key: z.string().optional(),
});

const knownNode = z.object({ name: z.string(), node: z.number().int(), host: z.string(), port: z.number().int() });

/** The answer to a cluster request. `text` is one sentence for the operator. */
export type ClusterAnswer = Frozen<z.infer<typeof leaderAnswerSchema>>;

/** The schema of an answer from another node. */
export const leaderAnswerSchema = z.object({
  text: z.string(),
  /** Only in the answer to `replicaProgress`. */
  progress: progressSchema.optional(),
  /** Only in the answer to `shardCopy`. */
  copy: shardCopySchema.optional(),
  /** Only in the answer to `featureLevels`. */
  levels: z.object({ max: z.number().int(), inForce: z.number().int(), risk: z.string().optional() }).optional(),
  /** Only in the answer to `admit`. */
  admitted: z
    .object({ name: z.string(), node: z.number().int(), nodes: z.array(knownNode).max(joinReplyNodesMax) })
    .optional(),
});
