/** What clients do to a cluster, and what they know of it afterwards: the part of a run that differs from workload to workload. */
import type { Random } from "@quipu/core";
import type { CounterMachine } from "@quipu/state";
import type { Effects } from "../effects.ts";
import type { ProcessIncarnation, Scheduler } from "../scheduler.ts";
import type { Trace } from "../trace.ts";
import type { ClusterHost } from "./host.ts";
import type { ClusterFailpointSet } from "./failpoint-set.ts";
import type { ClusterSwarm } from "./swarm.ts";

export interface Load {
  start(): void;
  /** The share of their requests that clients have made. From 1 on, they have asked all that they wanted. */
  readonly progress: number;
  /** They know the outcome of everything that they can ask for again. */
  readonly isResolved: boolean;
  /** The cluster has healed. At the first call, clients may begin last requests: then the load is not resolved until they are answered. */
  finish?(): void;
  /** For people, when a run is stuck: who waits for what. */
  readonly waiting: string;
  /** Called after each event of the cluster. */
  afterEvent(): void;
  /** The process behind these connections is gone. */
  disconnected(incarnation: ProcessIncarnation): void;
  /** A node has its state of that shard, and serves next. */
  checkRecovered(host: ClusterHost, shard: number): void;
  /** Nothing that clients began is in progress in these states, one of each shard. */
  isQuiet(machines: readonly CounterMachine[]): boolean;
  /** Nothing is in progress: these states, one of each shard, have what clients know. */
  checkStates(machines: readonly (CounterMachine | undefined)[]): void;
  /** At the end of the run: there is an order of the requests that explains what clients saw. */
  checkOrder(): void;
}

export interface LoadOptions {
  readonly seed: number;
  readonly random: Random;
  readonly split: () => Random;
  readonly swarm: ClusterSwarm;
  /** Deliberate bugs. */
  readonly failpoints: ClusterFailpointSet;
  readonly scheduler: Scheduler;
  readonly trace: Trace;
  readonly effects: Effects;
  readonly hosts: readonly ClusterHost[];
  readonly guard: (action: () => void) => void;
  /** New requests are wanted; or only those that must still be resolved; or none. */
  readonly wanted: () => "new" | "unresolved" | "none";
  /** A client has asked this node something. */
  readonly afterGo: (host: ClusterHost) => void;
}
