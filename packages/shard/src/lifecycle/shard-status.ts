/** The status of a shard on one node. */
import type { Lsn } from "@quipu/core";
import type { AgreementStatus } from "../agreement/agreement.ts";
import type { WriterIdentity } from "../replica/replica-options.ts";
import type { SnapshotFetcherStatistics } from "../snapshot/fetcher.ts";

/** "failed": applying a record has thrown, and the shard waits for the state of another replica, or for an operator. */
export type ShardPhase = "loading" | "replaying" | "serving" | "fetching" | "failed" | "stopped";

export interface ShardStatus {
  readonly phase: ShardPhase;
  /** The number of entries loaded from the store so far, while the phase is "loading". */
  readonly entriesLoaded: number;
  readonly appliedLsn: Lsn;
  readonly identity: WriterIdentity | undefined;
  /** The number of replicas started so far. */
  readonly incarnations: number;
  readonly snapshotsInstalled: number;
  /** The number of fetched snapshots that could not be decoded, or whose state did not match its hash. */
  readonly snapshotsRejected: number;
  /** The number of times that this node's own stored state was found damaged. */
  readonly storesRejected: number;
  /** The number of times that applying a record has thrown. */
  readonly applyFailures: number;
  readonly agreement: AgreementStatus;
  readonly fetching: SnapshotFetcherStatistics;
  readonly snapshotsMade: number;
  readonly chunksSent: number;
}
