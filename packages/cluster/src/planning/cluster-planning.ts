/**
 * Runs the planner and the autoscaler. Every node measures and watches, but only the leader of the metadata group
 * decides.
 *
 *     reports of all nodes ─┬→ ClusterWatch ─→ PlannerDriver ─→ placements
 *                           └→ AutoscaleController ─→ wanted number of nodes
 */
import { clusterNodesMax } from "@quipu/core";
import { SlotSet } from "@quipu/routing";
import { requestMerge } from "../admin/merge-shards.ts";
import { usefulNodes } from "../autoscaler/autoscaler.ts";
import type { ClusterNode } from "../node/cluster-node.ts";
import type { NodeContext } from "../peers/node-context.ts";
import {
  cutRemarks,
  type NodeReport,
  type ProcessUsage,
  sampledSlotCount,
  type WorkReport,
} from "../peers/node-report.ts";
import type { Draft } from "../planner/draft.ts";
import { defaultPlannerSettings } from "../planner/planner-settings.ts";
import type { Topology } from "../topology/topology.ts";
import { AutoscaleController } from "./autoscale-controller.ts";
import { type ClusterObservation, ClusterWatch } from "./cluster-watch.ts";
import { PlannerDriver, type PlannerDriverOptions } from "./planner-driver.ts";

export interface ClusterPlanningOptions extends Omit<NodeContext, "node"> {
  /** This node, which must already be serving. */
  readonly node: ClusterNode;
  readonly topology: Topology;
  /** Returns the reports of this node and of all reachable nodes, by name. */
  readonly reports: () => ReadonlyMap<string, NodeReport>;
}

const kibibyte = 1024;
/** Any node has room for a copy of a smaller shard, so it does not matter where its keys are. */
const sampledBytesMin = 8 * 1024 ** 2;

/**
 * A node in a datastore never comes back, so there is no restart to wait for. And in a rolling replacement, each node leads
 * the cluster only for some seconds.
 */
function pacesOf({
  topology,
  plannerSettings: settings = defaultPlannerSettings,
}: ClusterPlanningOptions): Pick<PlannerDriverOptions, "settings" | "listenMs"> {
  if (!topology.isInDatastore) return { settings };
  return { settings: { ...settings, healthyMs: Math.min(settings.healthyMs, 1_000) }, listenMs: 1_000 };
}

export class ClusterPlanning {
  readonly #options: ClusterPlanningOptions;
  #usage: ProcessUsage;
  readonly #watch = new ClusterWatch();
  readonly #driver: PlannerDriver;
  readonly #autoscaler: AutoscaleController;

  constructor(options: ClusterPlanningOptions) {
    this.#options = options;
    const { node, topology, clock, random, log, onFatal } = options;
    this.#usage = options.machine.measure();
    this.#autoscaler = new AutoscaleController({
      topology,
      isInCharge: () => this.#leads,
      reports: options.reports,
      usefulNodes: () => this.#usefulNodes,
      clock,
      random,
      log,
      monitor: node.monitor,
    });
    this.#driver = new PlannerDriver({
      topology,
      map: () => node.shards.map,
      split: async (shard, slots) => {
        const leaving = SlotSet.of(slots.map(({ first, last }) => [first, last]));
        await topology.change({ type: "requestSplit", shard, leaving, isPlanned: true });
      },
      merge: (shard, into) => requestMerge(node, shard, into),
      isInCharge: () => this.#leads && !topology.planning.isPaused,
      observe: () => this.#watch.observe(clock.monotonicMs(), this.#observation),
      onStep: ({ shard, reason }) => log.info({ shard }, `the planner: ${reason}`),
      onFailure: ({ shard, reason }, error) =>
        log.warn({ shard, error: error.message }, `the planner will retry this later: ${reason}`),
      onSuffering: (before, now) => log.info({ before, now }, "the planner slows down, because clients suffer"),
      clock,
      random,
      onFatal,
      monitor: node.monitor,
      ...pacesOf(options),
      ...options.paces?.planner,
    });
  }

  get #leads(): boolean {
    const { node } = this.#options;
    return node.isServing && node.leadsCluster;
  }

  get #usefulNodes(): number {
    const { topology, node } = this.#options;
    // Unless it is paused, the planner splits shards as long as there are nodes to take the new ones.
    return topology.planning.isPaused ? usefulNodes(node.shards.map.shards.length, topology.replicas) : clusterNodesMax;
  }

  /** Samples the load of this node and of the cluster. Call it a few times per second. */
  measure(): void {
    this.#usage = this.#options.machine.measure();
    this.#watch.sample(this.#options.clock.monotonicMs(), this.#observation);
  }

  get report(): WorkReport {
    const { node } = this.#options;
    const { memory } = node;
    const own = [...(node.openShards?.entries() ?? [])].filter(([shard]) => node.leadershipOf(shard).role === "leader");
    const led = own.map(([shard, { machine }]) => {
      const kibibytes = Math.ceil((machine.memoryBytes + machine.filterBytes) / kibibyte);
      return [shard, kibibytes, Math.ceil(node.diskBytesOf(shard) / kibibyte)] as const;
    });
    return {
      ...this.#usage,
      diskRoomMebibytes: node.diskRoomBytes === Infinity ? undefined : Math.floor(node.diskRoomBytes / kibibyte ** 2),
      budget: memory && {
        shardKibibytes: Math.floor(memory.shardBytesMax / kibibyte),
        copyKibibytes: Math.floor(memory.copyBytesMax / kibibyte),
        unfreedKibibytes: Math.ceil(memory.unfreedBytes / kibibyte),
      },
      led,
      sampled: own
        .filter(([, { machine }]) => machine.memoryBytes >= sampledBytesMin)
        .map(([shard, { machine }]) => [shard, machine.sampleSlots(sampledSlotCount)] as const),
      busiest: (node.openShards?.busiestSlots ?? []).map(
        ({ shard, slot, share }) => [shard, slot, Math.round(100 * share)] as const,
      ),
      remarks: cutRemarks(this.#driver.remarks),
      recommendation: this.#autoscaler.recommendation,
    };
  }

  /** See {@link PlannerDriver.draft}. */
  draft(): Draft | undefined {
    return this.#driver.draft();
  }

  /** See {@link PlannerDriver.prepareForNode}. */
  prepareForNode(): Promise<void> {
    return this.#driver.prepareForNode();
  }

  /** Stops planning. It does not wait for a step in progress, which fails when the node stops. */
  close(): void {
    void this.#driver.close();
    void this.#autoscaler.close();
  }

  get #observation(): ClusterObservation {
    const { node, topology, reports } = this.#options;
    return {
      nodeRegistry: topology.registry?.nodes ?? [],
      reports: reports(),
      draining: topology.draining,
      shards: node.shards.map.shards,
      epochOf: (shard) => node.shards.map.epochOf(shard),
      isSwitching: (shard) => node.logOf(shard).log.chain().next !== undefined,
    };
  }
}
