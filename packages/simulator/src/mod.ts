/** Deterministic simulation of whole nodes on faulty disks, clocks and networks. */
export {
  type CrashKeeps,
  type DiskFault,
  type DiskOperation,
  SimulatedDisk,
  type SimulatedDiskOptions,
} from "./disk.ts";
export { storeOn } from "./state-store.ts";
export { type CheckName, SimulationFailure } from "./failure.ts";
export { Scheduler } from "./scheduler.ts";
export { Trace } from "./trace.ts";

export { ClusterCoverage, type ClusterState } from "./cluster/cluster-state.ts";
export { type ClusterFailpointCase, clusterFailpointCases } from "./cluster/failpoints.ts";
export { catchFailpoint, type FailpointResult } from "./run/catch-failpoint.ts";
export type { ClusterFailpointSet } from "./cluster/failpoint-set.ts";
export { NotLinearizableFailure } from "./cluster/observations.ts";
export { type ClusterResult, ClusterSimulation, type ClusterSimulationOptions } from "./run/simulation.ts";
export { settingsOfSeed } from "./cluster/draw-settings.ts";
export { EffectSummary } from "./cluster/features.ts";
export type { Effect } from "./effects.ts";
export { type ClusterSwarm, noFeatures } from "./cluster/swarm.ts";
export { findContradiction, type RegisterTransaction } from "./workloads/serializability.ts";
export { checkAddAndGet, type CounterCheckOptions } from "./linearizability/add-and-get.ts";
export { type Break, findBreak } from "./linearizability/beginnings.ts";
export { checkBlindAdds } from "./linearizability/blind-adds.ts";
export { checkHistory, type CheckOptions } from "./linearizability/check.ts";
export {
  beginningOf,
  type CompareAndSet,
  type HistoryCall,
  type HistoryOperation,
  type HistoryPosition,
  type HistoryValue,
} from "./linearizability/history.ts";
export { keyModel, type ModelChoice, type ModelOptions, type SequentialModel } from "./linearizability/models.ts";
export { readKnossosHistory, readPorcupineHistory } from "./linearizability/recorded-histories.ts";
export { searchLinearization, type SearchOptions } from "./linearizability/search.ts";
export { drawTimeline, type TimelineOptions } from "./linearizability/timeline.ts";
export type { NotLinearizable, Verdict } from "./linearizability/verdict.ts";
export { checkWitness, type WitnessOptions } from "./linearizability/witness.ts";
export {
  ModelEnsemble,
  type ModelServiceFaults,
  type ModelServiceOptions,
  noFaults,
} from "./external/model-service.ts";
export { locationOn } from "./blobs.ts";
