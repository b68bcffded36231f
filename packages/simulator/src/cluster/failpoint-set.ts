/** The failpoints that can be switched on in a simulated cluster, from all packages. */
import type { ClusterFailpoints } from "@quipu/cluster";
import type { ExternalFailpoint } from "@quipu/log";
import type { StoreFailpoint } from "@quipu/store";

export interface ClusterFailpointSet extends ClusterFailpoints {
  /** A failpoint in the driver of logs on an external service, or in the service. */
  readonly external?: ExternalFailpoint;
  readonly store?: StoreFailpoint;
  readonly copies?: CopyFailpoint;
  /** Linearizable reads do not wait for prepared transactions. */
  readonly read?: "read-ignores-transactions";
  /** A SCAN that continues does so at the last slot. */
  readonly scan?: "scan-skips-slots";
  /** The SDK admits from a lease that has lapsed. */
  readonly client?: "client-stops-late";
}

/** Bugs that the simulator adds around the code that reads copies. */
export type CopyFailpoint =
  /** A recovery ends each shard at its stored state. */
  | "recovery-without-log"
  /** A history is that of the key with the same name in another database. */
  | "history-of-another-database";
