/** Every deliberate bug of a cell, wherever it lives. */
import type { CellMutations } from "@quipu/cluster";
import type { ExternalMutation } from "@quipu/log";
import type { ArchiveMutation, BackupMutation, EventMutation } from "@quipu/shard";

export interface CellMutationSet extends CellMutations {
  /** Of the driver of logs on a service, or of the service. */
  readonly external?: ExternalMutation;
  readonly backup?: BackupMutation;
  readonly archive?: ArchiveMutation;
  readonly events?: EventMutation;
  /** Of the streams between nodes. */
  readonly link?: LinkMutation;
  /** Linearizable reads do not wait for prepared transactions. */
  readonly read?: "read-ignores-transactions";
}

/** Headers of frames carry no check, as in the first version of the stream. */
export type LinkMutation = "length-unchecked";
