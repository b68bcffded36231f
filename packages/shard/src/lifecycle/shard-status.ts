/** What a shard on one node says about itself. */
import type { Lsn } from "@quipu/core";
import type { AgreementStatus } from "../agreement/agreement.ts";
import type { WriterIdentity } from "../replica/replica-options.ts";
import type { SnapshotFetcherStatistics } from "../snapshot/fetcher.ts";

/** "failed": applying a record has thrown, and the shard waits for the state of another replica, or for an operator. */
export type ShardPhase = "loading" | "replaying" | "serving" | "fetching" | "failed" | "stopped";

export interface ShardStatus {
  readonly phase: ShardPhase;
  /** Of the state in the store, while the phase is "loading". */
  readonly entriesLoaded: number;
  readonly appliedLsn: Lsn;
  readonly identity: WriterIdentity | undefined;
  /** Replicas started so far. */
  readonly incarnations: number;
  readonly snapshotsInstalled: number;
  /** Fetched, but they did not decode, or their state did not hash to what they say. */
  readonly snapshotsRejected: number;
  /** State stores of our own that did not decode. */
  readonly storesRejected: number;
  /** Times that applying a record has thrown. */
  readonly applyFailures: number;
  readonly agreement: AgreementStatus;
  readonly fetching: SnapshotFetcherStatistics;
  readonly snapshotsMade: number;
  readonly chunksSent: number;
}
