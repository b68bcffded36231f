/** The phases of a {@link Shard}, each with its data. shard.ts has their diagram. */
import type { MemberId } from "@quipu/consensus";
import type { QuipuError } from "@quipu/core";
import type { ApplyFailure, CounterMachine } from "@quipu/state";
import type { Checkpointer } from "../checkpoint/checkpointer.ts";
import type { Replica } from "../replica/replica.ts";

/** The parts that run on one loaded state. */
export interface Incarnation {
  readonly replica: Replica;
  readonly checkpointer: Checkpointer;
}

/** The node to ask for a snapshot, and the lowest useful position. */
export interface WantedSnapshot {
  readonly source: MemberId;
  readonly atLeast: number;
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
