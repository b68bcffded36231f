/** The dependencies and settings of one shard on one node. */
import type { MemberId } from "@quipu/consensus";
import type { Clock, QuipuError, Random } from "@quipu/core";
import type { VirtualLog } from "@quipu/log";
import type { ShardMerge, ShardSplit } from "@quipu/routing";
import type { ApplyFailure, CounterMachine, MachineOptions } from "@quipu/state";
import type { StateStore } from "@quipu/store";
import type { DivergenceReport } from "../agreement/agreement.ts";
import type { CheckpointSettings } from "../checkpoint/checkpointer.ts";
import type { Activity } from "../common/activity.ts";
import type { ClusterFailpoint } from "../common/failpoint.ts";
import type { ReplicaLimits } from "../common/limits.ts";
import type { ForwardingLimits } from "../replica/forwarding-limits.ts";
import type { NodeTime, VotersClocks } from "../replica/log-clock.ts";
import type { WriterIdentity } from "../replica/replica-options.ts";
import type { ReturnedRequest } from "../replica/returned-requests.ts";
import type { VoidedCommands } from "../replica/voided-commands.ts";
import type { WriteGate } from "../requests/write-gate.ts";
import type { WriteTimes } from "../requests/write-times.ts";
import type { ShardLink, SnapshotLink, SnapshotSettings } from "../snapshot/settings.ts";

/** What a shard tells its node, at the moment when it happens (docs/design/shard-routes.md). */
export type ReplicaEvent =
  /** The store has no state of the shard. It waits for {@link Shard.inherit}. */
  | { readonly type: "needsState" }
  /** A new replica is about to replay the log on a state of this epoch. */
  | { readonly type: "loaded"; readonly epoch: number }
  /** The replica waits for {@link Shard.serve}. */
  | { readonly type: "replayed" }
  /** The replica stops, and fails its requests. */
  | { readonly type: "down" }
  | {
      readonly type: "split";
      readonly split: Pick<ShardSplit, "child" | "epoch" | "leaving">;
      readonly returned: readonly ReturnedRequest[];
    }
  /** The state of a split child is separated from this one. */
  | { readonly type: "divided"; readonly child: number; readonly machine: CounterMachine }
  /** The shard is frozen as the source of the merge, or has taken over as its target. */
  | { readonly type: "merged"; readonly merge: ShardMerge; readonly returned: readonly ReturnedRequest[] };

export interface ShardOptions {
  readonly shard: number;
  readonly log: VirtualLog;
  readonly store: StateStore;
  readonly clock: Clock;
  readonly random: Random;
  readonly link: ShardLink;
  /**
   * Only in a datastore: the link to the shard's published checkpoints. The replica then fetches its state from there and
   * never from a peer. If that state is damaged or wrong, it calls `onFatal`, and the node starts again empty.
   */
  readonly checkpointLink?: SnapshotLink | undefined;
  /** See {@link ReplicaOptions.featureLevel}. */
  readonly featureLevel?: (() => number) | undefined;
  /**
   * Returns the writer identity of the next replica. Its incarnation is higher than all earlier ones and than `above`,
   * and is durable before the promise resolves.
   */
  readonly nextIdentity: (above?: number) => Promise<WriterIdentity>;
  /**
   * Returns true while the cluster has no other node, so that no other node writes to the log or has to understand it.
   * When that changes, the owner calls {@link Shard.share}. If absent, there are other nodes.
   */
  readonly isAlone?: () => boolean;
  readonly machine?: MachineOptions;
  /** Called for logs and metrics when replicas are found to differ. The shard repairs its state by itself. */
  readonly onDivergence?: ((report: DivergenceReport) => void) | undefined;
  readonly replica?: Partial<ReplicaLimits>;
  readonly gate?: WriteGate | undefined;
  /** The write latency metrics that all shards of the node share. */
  readonly writeTimes?: WriteTimes | undefined;
  /** Called with each record that this replica has applied. */
  readonly onRecord?: (record: Uint8Array) => unknown;
  /** The wall clocks of the voters of the node's cluster. */
  readonly votersClocks?: VotersClocks | undefined;
  readonly latest?: NodeTime | undefined;
  readonly checkpoints?: Partial<CheckpointSettings> | undefined;
  /** Absent if the node never rests. */
  readonly activity?: Activity | undefined;
  /** See {@link CheckpointerOptions}. */
  readonly isStoreMissing?: (() => boolean) | undefined;
  readonly onGivenUp?: ((error: QuipuError) => void) | undefined;
  /** Returns the highest position to which the log may be trimmed at present, whatever the nodes have stored. */
  readonly trimLimit?: () => number;
  /** Returns true if the archive no longer needs this replica's log. Otherwise it saves the log, and is asked again. */
  readonly mayReplaceLog?: () => boolean;
  readonly snapshots?: Partial<SnapshotSettings> | undefined;
  /** Returns the leader of a shard's log, as far as this node knows. */
  readonly leaderOf?: (shard: number) => MemberId | undefined;
  /** Returns the position from which a shard went on after its last recovery, if it had one. */
  readonly recoveredAt?: (shard: number) => number | undefined;
  /** The limits of the forwarding service, which serves nodes without a replica of the shard. */
  readonly forwardingLimits?: Partial<ForwardingLimits> | undefined;
  /** Called in each incarnation when the state is loaded and the log replayed, before any client is served. */
  readonly recovered?: ((shard: number) => void) | undefined;
  /** Absent if the shard is never split, and was not created by a split. */
  readonly onEvent?: (event: ReplicaEvent) => void;
  /** The commands that operators have voided in the cluster. Absent if there are none. */
  readonly voided?: VoidedCommands;
  /**
   * Called for logs when the machine has thrown and the replica has stopped. The shard recovers by itself when it can.
   */
  readonly onApplyFailure?: (shard: number, failure: ApplyFailure) => void;
  /** Called for a broken invariant or a failed disk. The shard has already stopped, and the owner ends the process. */
  readonly onFatal: (error: unknown) => void;
  /** Tests only. */
  readonly failpoint?: ClusterFailpoint | undefined;
}
