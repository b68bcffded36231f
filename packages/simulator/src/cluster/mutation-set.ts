/** Every deliberate bug of a cluster, wherever it lives. */
import type { ClusterMutations } from "@quipu/cluster";
import type { ExternalMutation } from "@quipu/log";
import type { ArchiveMutation, BackupMutation, EventMutation } from "@quipu/shard";

export interface ClusterMutationSet extends ClusterMutations {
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
