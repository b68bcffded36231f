/** What one machine of a cluster needs of the cluster around it. */
import type { Random } from "@quipu/core";
import type { RecordHistory } from "../model/record-history.ts";
import type { Scheduler } from "../scheduler.ts";
import type { ArchivePlace } from "./archive-place.ts";
import type { ConsensusChecker, ObservedGroup } from "./checker.ts";
import type { ClusterRegistry } from "./cluster-registry.ts";
import type { ClusterState } from "./cluster-state.ts";
import type { ChainCheckers } from "./chain-checkers.ts";
import type { ClusterFailpointSet } from "./failpoint-set.ts";
import type { SimulatedNetwork } from "./network.ts";
import type { PlannerSurroundings } from "./planned-cluster.ts";
import type { ClusterService } from "./service.ts";
import type { ClusterSwarm } from "./swarm.ts";

export interface HostSurroundings {
  readonly scheduler: Scheduler;
  readonly network: SimulatedNetwork;
  /** By shard. */
  readonly histories: readonly RecordHistory[];
  readonly swarm: ClusterSwarm;
  readonly failpoints: ClusterFailpointSet;
  readonly checkerOf: (group: number) => ConsensusChecker | undefined;
  readonly makeChecker: (group: number, engine: ObservedGroup["engine"]) => ConsensusChecker;
  readonly chains: ChainCheckers;
  readonly groupsSeen: () => readonly number[];
  readonly split: () => Random;
  /** The service beside the cluster, if there is one. */
  readonly service: ClusterService | undefined;
  readonly archive: ArchivePlace | undefined;
  readonly planner: PlannerSurroundings;
  readonly registry: ClusterRegistry;
  readonly guard: (action: () => void) => void;
  readonly note: (text: string) => void;
  readonly count: (fault: string, states: readonly ClusterState[]) => void;
  /** Faults strike. */
  readonly faulty: () => boolean;
  /** Nothing acknowledged would be lost if this host lost its disk now. */
  readonly mayDamage: () => boolean;
  readonly stepped: (group: number) => void;
  readonly recovered: (shard: number) => void;
  readonly started: () => void;
  /** The only copy of the data is damaged for good: there is nothing more to check. */
  readonly lost: () => void;
  /** The process is over; clients have lost their connections. */
  readonly down: () => void;
}
