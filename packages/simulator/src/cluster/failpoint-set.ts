/** Every deliberate bug of a cluster, wherever it lives. */
import type { ClusterFailpoints } from "@quipu/cluster";
import type { ExternalFailpoint } from "@quipu/log";
import type { ArchiveFailpoint, BackupFailpoint, EventFailpoint } from "@quipu/shard";

export interface ClusterFailpointSet extends ClusterFailpoints {
  /** Of the driver of logs on a service, or of the service. */
  readonly external?: ExternalFailpoint;
  readonly backup?: BackupFailpoint;
  readonly archive?: ArchiveFailpoint;
  readonly events?: EventFailpoint;
  /** Of the streams between nodes. */
  readonly link?: LinkFailpoint;
  /** Linearizable reads do not wait for prepared transactions. */
  readonly read?: "read-ignores-transactions";
}

/** Headers of frames carry no check, as in the first version of the stream. */
export type LinkFailpoint = "length-unchecked";
