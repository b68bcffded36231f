/** The parts of the simulation that one host uses. */
import type { Random } from "@quipu/core";
import type { Effects } from "../effects.ts";
import type { RecordHistory } from "../model/record-history.ts";
import type { Scheduler } from "../scheduler.ts";
import type { SimulatedArchive } from "./archive-location.ts";
import type { ConsensusChecker, ObservedGroup } from "./checker.ts";
import type { ClusterState } from "./cluster-state.ts";
import type { ChainCheckers } from "./chain-checkers.ts";
import type { Enrolment } from "./enrolment.ts";
import type { ClusterFailpointSet } from "./failpoint-set.ts";
import type { SimulatedNetwork } from "./network.ts";
import type { PeerPorts } from "./peer-ports.ts";
import type { ClusterService } from "./service.ts";
import type { ClusterSwarm } from "./swarm.ts";

export interface HostSurroundings {
  readonly scheduler: Scheduler;
  readonly network: SimulatedNetwork;
  /** The history of each shard, indexed by shard. */
  readonly histories: readonly RecordHistory[];
  readonly swarm: ClusterSwarm;
  readonly failpoints: ClusterFailpointSet;
  readonly checkerOf: (group: number) => ConsensusChecker | undefined;
  readonly makeChecker: (group: number, engine: ObservedGroup["engine"]) => ConsensusChecker;
  readonly chains: ChainCheckers;
  readonly groupsSeen: () => readonly number[];
  readonly split: () => Random;
  /** The datastore, if the run has one. */
  readonly service: ClusterService | undefined;
  readonly archive: SimulatedArchive | undefined;
  readonly ports: PeerPorts;
  readonly enrolment: Enrolment;
  readonly effects: Effects;
  readonly guard: (action: () => void) => void;
  readonly note: (text: string) => void;
  readonly count: (fault: string, states: readonly ClusterState[]) => void;
  /** True while faults are injected. */
  readonly faulty: () => boolean;
  /** True if no acknowledged data would be lost with this host's disk. */
  readonly mayDamage: () => boolean;
  readonly stepped: (group: number) => void;
  readonly recovered: (shard: number) => void;
  readonly started: () => void;
  /** Called when the only copy of the data is permanently damaged, so that there is nothing more to check. */
  readonly lost: () => void;
  /** Called when the process has ended and its clients have lost their connections. */
  readonly down: () => void;
}
