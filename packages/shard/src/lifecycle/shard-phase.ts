/** The phases of a {@link Shard}, each with its data, and its status. shard.ts has their diagram. */
import type { MemberId } from "@quipu/consensus";
import type { Lsn, QuipuError } from "@quipu/core";
import type { ApplyFailure, CounterMachine } from "@quipu/state";
import type { AgreementStatus } from "../agreement/agreement.ts";
import type { Checkpointer } from "../checkpoint/checkpointer.ts";
import type { WriterIdentity } from "../replica/replica-options.ts";
import type { Replica } from "../replica/replica.ts";
import type { SnapshotFetcherStatistics } from "../snapshot/fetcher.ts";

/** The parts that run on one loaded state. */
export interface Incarnation {
  readonly replica: Replica;
  readonly checkpointer: Checkpointer;
}

/** The node to ask for a snapshot, and the lowest useful position. */
export interface WantedSnapshot {
  readonly source: MemberId;
  readonly atLeast: number;
  /** Set if the stored state would do but for this damage, so that a repair can take the place of the snapshot. */
  readonly damage?: string | undefined;
}

export type ShardPhase =
  | { readonly type: "loading"; entriesLoaded: number; readonly inherited?: CounterMachine | undefined }
  /** The store has no state of the shard. The node may get one by splitting another shard. */
  | { readonly type: "awaitingParent" }
  | { readonly type: "replaying" | "serving"; readonly incarnation: Incarnation }
  /** The log is replayed. The node calls `serve` when its shard map fits the state. */
  | { readonly type: "ready"; readonly incarnation: Incarnation; readonly serve: () => void }
  /** The state differs from that of a majority, but is not marked in the store yet. `fatal` is set if that has recurred. */
  | { readonly type: "diverged"; readonly wanted: WantedSnapshot; readonly fatal: QuipuError | undefined }
  | { readonly type: "fetching"; readonly wanted: WantedSnapshot }
  /** Applying a record has thrown. The shard waits for the state of another replica, or for an operator. */
  | { readonly type: "failed"; readonly wanted: WantedSnapshot; readonly failure: ApplyFailure }
  | { readonly type: "stopping" | "stopped" };

/** The phases that may follow each one. Any phase may also be followed by "stopping" or "stopped". */
export const nextPhases: Record<ShardPhase["type"], readonly ShardPhase["type"][]> = {
  loading: ["awaitingParent", "replaying", "fetching"],
  awaitingParent: ["loading"],
  replaying: ["ready", "diverged", "fetching", "failed"],
  ready: ["serving", "diverged", "fetching", "failed"],
  serving: ["diverged", "fetching", "failed"],
  diverged: ["fetching"],
  fetching: ["loading"],
  failed: ["loading"],
  stopping: [],
  stopped: [],
};

/** The name of each phase in a status. */
export const phaseNames = {
  loading: "loading",
  awaitingParent: "loading",
  replaying: "replaying",
  ready: "replaying",
  serving: "serving",
  diverged: "fetching",
  fetching: "fetching",
  failed: "failed",
  stopping: "stopped",
  stopped: "stopped",
} as const;

/** The status of a shard on one node. */
export interface ShardStatus {
  readonly phase: (typeof phaseNames)[ShardPhase["type"]];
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
  readonly chunksSent: number;
}
