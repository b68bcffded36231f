/**
 * Runs the planner on the nodes of a simulated cluster. The status that nodes would report to each other is read from
 * the hosts. The planner's waiting times are short, so that it acts during the faults.
 */
import {
  type ClusterNode,
  defaultPlannerSettings,
  PlannerDriver,
  type PlannerDriverOptions,
  type ObservedCluster,
} from "@quipu/cluster";
import { membersOf, nodeOf } from "@quipu/consensus";

const settings = {
  ...defaultPlannerSettings,
  lostMs: 2_000,
  healthyMs: 200,
  moveCooldownMs: 500,
  leaderCooldownMs: 300,
};
const paces = { listenMs: 100, checkIntervalMs: 100 };

interface HeardHost {
  readonly isRetired: boolean;
  readonly node: number;
  readonly isReachable: boolean;
  readonly process: Readonly<Record<"serves" | "leads", (shard: number) => boolean>> | undefined;
}

/** Provides the view that the cluster's leader would get from the reports of all nodes that it reaches. */
export class PlannerView {
  readonly #hosts: () => readonly HeardHost[];
  /** For each node: whether it was alive at the last check, and since when. */
  readonly #seen = new Map<number, { readonly isAlive: boolean; readonly sinceMs: number }>();

  constructor(hosts: () => readonly HeardHost[]) {
    this.#hosts = hosts;
  }

  look(nowMs: number, shards: readonly number[], draining: readonly number[]): ObservedCluster {
    const present = this.#hosts().filter(({ isRetired }) => !isRetired);
    const nodes = present.map(({ node, isReachable: isAlive }) => {
      const seen = this.#seen.get(node);
      const since = seen?.isAlive === isAlive ? seen : { isAlive, sinceMs: nowMs };
      this.#seen.set(node, since);
      const rest = { labels: {}, isDraining: draining.includes(node), cpuShare: 0, bytesMax: undefined };
      return { ...rest, node, name: `n${node}`, isAlive, sinceMs: Math.max(0, nowMs - since.sinceMs) };
    });
    const serving = (shard: number): readonly number[] =>
      this.#hosts()
        .filter(({ isReachable, process }) => isReachable && process?.serves(shard))
        .map(({ node }) => node);
    const leader = (shard: number): number | undefined =>
      this.#hosts().find(({ isReachable, process }) => isReachable && process?.leads(shard))?.node;
    const rest = { bytes: 0, commandsPerSecond: 0, busiestSlots: [], isBusy: false };
    const seen = shards.map((shard) => [shard, { ...rest, leader: leader(shard), serving: serving(shard) }] as const);
    return { nodes, shards: new Map(seen) };
  }
}

export interface PlannerSurroundings {
  readonly look: PlannerView["look"];
  /** Called when the cluster has committed a placement that the planner chose. */
  readonly onChange: () => void;
}

/** Creates the planner of a node. Returns undefined if the node does not know the placements of shards. */
export function planFor(
  node: ClusterNode,
  { look, onChange }: PlannerSurroundings,
  options: Pick<PlannerDriverOptions, "clock" | "random" | "onFatal">,
): PlannerDriver | undefined {
  const { placements } = node;
  if (placements === undefined) return undefined;
  return new PlannerDriver({
    ...options,
    placements: {
      of: (shard) => placements.of(shard),
      get replicas() {
        return placements.replicas;
      },
      change: async (shard, change) => {
        const before = JSON.stringify(placements.of(shard));
        const changed = await placements.change(shard, change);
        if (JSON.stringify(placements.of(shard)) !== before) onChange();
        return changed;
      },
    },
    map: () => node.shards.map,
    isInCharge: () => {
      const view = node.metadataGroup?.inspect();
      return view?.role === "leader" && nodeOf(view.member) === nodeOf(node.member);
    },
    isMember: (number) => {
      const configuration = node.metadataGroup?.configuration;
      return configuration !== undefined && membersOf(configuration).some((member) => nodeOf(member) === number);
    },
    observe: () => look(options.clock.monotonicMs(), node.shards.map.shards, placements.draining),
    settings,
    ...paces,
  });
}
