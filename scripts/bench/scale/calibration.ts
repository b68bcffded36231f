/** Finds the costs of the model of docs/scale.md in what real nodes have done: their processor time, beside the commands, records and syncs that they counted. */
import { type ScaleCosts, scaleCosts } from "@quipu/simulator";
import { spread } from "../pairs.ts";
import { leastSquares } from "./least-squares.ts";
import type { Window } from "./window.ts";

/** Of a cell of one size. */
export interface Samples {
  readonly idle: readonly Window[];
  readonly loaded: readonly Window[];
}

export interface Calibration {
  readonly costs: ScaleCosts;
  /** Of the cores that so many nodes can use, what they have left for commands. */
  freeShareOf(nodes: number): number;
}

const replicas = 3;

/** `alone`: of a single node, `three`: of a cell of three, both on a machine with so many cores. */
export function calibrate(alone: Samples, three: Samples, cores: number): Calibration {
  const [aloneIdle, threeIdle] = [idleCores(alone), idleCores(three)];
  const [commandUs = 0, aloneRecordUs = 0, syncUs = 0] = leastSquares(
    alone.loaded.map(({ commands, recordsApplied, syncs, nodeCpuSeconds }) => ({
      factors: [commands, recordsApplied, syncs],
      sum: 1e6 * (nodeCpuSeconds - aloneIdle),
    })),
  );
  // Packets come with records, so their costs cannot be told apart. Like a command, a packet is one read and one write.
  const packetUs = commandUs;
  const [copyUs = 0, cellRecordUs = 0] = leastSquares(
    three.loaded.map(({ commands, recordsApplied, syncs, writes, nodeCpuSeconds }) => {
      const knownUs = commands * commandUs + syncs * syncUs + (writes - commands - syncs) * packetUs;
      const factors = [(replicas - 1) * commands, recordsApplied / replicas];
      return { factors, sum: 1e6 * (nodeCpuSeconds - threeIdle) - knownUs };
    }),
  );
  // Only the sum for a record is measured. A follower costs its leader half of what its replica costs.
  const recordUs = aloneRecordUs / 2;
  const replicaUs = (cellRecordUs - recordUs) / (replicas + (replicas - 1) / 2);
  const ofRecords = { recordUs, aloneUs: recordUs, replicaUs, followerUs: replicaUs / 2, hostUs: replicaUs / 2 };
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
