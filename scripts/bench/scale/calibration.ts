/**
 * Calibrates the costs of the model of docs/design/scale.md from measurements of real nodes: their processor time, and their
 * counts of commands, records and syncs.
 */
import { type ScaleCosts, scaleCosts } from "../../scale/costs.ts";
import { spread } from "../pairs.ts";
import { leastSquares } from "./least-squares.ts";
import type { Window } from "./window.ts";

/** The measurements of a cluster of one size. */
export interface Samples {
  readonly idle: readonly Window[];
  readonly loaded: readonly Window[];
}

export interface Calibration {
  readonly costs: ScaleCosts;
  /** Returns the share of the usable cores that a cluster of `nodes` has left for commands. */
  freeShareOf(nodes: number): number;
}

/** The cores and shards of the measured clusters. */
export interface Setting {
  readonly cores: number;
  readonly shards: number;
}

const replicas = 3;

/** Returns the average number of replicas of a shard. Every node has the first shard. */
export function replicasPerShard(nodes: number, shards: number): number {
  return (nodes + (shards - 1) * Math.min(nodes, replicas)) / shards;
}

/**
 * A single node gives the costs of commands and syncs, a cluster of three those of records, and a cluster of four that
 * of forwarding.
 */
export function calibrate(samplesOf: (nodes: number) => Samples, { cores, shards }: Setting): Calibration {
  const [alone, three, four] = [samplesOf(1), samplesOf(3), samplesOf(4)];
  const [aloneIdle, threeIdle] = [idleCores(alone), idleCores(three)];
  const [commandUs = 0, aloneRecordUs = 0, syncUs = 0] = leastSquares(
    alone.loaded.map(({ commands, recordsApplied, syncs, nodeCpuSeconds }) => ({
      factors: [commands, recordsApplied, syncs],
      sum: 1e6 * (nodeCpuSeconds - aloneIdle),
    })),
  );
  // Packets come with records, so their costs cannot be measured separately. Assume that a packet costs as much as a
  // command: one read and one write.
  const packetUs = commandUs;
  const ofRecordsUs = ({ commands, syncs, writes, nodeCpuSeconds }: Window, nodes: number): number => {
    const knownUs = commands * commandUs + syncs * syncUs + (writes - commands - syncs) * packetUs;
    return 1e6 * (nodeCpuSeconds - (threeIdle / replicas) * nodes) - knownUs;
  };
  const [copyUs = 0, clusterRecordUs = 0] = leastSquares(
    three.loaded.map((each) => ({
      factors: [(replicas - 1) * each.commands, each.recordsApplied / replicas],
      sum: ofRecordsUs(each, 3),
    })),
  );
  const copies = replicasPerShard(4, shards);
  const forwarded = 1 - copies / 4;
  const forwardingServiceUs = median(four.loaded, (each) => {
    const knownUs =
      (copies - 1 + forwarded) * each.commands * copyUs + (each.recordsApplied / replicas) * clusterRecordUs;
    return Math.max(0, ofRecordsUs(each, 4) - knownUs) / ((forwarded * each.recordsApplied) / copies);
  });
  // Only the total cost of a record is measured. Assume that a follower costs its leader half as much as its replica
  // costs.
  const recordUs = aloneRecordUs / 2;
  const replicaUs = (clusterRecordUs - recordUs) / (replicas + (replicas - 1) / 2);
  const ofRecords = { recordUs, aloneUs: recordUs, replicaUs, followerUs: replicaUs / 2, forwardingServiceUs };
  const clientUs = median(alone.loaded, (each) => (1e6 * each.clientCpuSeconds) / each.commands);
  // The shortest syncs have not waited for a core.
  const wholeSyncUs = Math.min(...alone.loaded.map((each) => (1e6 * each.syncSeconds) / each.syncs));
  const diskUs = Math.max(0, wholeSyncUs - syncUs / 2);
  // The rest goes to the kernel, and to other virtual machines.
  const usable = median(three.loaded, (each) => (each.nodeCpuSeconds + each.clientCpuSeconds) / cores);
  return {
    costs: { ...scaleCosts, ...ofRecords, commandUs, copyUs, packetUs, syncUs, diskUs, clientUs },
    freeShareOf: (nodes) => (nodes === 1 ? 1 - aloneIdle : usable - ((threeIdle / replicas) * nodes) / cores),
  };
}

function idleCores({ idle }: Samples): number {
  return median(idle, (each) => each.nodeCpuSeconds);
}

function median(windows: readonly Window[], figureOf: (window: Window) => number): number {
  return spread(windows.map(figureOf)).median;
}
