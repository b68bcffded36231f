/**
 * Runs the planner and the autoscaler. Every node measures and watches, but only the leader of the metadata group
 * decides.
 *
 *     reports of all nodes ─┬→ ClusterWatch ─→ PlannerDriver ─→ placements, in the metadata
 *                           └→ AutoscaleController ─→ wanted number of nodes, in the system database
 */
import { type ClusterNode, PlannerDriver, requestSplit, usefulNodes } from "@quipu/cluster";
import { type MemberId, membersOf, nodeOf } from "@quipu/consensus";
import { type Clock, clusterNodesMax } from "@quipu/core";
import { CryptoRandom } from "@quipu/platform/ports/crypto-random";
import type { Log } from "@quipu/platform/process/log";
import { SlotSet } from "@quipu/routing";
import type { NodeReport } from "../../api/node-report.ts";
import { planningOf } from "../../api/planning-entry.ts";
import { registryOf } from "../../api/node-registry.ts";
import type { WorkReport } from "../../api/work-report.ts";
import { AutoscaleController } from "./autoscale-controller.ts";
import { type ClusterSight, ClusterWatch } from "./cluster-watch.ts";
import { WorkMeter } from "./work-meter.ts";

export interface ClusterPlanningOptions {
  /** This node, which must already be serving. */
  readonly node: ClusterNode;
  readonly clock: Clock;
  readonly log: Log;
  /** Returns the reports of this node and of all reachable nodes, by name. */
  readonly reports: () => ReadonlyMap<string, NodeReport>;
  readonly onFatal: (error: unknown) => void;
}

export class ClusterPlanning {
  readonly #options: ClusterPlanningOptions;
  readonly #meter = new WorkMeter();
  readonly #watch = new ClusterWatch();
  readonly #driver: PlannerDriver | undefined;
  readonly #autoscaler: AutoscaleController;

  constructor(options: ClusterPlanningOptions) {
    this.#options = options;
    const { node, clock, log, onFatal } = options;
    const random = new CryptoRandom();
    const { placements } = node;
    this.#autoscaler = new AutoscaleController({
      handler: () => node.handler,
      machine: () => node.machine,
      isInCharge: () => this.#leads,
      reports: options.reports,
      usefulNodes: () => this.#usefulNodes,
      ...{ clock, random, log, monitor: node.monitor },
    });
    if (placements === undefined) return;
    this.#driver = new PlannerDriver({
      placements,
      map: () => node.shards.map,
      split: async (shard, slots) => {
        await requestSplit(node, shard, SlotSet.of(slots.map(({ first, last }) => [first, last])));
      },
      isInCharge: () => this.#leads && !planningOf(node.machine).isPaused,
      isMember: (number) => membersOfCluster(node).some((member) => nodeOf(member) === number),
      look: () => this.#watch.see(clock.monotonicMs(), this.#sight),
      onStep: ({ shard, reason }) => log.info({ shard }, `the planner: ${reason}`),
      onFailure: ({ shard, reason }, error) =>
        log.warn({ shard, error: error.message }, `the planner tries this later: ${reason}`),
      ...{ clock, random, onFatal, monitor: node.monitor },
    });
  }

  get #leads(): boolean {
    const { node } = this.#options;
    return node.isServing && node.metadataGroup?.inspect().role === "leader";
  }

  get #usefulNodes(): number {
    const { placements, shards, machine } = this.#options.node;
    // Without placements these are external-log nodes, and each of them has the only shard.
    if (placements === undefined) return 1;
    // Unless it is paused, the planner splits shards as long as there are nodes to take the new ones.
    return planningOf(machine).isPaused ? usefulNodes(shards.map.shards.length, placements.replicas) : clusterNodesMax;
  }

  /** Samples the load of this node and of the cluster. Call it a few times per second. */
  measure(): void {
    this.#meter.measure();
    this.#watch.look(this.#options.clock.monotonicMs(), this.#sight);
  }

  get report(): WorkReport {
    return this.#meter.report(this.#options.node, this.#driver?.remarks ?? [], this.#autoscaler.wish);
  }

  /** Stops planning. It does not wait for a step in progress, which fails when the node stops. */
  close(): void {
    void this.#driver?.close();
    void this.#autoscaler.close();
  }

  get #sight(): ClusterSight {
    const { node, reports } = this.#options;
    return {
      nodeRegistry: registryOf(node.machine)?.nodes ?? [],
      reports: reports(),
      draining: node.placements?.draining ?? [],
      shards: node.shards.map.shards,
      epochOf: (shard) => node.shards.map.epochOf(shard),
      isSwitching: (shard) => node.logOf(shard).log.chain().next !== undefined,
    };
  }
}

function membersOfCluster({ metadataGroup }: ClusterNode): readonly MemberId[] {
  return metadataGroup === undefined ? [] : membersOf(metadataGroup.configuration);
}
