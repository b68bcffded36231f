/** The register that names the checkpoints of a shard in a datastore. `publishing.ts` changes it. */
import { type Frozen } from "@quipu/core";
import { z } from "zod";

export const nothingPublished: Published = { checkpoints: [], lastUpload: 0 };

const count = z.number().int().min(0);

export type PublishedCheckpoint = Frozen<z.infer<typeof checkpointSchema>>;

const checkpointSchema = z.object({
  /** The number of the upload that has its blobs. */
  upload: count,
  /** The position and the epoch of its state. */
  position: count,
  epoch: count,
  /** The feature level of its state is at least this. */
  featureLevel: count,
  /** Its size in the datastore, and in a node's memory. */
  bytes: count,
  memoryBytes: count,
});

/** What the datastore has of a shard, apart from its log. */
export type Published = Frozen<z.infer<typeof publishedSchema>>;

export const publishedSchema = z.object({
  /** The last two checkpoints, oldest first. */
  checkpoints: z.array(checkpointSchema),
  /** The number of the latest upload; 0 before the first. No number is used twice. */
  lastUpload: count,
  /** The node that is writing that upload. Absent if it has ended. */
  uploader: count.optional(),
  /** The last position of the log that was found damaged. Absent once both checkpoints are past it. */
  damagedUpTo: count.optional(),
  /** On a tied parent: its child, and the epoch that the split gives the parent. */
  child: z.object({ shard: count, epoch: count }).optional(),
  /** On a tied child: its parent. */
  parent: count.optional(),
});
