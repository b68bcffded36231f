/** What a replica stands on, and whom it tells. */
import type { Clock, Lsn } from "@quipu/core";
import type { VirtualLog } from "@quipu/log";
import type { ApplyFailure, CounterMachine } from "@quipu/state";
import type { ReplicaLimits } from "../common/limits.ts";
import type { ForwardingFailpoint, ReplicaFailpoint } from "../common/failpoint.ts";
import type { WriteGate } from "../requests/write-gate.ts";
import type { WriteTimes } from "../requests/write-times.ts";
import type { ForwardingLimits } from "./forwarding-limits.ts";
import type { GroupCommit } from "./group-commit.ts";
import type { ClockDoubt, VotersClocks } from "./log-clock.ts";
import type { SplitApplied } from "./taken-back.ts";

export interface WriterIdentity {
  /** This node, unique in the cluster for ever. */
  readonly node: number;
  /** Raised and made durable at each start, so that numbers begin at 1 again without meeting old ones. */
  readonly incarnation: number;
  /** The node has no replica of the shard. */
  readonly isRemote?: boolean;
}

export interface ReplicaOptions {
  readonly log: VirtualLog;
  /** Loaded from the state store, or new. The replica is its only writer from here on. */
  readonly machine: CounterMachine;
  readonly clock: Clock;
  readonly identity: WriterIdentity;
  /**
   * The log knows a later life of this node than `identity`: its disk was set back to an earlier state, and the log is elsewhere.
   * Resolves to an identity above that incarnation, durable. Absent: a broken invariant.
   */
  readonly raiseIncarnation?: (above: number) => Promise<WriterIdentity>;
  readonly limits?: Partial<ReplicaLimits>;
  /** What it remembers for nodes without a replica. */
  readonly forwardingLimits?: Partial<ForwardingLimits> | undefined;
  readonly forwardingFailpoint?: ForwardingFailpoint | undefined;
  /** Of the hash tables of open batches, unknown to clients. Influences speed only. */
  readonly seed?: number;
  /** Of all shards of the node: says when records leave. Absent: at the end of each turn. */
  readonly groupCommit?: GroupCommit;
  /** Of the node. Absent: always open. */
  readonly gate?: WriteGate | undefined;
  /** Of all shards of the node, for metrics. Absent: writes are not timed. */
  readonly writeTimes?: WriteTimes | undefined;
  /** Other nodes append to this log too: stamps heed their clocks, and one tick for all of them is enough. */
  readonly isShared?: boolean;
  /** What the other nodes' wall clocks show. Absent: none is heard, and log time follows this node's own. */
  readonly votersClocks?: VotersClocks | undefined;
  /**
   * Commands that older versions do not know are refused until {@link Replica.raiseFeatureLevel} says that all members know
   * them. Absent: nobody else reads the log, and the first record raises it.
   */
  readonly awaitsFeatureLevel?: boolean;
  /**
   * The log was trimmed past what this replica has applied; it has stopped, and the owner fetches a state snapshot.
   * Absent: a broken invariant, because nobody else has the state.
   */
  readonly onGap?: (trimmedUpTo: Lsn) => void;
  /**
   * The shard was split. The owner sends again what was on its way, and opens the new shard. Absent: callers get an error that tells them to
   * retry.
   */
  readonly onSplit?: ((applied: SplitApplied) => void) | undefined;
  /** Behind each record, whether it changed anything or not. */
  readonly onApplied?: (position: Lsn) => void;
  /** Each record that was applied. */
  readonly onRecord?: ((record: Uint8Array) => unknown) | undefined;
  /** Adds the marks of voided commands to a record from the log. */
  readonly markVoided?: ((position: Lsn, record: Uint8Array) => Uint8Array) | undefined;
  /** The machine has thrown. The replica has stopped, and its state must not be stored. Absent: that is fatal. */
  readonly onApplyFailure?: (failure: ApplyFailure) => void;
  /** A broken invariant or a lost log: the owner ends the process. The replica has already stopped. */
  readonly onFatal: (error: unknown) => void;
  /** Tests only. */
  readonly failpoint?: ReplicaFailpoint;
}

export interface ReplicaStatistics {
  readonly queuedBytes: number;
  readonly queuedItems: number;
  /** Given by callers of this node, and answered. */
  readonly commandsAnswered: number;
  readonly recordsApplied: number;
  readonly recordBytesApplied: number;
  /** Undefined: the wall clock and log time go together. */
  readonly clockDoubt: ClockDoubt | undefined;
  /** The wall clock less log time; negative: it is behind. */
  readonly clockOffsetMs: number;
}
