/** The interface of a workload: the clients' requests to a cluster, and the checks of what they saw. */
import type { Random } from "@quipu/core";
import type { CounterMachine } from "@quipu/state";
import type { Effects } from "../effects.ts";
import type { Epilogue } from "../epilogue.ts";
import type { RecordHistory } from "../model/record-history.ts";
import type { ProcessIncarnation, Scheduler } from "../scheduler.ts";
import type { Trace } from "../trace.ts";
import type { SimulatedArchive } from "./archive-location.ts";
import type { ClusterHost } from "./host.ts";
import type { ClusterFailpointSet } from "./failpoint-set.ts";
import type { ClusterService } from "./service.ts";
import type { ClusterSwarm } from "./swarm.ts";

export interface Load {
  start(): void;
  /** The share of their requests that clients have made. At 1 or above, they have made all of them. */
  readonly progress: number;
  /** True if the clients know the outcome of every request that they can retry. */
  readonly isResolved: boolean;
  /**
   * Called when the cluster has healed. At the first call, clients may start final requests; the load is then not
   * resolved until those are answered.
   */
  finish?(): void;
  /** A description of what the clients wait for, for the message of a stuck run. */
  readonly waiting: string;
  /** Called after each event of the cluster. */
  afterEvent(): void;
  /** Called when a process has ended, and with it the clients' connections. */
  disconnected(incarnation: ProcessIncarnation): void;
  /** Called when a node has recovered the state of a shard, before it serves. */
  checkRecovered(host: ClusterHost, shard: number): void;
  /** True if nothing that clients began is in progress in `machines`, one for each shard. */
  isQuiet(machines: readonly CounterMachine[]): boolean;
  /** Checks that `machines`, one for each shard, match what the clients know. Called when nothing is in progress. */
  checkStates(machines: readonly (CounterMachine | undefined)[]): void;
  /** Checks at the end of the run that some order of the requests explains what the clients saw. */
  checkOrder(): void;
}

export interface LoadOptions {
  readonly seed: number;
  readonly random: Random;
  readonly split: () => Random;
  readonly swarm: ClusterSwarm;
  /** The failpoints that are switched on. */
  readonly failpoints: ClusterFailpointSet;
  readonly scheduler: Scheduler;
  readonly trace: Trace;
  readonly effects: Effects;
  readonly hosts: readonly ClusterHost[];
  /** The history of each shard, indexed by shard. */
  readonly histories: readonly RecordHistory[];
  readonly archive: SimulatedArchive | undefined;
  readonly service: ClusterService | undefined;
  readonly epilogue: Epilogue;
  readonly guard: (action: () => void) => void;
  /** Ends the run with this error. */
  readonly fail: (error: unknown) => void;
  /** Tells which requests clients should send: new ones, only retries of unresolved ones, or none. */
  readonly wanted: () => "new" | "unresolved" | "none";
  /** Called after a client has sent requests to `host`. */
  readonly afterGo: (host: ClusterHost) => void;
}
