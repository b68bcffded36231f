/** The failpoints that can be switched on in a simulated cluster, from all packages. */
import type { ClusterFailpoints } from "@quipu/cluster";
import type { ExternalFailpoint } from "@quipu/log";
import type { ArchiveFailpoint } from "@quipu/shard";
import type { StoreFailpoint } from "@quipu/store";
import type { ClientPorts } from "quipudb-client";

export interface ClusterFailpointSet extends ClusterFailpoints {
  /** A failpoint in the driver of logs on an external service, or in the service. */
  readonly external?: ExternalFailpoint;
  readonly sdk?: SdkFailpoint;
  readonly store?: StoreFailpoint;
  readonly archive?: ArchiveFailpoint;
  /** Linearizable reads do not wait for prepared transactions. */
  readonly read?: "read-ignores-transactions";
}

export type SdkFailpoint = NonNullable<ClientPorts["failpoint"]>;
