/** The register that names the checkpoints of a shard in a datastore. `publishing.ts` changes it. */
import { z } from "zod";

export interface PublishedCheckpoint {
  /** The number of the upload that has its blobs. */
  readonly upload: number;
  /** The position and the epoch of its state. */
  readonly position: number;
  readonly epoch: number;
  /** The feature level of its state is at least this. */
  readonly featureLevel?: number | undefined;
  /** Its size in the datastore, and in a node's memory. */
  readonly bytes: number;
  readonly memoryBytes: number;
}

/** What the datastore has of a shard, apart from its log. */
export interface Published {
  /** The last two checkpoints, oldest first. */
  readonly checkpoints: readonly PublishedCheckpoint[];
  /** The number of the latest upload; 0 before the first. No number is used twice. */
  readonly lastUpload: number;
  /** The node that is writing that upload. Absent if it has ended. */
  readonly uploader?: number | undefined;
  /** The last position of the log that was found damaged. Absent once both checkpoints are past it. */
  readonly damagedUpTo?: number | undefined;
  /** On a tied parent: its child, and the epoch that the split gives the parent. */
  readonly child?: { readonly shard: number; readonly epoch: number } | undefined;
  /** On a tied child: its parent. */
  readonly parent?: number | undefined;
}

export const nothingPublished: Published = { checkpoints: [], lastUpload: 0 };

const count = z.number().int().min(0);
export const publishedSchema: z.ZodType<Published> = z.object({
  checkpoints: z.array(
    z.object({
      upload: count,
      position: count,
      epoch: count,
      featureLevel: count.optional(),
      bytes: count,
      memoryBytes: count,
    }),
  ),
  lastUpload: count,
  uploader: count.optional(),
  damagedUpTo: count.optional(),
  child: z.object({ shard: count, epoch: count }).optional(),
  parent: count.optional(),
});
